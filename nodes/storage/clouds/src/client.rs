//! The HTTP client of a store: time limits, retries, and the store's time.

mod answer;

use std::fmt;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use async_trait::async_trait;
use bytes::Bytes;
use http::header::{DATE, USER_AGENT};
use http::{HeaderMap, HeaderValue};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
    HttpResponseBody, HttpService,
};
use object_store::{ClientOptions as CredentialsOptions, RetryConfig};
use parking_lot::Mutex;
use roadstead_http_client::{Client, ClientOptions, RequestError, TlsTrust};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::failure::Failure;

pub(crate) use answer::Answer;

/// A store in the same data centre accepts a connection within milliseconds, a store on another continent within less
/// than this.
const CONNECT: Duration = Duration::from_secs(5);
/// Shorter than the stores keep idle connections.
const IDLE: Duration = Duration::from_secs(30);
const IDLE_CONNECTIONS: usize = 100;
/// The longest delay between two attempts.
const LONGEST_DELAY: Duration = Duration::from_secs(8);
/// How long after an answer the store's time is derived from this machine's clock, which may run faster.
const SERVER_TIME_VALID: Duration = Duration::from_mins(10);
/// For a request to a server that gives credentials, and the size of its answer.
const CREDENTIALS: Duration = Duration::from_secs(10);
const CREDENTIALS_SIZE: usize = 1 << 20;

/// The default `User-Agent`.
const AGENT: HeaderValue =
    HeaderValue::from_static(concat!("roadstead/", env!("CARGO_PKG_VERSION")));

/// The time limits of a request.
#[derive(Clone, Copy, Debug)]
pub(crate) enum TimeLimit {
    /// The store answers from an index. Proxies time out after a minute, and the registry must report that the store is
    /// unavailable before that.
    Quick,
    /// So many bytes are sent: at 256 KiB/s or more.
    Sending(u64),
    /// The store copies data.
    Copying,
}

impl TimeLimit {
    fn attempt(self) -> Duration {
        match self {
            Self::Quick => Duration::from_secs(10),
            Self::Sending(bytes) => Duration::from_secs(10 + (bytes >> 18)),
            Self::Copying => Duration::from_mins(10),
        }
    }

    /// For all attempts together.
    fn total(self) -> Duration {
        match self {
            Self::Quick => Duration::from_secs(20),
            Self::Sending(_) | Self::Copying => self.attempt() * 2,
        }
    }
}

/// How a [`StoreClient`] behaves.
#[derive(Clone, Debug)]
pub(crate) struct StoreClientOptions {
    pub(crate) user_agent: Option<HeaderValue>,
    pub(crate) retries: u32,
    /// Before the first retry; it doubles with each.
    pub(crate) delay: Duration,
    /// Requests that wait for their answer at a time.
    pub(crate) at_once: usize,
}

/// A connection pool that repeats failed requests.
pub(crate) struct StoreClient {
    client: Client,
    user_agent: HeaderValue,
    retries: u32,
    delay: Duration,
    at_once: Semaphore,
    requests: AtomicU64,
    /// The store's time in its last answer, and the arrival of that answer.
    server_time: Mutex<Option<(SystemTime, Instant)>>,
}

impl StoreClient {
    pub(crate) fn new(trust: TlsTrust, options: StoreClientOptions) -> Self {
        let StoreClientOptions {
            user_agent,
            retries,
            delay,
            at_once,
        } = options;
        let client = Client::new(&ClientOptions {
            connect_timeout: Some(CONNECT),
            idle_timeout: IDLE,
            parallel: IDLE_CONNECTIONS,
            response_limit: u64::MAX,
            ..ClientOptions::new(trust)
        });
        Self {
            client,
            user_agent: user_agent.unwrap_or(AGENT),
            retries,
            delay,
            at_once: Semaphore::new(at_once.min(Semaphore::MAX_PERMITS)),
            requests: AtomicU64::new(0),
            server_time: Mutex::default(),
        }
    }

    /// The same connections, for servers that give credentials.
    pub(crate) fn for_credentials(&self) -> CredentialsClient {
        CredentialsClient(self.client.clone())
    }

