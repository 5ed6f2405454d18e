//! A parsed request.

use std::cell::Cell;
use std::ops::Deref;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::SystemTime;

use axum::body::Body;
use axum::extract::Request;
use futures::TryStreamExt as _;
use http::request::Parts;
use http::{HeaderMap, HeaderName, Method, Uri, Version, header};
use percent_encoding::percent_decode_str;
use roadstead_admission::{Client, Permit};
use roadstead_auth::Granted;
use roadstead_config::Config;
use roadstead_http_server::body::{Body as Incoming, BodyError};
use roadstead_http_server::{
    ClientOrigin, ConnectionInfo, ReceiptKey, ReceiptRequest, RequestHandle,
};
use roadstead_mirror::MirroredRepository;
use tokio::time::Instant;
use uuid::{Builder, Uuid};

use crate::query::Query;
use crate::route::{PathMatch, clean_path};

/// All of a request except its body.
#[derive(Debug)]
pub struct ApiRequest {
    pub(crate) context: Arc<RequestContext>,
    /// Set if the repository is another registry's.
    pub(crate) mirrored: Option<MirrorRequest>,
    /// The user and the access rights. Absent before the authorization, and for requests that need none.
    pub granted: Option<Granted>,
}

/// The state of a request, which its handler, its admission and its log share until the response is sent.
#[derive(derive_more::Debug)]
#[debug("RequestContext({id})")]
pub struct RequestContext {
    pub(crate) config: Arc<Config>,
    pub method: Method,
    /// The request target, not decoded.
    pub uri: Uri,
    pub version: Version,
    /// Also sent to the client.
    pub id: Uuid,
    /// The path, if it has escapes. Empty if it is not text.
    decoded: Option<String>,
    pub query: Query,
    pub headers: HeaderMap,
    pub via: ClientOrigin,
    pub other_end: ConnectionInfo,
    /// The client's address as text, if a proxy has named it.
    forwarded_for: Option<String>,
    pub(crate) arrived_at: SystemTime,
    /// The time at which a gateway of the cluster received the request, if its signature is valid.
    pub(crate) received_at: Option<SystemTime>,
    pub(crate) handle: RequestHandle,
    /// The authenticated user, for the access log.
    pub(crate) logged_user: OnceLock<String>,
    /// The client has sent no login, and is asked for one.
    pub(crate) is_challenged: AtomicBool,
    /// When an attempt at the storage last timed out for this request.
    pub(crate) storage_timed_out_at: OnceLock<Instant>,
    /// Received bytes of the body.
    pub(crate) received: AtomicU64,
    /// The client in whose share the request counts, and its slot there.
    pub(crate) client: OnceLock<Client>,
    pub(crate) permit: OnceLock<Permit>,
}

thread_local! {
    /// The table of a finished request's headers, for the next response. It is too large for the allocator's quick path.
    pub(crate) static SPARE_HEADERS: Cell<HeaderMap> = Cell::default();
}

pub(crate) fn reuse_headers(mut headers: HeaderMap) {
    /// The table of a usual request.
    const KEPT: usize = 24;
    if headers.capacity() <= KEPT {
        headers.clear();
        let _at_exit = SPARE_HEADERS.try_with(|spare| spare.set(headers));
    }
}

impl Drop for RequestContext {
    fn drop(&mut self) {
        reuse_headers(std::mem::take(&mut self.headers));
    }
}

impl Deref for ApiRequest {
    type Target = RequestContext;

    fn deref(&self) -> &RequestContext {
        &self.context
    }
}

/// A request for another registry's repository.
#[derive(Debug)]
pub(crate) struct MirrorRequest {
    pub(crate) repository: MirroredRepository,
    /// The registry that the client named.
    pub(crate) namespace: Option<String>,
}

impl ApiRequest {
    pub(crate) fn of(context: &Arc<RequestContext>) -> Self {
        Self {
            context: Arc::clone(context),
            mirrored: None,
            granted: None,
        }
    }

    /// The authenticated user.
    pub fn user(&self) -> Option<&str> {
        self.granted.as_ref().and_then(Granted::user)
    }

