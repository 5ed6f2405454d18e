//! Which releases may run beside this one.

/// The oldest release whose processes may run beside this one. Raise it with each release, and delete the code that only
/// served the releases before it.
pub const OLDEST_PEER: Release = Release {
    major: 1,
    minor: 2,
    patch: 0,
};

/// The number of a release.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
#[display("{major}.{minor}.{patch}")]
pub struct Release {
    major: u32,
    minor: u32,
    patch: u32,
}

impl Release {
    fn parse(number: &str) -> Option<Self> {
        let (major, rest) = number.split_once('.')?;
        let (minor, patch) = rest.split_once('.')?;
        Some(Self {
            major: major.parse().ok()?,
            minor: minor.parse().ok()?,
            patch: patch.parse().ok()?,
        })
    }
}

/// The refusal of a process from before [`OLDEST_PEER`], such as "the member at meta-1:7000".
#[derive(Debug, Clone, derive_more::Display)]
#[display(
    "{_0} runs a release before {oldest}, which cannot run beside this one: upgrade through {oldest}, or stop the cluster and \
     upgrade all of its processes",
    oldest = OLDEST_PEER
)]
pub struct OutdatedProcess(pub String);

impl std::error::Error for OutdatedProcess {}

/// Whether a version such as `1.2.0-rc.1+8705e3d` comes before [`OLDEST_PEER`]. A pre-release comes before its release.
///
/// All older releases report three numbers, so any other text is not theirs.
pub fn is_outdated(version: &str) -> bool {
    let version = version.split('+').next().unwrap_or_default();
    match version.split_once('-') {
        Some((number, _pre_release)) => Release::parse(number).is_some_and(|it| it <= OLDEST_PEER),
        None => Release::parse(version).is_some_and(|it| it < OLDEST_PEER),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_before_the_oldest_peer_are_outdated() {
        for version in ["0.1.0", "1.0.0+8705e3d", "1.1.0", "1.1.12", "1.2.0-rc.1+a"] {
            assert!(is_outdated(version), "{version}");
        }
        for version in ["1.2.0", "1.2.0+a-b", "1.2.1-rc.1", "1.10.0", "2.0.0", ""] {
            assert!(!is_outdated(version), "{version}");
        }
    }

    #[test]
    fn this_program_runs_beside_itself() {
        assert!(!is_outdated(env!("CARGO_PKG_VERSION")));
    }
}
