//! The HTTP client: a pool of connections, time limits, bounded responses, redirects.

use std::error::Error as StdError;
use std::time::Duration;

use bytes::Bytes;
use http::header::USER_AGENT;
use http::uri::Scheme;
use http::{HeaderValue, Method, Request, Response, StatusCode, Uri};
use http_body::Body;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use hyper_util::client::legacy::{Client as Pool, Error as PoolError, ResponseFuture};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use roadstead_util::error_chain;
use tower::ServiceExt as _;

use crate::connector::Connector;
use crate::{Proxies, TlsTrust, host_limit, proxies, redirect};

/// As many as Go's client follows.
const MAX_REDIRECTS: usize = 10;

/// Shorter than servers keep idle connections, so that one is rarely closed under a request.
const IDLE_TIMEOUT: Duration = Duration::from_secs(2);

/// Larger than every document that is asked for: a key set, a certificate chain, an error.
const RESPONSE_LIMIT: u64 = 2 << 20;

/// Bytes of an unused response that are read so that its connection can be used again.
const DRAINED_BYTES: usize = 16 << 10;

/// The rest of an unused response comes this soon after its head, or its connection is closed.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(100);

/// Sent with requests that name no client of their own.
const AGENT: &str = concat!("roadstead/", env!("CARGO_PKG_VERSION"));

/// The word of rustls for a response that is no TLS record.
const NOT_TLS: &str = "InvalidContentType";

pub(crate) type BoxError = Box<dyn StdError + Send + Sync>;

/// Sends requests, and keeps connections for the next ones. Cheap to clone.
#[derive(Clone, derive_more::Debug)]
#[debug("Client")]
pub struct Client {
    pool: Pool<Connector, UnsyncBoxBody<Bytes, BoxError>>,
    /// Given to requests that a proxy reads; requests through a tunnel need none.
    proxies: Proxies,
    https_only: bool,
}

/// How a [`Client`] connects.
#[derive(Clone, Debug)]
pub struct ClientOptions {
    /// The authorities of the servers' certificates, and of proxies that are reached over TLS.
    pub trust: TlsTrust,
    /// Default: those of the process.
    pub proxies: Proxies,
    /// Asks a proxy for a tunnel (`CONNECT`) for `http` URLs as well, instead of handing it the requests.
    pub tunnel_http: bool,
    /// Refuses URLs without TLS, such as those that a server names.
    pub https_only: bool,
    /// For TCP connections. Default: the request's own time limit alone.
    pub connect_timeout: Option<Duration>,
    /// After this time an idle connection is closed.
    pub idle_timeout: Duration,
    /// Idle connections that are kept for a host.
    pub parallel: usize,
    /// All connections to a host; further requests wait for one of them. Default: the limit of the process.
    pub connections: usize,
    /// Bytes that a server may send in response to a request, head and interim responses included. `u64::MAX` for
    /// downloads.
    pub response_limit: u64,
}

impl ClientOptions {
    /// The defaults, for an occasional request with a short response.
    pub fn new(trust: TlsTrust) -> Self {
        Self {
            trust,
            proxies: proxies().clone(),
            tunnel_http: false,
            https_only: false,
            connect_timeout: None,
            idle_timeout: IDLE_TIMEOUT,
            parallel: 1,
            connections: host_limit::process_limit(),
            response_limit: RESPONSE_LIMIT,
        }
    }
}

/// Why there is no response. Repeats neither URL nor headers, which may hold credentials.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// No connection to the server or its proxy, or no TLS session.
    #[error("no connection: {0}")]
    Connect(String),
    /// The connection failed before the response was complete.
    #[error("the connection failed: {0}")]
    Exchange(String),
    /// The time limit of [`Client::fetch`] is over.
    #[error("no response within {0:?}")]
    Timeout(Duration),
    /// The body is longer than [`Client::fetch`] may read.
    #[error("the response is larger than {0} bytes")]
    TooLarge(usize),
    /// A server redirects in a circle, or too often.
    #[error("more than {MAX_REDIRECTS} redirects")]
    TooManyRedirects,
    /// The `Location` of a redirect cannot be used.
    #[error("redirect to something that is not an http URL")]
    RedirectTarget,
    /// The client is only for `https` URLs.
    #[error("the URL is not https")]
    NotHttps,
    /// The request was not sent, since a file with one of its secrets cannot be used.
    #[error("{0}")]
    Secret(String),
}

impl RequestError {
    /// The remedy for a certificate of an unknown authority, to follow the error. Empty for other errors.
    pub fn authority_hint(&self, setting: &str) -> String {
        if self.to_string().contains("UnknownIssuer") {
            return format!("; name the certificate's authority in {setting}");
        }
        String::new()
    }
}

impl Client {
    /// A client without connections.
    pub fn new(options: &ClientOptions) -> Self {
        let pool = Pool::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(options.idle_timeout)
            .pool_max_idle_per_host(options.parallel)
            .build(Connector::new(options));
        Self {
            pool,
            proxies: if options.tunnel_http {
                Proxies::default()
            } else {
                options.proxies.clone()
            },
            https_only: options.https_only,
        }
    }

