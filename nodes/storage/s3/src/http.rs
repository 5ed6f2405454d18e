//! The HTTP client of the AWS SDK.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use aws_sdk_s3::config::{HttpClient, RuntimeComponents, SharedHttpClient};
use aws_smithy_runtime_api::client::http::{
    HttpConnector as SdkConnector, HttpConnectorFuture, HttpConnectorSettings, SharedHttpConnector,
};
use aws_smithy_runtime_api::client::orchestrator::{HttpRequest, HttpResponse};
use aws_smithy_runtime_api::client::result::ConnectorError;
use aws_smithy_types::DateTime;
use aws_smithy_types::body::SdkBody;
use aws_smithy_types::date_time::Format;
use aws_smithy_types::retry::ErrorKind;
use bytes::Bytes;
use http::HeaderValue;
use http::header::{DATE, USER_AGENT};
use http_body_util::{BodyExt as _, Limited};
use parking_lot::Mutex;
use roadstead_http_client::{Client, ClientOptions, RequestError, TlsTrust};
use tokio::time::Instant;

/// A store in the same data centre accepts a connection within milliseconds, a store on another continent within less
/// than this.
const CONNECT: Duration = Duration::from_secs(5);
/// Shorter than the idle timeout of Amazon S3, which therefore rarely closes a connection during a request.
const IDLE: Duration = Duration::from_secs(15);
/// The limit of idle connections: the default number of parts that are copied at a time.
const IDLE_CONNECTIONS: usize = 100;

/// A connection pool that counts its requests.
#[derive(Clone)]
pub(crate) struct Http {
    client: Client,
    user_agent: HeaderValue,
    requests: Arc<AtomicU64>,
    /// The timeout until a response begins, if the SDK sets one.
    response_timeout: Option<Duration>,
    /// The store's time in its last response, and the arrival of that response.
    server_time: Arc<Mutex<Option<(SystemTime, Instant)>>>,
}

/// The maximum size of a response to [`Http::send_signed`]: its body is an error, or empty.
const SIGNED_RESPONSE_LIMIT: usize = 64 << 10;
/// How long after a response the store's time is derived from this machine's clock, which may run faster.
const SERVER_TIME_VALID: Duration = Duration::from_mins(10);
/// The timeout of [`Http::send_signed`], until the response is complete.
const SIGNED_TIMEOUT: Duration = Duration::from_secs(10);

impl Http {
    pub(crate) fn new(trust: TlsTrust, user_agent: HeaderValue) -> Self {
        let client = Client::new(&ClientOptions {
            connect_timeout: Some(CONNECT),
            idle_timeout: IDLE,
            parallel: IDLE_CONNECTIONS,
            response_limit: u64::MAX,
            ..ClientOptions::new(trust)
        });
        Self {
            client,
            user_agent,
            requests: Arc::default(),
            response_timeout: None,
            server_time: Arc::default(),
        }
    }

    /// The same connections, for servers that give credentials: their clocks are not the store's.
    pub(crate) fn for_credentials(&self) -> Self {
        Self {
            server_time: Arc::default(),
            ..self.clone()
        }
    }

    /// The store's time, or a moment earlier: the time in its last response, plus the time since. `None` without a
    /// recent response. After this machine was suspended, the result is earlier still.
    pub(crate) fn time(&self) -> Option<SystemTime> {
        let server_time = *self.server_time.lock();
        let recent = server_time.filter(|(_, at)| at.elapsed() < SERVER_TIME_VALID);
        recent.map(|(time, at)| time + at.elapsed())
    }

    /// Sends a signed request, without retries. Returns the status and the body.
    pub(crate) async fn send_signed(
        &self,
        mut request: http::Request<SdkBody>,
    ) -> Result<(u16, Bytes), Box<dyn std::error::Error + Send + Sync>> {
        request
            .headers_mut()
            .insert(USER_AGENT, self.user_agent.clone());
        let answered = tokio::time::timeout(SIGNED_TIMEOUT, async {
            let response = self.exchange(request).await?;
            let status = response.status().as_u16();
            let body = Limited::new(response.into_body(), SIGNED_RESPONSE_LIMIT)
                .collect()
                .await?;
            Ok((status, body.to_bytes()))
        });
        answered.await?
    }

