//! The HTTP client of a store: timeouts and retries.

mod answer;

use std::io;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use http::HeaderValue;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
    HttpResponseBody, HttpService,
};
use object_store::{ClientOptions as CredentialsOptions, RetryConfig};
use roadstead_http_client::{Client, RequestError, TlsTrust};
use roadstead_objects::{
    Failure, FailureCause, ObjectService, RetryPolicy, SignedRequest, StoreAttempts,
    StoreConnection, fence,
};
use roadstead_util::Backoff;
use tokio::sync::Semaphore;

pub(crate) use answer::{Answer, decode_md5, encoded_md5, refusal};

/// Shorter than the stores keep idle connections.
const IDLE: Duration = Duration::from_secs(30);
/// The longest delay between two attempts.
const LONGEST_DELAY: Duration = Duration::from_secs(8);
/// So many bytes are sent within the deadline of a client's request, even at the lowest rate.
const SMALL: u64 = 1 << 20;
/// For a request to a server that gives credentials, and the size of its answer.
const CREDENTIALS: Duration = Duration::from_secs(10);
const CREDENTIALS_SIZE: usize = 1 << 20;
/// The library asks this server to sign for a service account without a key.
const GOOGLE_IAM: &str = "https://iamcredentials.googleapis.com/";

/// The timeouts of a request.
#[derive(Clone, Copy, Debug)]
pub(crate) enum RequestTimeout {
    /// So many bytes are sent, at 256 KiB/s or more; without any, the store answers from an index. Proxies time out after a
    /// minute, and the registry must report that the store is unavailable before that.
    Sending(u64),
    /// The store copies data.
    Copying,
}

impl RequestTimeout {
    pub(crate) fn attempt(self) -> Duration {
        match self {
            Self::Sending(bytes) => Duration::from_secs(10 + (bytes >> 18)),
            Self::Copying => Duration::from_mins(10),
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
#[derive(Debug)]
pub(crate) struct StoreClient {
    pub(crate) connection: StoreConnection,
    retries: u32,
    delay: Duration,
    at_once: Semaphore,
}

impl StoreClient {
    pub(crate) fn new(trust: TlsTrust, options: StoreClientOptions) -> Self {
        Self {
            connection: StoreConnection::new(trust, options.user_agent, IDLE),
            retries: options.retries,
            delay: options.delay,
            at_once: Semaphore::new(options.at_once.min(Semaphore::MAX_PERMITS)),
        }
    }

    /// The same connections, for servers that give credentials.
    pub(crate) fn for_credentials(&self) -> CredentialsClient {
        CredentialsClient {
            client: self.connection.client().clone(),
            google_iam: None,
        }
    }

    /// Sends a request until the store takes or refuses it. Each attempt is made anew, with its own signature.
    pub(crate) async fn call<F>(
        &self,
        service: &dyn ObjectService,
        what: &str,
        timeout: RequestTimeout,
        make: impl Fn() -> F + Send + Sync,
    ) -> Result<Answer, Failure>
    where
        F: Future<Output = Result<HttpRequest, Failure>> + Send,
    {
        let attempt = || async { self.once(what, timeout.attempt(), make().await?).await };
        self.attempts(service, timeout).repeat(what, attempt).await
    }

    /// The attempts that a request may have.
    pub(crate) fn attempts<'a>(
        &'a self,
        service: &'a dyn ObjectService,
        timeout: RequestTimeout,
    ) -> StoreAttempts<'a> {
        let policy = RetryPolicy {
            retries: self.retries,
            backoff: Backoff::new(self.delay, LONGEST_DELAY.max(self.delay)),
            total: timeout.attempt() * 2,
        };
        match timeout {
            RequestTimeout::Sending(..=SMALL) => StoreAttempts::new(&self.connection, policy),
            RequestTimeout::Sending(_) | RequestTimeout::Copying => {
                StoreAttempts::long(service, policy)
            }
        }
    }

    /// Sends a fenced write, without retries. `driver` is for errors.
    pub(crate) async fn send_signed(
        &self,
        driver: &str,
        key: &str,
        request: SignedRequest,
    ) -> Result<(), Failure> {
        let what = format!("{driver} fenced put {key}");
        let sent = self.once(&what, fence::TIMEOUT, request.map(Into::into));
        sent.await.map(drop).map_err(|failure| {
            let is_refused = matches!(failure.status, Some(401 | 403));
            if is_refused && failure.cause == FailureCause::Other {
                return failure.with_cause(FailureCause::Unsigned);
            }
            failure
        })
    }

    pub(crate) async fn once(
        &self,
        what: &str,
        limit: Duration,
        request: HttpRequest,
    ) -> Result<Answer, Failure> {
        let is_get = request.method() == http::Method::GET;
        let permit = self.at_once.acquire().await;
        let _permit = permit.map_err(|closed| Failure::invalid(what, closed.to_string()))?;
        let sent = tokio::time::timeout(limit, self.connection.send(request)).await;
        let sent = sent.map_err(|_elapsed| {
            let message = format!("no answer within {} s", limit.as_secs());
            Failure::lost(what, io::ErrorKind::TimedOut, message)
        })?;
        let response = sent
            .map_err(|error| Failure::lost(what, io::ErrorKind::NotConnected, error.to_string()))?;
        let answer = Answer::new(what, response);
        if answer.is_success() {
            return Ok(answer);
        }
        Err(answer.refusal(is_get).await)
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
pub(crate) struct CredentialsClient {
    client: Client,
    /// Replaces [`GOOGLE_IAM`]: a login may name a private endpoint of that service.
    pub(crate) google_iam: Option<String>,
}

impl CredentialsClient {
    /// The complete answer to a request.
    pub(crate) async fn fetch(
        &self,
        request: http::Request<String>,
    ) -> Result<http::Response<Bytes>, RequestError> {
        self.client
            .fetch(request, CREDENTIALS, CREDENTIALS_SIZE)
            .await
    }
}

impl HttpConnector for CredentialsClient {
    fn connect(&self, _: &CredentialsOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for CredentialsClient {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        if let Some(origin) = &self.google_iam
            && let Some(path) = request.uri().to_string().strip_prefix(GOOGLE_IAM)
            && let Ok(uri) = format!("{origin}/{path}").parse()
        {
            *request.uri_mut() = uri;
        }
        let answered = self
            .client
            .fetch(request, CREDENTIALS, CREDENTIALS_SIZE)
            .await;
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
