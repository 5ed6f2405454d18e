//! Concurrent requests for the same thing share one call to the upstream registry.

use std::collections::HashMap;
use std::fmt;
use std::hash::Hash;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;

use super::tasks::MirrorTasks;

type Calls<K, V> = Arc<Mutex<HashMap<K, watch::Receiver<Option<V>>>>>;

/// Calls in progress, by key.
pub(super) struct SharedCalls<K, V>(Calls<K, V>);

impl<K, V> SharedCalls<K, V>
where
    K: Clone + Eq + Hash + Send + 'static,
    V: Clone + Send + Sync + 'static,
{
    /// The result of the call for this key, which begins if none is in progress. A call ends even if all its callers
    /// leave. `None` if this process stops.
    pub(super) async fn join<F>(
        &self,
        key: K,
        tasks: &MirrorTasks,
        call: impl FnOnce() -> F,
    ) -> Option<V>
    where
        F: Future<Output = V> + Send + 'static,
    {
        let mut result = self.begin(key, tasks, call);
        let value = result.wait_for(Option::is_some).await.ok()?;
        value.clone()
    }

    fn begin<F>(
        &self,
        key: K,
        tasks: &MirrorTasks,
        call: impl FnOnce() -> F,
    ) -> watch::Receiver<Option<V>>
    where
        F: Future<Output = V> + Send + 'static,
    {
        let mut calls = self.0.lock();
        if let Some(result) = calls.get(&key) {
            return result.clone();
        }
        let (sender, result) = watch::channel(None);
        calls.insert(key.clone(), result.clone());
        let registered = RegisteredCall {
            calls: Arc::clone(&self.0),
            key,
        };
        let call = call();
        tasks.spawn(async move {
            let value = call.await;
            drop(registered);
            sender.send_replace(Some(value));
        });
        result
    }
}

/// Removes the call when it ends in any way.
struct RegisteredCall<K: Eq + Hash, V> {
    calls: Calls<K, V>,
    key: K,
}

impl<K: Eq + Hash, V> Drop for RegisteredCall<K, V> {
    fn drop(&mut self) {
        let mut calls = self.calls.lock();
        calls.remove(&self.key);
    }
}

impl<K, V> Default for SharedCalls<K, V> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<K, V> fmt::Debug for SharedCalls<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SharedCalls")
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn concurrent_callers_share_a_call_that_outlives_them() {
        let (calls, tasks) = (SharedCalls::default(), MirrorTasks::default());
        let begun = Arc::new(AtomicUsize::new(0));
        let join = || {
            let begun = Arc::clone(&begun);
            calls.join("key", &tasks, move || async move {
                tokio::time::sleep(Duration::from_secs(1)).await;
                begun.fetch_add(1, Ordering::Relaxed) + 1
            })
        };
        assert_eq!(tokio::join!(join(), join()), (Some(1), Some(1)));
        assert_eq!(join().await, Some(2), "a later caller begins a new call");
        let impatient = tokio::time::timeout(Duration::from_millis(1), join());
        assert!(impatient.await.is_err());
        assert_eq!(join().await, Some(3), "the same call");
        let waiting = join();
        tasks.stop();
        assert_eq!(waiting.await, None);
    }
}
