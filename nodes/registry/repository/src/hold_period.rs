//! The periods for which pulls and the undo keep images. Only a period that the operator has written shortens a stored end.

use std::sync::Arc;
use std::time::Duration;

use roadstead_machine::Timestamp;
use roadstead_tag_rules::InUseRules;

#[derive(Debug, Clone, Default)]
pub struct HoldPeriods {
    /// `retention.inuse`
    pub in_use: HoldPeriod,
    /// The rules that shorten it.
    pub in_use_rules: Arc<InUseRules>,
    /// `retention.undo`
    pub undo: HoldPeriod,
    /// `history.undo`
    pub history: HoldPeriod,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum HoldPeriod {
    /// The section is missing or seems mistyped, so the stored ends apply.
    #[default]
    Stored,
    /// The setting's default. A later stored end stays.
    AtLeast(Duration),
    Written(Duration),
}

impl HoldPeriod {
    pub fn duration(self) -> Option<Duration> {
        match self {
            Self::Stored => None,
            Self::AtLeast(period) | Self::Written(period) => Some(period),
        }
    }

    /// The end of a hold that began at `began`, and was stored with the end `stored`.
    pub fn end(self, began: Timestamp, stored: Timestamp) -> Timestamp {
        match self {
            Self::Stored => stored,
            Self::AtLeast(period) => began.plus(period).max(stored),
            Self::Written(period) => began.plus(period),
        }
    }
}
