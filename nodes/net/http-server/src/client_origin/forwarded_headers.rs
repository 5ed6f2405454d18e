//! Parses the forwarding headers: `Forwarded` (RFC 7239), `X-Forwarded-*` and `X-Real-IP`.

use std::net::{IpAddr, SocketAddr};

use http::{HeaderMap, HeaderName, header};

use super::host::is_host;

const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");

/// The maximum number of hops that are read. Real chains are shorter, and each hop costs time.
const HOPS: usize = 64;

/// The forwarding headers of a request.
#[derive(Debug, Default)]
pub(super) struct ForwardedHeaders {
    pub(super) scheme: Option<&'static str>,
    pub(super) host: Option<String>,
    /// The hops in each header, from the client to this server; `None` for a hop without a valid address.
    forwarded: Vec<Option<IpAddr>>,
    forwarded_for: Vec<Option<IpAddr>>,
    /// One hop at most.
    real_ip: Vec<Option<IpAddr>>,
}

impl ForwardedHeaders {
    /// Whether a request has any of them: one pass over its few names costs less than five look-ups.
    pub(super) fn are_in(headers: &HeaderMap) -> bool {
        static ALL: [HeaderName; 5] = [
            header::FORWARDED,
            FORWARDED_PROTO,
            FORWARDED_HOST,
            FORWARDED_FOR,
            REAL_IP,
        ];
        headers.keys().any(|name| ALL.contains(name))
    }

    pub(super) fn of(headers: &HeaderMap) -> Self {
        let forwarded = all(headers, &header::FORWARDED);
        let mut parsed = if forwarded.is_empty() {
            Self::default()
        } else {
            Self::forwarded(&forwarded)
        };
        let first = |name: &HeaderName| {
            let values = all(headers, name);
            values
                .split(',')
                .next()
                .map(|first| first.trim().to_owned())
        };
        let scheme = || first(&FORWARDED_PROTO).as_deref().and_then(scheme);
        parsed.scheme = parsed.scheme.or_else(scheme);
        let host = || first(&FORWARDED_HOST).filter(|host| is_host(host));
        parsed.host = parsed.host.or_else(host);
        parsed.forwarded_for = addresses(&all(headers, &FORWARDED_FOR));
        parsed.real_ip = addresses(&all(headers, &REAL_IP));
        parsed.real_ip.truncate(1);
        parsed
    }

    /// The nearest untrusted hop, if all headers agree on it. A proxy sets one of the headers, and most forward the
    /// others as the client sent them: if the headers differ, the proxy's own address counts.
    pub(super) fn client(
        &self,
        peer: Option<IpAddr>,
        is_trusted: impl Fn(&IpAddr) -> bool,
    ) -> Option<IpAddr> {
        let nearest = |hops: &[Option<IpAddr>]| {
            let mut client = peer;
            // From this server outwards, up to the first untrusted or unknown hop.
            for hop in hops.iter().rev() {
                let Some(hop) = hop else { break };
                client = Some(*hop);
                if !is_trusted(hop) {
                    break;
                }
            }
            client
        };
        let lists = [&self.forwarded[..], &self.forwarded_for];
        let has_list = lists.iter().any(|hops| !hops.is_empty());
        // The outer of two proxies writes the inner one's address there.
        let is_inner = has_list && self.real_ip.iter().flatten().any(&is_trusted);
        let real_ip = if is_inner { &[] } else { &self.real_ip[..] };
        let named = lists.into_iter().chain([real_ip]);
        let mut clients = named.filter(|hops| !hops.is_empty()).map(nearest);
        let client = clients.next().unwrap_or(peer);
        if clients.all(|other| other == client) {
            client
        } else {
            peer
        }
    }

    /// `for=192.0.2.60;proto=https;host=example.com, for="[2001:db8::1]:4711"`: the first element is the client's.
    fn forwarded(header: &str) -> Self {
        let mut parsed = Self::default();
        let elements = split_quoted(header, ',');
        // Only the nearest hops can be verified; the first element holds the client's scheme and host.
        let passed_over = 1..elements.len().saturating_sub(HOPS);
        for (nth, element) in elements.into_iter().enumerate() {
            if passed_over.contains(&nth) {
                continue;
            }
            for pair in split_quoted(element, ';') {
                let Some((name, value)) = pair.split_once('=') else {
                    continue;
                };
                let value = unquoted(value.trim());
                match name.trim().to_ascii_lowercase().as_str() {
                    "for" => parsed.forwarded.push(address(&value)),
                    "proto" if nth == 0 => parsed.scheme = scheme(&value),
                    "host" if nth == 0 => parsed.host = Some(value).filter(|host| is_host(host)),
                    _ => {}
                }
            }
        }
        parsed
    }
}

/// All values of a header as one list.
fn all(headers: &HeaderMap, name: &HeaderName) -> String {
    let values = headers.get_all(name).iter();
    let texts: Vec<&str> = values.filter_map(|value| value.to_str().ok()).collect();
    texts.join(",")
}

fn addresses(list: &str) -> Vec<Option<IpAddr>> {
    let parsed = list
        .split(',')
        .map(str::trim)
        .filter(|text| !text.is_empty());
    let mut hops: Vec<Option<IpAddr>> = parsed.map(address).collect();
    // Only the nearest hops can be verified.
    hops.drain(..hops.len().saturating_sub(HOPS));
    hops
}

/// An address, with or without port and brackets.
fn address(text: &str) -> Option<IpAddr> {
    let text = text.trim();
    let bare = text.trim_start_matches('[').trim_end_matches(']');
    let parsed = bare.parse::<IpAddr>().ok();
    parsed
        .or_else(|| text.parse::<SocketAddr>().ok().map(|address| address.ip()))
        .map(|address| address.to_canonical())
}

fn scheme(text: &str) -> Option<&'static str> {
    ["http", "https"]
        .into_iter()
        .find(|scheme| text.eq_ignore_ascii_case(scheme))
}

/// Splits at separators outside quotes.
fn split_quoted(text: &str, separator: char) -> Vec<&str> {
    let (mut quoted, mut escaped) = (false, false);
    text.split(move |c: char| {
        if escaped {
            escaped = false;
        } else if c == '"' {
            quoted = !quoted;
        } else if c == '\\' && quoted {
            escaped = true;
        }
        c == separator && !quoted
    })
    .collect()
}

fn unquoted(text: &str) -> String {
    let inner = text
        .strip_prefix('"')
        .and_then(|text| text.strip_suffix('"'));
    inner.map_or_else(|| text.to_owned(), |inner| inner.replace('\\', ""))
}
