//! The link between a request and its connection, for services that share their capacity among clients.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use futures::task::AtomicWaker;
use futures::{Stream, StreamExt as _};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::ConnectionInfo;
use crate::body::BodyError;

/// Fewer bytes are no progress: a client that sends a byte now and then holds its place like a silent client.
const PROGRESS: usize = 64 * 1024;

/// The state that a connection shares with its requests and with the limit of connections.
#[derive(Debug, Default)]
pub(super) struct SharedConnection {
    /// The server's limit of concurrent requests.
    pub(super) request_limit: Option<usize>,
    /// The client of the last request. Before the first, the address.
    pub(super) client: AtomicU64,
    /// Requests that wait to be admitted.
    pub(super) waiting: AtomicUsize,
    /// Notified when a transfer was ended.
    pub(super) ended: Notify,
    /// Cancelled when another client needs the connection's permit.
    pub(super) evicted: CancellationToken,
    /// Set before the first request, with the address as text.
    pub(super) peer: OnceLock<(ConnectionInfo, String)>,
    pub(super) closed: Arc<AtomicBool>,
}

/// Bounds the time for which a request has been on its way.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Arrival {
    pub at: Instant,
    /// When the connection's last response ended, or else when this process accepted it.
    pub quiet_since: Instant,
    /// The same, but earlier for a first request: its connection may have waited in the kernel while the process was paused.
    pub sent_after: Instant,
}

/// Comes with each request. The default belongs to no connection. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct RequestHandle(Arc<RequestState>);

#[derive(Debug, Default)]
struct RequestState {
    connection: Arc<SharedConnection>,
    arrival: Option<Arrival>,
    progress: Mutex<Progress>,
    is_ended: AtomicBool,
    /// The task that waits for the request's body.
    reader: AtomicWaker,
}

/// Bytes, and time spent waiting for the client, since the last progress. Time that the server takes does not count.
#[derive(Debug, Default)]
struct Progress {
    bytes: usize,
    waited: Duration,
    waiting_since: Option<Instant>,
}

/// Marks a request as waiting to be admitted, until it is dropped.
#[derive(Debug)]
pub struct WaitingRequest<'a>(&'a SharedConnection);

impl RequestHandle {
    /// For a request that a simulation carries, without a connection.
    pub fn simulated(arrival: Arrival) -> Self {
        Self::on(&Arc::default(), arrival)
    }

    pub(super) fn on(connection: &Arc<SharedConnection>, arrival: Arrival) -> Self {
        Self(Arc::new(RequestState {
            connection: Arc::clone(connection),
            arrival: Some(arrival),
            progress: Mutex::default(),
            is_ended: AtomicBool::new(false),
            reader: AtomicWaker::new(),
        }))
    }

    /// This handle for the connection's next request. `None` while its last request still uses it.
    pub(super) fn reused(mut self, arrival: Arrival) -> Option<Self> {
        let state = Arc::get_mut(&mut self.0)?;
        (state.progress, state.is_ended) = Default::default();
        state.arrival = Some(arrival);
        Some(self)
    }

    /// `None` without a connection.
    pub fn arrival(&self) -> Option<Arrival> {
        self.0.arrival
    }

    pub fn connection(&self) -> ConnectionInfo {
        let peer = self.0.connection.peer.get();
        peer.map_or_default(|it| it.0)
    }

    /// The address and port of the connection's other end, for logs.
    pub fn peer_text(&self) -> &str {
        self.0.connection.peer.get().map_or("", |it| &it.1)
    }

    /// Set when the client has closed its side of the connection, at whatever time.
    pub fn closed(&self) -> &Arc<AtomicBool> {
        &self.0.connection.closed
    }

    /// The server's limit of concurrent requests.
    pub fn request_limit(&self) -> Option<usize> {
        self.0.connection.request_limit
    }

    /// Counts the connection for this client. At the limit, the server closes those of the client with the most.
    pub fn assign_to(&self, client: u64) {
        self.0.connection.client.store(client, Ordering::Relaxed);
    }

