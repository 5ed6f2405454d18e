//! The oldest release whose running processes this program works with: 1.1.0.

/// The refusal of a process from before 1.1.0, such as "the member at meta-1:7000".
#[derive(Debug, Clone, derive_more::Display)]
#[display(
    "{_0} runs a release before 1.1.0, which cannot run beside this one: upgrade through 1.1.0, or stop the cluster and \
     upgrade all of its processes"
)]
pub struct OutdatedProcess(pub String);

impl std::error::Error for OutdatedProcess {}

/// The number in a version such as `1.0.0+8705e3d`.
fn release_number(version: &str) -> &str {
    version.split('+').next().unwrap_or_default()
}

/// Whether a version is older than 1.1.0. All builds before 1.0.0 call themselves 0.1.0.
pub fn is_outdated(version: &str) -> bool {
    matches!(release_number(version), "0.1.0" | "1.0.0")
}
