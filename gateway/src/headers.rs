//! Headers of forwarded requests and responses: removes those of a single connection, and tells nodes about the client.

use std::fmt::Write as _;
use std::net::IpAddr;
use std::ops::Range;

use bytes::Bytes;
use http::header::{CONNECTION, CONTENT_LENGTH, EXPECT, FORWARDED, HOST};
use http::{HeaderMap, HeaderName, HeaderValue};
pub(crate) use roadstead_http_server::responses::{DEGRADED, REQUEST_ID};
use roadstead_http_server::{ClientOrigin, GATEWAY_REPORT, NEW_SECRET_RECEIPT, RECEIPT};

/// In the answer to `/readyz` of a node that serves pulls, and probably fails pushes.
pub(crate) const NO_PUSHES: HeaderName = HeaderName::from_static("roadstead-no-pushes");

/// The value of [`NO_PUSHES`] at a node that refuses on purpose, such as a read-only one.
pub(crate) const SWITCHED_OFF: &str = "switched-off";

const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
const REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");

/// Headers of RFC 9110, section 7.6.1, and their predecessors.
fn is_hop_by_hop(name: &HeaderName) -> bool {
    matches!(
        name.as_str(),
        "connection"
            | "keep-alive"
            | "proxy-connection"
            | "proxy-authenticate"
            | "proxy-authorization"
            | "te"
            | "trailer"
            | "transfer-encoding"
            | "upgrade"
    )
}

/// Headers that only the gateway may set.
static GATEWAY_ONLY: [HeaderName; 11] = [
    FORWARDED,
    FORWARDED_FOR,
    FORWARDED_HOST,
    FORWARDED_PROTO,
    REAL_IP,
    REQUEST_ID,
    RECEIPT,
    NEW_SECRET_RECEIPT,
    GATEWAY_REPORT,
    CONTENT_LENGTH,
    EXPECT,
];

/// Removes hop-by-hop headers, including those that `Connection` names.
pub(crate) fn remove_hop_by_hop(headers: &mut HeaderMap) {
    if headers.keys().any(is_hop_by_hop) {
        remove_named(headers);
        remove_all(headers, is_hop_by_hop);
    }
}

fn remove_named(headers: &mut HeaderMap) {
    let named: Vec<HeaderName> = headers
        .get_all(CONNECTION)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .filter_map(|name| name.trim().parse().ok())
        // A client that lists these would hide them from the gateway or the node.
        .filter(|name| !matches!(*name, CONTENT_LENGTH | HOST))
        .collect();
    for name in &named {
        headers.remove(name);
    }
}

/// Most requests have few headers and none of these, so one pass over the headers is the cheapest.
fn remove_all(headers: &mut HeaderMap, is_meant: impl Fn(&HeaderName) -> bool) {
    while let Some(name) = headers.keys().find(|name| is_meant(name)) {
        let name = name.clone();
        headers.remove(name);
    }
}

/// Turns a client's headers into those for a node, and returns the request's id. Each attempt sets length and `Expect`
/// itself.
pub(crate) fn for_node(
    headers: &mut HeaderMap,
    host: Option<&HeaderValue>,
    origin: &ClientOrigin,
    id: &str,
) -> HeaderValue {
    remove_hop_by_hop(headers);
    remove_all(headers, |name| GATEWAY_ONLY.contains(name));
    if let Some(host) = host {
        headers.insert(HOST, host.clone());
    }
    // The same single hop in all headers: nodes ignore contradicting ones. So all values are parts of one buffer.
    let mut text = String::with_capacity(160);
    text.push_str(id);
    let client = origin.client.map(|client| {
        let (start, end) = if client.is_ipv6() {
            ("for=\"[", "]\";")
        } else {
            ("for=", ";")
        };
        text.push_str(start);
        let first = text.len();
        push_ip(&mut text, client);
        let address = first..text.len();
        text.push_str(end);
        address
    });
    text.extend(["proto=", origin.scheme]);
    let requested = origin.host.as_ref().map(|requested| {
        text.extend([";host=\"", requested, "\""]);
        text.len() - requested.len() - 1..text.len() - 1
    });
    let text = Bytes::from(text);
    let value = |part: Range<usize>| HeaderValue::from_maybe_shared(text.slice(part)).ok();
    if let Some(client) = client.and_then(value) {
        headers.insert(FORWARDED_FOR, client.clone());
        headers.insert(REAL_IP, client);
    }
    headers.insert(FORWARDED_PROTO, HeaderValue::from_static(origin.scheme));
    if let Some(requested) = requested.and_then(value) {
        headers.insert(FORWARDED_HOST, requested);
    }
    if let Some(forwarded) = value(id.len()..text.len()) {
        headers.insert(FORWARDED, forwarded);
    }
    let id = value(0..id.len()).unwrap_or_else(|| HeaderValue::from_static("-"));
    headers.insert(REQUEST_ID, id.clone());
    id
}

/// As `Display`, whose machinery costs several times as much.
pub(crate) fn push_ip(text: &mut String, address: IpAddr) {
    if let IpAddr::V4(address) = address {
        for (before, octet) in ["", ".", ".", "."].into_iter().zip(address.octets()) {
            text.extend([before, itoa::Buffer::new().format(octet)]);
        }
    } else {
        let _infallible = write!(text, "{address}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(pairs: &[(&'static str, &str)]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, value) in pairs {
            headers.append(*name, value.parse().unwrap());
        }
        headers
    }

    #[test]
    fn hop_by_hop_headers_are_removed() {
        let mut headers = map(&[
            ("connection", "close, X-Secret"),
            ("connection", "content-length, host"),
            ("x-secret", "1"),
            ("keep-alive", "1"),
            ("te", "trailers"),
            ("transfer-encoding", "chunked"),
            ("content-length", "1"),
            ("host", "a"),
            ("accept", "b"),
        ]);
        remove_hop_by_hop(&mut headers);
        assert_eq!(
            headers,
            map(&[("content-length", "1"), ("host", "a"), ("accept", "b")])
        );
    }

    #[test]
    fn forwarding_headers_of_the_client_are_replaced() {
        let mut headers = map(&[
            ("x-forwarded-for", "6.6.6.6"),
            ("forwarded", "for=6.6.6.6"),
            ("x-real-ip", "6.6.6.6"),
            ("x-request-id", "theirs"),
            ("x-roadstead-receipt", "1.2.3"),
            ("x-roadstead-receipt-new", "1.2.3"),
            ("expect", "100-continue"),
            ("authorization", "Basic x"),
        ]);
        let origin = ClientOrigin {
            scheme: "https",
            host: Some("registry.example:8443".to_owned()),
            client: Some("2001:db8::1".parse().unwrap()),
        };
        let host = HeaderValue::from_static("registry.example:8443");
        for_node(&mut headers, Some(&host), &origin, "ours");
        let expected = map(&[
            ("authorization", "Basic x"),
            ("host", "registry.example:8443"),
            ("x-forwarded-for", "2001:db8::1"),
            ("x-real-ip", "2001:db8::1"),
            ("x-forwarded-proto", "https"),
            ("x-forwarded-host", "registry.example:8443"),
            (
                "forwarded",
                "for=\"[2001:db8::1]\";proto=https;host=\"registry.example:8443\"",
            ),
            ("x-request-id", "ours"),
        ]);
        assert_eq!(headers, expected);
    }
}