    /// The name of the access token, if the client used one.
    pub(crate) fn token(&self) -> Option<&str> {
        self.granted.as_ref().and_then(Granted::token)
    }
}

impl RequestContext {
    pub(crate) fn parse(
        request: Request,
        handle: RequestHandle,
        config: Arc<Config>,
        receipts: Option<&ReceiptKey>,
        arrived_at: SystemTime,
    ) -> (Arc<Self>, Incoming) {
        let (parts, body) = request.into_parts();
        let (path, other_end) = (parts.uri.path(), handle.connection());
        let decode = || percent_decode_str(path).decode_utf8().unwrap_or_default();
        let authority = parts.uri.authority().map(http::uri::Authority::as_str);
        let host = authority.or_else(|| parts.headers.get(header::HOST)?.to_str().ok());
        let via = ClientOrigin::of(&parts.headers, host, other_end, &config.proxies.trusted);
        let is_direct = via.client == other_end.address.map(|it| it.ip().to_canonical());
        let client = || via.client.map_or_default(|it| it.to_string());
        let context = Arc::new(Self {
            received_at: receipts.and_then(|key| received_at(key, arrived_at, &parts)),
            decoded: path.contains('%').then(|| decode().into_owned()),
            query: parts.uri.query().map_or_default(Query::parse),
            forwarded_for: (!is_direct).then(client),
            id: id(),
            method: parts.method,
            uri: parts.uri,
            version: parts.version,
            headers: parts.headers,
            config,
            via,
            other_end,
            arrived_at,
            handle,
            logged_user: OnceLock::new(),
            is_challenged: AtomicBool::new(false),
            storage_timed_out_at: OnceLock::new(),
            received: AtomicU64::new(0),
            client: OnceLock::new(),
            permit: OnceLock::new(),
        });
        let body = incoming(&context, body);
        (context, body)
    }

    /// The prefix of all routes: `/`, or `/path/`.
    pub fn prefix(&self) -> &str {
        &self.config.http.prefix
    }

    fn whole_path(&self) -> &str {
        self.decoded.as_deref().unwrap_or_else(|| self.uri.path())
    }

    /// Decoded, and below the prefix, except for probes. Empty if it is outside of the prefix, or not text.
    pub(crate) fn path(&self) -> &str {
        path_below(self.prefix(), self.whole_path())
    }

    pub(crate) fn route(&self) -> PathMatch {
        match clean_path(self.whole_path()) {
            Some(path) => PathMatch::CleanRedirect(path),
            None => PathMatch::parse(self.path()),
        }
    }

    /// Scheme and host for URLs in responses: `http://host:port`. Empty if the client sent no host, or for relative URLs.
    pub fn base(&self) -> String {
        let is_relative = self.config.http.relative_urls;
        self.absolute_base(!is_relative).unwrap_or_default()
    }

    /// `http.host`, or else the host that the client asked for, if that is wanted.
    pub(crate) fn absolute_base(&self, or_requested: bool) -> Option<String> {
        match (&self.config.http.host, &self.via.host) {
            (Some(configured), _) => Some(configured.trim_end_matches('/').to_owned()),
            (None, Some(host)) if or_requested => Some([self.via.scheme, "://", host].concat()),
            (None, _) => None,
        }
    }

    /// The text of a header. `None` if it is absent or not text.
    pub fn header(&self, name: HeaderName) -> Option<&str> {
        self.headers.get(name).and_then(|value| value.to_str().ok())
    }

    /// Whether a gateway checks this node's health: every few seconds, and without credentials.
    pub(crate) fn is_gateway_check(&self) -> bool {
        matches!(self.path(), "/v2/" | "/readyz")
            && self.header(header::USER_AGENT) == Some(roadstead_http_server::GATEWAY_AGENT)
            && !self.headers.contains_key(header::AUTHORIZATION)
    }

    /// Whether another site's replication asks. Any client may say so: that gives it no access, and hides no event.
    pub(crate) fn is_from_peer(&self) -> bool {
        let agent = self.header(header::USER_AGENT);
        agent.is_some_and(roadstead_replication::is_peer_agent)
    }

