//! The limit of a client's connections to each host, which keeps a process within its open files.
//!
//! hyper's client lets a request wait for an idle connection and for a new one at once, and takes the first. So a request
//! at the limit continues as soon as any connection to its host is free.

use std::collections::HashMap;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::task::Poll;

use http::Uri;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::client::BoxError;

/// The limit of open files belongs to the process, and so does this one.
static PROCESS_LIMIT: OnceLock<usize> = OnceLock::new();

tokio::task_local! {
    /// Set while a request polls. When the request has got an idle connection, hyper moves its attempt to connect to a task
    /// of its own.
    static REQUEST: ();
}

/// Sets the limit for all clients that are built from now on. Only the first call counts.
pub fn limit_connections_per_host(limit: usize) {
    let _set_before = PROCESS_LIMIT.set(limit);
}

pub(crate) fn process_limit() -> usize {
    PROCESS_LIMIT.get().copied().unwrap_or(usize::MAX)
}

/// Lets a request wait at the limit.
pub(crate) fn as_request<F: Future>(sending: F) -> impl Future<Output = F::Output> {
    REQUEST.scope((), sending)
}

/// Counts the connections of one client, whether they are opening, in use or idle. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct HostLimit {
    limit: usize,
    hosts: Arc<Mutex<HashMap<Uri, Arc<Semaphore>>>>,
}

impl HostLimit {
    pub(crate) fn new(limit: usize) -> Self {
        Self {
            limit: limit.min(Semaphore::MAX_PERMITS),
            hosts: Arc::default(),
        }
    }

    /// Waits for the permit of a new connection, but only while a request needs it. Otherwise each request of a burst
    /// would open a connection afterwards.
    pub(crate) async fn acquire(&self, host: &Uri) -> Result<OwnedSemaphorePermit, BoxError> {
        let free = self.free_permits(host);
        if let Ok(permit) = Arc::clone(&free).try_acquire_owned() {
            return Ok(permit);
        }

        let mut acquiring = pin!(free.acquire_owned());
        let waiting = poll_fn(|context| match REQUEST.try_get() {
            Ok(()) => acquiring.as_mut().poll(context).map(Result::ok),
            Err(_no_request) => Poll::Ready(None),
        });
        let permit = waiting.await;
        permit.ok_or_else(|| "the request has got another connection".into())
    }

    fn free_permits(&self, host: &Uri) -> Arc<Semaphore> {
        let mut hosts = self.hosts.lock();
        // Other servers choose hosts by their redirects, so only those with connections are remembered.
        hosts.retain(|_, free| Arc::strong_count(free) > 1);

        let unused = || Arc::new(Semaphore::new(self.limit));
        Arc::clone(hosts.entry(host.clone()).or_insert_with(unused))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_request_waits_at_the_limit_of_its_host() {
        let limit = HostLimit::new(1);
        let [host, other] = ["http://a.test/", "http://b.test/"].map(Uri::from_static);
        let held = limit.acquire(&host).await.unwrap();
        let _of_other_host = limit.acquire(&other).await.unwrap();
        limit.acquire(&host).await.unwrap_err();

        let mut waiting = pin!(as_request(limit.acquire(&host)));
        let patience = Duration::from_mins(1);
        timeout(patience, &mut waiting).await.unwrap_err();
        drop(held);
        let _passed_on = waiting.await.unwrap();
    }
}
