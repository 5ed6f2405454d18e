//! The rules that a caller chooses for its push.

use crate::tags::immutable::Immutability;

/// The default is the push of a client.
#[derive(Debug, Clone, Copy)]
#[expect(clippy::struct_excessive_bools, reason = "independent choices")]
pub struct PushRules {
    /// Refuses a blocked manifest.
    pub blocklist: bool,
    pub references: References,
    pub quotas: bool,
    pub immutability: Immutability,
    /// The push counts exactly if its one tag has the image afterwards, whether it has failed or was overtaken.
    pub is_judged_by_link: bool,
    /// The manifest may be new to the store, so its push shows that the store takes writes.
    pub proves_writes: bool,
}

/// How a push knows that the repository has the content that its manifest refers to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum References {
    /// It looks each one up.
    Checked,
    /// The repository has the manifest, which has kept its references. The push fails if it does not.
    Kept,
    /// They are fetched on demand. The manifest is recorded as fetched, too, so that it may be evicted, and it waits for no
    /// repeated change.
    Fetched,
}

impl Default for PushRules {
    fn default() -> Self {
        Self {
            blocklist: true,
            references: References::Checked,
            quotas: true,
            immutability: Immutability::Enforced,
            is_judged_by_link: false,
            proves_writes: true,
        }
    }
}
