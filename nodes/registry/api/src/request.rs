//! A parsed request.

use std::fmt::Write as _;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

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
use uuid::{Builder, Uuid};

use crate::query::Query;
use crate::route::clean_path;
use crate::telemetry::RequestTelemetry;

/// All of a request except its body.
#[derive(Debug)]
pub struct ApiRequest {
    pub method: Method,
    /// The request target, not decoded.
    pub uri: Uri,
    pub(crate) version: Version,
    /// Also sent to the client.
    pub id: Uuid,
    pub(crate) facts: Arc<RequestFacts>,
    /// The whole path without empty segments, `.` and `..`, if it has any.
    pub(crate) clean_path: Option<String>,
    /// Decoded, and below the configured prefix, except for probes. Empty if it is outside of the prefix, or not text.
    pub(crate) path: String,
    pub query: Query,
    pub headers: HeaderMap,
    /// Scheme and host for URLs in responses: `http://host:port`. Empty if the client sent no host, or for relative
    /// URLs.
    pub base: String,
    /// The prefix of all routes: `/`, or `/path/`.
    pub prefix: String,
    pub via: ClientOrigin,
    pub other_end: ConnectionInfo,
    /// The time at which a gateway of the cluster received the request, if its signature is valid.
    pub(crate) received_at: Option<SystemTime>,
    /// Set if the repository is another registry's.
    pub(crate) mirrored: Option<MirrorRequest>,
    /// The user and the access rights. Absent before the authorization, and for requests that need none.
    pub granted: Option<Granted>,
}

/// Facts about a request that become known while it is answered.
#[derive(Debug, Default)]
pub(crate) struct RequestFacts {
    /// The authenticated user.
    pub user: OnceLock<String>,
    /// The client has sent no login, and is asked for one.
    pub(crate) is_challenged: AtomicBool,
    /// Received bytes of the body.
    pub(crate) received: AtomicU64,
    pub(crate) handle: RequestHandle,
    /// The client in whose share the request counts, and its slot there.
    pub(crate) client: OnceLock<Client>,
    pub(crate) permit: OnceLock<Permit>,
}

/// A request for another registry's repository.
#[derive(Debug)]
pub(crate) struct MirrorRequest {
    pub(crate) repository: MirroredRepository,
    /// The registry that the client named.
    pub(crate) namespace: Option<String>,
}

impl ApiRequest {
    pub(crate) fn parse(
        config: &Config,
        receipts: Option<&ReceiptKey>,
        telemetry: &RequestTelemetry,
        request: Request,
    ) -> (Self, Incoming) {
        let (mut parts, body) = request.into_parts();
        let decoded = percent_decode_str(parts.uri.path()).decode_utf8();
        let decoded = decoded.unwrap_or_default();
        let path = path_below(&config.http.prefix, &decoded);
        let clean_path = clean_path(&decoded);
        let authority = parts.uri.authority().map(http::uri::Authority::as_str);
        let host = parts
            .headers
            .get(header::HOST)
            .and_then(|host| host.to_str().ok());
        let peer = parts
            .extensions
            .get::<ConnectionInfo>()
            .copied()
            .unwrap_or_default();
        let via = ClientOrigin::of(
            &parts.headers,
            authority.or(host),
            peer,
            &config.proxies.trusted,
        );
        let base = match (&config.http.host, &via.host) {
            (Some(configured), _) => configured.trim_end_matches('/').to_owned(),
            (None, Some(host)) if !config.http.relative_urls => [via.scheme, "://", host].concat(),
            (None, _) => String::new(),
        };
        let received_at = receipts.and_then(|key| received_at(key, telemetry.now(), &parts));
        let facts = Arc::new(RequestFacts {
            handle: parts.extensions.remove().unwrap_or_default(),
            ..RequestFacts::default()
        });
        let request = Self {
            method: parts.method,
            version: parts.version,
            id: id(),
            facts,
            path,
            clean_path,
            query: Query::parse(parts.uri.query().unwrap_or_default()),
            uri: parts.uri,
            headers: parts.headers,
            base,
            prefix: config.http.prefix.clone(),
            via,
            other_end: peer,
            received_at,
            mirrored: None,
            granted: None,
        };
        let body = incoming(&request, body, config.limits.body_idle);
        (request, body)
    }

    /// The text of a header. `None` if it is absent or not text.
    pub fn header(&self, name: HeaderName) -> Option<&str> {
        self.headers.get(name).and_then(|value| value.to_str().ok())
    }

    /// Whether a gateway checks this node's health: every few seconds, and without credentials.
    pub(crate) fn is_gateway_check(&self) -> bool {
        matches!(self.path.as_str(), "/v2/" | "/readyz")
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

    /// The authenticated user.
    pub fn user(&self) -> Option<&str> {
        self.granted.as_ref().and_then(Granted::user)
    }

    /// The name of the access token, if the client used one.
    pub(crate) fn token(&self) -> Option<&str> {
        self.granted.as_ref().and_then(Granted::token)
    }

    /// The client's address, with its port if the client connected directly.
    pub fn remote(&self) -> String {
        // The longest IPv6 address with brackets and a port.
        let mut text = String::with_capacity(47);
        let _infallible = match (self.other_end.address, self.via.client) {
            (Some(address), Some(client)) if address.ip().to_canonical() == client => {
                write!(text, "{}", SocketAddr::new(client, address.port()))
            }
            (_, Some(client)) => write!(text, "{client}"),
            (_, None) => Ok(()),
        };
        text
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

fn path_below(prefix: &str, path: &str) -> String {
    if PROBES.contains(&path) {
        return path.to_owned();
    }
    path.strip_prefix(prefix.trim_end_matches('/'))
        .unwrap_or_default()
        .to_owned()
}

fn incoming(request: &ApiRequest, body: Body, idle: Duration) -> Incoming {
    if http_body::Body::is_end_stream(&body) {
        return Incoming::new(futures::stream::empty(), idle, false);
    }
    let is_sending = request.header(header::EXPECT).is_none();
    // The rest of an unwanted body is read after the response, and must not keep the request's slot.
    let facts = Arc::downgrade(&request.facts);
    let pieces = body
        .into_data_stream()
        .inspect_ok(move |piece| {
            if let Some(facts) = facts.upgrade() {
                let length = piece.len() as u64;
                facts.received.fetch_add(length, Ordering::Relaxed);
            }
        })
        .map_err(|_cut_off| BodyError::Aborted);
    Incoming::new(request.facts.handle.watch(pieces), idle, is_sending)
}

/// Whether the client has this content already. Clients write the digest with quotes or without; `*` matches any
/// content (RFC 9110, section 13.1.2).
pub(crate) fn etag_matches(request: &ApiRequest, digest: &str) -> bool {
    let held = request.header(header::IF_NONE_MATCH).unwrap_or_default();
    held.split(',')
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
