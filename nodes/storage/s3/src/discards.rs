//! Removing staged places: one request for those of several uploads.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use roadstead_storage_driver::StoreError;
use tokio::sync::watch;

use crate::completion;
use crate::failure::S3Failure;
use crate::list::PAGE;
use crate::remove;
use crate::store::Bucket;

/// How long a batch collects places. No request waits for it, and the layers of one image are pushed within moments of each
/// other.
const LINGER: Duration = Duration::from_secs(1);
/// A call with more places is a clean-up, and removes them by itself.
const FEW: usize = 16;

/// Keys that wait for their batch.
#[derive(Debug, Default)]
pub(crate) struct Discards(Mutex<Option<DiscardBatch>>);

#[derive(Debug)]
struct DiscardBatch {
    keys: Vec<String>,
    /// Whether the removal succeeded, once it has run.
    went: watch::Receiver<Option<bool>>,
}

/// Removes places. They are gone when this returns.
pub(crate) async fn discard(store: &Arc<Bucket>, places: &[String]) -> Result<(), StoreError> {
    for place in places {
        store.forget(place);
    }
    completion::abort(store, places)
        .await
        .map_err(S3Failure::writing)?;
    let keys = places.iter().filter_map(|place| store.keys.place(place));
    let keys: Vec<String> = keys.collect();
    if keys.is_empty() || (keys.len() <= FEW && with_others(store, &keys).await) {
        return Ok(());
    }
    let removed = remove::objects(store, keys).await;
    removed.map_err(S3Failure::writing)
}

/// Removes the keys with those of other calls, and returns whether that succeeded.
async fn with_others(store: &Arc<Bucket>, keys: &[String]) -> bool {
    let mut went = {
        let mut waiting = store.discards.lock();
        match &mut *waiting {
            Some(batch) if batch.keys.len() + keys.len() > PAGE.unsigned_abs() as usize => {
                return false;
            }
            Some(batch) => {
                batch.keys.extend_from_slice(keys);
                batch.went.clone()
            }
            None => {
                let (tell, went) = watch::channel(None);
                *waiting = Some(DiscardBatch {
                    keys: keys.to_vec(),
                    went: went.clone(),
                });
                // A separate task: the request that began the batch may be dropped while others wait.
                tokio::spawn(remove_all(Arc::clone(store), tell));
                went
            }
        }
    };
    let known = went.wait_for(Option::is_some).await;
    known.is_ok_and(|went| *went == Some(true))
}

async fn remove_all(store: Arc<Bucket>, tell: watch::Sender<Option<bool>>) {
    tokio::time::sleep(LINGER).await;
    let batch = store.discards.lock().take();
    let keys = batch.map(|batch| batch.keys).unwrap_or_default();
    let removed = remove::objects(&store, keys).await;
    if let Err(failure) = &removed {
        tracing::debug!(
            ?failure,
            "could not remove a batch of staged uploads; each request removes its own"
        );
    }
    tell.send_replace(Some(removed.is_ok()));
}

impl Discards {
    fn lock(&self) -> MutexGuard<'_, Option<DiscardBatch>> {
        self.0.lock()
    }
}
