//! Removing staged objects: one request for those of several uploads.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_objects::{Failure, ObjectService as _};
use roadstead_storage_driver::layout::own;
use tokio::sync::watch;

use crate::completion;
use crate::objects::PAGE;
use crate::service::S3Service;

/// How long a batch collects keys. No request waits for it, and the layers of one image are pushed within moments of each
/// other.
const LINGER: Duration = Duration::from_secs(1);
/// Above this many keys, delete without batching.
const MOST_BATCHED: usize = 16;

/// Keys that wait for their batch.
pub(crate) type Discards = Mutex<Option<DiscardBatch>>;

#[derive(Debug)]
pub(crate) struct DiscardBatch {
    keys: Vec<String>,
    /// Whether the removal succeeded, once it has run.
    outcome: watch::Receiver<Option<bool>>,
}

/// Removes staged objects. They are gone when this returns.
pub(crate) async fn discard(store: &Arc<S3Service>, keys: &[String]) -> Result<(), Failure> {
    completion::abort(store, keys).await?;
    let can_wait = keys.len() <= MOST_BATCHED && !keys.iter().any(|key| is_write_trial(key));
    if keys.is_empty() || (can_wait && remove_in_batch(store, keys).await) {
        return Ok(());
    }
    store.delete_all(keys).await
}

/// `status` and commands wait for the end of such a test.
fn is_write_trial(key: &str) -> bool {
    let staging_key = key.rsplit('/').next();
    staging_key.is_some_and(|it| it.starts_with(own::WRITE_TRIAL))
}

/// Removes the keys with those of other calls, and returns whether that succeeded.
async fn remove_in_batch(store: &Arc<S3Service>, keys: &[String]) -> bool {
    let mut outcome = {
        let mut waiting = store.discards.lock();
        match &mut *waiting {
            Some(batch) if batch.keys.len() + keys.len() > PAGE => {
                return false;
            }
            Some(batch) => {
                batch.keys.extend_from_slice(keys);
                batch.outcome.clone()
            }
            None => {
                let (sender, outcome) = watch::channel(None);
                *waiting = Some(DiscardBatch {
                    keys: keys.to_vec(),
                    outcome: outcome.clone(),
                });
                // A separate task: the request that began the batch may be dropped while others wait.
                tokio::spawn(remove_all(Arc::clone(store), sender));
                outcome
            }
        }
    };
    let known = outcome.wait_for(Option::is_some).await;
    known.is_ok_and(|outcome| *outcome == Some(true))
}

async fn remove_all(store: Arc<S3Service>, sender: watch::Sender<Option<bool>>) {
    tokio::time::sleep(LINGER).await;
    let batch = store.discards.lock().take();
    let keys = batch.map_or_default(|batch| batch.keys);
    let removed = store.delete_all(&keys).await;
    if let Err(failure) = &removed {
        tracing::debug!(
            ?failure,
            "could not remove a batch of staged uploads; each request removes its own"
        );
    }
    sender.send_replace(Some(removed.is_ok()));
}
