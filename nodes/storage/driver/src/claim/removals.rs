//! A process that frees a full bucket cannot write a claim, so it warns the next owner by removing a flag file.
//!
//! ```text
//! /roadstead/removals/watched     a server has written the other flag before
//! /roadstead/removals/none        no process has begun such removals since the last claim
//! ```
//! That process removes `none`, and then reads the claim before each group of removals. A new owner writes the claim, and
//! then reads the flags: so one of them sees the other. `none` returns before the owner's first push, which ends the
//! removals even if the claim is released again.

use crate::layout::own::UNCLAIMED_REMOVALS;
use crate::{Driver, Put, StoreError};

const WATCHED: &str = "watched";
const NONE: &str = "none";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum UnclaimedRemovals {
    None,
    Begun,
    /// No server has left the flags.
    Unknown,
}

impl UnclaimedRemovals {
    pub(super) async fn read(store: &dyn Driver) -> Result<Self, StoreError> {
        let flags = store.list_or_empty(&UNCLAIMED_REMOVALS).await?;
        let has = |name| flags.iter().any(|it| it.name == name);
        Ok(match (has(NONE), has(WATCHED)) {
            (true, _) => Self::None,
            (false, true) => Self::Begun,
            (false, false) => Self::Unknown,
        })
    }

    pub(super) async fn begin(store: &dyn Driver) -> Result<(), StoreError> {
        let flag = UNCLAIMED_REMOVALS.join(NONE)?;
        store.remove_if_exists(&flag).await
    }

    /// Writes both flags, in an order in which no reader can mistake the first one for begun removals.
    pub(super) async fn end(store: &dyn Driver) -> Result<(), StoreError> {
        for name in [NONE, WATCHED] {
            let flag = Put::flag(UNCLAIMED_REMOVALS.join(name)?);
            store.put(vec![flag]).await?;
        }
        Ok(())
    }
}
