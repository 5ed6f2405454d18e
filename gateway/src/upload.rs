//! Uploads. Bytes are forwarded as they arrive, and buffered until a node has acknowledged them. If a node fails,
//! another one gets them again, within the same client request.
//!
//! A long body is sent as several `PATCH` requests, each at the acknowledged offset. A node accepts a chunk only at the
//! offset of its state (compare-and-set), so a lost node cannot store bytes twice. A repeated chunk may be refused
//! because the lost node has stored it, or its beginning. The refusal contains the current offset, and the rest is sent
//! from there.

mod attempt;
mod buffer;
mod feed;
mod location;
mod source;

use std::sync::Arc;

use axum::body::Body;
use http::header::{CONTENT_LENGTH, CONTENT_RANGE, LOCATION, RANGE};
use http::{HeaderName, HeaderValue, Method, Request, Response, StatusCode};
use roadstead_http_server::body::{Body as Incoming, UPLOAD_END};
use roadstead_oci::{Algorithm, ContentRange, Digest};
use roadstead_util::BUFFERS;

use crate::attempts::Attempts;
use crate::call::GatewayCall;
use crate::download::proxied;
use crate::exchange::UpstreamBody;
use crate::forward::body_error;
use crate::replay::{self, ForwardResult};
use crate::responses;
use crate::route::RouteKind;
use attempt::ChunkResult;
use buffer::UploadBuffer;
use feed::FeedOptions;
use location::UploadLocation;
use source::UploadSource;

const UPLOAD_UUID: HeaderName = HeaderName::from_static("docker-upload-uuid");

/// Forwards a request with bytes of an upload, or with a long manifest.
pub(crate) async fn forward(call: &Arc<GatewayCall>, body: Incoming) -> ForwardResult {
    // Do not wait for a node's `100 Continue` if the client is already sending, as with a manifest, or over HTTP/2, where
    // the library does not report it.
    let expects_continue =
        call.expects_continue && !body.is_sending() && !call.gateway.pool.connector.http2;

    let upload = UploadForwarder {
        call: Arc::clone(call),
        source: UploadSource::of(body),
        buffer: UploadBuffer::new(&BUFFERS),
        location: UploadLocation::of(call.target.as_str()),
        expects_continue,
    };
    upload.forward().await
}

struct UploadForwarder {
    call: Arc<GatewayCall>,
    source: UploadSource,
    buffer: UploadBuffer,
    /// The URL of the upload, at the offset where the buffered bytes begin.
    location: UploadLocation,
    expects_continue: bool,
}

impl UploadForwarder {
    async fn forward(mut self) -> ForwardResult {
        let chunk_limit = self.call.gateway.options.settings.limits.chunk as u64;
        let is_short = self.call.length.is_some_and(|length| length <= chunk_limit);
        let range = self.call.headers.get(CONTENT_RANGE).cloned();

        match (&self.call.route.kind, range) {
            (RouteKind::ManifestPut, _) => self.send_whole().await,
            (RouteKind::UploadChunk, None) => self.send_chunks().await,
            (RouteKind::UploadChunk, Some(range)) if !is_short => {
                if self.matches_state(&range) {
                    self.send_chunks().await
                } else {
                    // The range is wrong. Let a node refuse it, since the node can best explain why.
                    replay::pass_on(&self.call, self.source.into_body()).await
                }
            }
            _ if is_short => self.send_whole().await,
            (RouteKind::MonolithicUpload(digest), _) => {
                let digest = digest.clone();
                self.open_session(&digest).await?;
                self.send_and_finish(&digest.to_string()).await
            }
            // The closing `PUT` of an upload, with a body that may not fit into the buffer.
            _finish => {
                let digest = self.location.parameter("digest").unwrap_or_default();
                let digest = digest.to_owned();
                self.location = self.location.without("digest");
                self.send_and_finish(&digest).await
            }
        }
    }

    /// Whether the range agrees with the length and the upload state.
    fn matches_state(&self, range: &HeaderValue) -> bool {
        let Ok(text) = range.to_str() else {
            return false;
        };
        let Ok(range) = text.parse::<ContentRange>() else {
            return false;
        };

        self.call.length == Some(range.length()) && self.location.offset() == Some(range.first)
    }