    /// The announced length of the body.
    pub(crate) fn content_length(&self) -> Option<u64> {
        self.header(header::CONTENT_LENGTH)
            .and_then(|length| length.parse().ok())
    }

    /// The client's address, with its port if the client connected directly.
    pub fn remote(&self) -> &str {
        let forwarded = self.forwarded_for.as_deref();
        forwarded.unwrap_or_else(|| self.handle.peer_text())
    }

    /// Whether a browser asks if a page of another origin may send a request. Such a request never has credentials
    /// (Fetch, section 3.2.2).
    pub(crate) fn is_preflight(&self) -> bool {
        self.method == Method::OPTIONS
            && self.headers.contains_key(header::ORIGIN)
            && self
                .headers
                .contains_key(header::ACCESS_CONTROL_REQUEST_METHOD)
    }

    pub fn is_read(&self) -> bool {
        matches!(self.method, Method::GET | Method::HEAD)
    }

    pub fn is_head(&self) -> bool {
        self.method == Method::HEAD
    }
}

/// A random UUID to distinguish requests. It is no secret: the kernel's randomness would cost one of the nine system
/// calls of a pulled manifest.
fn id() -> Uuid {
    let random = fastrand::u128(..).to_le_bytes();
    Builder::from_random_bytes(random).into_uuid()
}

/// The time that a gateway of the cluster signed.
fn received_at(receipts: &ReceiptKey, now: SystemTime, parts: &Parts) -> Option<SystemTime> {
    let request = ReceiptRequest {
        method: &parts.method,
        target: parts.uri.path_and_query()?.as_str(),
        headers: &parts.headers,
    };
    receipts.read(request, now)
}

/// These paths ignore the prefix.
const PROBES: [&str; 3] = ["/", "/livez", "/readyz"];

fn path_below<'a>(prefix: &str, path: &'a str) -> &'a str {
    if prefix == "/" || PROBES.contains(&path) {
        return path;
    }
    let below = path.strip_prefix(prefix.trim_end_matches('/'));
    below.unwrap_or_default()
}

fn incoming(request: &Arc<RequestContext>, body: Body) -> Incoming {
    let idle = request.config.limits.body_idle;
    if http_body::Body::is_end_stream(&body) {
        return Incoming::empty();
    }
    let is_sending = request.header(header::EXPECT).is_none();
    // The rest of an unwanted body is read after the response, and must not keep the request's slot.
    let context = Arc::downgrade(request);
    let pieces = body
        .into_data_stream()
        .inspect_ok(move |piece| {
            if let Some(context) = context.upgrade() {
                let length = piece.len() as u64;
                context.received.fetch_add(length, Ordering::Relaxed);
            }
        })
        .map_err(|_cut_off| BodyError::Aborted);
    Incoming::new(request.handle.watch(pieces), idle, is_sending)
}

/// Whether the client has this content already. Clients write the digest with quotes or without; `*` matches any
/// content (RFC 9110, section 13.1.2).
pub(crate) fn etag_matches(request: &ApiRequest, digest: &str) -> bool {
    let held = request.header(header::IF_NONE_MATCH).into_iter();
    held.flat_map(|held| held.split(','))
        .map(|etag| etag.trim().trim_start_matches("W/").trim_matches('"'))
        .any(|etag| etag == digest || etag == "*")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn request_ids_are_unique() {
        let ids: BTreeSet<Uuid> = (0..1000).map(|_| id()).collect();
        assert_eq!(ids.len(), 1000);
        for id in ids {
            assert_eq!(id.get_version_num(), 4, "{id}");
        }
    }

    #[test]
    fn routes_are_below_the_prefix_except_for_the_root() {
        assert_eq!(path_below("/", "/v2/a/b"), "/v2/a/b");
        assert_eq!(path_below("/reg/", "/reg/v2/"), "/v2/");
        assert_eq!(path_below("/reg/", "/"), "/");
        for elsewhere in ["/v2/", "/other", ""] {
            assert_eq!(path_below("/reg/", elsewhere), "", "{elsewhere}");
        }
    }
}
