//! Locks on objects that are being written, within this process.
//!
//! A store may take longer to complete an upload than a load balancer waits for an answer. So the work continues when its request
//! is dropped, and the retry waits for it instead of beginning again.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;

/// Locked objects by key, each with a channel that closes when the lock is dropped.
#[derive(Clone, Debug, Default)]
pub struct ObjectLocks(Arc<Mutex<HashMap<String, watch::Receiver<()>>>>);

/// The exclusive right to write an object, until it is dropped.
#[derive(Debug)]
pub struct ObjectLock {
    locks: ObjectLocks,
    key: String,
    _closes_when_dropped: watch::Sender<()>,
}

impl ObjectLocks {
    /// Waits until no other request writes the object. Returns the lock, and whether it had to wait.
    pub async fn lock(&self, key: &str) -> (ObjectLock, bool) {
        let mut has_waited = false;
        loop {
            match self.try_lock(key) {
                Ok(lock) => return (lock, has_waited),
                Err(other) => closed(other).await,
            }
            has_waited = true;
        }
    }

    /// Waits until no request writes the object.
    pub async fn wait(&self, key: &str) {
        let other = self.0.lock().get(key).cloned();
        if let Some(other) = other {
            closed(other).await;
        }
    }

    fn try_lock(&self, key: &str) -> Result<ObjectLock, watch::Receiver<()>> {
        let mut all = self.0.lock();
        if let Some(other) = all.get(key) {
            return Err(other.clone());
        }
        let (sender, receiver) = watch::channel(());
        all.insert(key.to_owned(), receiver);
        Ok(ObjectLock {
            locks: self.clone(),
            key: key.to_owned(),
            _closes_when_dropped: sender,
        })
    }
}

async fn closed(mut other: watch::Receiver<()>) {
    while other.changed().await.is_ok() {}
}

impl Drop for ObjectLock {
    fn drop(&mut self) {
        self.locks.0.lock().remove(&self.key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_locked_object_is_written_by_one_request_at_a_time() {
        let locks = ObjectLocks::default();
        let (first, has_waited) = locks.lock("a").await;
        assert!(!has_waited);
        locks.wait("b").await;
        let second = tokio::spawn({
            let locks = locks.clone();
            async move { locks.lock("a").await.1 }
        });
        tokio::task::yield_now().await;
        assert!(!second.is_finished());
        drop(first);
        assert!(second.await.unwrap());
        locks.wait("a").await;
    }
}
