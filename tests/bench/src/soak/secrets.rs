//! The secrets in the configurations, while they are rotated.

use crate::cluster::SECRET;

/// A secret by the number of its rotations.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Secret {
    rotations: u32,
    has_previous: bool,
}

impl Secret {
    /// For the first pass.
    pub(super) fn rotate(&mut self) {
        self.rotations += 1;
        self.has_previous = true;
    }

    /// For the second pass.
    pub(super) fn forget_previous(&mut self) {
        self.has_previous = false;
    }

    /// The settings after a rotation. `first` is the value before the first one.
    fn lines(self, section: &str, first: &str) -> Option<String> {
        let value = |rotations| match rotations {
            0 => first.to_owned(),
            _ => format!("secret-{rotations}-of-{section}-in-the-soak"),
        };
        let previous = value(self.rotations.checked_sub(1)?);
        let secret = format!("  secret: {}\n", value(self.rotations));
        Some(if self.has_previous {
            format!("{secret}  previoussecret: {previous}\n")
        } else {
            secret
        })
    }
}

/// At first, the nodes sign with a secret that the cluster has generated.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Secrets {
    pub(super) cluster: Secret,
    pub(super) http: Secret,
}

impl Secrets {
    /// The first configuration of a process, with these secrets.
    pub(super) fn applied_to(self, configuration: &str) -> String {
        let mut text = configuration.to_owned();
        if let Some(lines) = self.cluster.lines("cluster", SECRET) {
            text = text.replace(&format!("  secret: {SECRET}\n"), &lines);
        }
        if let Some(lines) = self.http.lines("http", "generated") {
            text = text.replace("\nhttp:\n", &format!("\nhttp:\n{lines}"));
        }
        text
    }
}
