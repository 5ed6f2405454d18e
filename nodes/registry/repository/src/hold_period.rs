//! The periods for which pulls and undo lists keep images. Only a period that the operator has written shortens a stored end.

use std::time::Duration;

use roadstead_machine::Timestamp;
use roadstead_storage_driver::layout::own;
use roadstead_storage_driver::{Driver, StoreError};

use crate::pull_times::PullTimes;

#[derive(Debug, Clone, Copy, Default)]
pub struct HoldPeriods {
    /// `retention.inuse`
    pub in_use: HoldPeriod,
    /// `retention.undo`
    pub undo: HoldPeriod,
    /// `history.undo`
    pub history: HoldPeriod,
}

impl HoldPeriods {
    /// Without `retention`, a written `history.undo` also decides for the tags that replication has replaced. That is safe
    /// only if the storage has never had that section: its entries are in the same lists, and may have a longer period.
    pub(crate) async fn for_storage(mut self, store: &dyn Driver) -> Result<Self, StoreError> {
        if let (HoldPeriod::AtLeast(_), HoldPeriod::Written(_)) = (self.undo, self.history)
            && !has_had_retention(store).await?
        {
            self.undo = self.history;
        }
        Ok(self)
    }
}

/// Whether a server has had rules for this storage. One with `inuse: 0s` shows only by its runs.
pub async fn has_had_retention(store: &dyn Driver) -> Result<bool, StoreError> {
    let periods = PullTimes::stored_periods(store).await?;
    if periods.iter().flatten().any(|period| !period.is_zero()) {
        return Ok(true);
    }

    let state = [own::RETENTION_STATE];
    Ok(store.which_exist(&state).await?.contains(&true))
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
