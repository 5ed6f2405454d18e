//! Locks by name, within this process.
//!
//! A store may take longer to complete an upload than a load balancer waits for an answer. So the work continues when its request
//! is dropped, and the retry waits for it instead of beginning again.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;

/// The locked keys, each with a channel that closes when the lock is dropped.
#[derive(Clone, Debug, Default)]
pub struct KeyedLocks(Arc<Mutex<HashMap<String, watch::Receiver<()>>>>);

/// The exclusive right to a key, until it is dropped.
#[derive(Debug)]
pub struct KeyedLock {
    locks: KeyedLocks,
    key: String,
    _closes_when_dropped: watch::Sender<()>,
}

impl KeyedLocks {
    /// Waits until no other request holds the key. Returns the lock, and whether it had to wait.
    pub async fn lock(&self, key: &str) -> (KeyedLock, bool) {
        let mut has_waited = false;
        loop {
            match self.try_lock(key) {
                Ok(lock) => return (lock, has_waited),
                Err(other) => closed(other).await,
            }
            has_waited = true;
        }
    }

    pub fn is_locked(&self, key: &str) -> bool {
        self.0.lock().contains_key(key)
    }

    /// Waits until the present holder of the key has dropped it.
    pub async fn wait(&self, key: &str) {
        let other = self.0.lock().get(key).cloned();
        if let Some(other) = other {
            closed(other).await;
        }
    }

    fn try_lock(&self, key: &str) -> Result<KeyedLock, watch::Receiver<()>> {
        let mut all = self.0.lock();
        if let Some(other) = all.get(key) {
            return Err(other.clone());
        }
        let (sender, receiver) = watch::channel(());
        all.insert(key.to_owned(), receiver);
        Ok(KeyedLock {
            locks: self.clone(),
            key: key.to_owned(),
            _closes_when_dropped: sender,
        })
    }
}

async fn closed(mut other: watch::Receiver<()>) {
    while other.changed().await.is_ok() {}
}

impl Drop for KeyedLock {
    fn drop(&mut self) {
        self.locks.0.lock().remove(&self.key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_locked_object_is_written_by_one_request_at_a_time() {
        let locks = KeyedLocks::default();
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