    /// Sends a request until the store takes or refuses it. Each attempt is made anew, with its own signature.
    pub(crate) async fn call<F>(
        &self,
        what: &str,
        patience: TimeLimit,
        make: impl Fn() -> F + Send + Sync,
    ) -> Result<Answer, Failure>
    where
        F: Future<Output = Result<HttpRequest, Failure>> + Send,
    {
        let began = Instant::now();
        let (mut left, mut delay) = (self.retries, self.delay);
        loop {
            let request = make().await?;
            let failure = match self.once(what, patience.attempt(), request).await {
                Ok(answer) => return Ok(answer),
                Err(failure) => failure,
            };
            let is_late = began.elapsed() + delay >= patience.total();
            if left == 0 || is_late || !failure.may_pass() {
                return Err(failure);
            }
            tracing::debug!(?failure, "repeating a request to the store");
            // Half of it is random, so that many clients of a busy store do not return together.
            tokio::time::sleep(delay.mul_f64(0.5 + fastrand::f64() / 2.0)).await;
            left -= 1;
            delay = (delay * 2).min(LONGEST_DELAY);
        }
    }

    /// Sends a request once.
    pub(crate) async fn once(
        &self,
        what: &str,
        limit: Duration,
        mut request: HttpRequest,
    ) -> Result<Answer, Failure> {
        let agent = self.user_agent.clone();
        request.headers_mut().insert(USER_AGENT, agent);
        let turn = self.at_once.acquire().await;
        let _turn = turn.map_err(|closed| Failure::odd(what, closed.to_string()))?;
        self.requests.fetch_add(1, Ordering::Relaxed);
        let sent = tokio::time::timeout(limit, self.client.send(request)).await;
        let sent = sent.map_err(|_elapsed| {
            let message = format!("no answer within {} s", limit.as_secs());
            Failure::lost(what, io::ErrorKind::TimedOut, message)
        })?;
        let response = sent
            .map_err(|error| Failure::lost(what, io::ErrorKind::NotConnected, error.to_string()))?;
        self.learn_time(response.headers());
        let answer = Answer::new(what, response);
        if answer.is_success() {
            return Ok(answer);
        }
        Err(answer.refusal().await)
    }

    fn learn_time(&self, headers: &HeaderMap) {
        let date = headers.get(DATE).and_then(|date| date.to_str().ok());
        if let Some(time) = date.and_then(|date| httpdate::parse_http_date(date).ok()) {
            let mut known = self.server_time.lock();
            *known = Some((time, Instant::now()));
        }
    }

    /// The store's time, or a moment earlier: the time in its last answer, plus the time since. `None` without a recent
    /// answer. After this machine was suspended, the result is earlier still.
    pub(crate) fn time(&self) -> Option<SystemTime> {
        let known = *self.server_time.lock();
        let recent = known.filter(|(_, at)| at.elapsed() < SERVER_TIME_VALID);
        recent.map(|(time, at)| time + at.elapsed())
    }

    /// The number of requests so far, retries included.
    pub(crate) fn requests(&self) -> u64 {
        self.requests.load(Ordering::Relaxed)
    }
}

impl fmt::Debug for StoreClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("StoreClient")
    }
}

/// A start fails after a few seconds if no server gives credentials.
pub(crate) fn credentials_retries() -> RetryConfig {
    RetryConfig {
        max_retries: 3,
        retry_timeout: Duration::from_secs(15),
        ..RetryConfig::default()
    }
}

/// Sends the requests with which `object_store` gets credentials.
#[derive(Clone, Debug)]
pub(crate) struct CredentialsClient(Client);

impl CredentialsClient {
    /// The complete answer to a request.
    pub(crate) async fn fetch(
        &self,
        request: http::Request<String>,
    ) -> Result<http::Response<Bytes>, RequestError> {
        self.0.fetch(request, CREDENTIALS, CREDENTIALS_SIZE).await
    }
}

impl HttpConnector for CredentialsClient {
    fn connect(&self, _: &CredentialsOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for CredentialsClient {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let answered = self.0.fetch(request, CREDENTIALS, CREDENTIALS_SIZE).await;
        let answered = answered.map_err(|error| {
            let kind = match &error {
                RequestError::Connect(_) => HttpErrorKind::Connect,
                RequestError::Timeout(_) => HttpErrorKind::Timeout,
                _ => HttpErrorKind::Request,
            };
            HttpError::new(kind, error)
        })?;
        Ok(answered.map(HttpResponseBody::from))
    }
}