    async fn exchange(
        &self,
        request: http::Request<SdkBody>,
    ) -> Result<http::Response<SdkBody>, RequestError> {
        self.requests.fetch_add(1, Ordering::Relaxed);
        let response = self.client.send(request).await?;
        let date = response
            .headers()
            .get(DATE)
            .and_then(|date| date.to_str().ok());
        let date = date.and_then(|date| DateTime::from_str(date, Format::HttpDate).ok());
        if let Some(time) = date.and_then(|date| SystemTime::try_from(date).ok()) {
            let mut server_time = self.server_time.lock();
            *server_time = Some((time, Instant::now()));
        }
        Ok(response.map(SdkBody::from_body_1_x))
    }

    pub(crate) fn shared(&self) -> SharedHttpClient {
        SharedHttpClient::new(self.clone())
    }

    /// The number of requests so far, retries included.
    pub(crate) fn requests(&self) -> u64 {
        self.requests.load(Ordering::Relaxed)
    }

    async fn send(self, request: HttpRequest) -> Result<HttpResponse, ConnectorError> {
        let mut request = request
            .try_into_http1x()
            .map_err(|error| ConnectorError::user(error.into()))?;
        // The signature does not cover this header, so it can be replaced.
        let agent = self.user_agent.clone();
        request.headers_mut().insert(USER_AGENT, agent);
        let sent = self.exchange(request);
        let response = match self.response_timeout {
            None => sent.await,
            Some(limit) => tokio::time::timeout(limit, sent)
                .await
                .map_err(|elapsed| ConnectorError::timeout(elapsed.into()))?,
        };
        HttpResponse::try_from(response.map_err(broken)?)
            .map_err(|error| ConnectorError::other(error.into(), Some(ErrorKind::ServerError)))
    }
}

/// The store did not respond: a retry may succeed, regardless of the cause.
fn broken(error: RequestError) -> ConnectorError {
    ConnectorError::other(error.into(), Some(ErrorKind::TransientError))
}

impl HttpClient for Http {
    fn http_connector(
        &self,
        settings: &HttpConnectorSettings,
        _: &RuntimeComponents,
    ) -> SharedHttpConnector {
        let connect = settings.connect_timeout().unwrap_or(CONNECT);
        SharedHttpConnector::new(Self {
            response_timeout: settings.read_timeout().map(|read| connect + read),
            ..self.clone()
        })
    }
}

impl SdkConnector for Http {
    fn call(&self, request: HttpRequest) -> HttpConnectorFuture {
        HttpConnectorFuture::new(self.clone().send(request))
    }
}

impl fmt::Debug for Http {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Http")
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    /// A server that answers one request, an hour after the epoch by its clock.
    async fn server() -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        tokio::spawn(async move {
            let (mut connection, _) = listener.accept().await.unwrap();
            let _request = connection.read(&mut [0; 1024]).await.unwrap();
            let response = b"HTTP/1.1 200 OK\r\nDate: Thu, 01 Jan 1970 01:00:00 GMT\r\n\
                             Content-Length: 0\r\n\r\n";
            connection.write_all(response).await.unwrap();
        });
        url
    }

    #[tokio::test]
    async fn the_clock_of_a_credentials_server_is_not_taken_for_the_stores() {
        let http = Http::new(TlsTrust::unverified(), HeaderValue::from_static("test"));
        let request = |url: String| http::Request::get(url).body(SdkBody::empty()).unwrap();
        let credentials = http.for_credentials();
        let answered = credentials.send_signed(request(server().await)).await;
        assert_eq!(answered.unwrap().0, 200);
        assert!(credentials.time().is_some());
        assert_eq!(http.time(), None);
        http.send_signed(request(server().await)).await.unwrap();
        let hour = SystemTime::UNIX_EPOCH + Duration::from_hours(1);
        assert!(http.time().is_some_and(|time| time >= hour));
    }
}
