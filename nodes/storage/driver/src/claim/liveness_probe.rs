//! Liveness probes to the owner of a claim: another server writes one, and a live owner removes it.
//!
//! Each probe has a key of its own, and nothing is written without one: a bucket that keeps versions keeps two per
//! probe.

use uuid::Uuid;

use super::{Addressee, ClaimError, LIMIT, Wakeup};
use crate::driver::ScanContent;
use crate::layout::own;
use crate::{Driver, StoreError, StorePath};

#[derive(Debug)]
pub(super) struct LivenessProbe(StorePath);

impl LivenessProbe {
    /// Writes a probe that names this host, and wakes an idle owner.
    pub(super) async fn ask(store: &dyn Driver, host: &str) -> Result<Self, ClaimError> {
        let path = StorePath::of(format_args!("{}/{}", own::LIVENESS_PROBES, Uuid::new_v4()));
        let content = format!("asked by {host}\n").into();
        store.put_one(&path, content).await?;
        for addressee in Addressee::ALL {
            Wakeup::send(store, addressee).await;
        }
        Ok(Self(path))
    }

    pub(super) async fn withdraw(self, store: &dyn Driver) -> Result<(), StoreError> {
        for addressee in Addressee::ALL {
            store.remove_if_exists(&addressee.path()).await?;
        }
        store.remove_if_exists(&self.0).await
    }

    pub(super) async fn is_answered(&self, store: &dyn Driver) -> Result<bool, ClaimError> {
        Ok(store.get_optional(&self.0, LIMIT).await?.is_none())
    }
}

/// Answers all open probes by removing them; only the leader removes its wake-up. Returns whether there were any.
pub(super) async fn answer(store: &dyn Driver, leads: bool) -> Result<bool, ClaimError> {
    let directory = own::LIVENESS_PROBES;
    let mut entries = store.scan(&directory, "none", ScanContent::Nothing).await?;
    entries.retain(|entry| leads || entry.name != Addressee::Leader.name());
    for entry in &entries {
        // Probes are named by UUIDs, which any path can hold.
        if let Ok(path) = directory.join(&entry.name) {
            store.remove_if_exists(&path).await?;
        }
    }
    Ok(!entries.is_empty())
}
