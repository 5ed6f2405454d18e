//! A request to the gateway, parsed once.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU32, AtomicU64, Ordering};
use std::time::SystemTime;

use axum::body::Body;
use futures::TryStreamExt as _;
use http::header::{CONTENT_LENGTH, EXPECT, HOST, TRANSFER_ENCODING};
use http::request::Parts;
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderValue, Method, Request, Version};
use parking_lot::Mutex;
use roadstead_admission::{Client, Credential, Permit};
use roadstead_http_server::body::{Body as Incoming, BodyError};
use roadstead_http_server::{ClientOrigin, ConnectionInfo, RequestHandle, is_trusted_peer};
use tokio::time::Instant;
use uuid::{Builder, Uuid};

use crate::deadline::CallDeadline;
use crate::route::ProxyRoute;
use crate::upstream_node::UpstreamNode;
use crate::{Gateway, headers};

/// The maximum length of a request id from a proxy.
const LONGEST_ID: usize = 128;

/// A request without its body. It lives until the last byte of the response, and is then [recorded](crate::access_record).
#[derive(Debug)]
pub(crate) struct GatewayCall {
    pub(crate) gateway: Arc<Gateway>,
    pub(crate) method: Method,
    /// Path and query as received.
    pub(crate) target: PathAndQuery,
    pub(crate) version: Version,
    pub(crate) route: ProxyRoute,
    pub(crate) id: HeaderValue,
    /// The headers for nodes: the client's, without those of its connection, with the forwarding headers.
    pub(crate) headers: HeaderMap,
    pub(crate) origin: ClientOrigin,
    /// As far as it is known before a node answers.
    pub(crate) client: Client,
    /// The credential by which the client is known.
    pub(crate) credential: Option<Credential>,
    pub(crate) connection: ConnectionInfo,
    pub(crate) handle: RequestHandle,
    /// The request's slot.
    pub(crate) permit: Mutex<Option<Permit>>,
    /// When the request's head arrived.
    pub(crate) received_at: SystemTime,
    /// The same, for durations.
    pub(crate) started_at: Instant,
    pub(crate) stats: UpstreamCallStats,
    /// Apart from the call, since an unwanted body is read on after the response.
    pub(crate) body: Option<Arc<BodyStats>>,
    /// The announced length of the body; `None` if it is unknown.
    pub(crate) length: Option<u64>,
    /// Whether the client waits for `100 Continue`.
    pub(crate) expects_continue: bool,
    /// The rest of the deadline, if the node in this process has failed the request, maybe after it had an effect.
    pub(crate) failed_here: Option<CallDeadline>,
}

/// The values that the access log reports at the end.
#[derive(Debug, Default)]
pub(crate) struct UpstreamCallStats {
    /// The last node.
    pub(crate) upstream: Mutex<Option<Arc<UpstreamNode>>>,
    pub(crate) tries: AtomicU32,
    /// Bytes received from, or sent to, a second node.
    pub(crate) resumed: AtomicU64,
    /// 0 for the rest of a download that the node in this process records.
    pub(crate) status: AtomicU16,
    pub(crate) written: AtomicU64,
}

#[derive(Debug, Default)]
pub(crate) struct BodyStats {
    pub(crate) received: AtomicU64,
    client_aborted: AtomicBool,
}

impl UpstreamCallStats {
    pub(crate) fn record_try(&self, node: &Arc<UpstreamNode>) {
        self.tries.fetch_add(1, Ordering::Relaxed);
        *self.upstream.lock() = Some(Arc::clone(node));
    }

    /// Whether an earlier attempt was made.
    pub(crate) fn is_tried_again(&self) -> bool {
        self.tries.load(Ordering::Relaxed) > 1
    }

    pub(crate) fn resumed(&self, bytes: u64) {
        self.resumed.fetch_add(bytes, Ordering::Relaxed);
    }
}

