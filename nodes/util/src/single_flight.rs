//! Concurrent requests for the same thing share one call.
//!
//! The call runs in a task of its own, so it finishes even if all its callers are cancelled. Nothing here limits the
//! number of calls: that is up to the caller.

use std::collections::HashMap;
use std::hash::Hash;
use std::pin::Pin;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;

/// The result of one call, for any number of callers.
#[derive(Clone, derive_more::Debug)]
#[debug("Flight")]
pub struct Flight<V>(watch::Receiver<Option<V>>);

impl<V: Clone + Send + Sync + 'static> Flight<V> {
    pub fn spawn(call: impl Future<Output = V> + Send + 'static) -> Self {
        let (sender, receiver) = watch::channel(None);
        tokio::spawn(async move { drop(sender.send_replace(Some(call.await))) });
        Self(receiver)
    }

    /// `None` if the call panicked, or its task was stopped.
    pub async fn wait(mut self) -> Option<V> {
        self.0.wait_for(Option::is_some).await.ok()?.clone()
    }

    /// The result, if it is there.
    pub fn peek(&self) -> Option<V> {
        self.0.borrow().clone()
    }

    pub fn is_running(&self) -> bool {
        self.0.has_changed().is_ok() && self.0.borrow().is_none()
    }
}

/// Calls in progress, by key. Only equal keys share a call, so a key must hold all that the result depends on.
#[derive(derive_more::Debug)]
// Keys and results may be credentials.
#[debug("SingleFlight")]
pub struct SingleFlight<K, V>(Arc<Mutex<HashMap<K, Flight<V>>>>);

impl<K, V> SingleFlight<K, V>
where
    K: Clone + Eq + Hash + Send + 'static,
    V: Clone + Send + Sync + 'static,
{
    /// The call in progress for this key.
    pub fn get(&self, key: &K) -> Option<Flight<V>> {
        self.0.lock().get(key).cloned()
    }

    /// The call in progress for this key, or else a new one, whose task is passed to `spawn`.
    pub fn join<F>(
        &self,
        key: K,
        spawn: impl FnOnce(Pin<Box<dyn Future<Output = ()> + Send>>),
        call: impl FnOnce() -> F,
    ) -> Flight<V>
    where
        F: Future<Output = V> + Send + 'static,
    {
        let mut calls = self.0.lock();
        if let Some(flight) = calls.get(&key) {
            return flight.clone();
        }
        let (sender, receiver) = watch::channel(None);
        calls.insert(key.clone(), Flight(receiver.clone()));
        // A runtime that is shutting down drops the task at once, which takes the lock.
        drop(calls);
        let registration = Registration(Self(Arc::clone(&self.0)), key);
        let call = call();
        spawn(Box::pin(async move {
            let value = call.await;
            drop(registration);
            sender.send_replace(Some(value));
        }));
        Flight(receiver)
    }

    pub fn running(&self) -> usize {
        self.0.lock().len()
    }
}

/// Removes a call however it ends, or its key could never be used again.
struct Registration<K: Eq + Hash, V>(SingleFlight<K, V>, K);

impl<K: Eq + Hash, V> Drop for Registration<K, V> {
    fn drop(&mut self) {
        self.0.0.lock().remove(&self.1);
    }
}

impl<K, V> Default for SingleFlight<K, V> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;

    use tokio::time::{sleep, timeout};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn callers_with_equal_keys_share_a_call_that_outlives_them() {
        let calls = SingleFlight::default();
        let begun = Arc::new(AtomicUsize::new(0));
        let join = |key| {
            let call = || {
                let number = begun.fetch_add(1, Ordering::Relaxed) + 1;
                async move {
                    sleep(Duration::from_secs(1)).await;
                    number
                }
            };
            calls
                .join(key, |task| drop(tokio::spawn(task)), call)
                .wait()
        };
        let results = tokio::join!(join("a"), join("a"), join("b"));
        assert_eq!(results, (Some(1), Some(1), Some(2)));
        assert_eq!(join("a").await, Some(3), "a later caller begins a new call");
        assert!(timeout(Duration::from_millis(1), join("a")).await.is_err());
        assert!(calls.get(&"a").is_some() && calls.get(&"b").is_none());
        assert_eq!(join("a").await, Some(4), "the same call");
        assert_eq!(calls.running(), 0);
    }

    #[tokio::test]
    async fn a_stopped_call_has_no_result_and_frees_its_key() {
        let calls = SingleFlight::default();
        let stopped = calls.join("a", drop, || async { 1 });
        assert!(!stopped.is_running());
        assert_eq!(stopped.wait().await, None);
        assert_eq!(calls.running(), 0);
    }

    #[tokio::test]
    async fn a_flight_keeps_its_result() {
        let flight = Flight::spawn(async { 1 });
        assert_eq!((flight.is_running(), flight.peek()), (true, None));
        assert_eq!(flight.clone().wait().await, Some(1));
        assert_eq!((flight.is_running(), flight.peek()), (false, Some(1)));
        assert_eq!(flight.wait().await, Some(1));
    }

    #[tokio::test]
    async fn a_panic_reaches_no_caller() {
        let flight = Flight::<()>::spawn(async { panic!("in the call") });
        assert_eq!(flight.wait().await, None);
    }
}
