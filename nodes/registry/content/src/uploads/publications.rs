//! The large blobs that this process is publishing. That can take longer than a balancer waits, and continues without the client.
//! Its retry then waits here, instead of beginning the copy or the upload again.

use std::time::Duration;

use roadstead_oci::{Digest, Name};
use roadstead_storage_driver::budget::RequestBudget;
use roadstead_util::KeyedLock;
use tokio::time::timeout;

use super::Uploads;

/// A smaller blob is published with one request.
const LARGE: u64 = 32 << 20;

/// Less than a gateway waits for the answer to a read.
const LOOKUP_WAITS_FOR: Duration = Duration::from_secs(25);

fn key(name: &Name, digest: &Digest) -> String {
    format!("{name}@{digest}")
}

impl Uploads {
    /// Waits for another publication of a large blob, and makes this one known until the lock is dropped.
    pub(super) async fn begin_publication(
        &self,
        name: &Name,
        digest: &Digest,
        size: u64,
    ) -> Option<KeyedLock> {
        if size <= LARGE {
            return None;
        }
        let (lock, _has_waited) = self.publications.lock(&key(name, digest)).await;
        restart_deadline();
        Some(lock)
    }

    /// Returns whether there was a publication to wait for.
    pub(super) async fn await_publication(&self, name: &Name, digest: &Digest) -> bool {
        let key = key(name, digest);
        if !self.publications.is_locked(&key) {
            return false;
        }
        self.publications.wait(&key).await;
        restart_deadline();
        true
    }

    /// For a client that is about to upload a missing blob. Returns whether a publication of it has just ended.
    pub async fn is_just_published(&self, name: &Name, digest: &Digest) -> bool {
        let waiting = timeout(LOOKUP_WAITS_FOR, self.await_publication(name, digest));
        waiting.await.unwrap_or(false)
    }
}

/// The wait was no silence of the store.
fn restart_deadline() {
    if let Some(budget) = RequestBudget::current() {
        budget.progress();
    }
}