impl GatewayCall {
    /// Also returns the body, if there is one.
    pub(crate) fn parse(
        gateway: &Arc<Gateway>,
        request: Request<Body>,
        handle: RequestHandle,
    ) -> (Self, Option<Incoming>) {
        let config = &gateway.options.config;
        let (mut parts, body) = request.into_parts();

        let path = parts.uri.path();
        let route = ProxyRoute::of(&parts.method, &config.http.prefix, path, parts.uri.query());

        let connection = handle.connection();
        let host = host(&parts);
        let host_text = host.as_ref().and_then(|host| host.to_str().ok());
        let trusted = &config.proxies.trusted;
        let origin = ClientOrigin::of(&parts.headers, host_text, connection, trusted);

        let given = given_id(&parts.headers);
        let id_of_proxy = match &given {
            Some(id) if is_trusted_peer(connection.address, trusted) => id.to_str().ok(),
            _ => None,
        };
        let mut buffer = Uuid::encode_buffer();
        let id = id_of_proxy.unwrap_or_else(|| new_id(&mut buffer));

        let length = length(&parts.headers, &body);
        let expects_continue = expects_continue(&parts.headers);

        let id = headers::for_node(&mut parts.headers, host.as_ref(), &origin, id);

        let target = parts.uri.into_parts().path_and_query;
        let call = Self {
            gateway: Arc::clone(gateway),
            target: target.unwrap_or_else(|| PathAndQuery::from_static("/")),
            method: parts.method,
            version: parts.version,
            route,
            id,
            headers: parts.headers,
            client: Client::unverified(origin.client),
            origin,
            connection,
            handle,
            permit: Mutex::default(),
            credential: None,
            received_at: (gateway.clock)(),
            started_at: Instant::now(),
            stats: UpstreamCallStats::default(),
            body: (length != Some(0)).then(Arc::default),
            length,
            expects_continue,
            failed_here: parts.extensions.remove(),
        };

        let body = call.body.as_ref().map(|stats| call.incoming(stats, body));
        (call, body)
    }

    pub(crate) fn id(&self) -> &str {
        self.id.to_str().unwrap_or_default()
    }

    pub(crate) fn path(&self) -> &str {
        self.target.path()
    }

    /// The client's body, which records its progress and an early end in `stats`.
    fn incoming(&self, stats: &Arc<BodyStats>, body: Body) -> Incoming {
        let on_piece = Arc::clone(stats);
        let on_error = Arc::clone(stats);
        let pieces = body
            .into_data_stream()
            .inspect_ok(move |piece| {
                let length = piece.len() as u64;
                on_piece.received.fetch_add(length, Ordering::Relaxed);
            })
            .map_err(move |_cut_off| {
                on_error.client_aborted.store(true, Ordering::Relaxed);
                BodyError::Aborted
            });

        let idle_limit = self.gateway.options.config.limits.body_idle;
        let is_sending = !self.expects_continue;
        Incoming::new(self.handle.watch(pieces), idle_limit, is_sending)
    }

    /// Whether the client has closed its side of the connection: it has left, or may have.
    pub(crate) fn has_closed(&self) -> bool {
        self.handle.closed().load(Ordering::Relaxed)
    }

    /// Whether the client's body ended early.
    pub(crate) fn client_aborted(&self) -> bool {
        let body = self.body.as_ref();
        body.is_some_and(|stats| stats.client_aborted.load(Ordering::Relaxed))
    }

    pub(crate) fn writes(&self) -> bool {
        !matches!(self.method, Method::GET | Method::HEAD | Method::OPTIONS)
    }

    /// The client's address, with its port if no proxy is in between.
    pub(crate) fn write_remote(&self, out: &mut String) {
        match (self.connection.address, self.origin.client) {
            (Some(address), Some(client)) if address.ip().to_canonical() == client => {
                out.push_str(self.handle.peer_text());
            }
            (_, Some(client)) => headers::push_ip(out, client),
            (_, None) => {}
        }
    }
}

/// The request id that a proxy has sent, if it is valid.
fn given_id(headers: &HeaderMap) -> Option<HeaderValue> {
    let id = headers.get(headers::REQUEST_ID)?;
    let is_valid = !id.is_empty() && id.len() <= LONGEST_ID && id.to_str().is_ok();
    is_valid.then(|| id.clone())
}

/// Not secret, only unique: the system's random generator would cost a system call per request.
fn new_id(buffer: &mut [u8]) -> &str {
    let id = Builder::from_random_bytes(fastrand::u128(..).to_be_bytes()).into_uuid();
    id.hyphenated().encode_lower(buffer)
}

fn host(parts: &Parts) -> Option<HeaderValue> {
    match parts.uri.authority() {
        Some(authority) => HeaderValue::from_str(authority.as_str()).ok(),
        None => parts.headers.get(HOST).cloned(),
    }
}

fn length(headers: &HeaderMap, body: &Body) -> Option<u64> {
    if http_body::Body::is_end_stream(body) {
        return Some(0);
    }
    if headers.contains_key(TRANSFER_ENCODING) {
        return None;
    }

    let value = headers.get(CONTENT_LENGTH)?;
    value.to_str().ok()?.parse().ok()
}

fn expects_continue(headers: &HeaderMap) -> bool {
    let expect = headers.get(EXPECT);
    expect.is_some_and(|expect| expect.as_bytes().eq_ignore_ascii_case(b"100-continue"))
}
