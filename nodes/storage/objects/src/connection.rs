//! The connections to a store: they count requests, track the store's clock, and refuse the answers of other servers.

use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use http::header::{CONTENT_LENGTH, DATE, SERVER, USER_AGENT};
use http::{HeaderValue, Method, Request, Response};
use http_body::Body;
use parking_lot::Mutex;
use roadstead_http_client::{Client, ClientOptions, Incoming, TlsTrust};
use tokio::time::Instant;

use crate::breaker::CircuitBreaker;
use crate::marks::{RequestKind, StoreMarks};
use crate::retries::RetryLedger;

/// The limit of idle connections: the default number of parts that S3 copies at a time.
const IDLE_CONNECTIONS: usize = 100;
/// How long after a response the store's time is derived from this machine's clock, which may run faster.
const SERVER_TIME_VALID: Duration = Duration::from_mins(10);
/// The default `User-Agent`.
const AGENT: HeaderValue =
    HeaderValue::from_static(concat!("roadstead/", env!("CARGO_PKG_VERSION")));

/// A connection pool for one store.
#[derive(Clone, Debug)]
pub struct StoreConnection {
    client: Client,
    user_agent: HeaderValue,
    requests: Arc<AtomicU64>,
    /// The store's time in its last response, and the arrival of that response.
    server_time: Arc<Mutex<Option<(SystemTime, Instant)>>>,
    responded_at: Arc<Mutex<Option<Instant>>>,
    /// `None` for servers that give credentials.
    marks: Option<Arc<Mutex<StoreMarks>>>,
    /// The store keeps versions, and may list directories whose objects are all deleted, as `MinIO` does and Amazon does not.
    pub(crate) lists_deleted_directories: Arc<AtomicBool>,
    /// Set by each answer that may be about outdated credentials.
    pub has_refused: Arc<AtomicBool>,
    pub(crate) ledger: Arc<Mutex<RetryLedger>>,
    pub(crate) breaker: Arc<CircuitBreaker>,
    /// Held during a probe of the store.
    pub(crate) probing: Arc<tokio::sync::Mutex<()>>,
}

/// Reports a write that has failed, or that a timeout has ended without an answer.
struct OpenWrite<'a>(Option<&'a CircuitBreaker>);

impl Drop for OpenWrite<'_> {
    fn drop(&mut self) {
        if let Some(breaker) = self.0 {
            breaker.write_failed.notify_one();
        }
    }
}

impl StoreConnection {
    /// A store in the same data centre accepts a connection within milliseconds, a store on another continent within less
    /// than this.
    pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

    /// `idle_timeout` should be shorter than the store's, which then rarely closes a connection during a request.
    pub fn new(trust: TlsTrust, user_agent: Option<HeaderValue>, idle_timeout: Duration) -> Self {
        let client = Client::new(&ClientOptions {
            connect_timeout: Some(Self::CONNECT_TIMEOUT),
            idle_timeout,
            parallel: IDLE_CONNECTIONS,
            response_limit: u64::MAX,
            ..ClientOptions::new(trust)
        });
        Self {
            client,
            user_agent: user_agent.unwrap_or(AGENT),
            requests: Arc::default(),
            server_time: Arc::default(),
            responded_at: Arc::default(),
            marks: Some(Arc::default()),
            lists_deleted_directories: Arc::default(),
            has_refused: Arc::default(),
            ledger: RetryLedger::shared(),
            breaker: Arc::new(CircuitBreaker::new()),
            probing: Arc::default(),
        }
    }

    /// The same connections, for servers that give credentials: their clocks and answers are not the store's.
    #[must_use]
    pub fn for_credentials(&self) -> Self {
        Self {
            server_time: Arc::default(),
            responded_at: Arc::default(),
            marks: None,
            ..self.clone()
        }
    }

    /// The pool itself, which neither counts requests nor reads dates.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Sends a request once, without a timeout. An answer that is not the store's counts as none.
    pub async fn send<B>(
        &self,
        request: Request<B>,
    ) -> Result<Response<Incoming>, Box<dyn Error + Send + Sync>>
    where
        B: Body<Data = Bytes> + Send + 'static,
        B::Error: Into<Box<dyn Error + Send + Sync>>,
    {
        self.send_by(request, |request| self.client.send(request))
            .await
    }