    /// Tells the server that it can have the connection back quickly.
    pub fn waiting(&self) -> WaitingRequest<'_> {
        self.0.connection.waiting.fetch_add(1, Ordering::Relaxed);
        WaitingRequest(&self.0.connection)
    }

    /// How long the transfer has waited for its client without progress; zero while it does not wait for the client.
    pub fn stalled_for(&self) -> Duration {
        let progress = self.0.progress.lock();
        let since = progress.waiting_since;
        since.map_or(Duration::ZERO, |since| progress.waited + since.elapsed())
    }

    /// Ends the transfer: the request's body fails, and the response's is dropped.
    pub fn end(&self) {
        self.0.is_ended.store(true, Ordering::SeqCst);
        self.0.reader.wake();
        self.0.connection.ended.notify_one();
    }

    /// Whether [`end`](Self::end) was called.
    pub fn is_ended(&self) -> bool {
        self.0.is_ended.load(Ordering::SeqCst)
    }

    /// The request's body, with its progress recorded.
    pub fn watch<S>(&self, mut pieces: S) -> impl Stream<Item = S::Item> + Send + use<S>
    where
        S: Stream<Item = Result<Bytes, BodyError>> + Send + Unpin,
    {
        let handle = self.clone();
        futures::stream::poll_fn(move |context| {
            handle.0.reader.register(context.waker());
            if handle.is_ended() {
                let stalled = Duration::from_secs(handle.stalled_for().as_secs());
                return Poll::Ready(Some(Err(BodyError::Idle(stalled))));
            }
            let polled = pieces.poll_next_unpin(context);
            match &polled {
                Poll::Pending => handle.wait_for_client(Instant::now()),
                Poll::Ready(Some(Ok(piece))) => handle.moved(piece.len()),
                Poll::Ready(_) => handle.moved(0),
            }
            polled
        })
    }

    pub(super) fn wait_for_client(&self, now: Instant) {
        self.0.progress.lock().waiting_since.get_or_insert(now);
    }

    /// Ends the wait for the client.
    pub(super) fn moved(&self, bytes: usize) {
        let mut progress = self.0.progress.lock();
        progress.bytes = progress.bytes.saturating_add(bytes);
        if progress.bytes >= PROGRESS {
            *progress = Progress::default();
        } else if let Some(since) = progress.waiting_since.take() {
            progress.waited += since.elapsed();
        }
    }
}

impl WaitingRequest<'_> {
    /// Returns when another client needs the connection: the request has to be answered now.
    pub async fn evicted(&self) {
        self.0.evicted.cancelled().await;
    }
}

impl Drop for WaitingRequest<'_> {
    fn drop(&mut self) {
        self.0.waiting.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// A body with a piece of this size each second, which is read until it fails.
    fn upload(size: usize) -> (RequestHandle, tokio::task::JoinHandle<BodyError>) {
        let handle = RequestHandle::default();
        let pieces = futures::stream::repeat(()).then(move |()| async move {
            sleep(SECOND).await;
            Ok(Bytes::from(vec![0; size]))
        });
        let mut body = handle.watch(pieces.boxed());
        let reading = tokio::spawn(async move {
            loop {
                if let Some(Err(error)) = body.next().await {
                    return error;
                }
            }
        });
        (handle, reading)
    }

    #[tokio::test(start_paused = true)]
    async fn a_dripping_upload_is_stalled_and_can_be_ended() {
        let ((dripping, reading), (flowing, _reading)) = (upload(1), upload(PROGRESS));
        sleep(10 * SECOND + SECOND / 2).await;
        assert!(dripping.stalled_for() >= 10 * SECOND);
        assert!(flowing.stalled_for() < SECOND);
        dripping.end();
        assert_eq!(reading.await.unwrap(), BodyError::Idle(10 * SECOND));
    }

    #[tokio::test(start_paused = true)]
    async fn time_that_the_server_takes_is_no_stall() {
        let handle = RequestHandle::default();
        handle.wait_for_client(Instant::now());
        handle.moved(1);
        sleep(60 * SECOND).await;
        assert_eq!(handle.stalled_for(), Duration::ZERO);
        handle.wait_for_client(Instant::now());
        sleep(SECOND).await;
        assert_eq!(handle.stalled_for(), SECOND);
    }
}
