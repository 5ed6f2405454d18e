//! Work in the background: opening the directory again after a failure, removing garbage, verifying pinned blobs.

use std::sync::{Arc, Weak};
use std::time::Duration;

use roadstead_oci::{Algorithm, Digest};
use roadstead_util::spawn_worker;
use tokio::time::sleep;

use crate::cache::SharedCache;
use crate::part::Part;

/// A round costs four calls of `stat`.
const INTERVAL: Duration = Duration::from_secs(1);
/// A pinned file that is damaged or gone must be noticed while the bucket can replace it.
const PINNED_INTERVAL: Duration = Duration::from_mins(1);
/// A disk that has failed works again if it has room for a file of this size.
const PROBE: u64 = 64 * 1024;

/// The tasks end with the cache.
pub(crate) fn start(cache: &Arc<SharedCache>) {
    let weak = Arc::downgrade(cache);
    spawn_worker("pinned blobs", verify_pinned(Weak::clone(&weak)));
    spawn_worker("disk cache", async move {
        loop {
            sleep(INTERVAL).await;
            let Some(cache) = weak.upgrade() else { return };
            cache.tend().await;
        }
    });
}

async fn verify_pinned(weak: Weak<SharedCache>) {
    while let Some(cache) = weak.upgrade() {
        let pinned: Vec<Digest> = cache.volume.index.lock().pinned().keys().cloned().collect();
        for digest in &pinned {
            cache.look_up(digest).await;
        }
        drop(cache);
        sleep(PINNED_INTERVAL).await;
    }
}

impl SharedCache {
    pub(crate) async fn tend(&self) {
        self.uploads.lock().retain(|_, copy| !copy.is_abandoned());
        let volume = Arc::clone(&self.volume);
        let has_recovered = if !volume.is_open() {
            self.disk.write(move || volume.open()).await.is_some()
        } else if self.disk.may_have_recovered() {
            let probe = move || Part::create(&volume, Algorithm::CANONICAL, PROBE);
            self.disk.write(probe).await.is_some()
        } else {
            self.disk.write(move || volume.tidy()).await;
            false
        };
        if has_recovered {
            self.disk.works();
        }
        self.volume.report_space();
    }
}
