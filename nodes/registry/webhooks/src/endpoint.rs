//! One attempt to deliver an envelope over HTTP: a `POST`, the redirects that it leads to, and a status.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, Method, StatusCode, Uri};
use parking_lot::Mutex;
use roadstead_http_client::{Client, ClientOptions, RequestError, ServerUrl, TlsTrust, drain};

use crate::delivery::DeliveryTarget;
use crate::header;
use crate::options::EnvelopeType;
use crate::stats::EndpointCounters;

/// Bytes of a response that are read, interim responses included: only its status matters.
const RESPONSE_LIMIT: u64 = 256 << 10;

/// An endpoint and the requests that it receives.
pub(crate) struct HttpEndpoint {
    pub(crate) client: Client,
    pub(crate) url: ServerUrl,
    pub(crate) headers: HeaderMap,
    /// Read for each request.
    pub(crate) header_files: Vec<(String, PathBuf)>,
    /// The type to begin with. A configured `Content-Type` replaces it.
    pub(crate) envelope_type: Mutex<EnvelopeType>,
    pub(crate) timeout: Duration,
    pub(crate) tally: Arc<EndpointCounters>,
}

/// A client for one endpoint, and for the servers that it redirects to.
pub(crate) fn client(trust: &TlsTrust) -> Client {
    Client::new(&ClientOptions {
        response_limit: RESPONSE_LIMIT,
        ..ClientOptions::new(trust.clone())
    })
}

#[async_trait]
impl DeliveryTarget for HttpEndpoint {
    async fn attempt(&self, envelope: Bytes) -> Result<StatusCode, RequestError> {
        let within = tokio::time::timeout(self.timeout, self.deliver(envelope));
        let timeout = |_elapsed| RequestError::Timeout(self.timeout);
        within.await.map_err(timeout)?
    }
}

impl HttpEndpoint {
    async fn deliver(&self, envelope: Bytes) -> Result<StatusCode, RequestError> {
        let is_ours = !self.headers.contains_key(CONTENT_TYPE);
        let current = || is_ours.then(|| *self.envelope_type.lock());
        let status = self.post(&envelope, current()).await?;
        let Some(other) = current().and_then(|it| it.instead(status)) else {
            return Ok(status);
        };
        match self.post(&envelope, Some(other)).await {
            Ok(accepted) if accepted.as_u16() < 400 => {
                *self.envelope_type.lock() = other;
                tracing::info!(
                    endpoint = self.tally.name,
                    content_type = other.as_str(),
                    refused = %status,
                    "notifications: the endpoint accepts the other Content-Type; using it from now on"
                );
                Ok(accepted)
            }
            _refused_as_well => Ok(status),
        }
    }

    async fn post(
        &self,
        envelope: &Bytes,
        content_type: Option<EnvelopeType>,
    ) -> Result<StatusCode, RequestError> {
        let mut headers = self.headers.clone();
        let of_files = header::read_files(&self.header_files).await;
        headers.extend(of_files.map_err(RequestError::Secret)?);
        if let Some(text) = content_type.map(EnvelopeType::as_str) {
            headers.insert(CONTENT_TYPE, HeaderValue::from_static(text));
        }
        let request = self.url.request(Method::POST, headers, envelope.clone());
        let (method, response) = self.client.send_following_moves(request, is_move).await?;
        let status = response.status();
        drain(response).await;
        if status.is_redirection() || (status.is_success() && method != Method::POST) {
            self.count_unconfirmed();
        }
        Ok(status)
    }

    /// Logs each power of two: some endpoints redirect after each event that they have processed.
    fn count_unconfirmed(&self) {
        let events = self.tally.update(|metrics| {
            metrics.unconfirmed += 1;
            metrics.unconfirmed
        });
        if events.is_power_of_two() {
            tracing::warn!(
                endpoint = self.tally.name,
                events,
                "notifications: the endpoint answered with a redirect that does not carry the event; the event counts as \
                 delivered, and is lost unless the endpoint processed it first; configure the final URL, or redirect with \
                 307 or 308"
            );
        }
    }
}

/// Whether a redirect says that the endpoint is elsewhere, and not that it has processed the event. 302 is used for both: it
/// is a move if only scheme, host, port or a final slash change.
fn is_move(status: StatusCode, from: &Uri, to: &Uri) -> bool {
    let is_same_path = from.path().trim_end_matches('/') == to.path().trim_end_matches('/');
    let is_elsewhere = from.scheme() != to.scheme()
        || from.authority() != to.authority()
        || from.path() != to.path();
    status == StatusCode::MOVED_PERMANENTLY
        || (status == StatusCode::FOUND && is_same_path && is_elsewhere)
}