    /// Sends a request, and waits for the head of the response. The body is a stream of any length up to the client's limit.
    /// Neither has a time limit.
    pub async fn send<B>(&self, request: Request<B>) -> Result<Response<Incoming>, RequestError>
    where
        B: Body<Data = Bytes> + Send + 'static,
        B::Error: Into<BoxError>,
    {
        let request = request.map(|body| body.map_err(Into::into).boxed_unsync());
        Ok(host_limit::as_request(self.begin(request)?).await?)
    }

    /// Neither generic nor `async`, so that hyper's client is compiled here, and not again in each crate that sends requests.
    fn begin(
        &self,
        mut request: Request<UnsyncBoxBody<Bytes, BoxError>>,
    ) -> Result<ResponseFuture, RequestError> {
        if self.https_only && request.uri().scheme() != Some(&Scheme::HTTPS) {
            return Err(RequestError::NotHttps);
        }
        self.proxies.authorize(&mut request);
        request
            .headers_mut()
            .entry(USER_AGENT)
            .or_insert(HeaderValue::from_static(AGENT));
        Ok(self.pool.request(request))
    }

    /// Sends a request, and follows redirects. Headers that are marked as sensitive go to the first host alone.
    pub async fn send_following_redirects(
        &self,
        request: Request<Full<Bytes>>,
    ) -> Result<Response<Incoming>, RequestError> {
        let followed = self.send_following_moves(request, |_, _, _| false).await;
        followed.map(|(_method, response)| response)
    }

    /// The same, but a redirect keeps method and body if `is_move` holds for its status, its URL and its target. Also returns
    /// the method of the last request.
    pub async fn send_following_moves(
        &self,
        request: Request<Full<Bytes>>,
        is_move: fn(StatusCode, &Uri, &Uri) -> bool,
    ) -> Result<(Method, Response<Incoming>), RequestError> {
        let (first, body) = request.into_parts();
        let (mut method, mut url) = (first.method.clone(), first.uri.clone());
        for _ in 0..=MAX_REDIRECTS {
            let request = redirect::repeat(&first, &body, &method, &url);
            let response = self.send(request).await?;
            let Some((next, target)) = redirect::redirect_target(&response, &method, &url)? else {
                return Ok((method, response));
            };
            if !is_move(response.status(), &url, &target) {
                method = next;
            }
            url = target;
            drain(response).await;
        }
        Err(RequestError::TooManyRedirects)
    }

    /// Sends a request, and reads the whole response: within this time, and with a body of at most so many bytes.
    pub async fn fetch<B>(
        &self,
        request: Request<B>,
        timeout: Duration,
        largest: usize,
    ) -> Result<Response<Bytes>, RequestError>
    where
        B: Body<Data = Bytes> + Send + 'static,
        B::Error: Into<BoxError>,
    {
        let exchange = async {
            let (head, body) = self.send(request).await?.into_parts();
            let body = Limited::new(body, largest).collect().await;
            let body = body.map_err(|error| match error.downcast::<hyper::Error>() {
                Ok(error) => RequestError::Exchange(error_chain(&*error)),
                Err(_length_limit) => RequestError::TooLarge(largest),
            });
            Ok(Response::from_parts(head, body?.to_bytes()))
        };
        let exchanged = tokio::time::timeout(timeout, exchange).await;
        exchanged.map_err(|_elapsed| RequestError::Timeout(timeout))?
    }
}

/// Reads a short response to its end, so that its connection can be used again. After a long or slow one the connection is
/// closed.
pub async fn drain(response: Response<Incoming>) {
    let to_the_end = Limited::new(response.into_body(), DRAINED_BYTES).collect();
    let _slow = tokio::time::timeout(DRAIN_TIMEOUT, to_the_end).await;
}

impl From<PoolError> for RequestError {
    fn from(error: PoolError) -> Self {
        // The pool's own text adds nothing to its cause.
        let cause = error
            .source()
            .map_or_else(|| error.to_string(), error_chain);
        if error.is_connect() {
            Self::connecting(cause)
        } else {
            Self::Exchange(cause)
        }
    }
}

impl RequestError {
    fn connecting(cause: String) -> Self {
        if cause.contains(NOT_TLS) {
            Self::Connect(format!("{cause}; this port does not speak TLS"))
        } else {
            Self::Connect(cause)
        }
    }
}

/// Connects as a [`Client`] with these options would, TLS included, and sends no request. Has no time limit.
pub async fn reach(options: &ClientOptions, url: &Uri) -> Result<(), RequestError> {
    let connected = Connector::new(options).oneshot(url.clone()).await;
    connected
        .map(drop)
        .map_err(|error| RequestError::connecting(error_chain(&*error)))
}

#[cfg(test)]
mod tests;
