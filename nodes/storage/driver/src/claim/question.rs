//! Questions to the owner of a claim: another server writes one, and a live owner removes it.
//!
//! Each question has a key of its own, and nothing is written without one: a bucket that keeps versions keeps two per
//! question.

use bytes::Bytes;
use uuid::Uuid;

use super::{ClaimError, LIMIT};
use crate::driver::ScanContent;
use crate::{Driver, Put, StoreError, StorePath};

/// A question that was written.
#[derive(Debug)]
pub(super) struct LivenessQuestion(StorePath);

impl LivenessQuestion {
    /// Writes a question that names this host.
    pub(super) async fn ask(store: &dyn Driver, host: &str) -> Result<Self, ClaimError> {
        let path = StorePath::of(format_args!("{}/{}", directory(), Uuid::new_v4()));
        let content = Bytes::from(format!("asked by {host}\n"));
        let write = Put {
            path: path.clone(),
            content,
        };
        store.put(vec![write]).await?;
        Ok(Self(path))
    }

    pub(super) async fn withdraw(self, store: &dyn Driver) -> Result<(), StoreError> {
        match store.remove(&self.0).await {
            Err(StoreError::NotFound(_)) => Ok(()),
            removed => removed,
        }
    }

    pub(super) async fn is_answered(&self, store: &dyn Driver) -> Result<bool, ClaimError> {
        match store.get(&self.0, LIMIT).await {
            Err(StoreError::NotFound(_)) => Ok(true),
            stat => Ok(stat.map(|_| false)?),
        }
    }
}

/// Answers all open questions.
pub(super) async fn answer(store: &dyn Driver) -> Result<(), ClaimError> {
    let directory = directory();
    for entry in store.scan(&directory, "none", ScanContent::Nothing).await? {
        // Questions are named by UUIDs, which any path can hold.
        let Ok(path) = directory.join(&entry.name) else {
            continue;
        };
        match store.remove(&path).await {
            Ok(()) | Err(StoreError::NotFound(_)) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

fn directory() -> StorePath {
    StorePath::of(format_args!("/roadstead/questions"))
}
