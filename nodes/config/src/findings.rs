//! Collects all that is wrong with a configuration while it is read.

use std::collections::HashSet;

use crate::mistake::{Mistake, ValueOrigin, Warning};
use crate::suspect::StrictSection;

/// The mistakes and warnings so far.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    pub(crate) mistakes: Vec<Mistake>,
    pub(crate) warnings: Vec<Warning>,
    /// Doubtful settings, each with the section that it affects.
    pub(crate) suspects: Vec<(StrictSection, Mistake)>,
    /// Access rules that were found outside `access`. They become mistakes if `access` has no rules in the end.
    pub(crate) lost_access: Vec<Mistake>,
    /// Settings that seem meant to switch on a login, TLS or another protection, each with the key that does so. The
    /// mistake's reason is empty if the setting was written under that very key.
    pub(crate) protections: Vec<(String, Mistake)>,
    /// Keys that name a file, with their values.
    pub(crate) files: Vec<(String, String)>,
    /// Top-level keys that define YAML anchors. If they are unknown, they are not taken for misspelt settings.
    pub(crate) anchor_holders: HashSet<String>,
}

impl Findings {
    pub(crate) fn warning(&mut self, key: &str, origin: &ValueOrigin, text: impl Into<String>) {
        let mistake = Mistake::new(key, origin.clone(), text);
        self.warnings.push(Warning::Adjusted(mistake));
    }
}
