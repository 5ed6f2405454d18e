//! Parses the forwarding headers: `Forwarded` (RFC 7239), `X-Forwarded-*` and `X-Real-IP`.

use std::borrow::Cow;
use std::net::{IpAddr, SocketAddr};

use http::{HeaderMap, HeaderName, header};

use super::host::is_host;

const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");

/// Has the content of `Forwarded`. A gateway sends it instead of all others if its visitor has passed no proxy, so that the node
/// sees no sign of one. A header that said "direct" would not do: a client could send it through any proxy.
pub const DIRECT_VISITOR: HeaderName = HeaderName::from_static("roadstead-visitor");

pub(super) fn has_header_of_proxy(headers: &HeaderMap) -> bool {
    const BEGINNINGS: [&str; 9] = [
        "forwarded",
        "via",
        "x-forwarded-",
        "x-real-ip",
        "x-client-ip",
        "x-original-",
        "x-envoy-",
        "cf-connecting-",
        "true-client-ip",
    ];
    let is_of_proxy = |name: &HeaderName| {
        BEGINNINGS
            .iter()
            .any(|beginning| name.as_str().starts_with(beginning))
    };
    headers.keys().any(is_of_proxy)
}

/// What the forwarding headers of a request say. Each request to a node of a cluster has all five.
#[derive(Debug, Default)]
pub(super) struct ForwardedHeaders {
    pub(super) scheme: Option<&'static str>,
    pub(super) host: Option<String>,
    /// `None` stands for the proxy's own address.
    pub(super) client: Option<IpAddr>,
}

/// A list of hops, read from the client to this server.
#[derive(Debug, Default, Clone, Copy)]
struct Hops {
    has_any: bool,
    /// Seen from this server: the first untrusted hop, or else the last before an unknown one.
    nearest: Option<IpAddr>,
}

impl Hops {
    fn and(self, hop: &str, is_trusted: impl Fn(&IpAddr) -> bool) -> Self {
        let nearest = address(hop).map(|it| self.nearest.filter(|_| is_trusted(&it)).unwrap_or(it));
        let has_any = true;
        Self { has_any, nearest }
    }
}

impl ForwardedHeaders {
    /// Whether a request has any of them: one pass over its few names costs less than six look-ups.
    pub(super) fn are_in(headers: &HeaderMap) -> bool {
        static ALL: [HeaderName; 6] = [
            header::FORWARDED,
            FORWARDED_PROTO,
            FORWARDED_HOST,
            FORWARDED_FOR,
            REAL_IP,
            DIRECT_VISITOR,
        ];
        headers.keys().any(|name| ALL.contains(name))
    }

    /// The client is the nearest untrusted hop, if all headers agree on it. A proxy sets one of the headers, and most
    /// forward the others as the client sent them: if the headers differ, the proxy's own address counts.
    pub(super) fn of(
        headers: &HeaderMap,
        peer: Option<IpAddr>,
        is_trusted: impl Fn(&IpAddr) -> bool + Copy,
    ) -> Self {
        let mut elements = all(headers, &header::FORWARDED);
        // Other proxies do not know the gateway's header, and pass on a client's.
        if elements.is_empty() && !has_header_of_proxy(headers) {
            elements = all(headers, &DIRECT_VISITOR);
        }

        let (mut parsed, forwarded) = Self::forwarded(&elements, is_trusted);
        // Of two proxies, the outer one may end TLS, and the inner one write only `Forwarded`.
        if parsed.scheme != Some("https") {
            parsed.scheme = items(&all(headers, &FORWARDED_PROTO))
                .next()
                .and_then(scheme)
                .or(parsed.scheme);
        }
        if parsed.host.is_none() {
            parsed.host = items(&all(headers, &FORWARDED_HOST)).next().and_then(host);
        }
        let hops = |name, at_most| {
            let list = all(headers, name);
            let named = items(&list).filter(|it| !it.is_empty()).take(at_most);
            named.fold(Hops::default(), |hops, it| hops.and(it, is_trusted))
        };
        let (listed, mut real_ip) = (hops(&FORWARDED_FOR, usize::MAX), hops(&REAL_IP, 1));
        // The outer of two proxies writes the inner one's address there.
        if (forwarded.has_any || listed.has_any) && real_ip.nearest.as_ref().is_some_and(is_trusted)
        {
            real_ip = Hops::default();
        }
        let named = [forwarded, listed, real_ip]
            .into_iter()
            .filter(|it| it.has_any);
        let mut clients = named.map(|it| it.nearest.or(peer));
        let client = clients.next().flatten();
        parsed.client = client.filter(|_| clients.all(|other| other == client));
        parsed
    }

    /// `for=192.0.2.60;proto=https;host=example.com, for="[2001:db8::1]:4711"`: the first element is the client's.
    fn forwarded(mut rest: &str, is_trusted: impl Fn(&IpAddr) -> bool + Copy) -> (Self, Hops) {
        let (mut parsed, mut hops, mut is_first) = (Self::default(), Hops::default(), true);
        while !rest.is_empty() {
            let (pair, after) = rest.split_at(pair_length(rest));
            if let Some((name, value)) = pair.split_once(['=']) {
                let (name, value) = (name.trim_ascii(), unquoted(value.trim_ascii()));
                if name.eq_ignore_ascii_case("for") {
                    hops = hops.and(&value, is_trusted);
                } else if is_first && name.eq_ignore_ascii_case("proto") {
                    parsed.scheme = scheme(&value);
                } else if is_first && name.eq_ignore_ascii_case("host") {
                    parsed.host = host(&value);
                }
            }
            is_first &= !after.starts_with(',');
            rest = after.get(1..).unwrap_or_default();
        }
        (parsed, hops)
    }
}

/// All values of a header as one list.
fn all<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Cow<'a, str> {
    let values = headers.get_all(name).iter();
    let mut texts = values.filter_map(|value| value.to_str().ok());
    let mut list = Cow::Borrowed(texts.next().unwrap_or_default());
    texts.for_each(|text| list.to_mut().extend([",", text]));
    list
}

fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split([',']).map(str::trim_ascii)
}

fn host(text: &str) -> Option<String> {
    is_host(text).then(|| text.to_owned())
}

/// An address, with or without port and brackets.
fn address(text: &str) -> Option<IpAddr> {
    let text = text.trim_ascii();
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

/// The bytes before the first comma or semicolon outside quotes.
fn pair_length(text: &str) -> usize {
    let (mut bytes, mut is_quoted) = (text.bytes().enumerate(), false);
    while let Some((at, byte)) = bytes.next() {
        match byte {
            b'"' => is_quoted = !is_quoted,
            b'\\' if is_quoted => _ = bytes.next(),
            b',' | b';' if !is_quoted => return at,
            _ => {}
        }
    }
    text.len()
}

fn unquoted(text: &str) -> Cow<'_, str> {
    match text.strip_prefix('"').and_then(|it| it.strip_suffix('"')) {
        Some(inner) if inner.contains('\\') => inner.replace('\\', "").into(),
        inner => inner.unwrap_or(text).into(),
    }
}
