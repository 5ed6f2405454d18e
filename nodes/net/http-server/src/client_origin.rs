//! The client's address, and the scheme and host of its request. Forwarding headers (`Forwarded`, RFC 7239, and the
//! older `X-Forwarded-*` and `X-Real-IP`) count only from trusted proxies, since every client can send them.
//! The exception is the scheme `https`, which gives a client nothing but URLs with that scheme.

mod forwarded_headers;
mod host;

use std::net::{IpAddr, SocketAddr};

use http::{HeaderMap, Request, Version, header};
use ipnet::IpNet;

use forwarded_headers::ForwardedHeaders;
use host::is_host;

/// The connection that a request arrived on.
#[derive(Debug, Clone, Copy, Default)]
pub struct ConnectionInfo {
    /// `None` for a unix socket, and for a node that has the credentials of the cluster: these peers are trusted.
    pub address: Option<SocketAddr>,
    pub is_tls: bool,
}

/// The client of a request, and the URL it used.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientOrigin {
    /// `http` or `https`, as the client sees it.
    pub scheme: &'static str,
    /// The requested host, with the port if the client sent one. `None` if it is missing or invalid.
    pub host: Option<String>,
    /// The client: the nearest hop that is not a trusted proxy.
    pub client: Option<IpAddr>,
}

impl ClientOrigin {
    /// `host` is the host in the request.
    pub fn of(
        headers: &HeaderMap,
        host: Option<&str>,
        peer: ConnectionInfo,
        trusted: &[IpNet],
    ) -> Self {
        let address = peer.address.map(|address| address.ip().to_canonical());
        let is_trusted = |address: &IpAddr| trusted.iter().any(|range| range.contains(address));
        let mut told = ForwardedHeaders::default();
        if ForwardedHeaders::are_in(headers) {
            let claimed = ForwardedHeaders::of(headers, address, is_trusted);
            if is_trusted_peer(peer.address, trusted) {
                told = claimed;
            } else {
                // A balancer may have a public address. With an `http` URL, its clients would send passwords unencrypted.
                told.scheme = claimed.scheme.filter(|scheme| *scheme == "https");
            }
        }

        let own_scheme = if peer.is_tls { "https" } else { "http" };
        let own_host = || host.filter(|host| is_host(host)).map(str::to_owned);
        Self {
            client: told.client.or(address),
            scheme: told.scheme.unwrap_or(own_scheme),
            host: told.host.or_else(own_host),
        }
    }
}

/// Whether the other end of a connection is a trusted proxy. That of a unix socket has no address, and is trusted.
pub fn is_trusted_peer(address: Option<SocketAddr>, trusted: &[IpNet]) -> bool {
    let address = address.map(|address| address.ip().to_canonical());
    address.is_none_or(|address| trusted.iter().any(|range| range.contains(&address)))
}

/// The path that a trusted proxy has removed from the request's `path`, by `X-Forwarded-Prefix`; without a last slash.
pub fn forwarded_prefix<'a>(
    headers: &'a HeaderMap,
    path: &str,
    peer: ConnectionInfo,
    trusted: &[IpNet],
) -> Option<&'a str> {
    let prefix = headers.get("x-forwarded-prefix")?.to_str().ok()?;
    let prefix = prefix.trim_end_matches('/');
    let is_plain = |part: &str| {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte);
        !matches!(part, "" | "." | "..") && part.bytes().all(is_allowed)
    };
    // Some proxies send the header, and leave the path as it is.
    let is_kept = path
        .strip_prefix(prefix)
        .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
    let is_valid = prefix.strip_prefix('/')?.split('/').all(is_plain);
    (is_trusted_peer(peer.address, trusted) && is_valid && !is_kept).then_some(prefix)
}

/// The address by which a client is counted. For IPv6 it is the /64, in which a machine chooses its addresses freely.
pub fn client_network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => IpAddr::V6((address.to_bits() & (u128::MAX << 64)).into()),
        address @ IpAddr::V4(_) => address,
    }
}

/// Whether the request has exactly one `Host` header, as HTTP/1.1 requires (RFC 9112, section 3.2).
pub fn names_its_host<B>(request: &Request<B>) -> bool {
    let hosts = request.headers().get_all(header::HOST).iter().count();
    request.version() != Version::HTTP_11 || hosts == 1
}

#[cfg(test)]
mod tests;