    /// While memory is short, the buffer may be dropped, and the gateway could not repeat the request. The node is then told
    /// to retry a failure of its storage itself.
    fn attempts(call: &GatewayCall) -> Attempts<'_> {
        let attempts = Attempts::of(call);
        if BUFFERS.is_short() {
            attempts.unrepeatable()
        } else {
            attempts
        }
    }

    /// Sends the whole body in one request.
    async fn send_whole(mut self) -> ForwardResult {
        let options = self.feed_options(false);
        let method = self.call.method.clone();
        let target = self.call.target.to_string();

        let mut headers = Vec::new();
        if let Some(length) = self.call.length {
            headers.push((CONTENT_LENGTH, HeaderValue::from(length)));
        }
        if let Some(range) = self.call.headers.get(CONTENT_RANGE) {
            headers.push((CONTENT_RANGE, range.clone()));
        }

        let call = Arc::clone(&self.call);
        let mut attempts = Self::attempts(&call);
        let mut refusal = None;
        loop {
            let request = self.request(&method, &target, &headers);
            match self.attempt(&mut attempts, request, options).await {
                ChunkResult::PartlyStored(stored, _, response) => {
                    // If an earlier attempt has stored the whole chunk, only its acknowledgement was lost.
                    let is_whole = stored == self.buffer.length() as u64;
                    if is_whole && method == Method::PATCH {
                        return Ok(as_accepted(response));
                    }
                    return Ok(response);
                }
                ChunkResult::Final(result) => return result,
                ChunkResult::Retry(response) => refusal = response.or(refusal),
            }

            if !self.buffer.is_repeatable() {
                return refusal.ok_or_else(responses::retries_exhausted);
            }
            self.call.stats.resumed(self.buffer.length() as u64);
        }
    }

    /// Sends the body as `PATCH` requests.
    async fn send_chunks(&mut self) -> ForwardResult {
        // With this header, a node can refuse a body that is too long before its first byte.
        let start_and_length = self.location.offset().zip(self.call.length);
        let end = start_and_length.map(|(start, length)| start.saturating_add(length));
        let headers = Vec::from_iter(end.map(|end| (UPLOAD_END, HeaderValue::from(end))));

        loop {
            let acknowledged = self.send_chunk(&headers).await?;
            self.buffer.clear();

            let status = acknowledged.status();
            match UploadLocation::from_headers(acknowledged.headers()) {
                Some(location) if status == StatusCode::ACCEPTED => self.location = location,
                _other => return Ok(acknowledged),
            }

            // The body may end exactly where a chunk ends. The client then gets the acknowledgement of that chunk.
            match self.source.has_more().await {
                Ok(true) => acknowledged.into_body().discard().await,
                Ok(false) => return Ok(acknowledged),
                Err(error) => return Err(body_error(&error)),
            }
        }
    }

    /// Sends one chunk to one node after the other until one has stored it.
    async fn send_chunk(&mut self, headers: &[(HeaderName, HeaderValue)]) -> ForwardResult {
        let call = Arc::clone(&self.call);
        let mut attempts = Self::attempts(&call);
        let mut refusal = None;

        loop {
            let options = self.feed_options(true);
            let request = self.request(&Method::PATCH, &self.location.target(), headers);
            match self.attempt(&mut attempts, request, options).await {
                ChunkResult::Final(result) => return result,
                ChunkResult::Retry(response) => refusal = response.or(refusal),
                // An earlier attempt has stored the chunk or its beginning, so only the rest is sent again.
                ChunkResult::PartlyStored(stored, location, response) => {
                    let stored = usize::try_from(stored).unwrap_or(usize::MAX);
                    tracing::info!(stored, held = self.buffer.length(), "resumed an upload");
                    tracing::debug!(target: "recovery", "continuing after a lost acknowledgement");
                    self.buffer.drop_first(stored);
                    self.location = location;
                    attempts.made_progress();

                    if self.buffer.length() == 0 {
                        return Ok(as_accepted(response));
                    }
                    response.into_body().discard().await;
                }
            }

            if !self.buffer.is_repeatable() {
                return refusal.ok_or_else(responses::retries_exhausted);
            }
            self.call.stats.resumed(self.buffer.length() as u64);
        }
    }

    /// Opens an upload session for a blob that is too long to be buffered.
    async fn open_session(&mut self, digest: &Digest) -> Result<(), Response<Body>> {
        let mut target = self.location.without("digest");
        if digest.algorithm() != Algorithm::CANONICAL {
            target = target.with("digest-algorithm", &digest.algorithm().to_string());
        }

        let response = self.send_without_body(&Method::POST, &target).await?;
        match UploadLocation::from_headers(response.headers()) {
            Some(location) if response.status() == StatusCode::ACCEPTED => {
                self.location = location;
                response.into_body().discard().await;
                Ok(())
            }
            _other => Err(proxied(&self.call, Ok(response))),
        }
    }

    /// Sends the body in chunks, then closes the upload.
    async fn send_and_finish(&mut self, digest: &str) -> ForwardResult {
        let response = self.send_chunks().await?;
        if response.status() != StatusCode::ACCEPTED {
            return Ok(response);
        }
        response.into_body().discard().await;

        let location = self.location.with("digest", digest);
        self.send_without_body(&Method::PUT, &location).await
    }

    /// Sends a request of the gateway's own, on behalf of the client.
    async fn send_without_body(&mut self, method: &Method, to: &UploadLocation) -> ForwardResult {
        let length = (CONTENT_LENGTH, HeaderValue::from_static("0"));
        let request = self.request(method, &to.target(), &[length]);
        replay::replay(&self.call, || request.clone().map(|()| Body::empty())).await
    }

    /// Chunks end at multiples of their size, also after a shorter one. A bucket then joins them without a download.
    fn feed_options(&self, in_chunks: bool) -> FeedOptions {
        let size = self.call.gateway.options.settings.limits.chunk;
        let since_last = self.location.offset().unwrap_or(0) % size as u64;
        FeedOptions {
            in_chunks,
            chunk: size - usize::try_from(since_last).unwrap_or(0),
            idle: self.call.gateway.options.settings.timeouts.idle,
        }
    }

    fn request(
        &self,
        method: &Method,
        target: &str,
        extra_headers: &[(HeaderName, HeaderValue)],
    ) -> Request<()> {
        let mut request = Request::new(());
        *request.method_mut() = method.clone();
        *request.uri_mut() = target.parse().unwrap_or_default();

        let headers = request.headers_mut();
        *headers = self.call.headers.clone();
        headers.remove(CONTENT_RANGE);
        for (name, value) in extra_headers {
            headers.insert(name, value.clone());
        }
        request
    }
}

/// Turns a refusal whose offset shows that all bytes are stored into the 202 that the lost node would have sent.
fn as_accepted(response: Response<UpstreamBody>) -> Response<UpstreamBody> {
    let (mut parts, body) = response.into_parts();
    parts.status = StatusCode::ACCEPTED;

    let kept_names = [LOCATION, RANGE, UPLOAD_UUID];
    let kept_headers =
        kept_names.map(|name| parts.headers.remove(&name).map(|value| (name, value)));
    parts.headers = kept_headers.into_iter().flatten().collect();

    Response::from_parts(parts, body.into_empty())
}