    /// As [`send`](Self::send), with another transport than this pool.
    pub async fn send_by<B, R, E, F>(
        &self,
        mut request: Request<B>,
        transport: impl FnOnce(Request<B>) -> F,
    ) -> Result<Response<R>, Box<dyn Error + Send + Sync>>
    where
        B: Body,
        E: Into<Box<dyn Error + Send + Sync>>,
        F: Future<Output = Result<Response<R>, E>>,
    {
        // No signature covers this header, so it can be replaced.
        let agent = self.user_agent.clone();
        request.headers_mut().insert(USER_AGENT, agent);

        // The HTTP library omits the length of an empty body. Ceph, Azure and Google answer such a write with 411.
        if matches!(*request.method(), Method::PUT | Method::POST)
            && let Some(length) = request.body().size_hint().exact()
        {
            let header = request.headers_mut().entry(CONTENT_LENGTH);
            header.or_insert_with(|| length.into());
        }

        self.requests.fetch_add(1, Ordering::Relaxed);
        let kind = RequestKind::of(&request);
        let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
        let mut write = OpenWrite((!is_read && self.marks.is_some()).then_some(&self.breaker));
        let response = transport(request).await.map_err(Into::into)?;
        write.0.take_if(|_| response.status().as_u16() < 500);
        let is_amazon = response
            .headers()
            .get(SERVER)
            .is_some_and(|it| it == "AmazonS3");
        if is_read && !is_amazon && response.headers().contains_key("x-amz-version-id") {
            self.lists_deleted_directories
                .store(true, Ordering::Relaxed);
        }
        let (status, is_failing) = (response.status(), self.breaker.health.is_failing());
        if self.marks.is_some() && matches!(status.as_u16(), 400..=403) {
            self.has_refused.store(true, Ordering::Relaxed);
        }
        if let Some(marks) = &self.marks
            && !marks
                .lock()
                .admit(kind, (status, response.headers()), is_failing)
        {
            let reason =
                "is not the store's: another server, such as a proxy, answers at its address";
            return Err(format!("the answer ({status}) {reason}").into());
        }
        *self.responded_at.lock() = Some(Instant::now());
        if let Some(time) = response.headers().get(DATE).and_then(parse_date) {
            *self.server_time.lock() = Some((time, Instant::now()));
        }
        Ok(response)
    }

    /// The store's time, or a moment earlier: the time in its last response, plus the time since. `None` without a
    /// recent response. After this machine was suspended, the result is earlier still.
    pub fn time(&self) -> Option<SystemTime> {
        let server_time = *self.server_time.lock();
        let recent = server_time.filter(|(_, at)| at.elapsed() < SERVER_TIME_VALID);
        recent.map(|(time, at)| time + at.elapsed())
    }

    /// Whether the last answer was another server's.
    pub(crate) fn is_displaced(&self) -> bool {
        self.marks.as_ref().is_some_and(|it| it.lock().is_displaced)
    }

    pub(crate) fn has_responded_within(&self, time: Duration) -> bool {
        let responded_at = *self.responded_at.lock();
        responded_at.is_some_and(|at| at.elapsed() < time)
    }

    /// The number of requests so far, retries included.
    pub fn requests(&self) -> u64 {
        self.requests.load(Ordering::Relaxed)
    }
}

/// Tolerates fractions of a second, as Amazon's SDK does.
fn parse_date(date: &HeaderValue) -> Option<SystemTime> {
    let date = date.to_str().ok()?;
    match date.split_once('.') {
        Some((seconds, _)) => httpdate::parse_http_date(&format!("{seconds} GMT")).ok(),
        None => httpdate::parse_http_date(date).ok(),
    }
}

#[cfg(test)]
mod tests {
    use roadstead_mock_http::{MockServer, Response as MockResponse};

    use super::*;

    #[test]
    fn a_date_may_have_fractions_of_a_second() {
        let hour = SystemTime::UNIX_EPOCH + Duration::from_hours(1);
        for date in [
            "Thu, 01 Jan 1970 01:00:00 GMT",
            "Thu, 01 Jan 1970 01:00:00.25 GMT",
        ] {
            assert_eq!(parse_date(&HeaderValue::from_static(date)), Some(hour));
        }
    }

    #[tokio::test]
    async fn the_clock_of_a_credentials_server_is_not_taken_for_the_stores() {
        let server = MockServer::start(|_| {
            MockResponse::new(200)
                .header("ETag", "1")
                .header("Date", "Thu, 01 Jan 1970 01:00:00 GMT")
        });
        let store = StoreConnection::new(TlsTrust::unverified(), None, Duration::from_secs(1));
        let request = |url: String| Request::get(url).body(String::new()).unwrap();
        let credentials = store.for_credentials();
        let answered = credentials.send(request(server.url())).await;
        assert_eq!(answered.unwrap().status(), 200);
        assert!(credentials.time().is_some());
        assert_eq!(store.time(), None);
        store.send(request(server.url())).await.unwrap();
        let hour = SystemTime::UNIX_EPOCH + Duration::from_hours(1);
        assert!(store.time().is_some_and(|time| time >= hour));
    }
}
