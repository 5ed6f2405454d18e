//! Parses the forwarding headers: `Forwarded` (RFC 7239), `X-Forwarded-*` and `X-Real-IP`.

use std::borrow::Cow;
use std::net::{IpAddr, SocketAddr};

use http::{HeaderMap, HeaderName, header};

use super::host::is_host;

const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");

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
    /// Appends the hop that is one step closer to this server.
    fn followed_by(self, hop: &str, is_trusted: impl Fn(&IpAddr) -> bool) -> Self {
        let nearest = match address(hop) {
            // A trusted proxy vouches for the hop before it. Any other hop may have invented all earlier ones.
            Some(proxy) if self.nearest.is_some() && is_trusted(&proxy) => self.nearest,
            this_hop => this_hop,
        };

        Self {
            has_any: true,
            nearest,
        }
    }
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

    /// Reads all forwarding headers of a request that has come from `peer`.
    pub(super) fn of(
        headers: &HeaderMap,
        peer: Option<IpAddr>,
        is_trusted: impl Fn(&IpAddr) -> bool + Copy,
    ) -> Self {
        let elements = joined_values(headers, &header::FORWARDED);
        let (mut parsed, forwarded) = Self::parse_forwarded(&elements, is_trusted);

        // Of two proxies, the outer one may end TLS, and the inner one write only `Forwarded`.
        if parsed.scheme != Some("https") {
            let schemes = joined_values(headers, &FORWARDED_PROTO);
            parsed.scheme = items(&schemes).next().and_then(scheme).or(parsed.scheme);
        }
        if parsed.host.is_none() {
            let hosts = joined_values(headers, &FORWARDED_HOST);
            parsed.host = items(&hosts).next().and_then(host);
        }

        parsed.client = agreed_client(headers, forwarded, peer, is_trusted);
        parsed
    }

    /// `for=192.0.2.60;proto=https;host=example.com, for="[2001:db8::1]:4711"`: the first element is the client's.
    fn parse_forwarded(
        mut rest: &str,
        is_trusted: impl Fn(&IpAddr) -> bool + Copy,
    ) -> (Self, Hops) {
        let mut parsed = Self::default();
        let mut hops = Hops::default();
        let mut is_first_element = true;

        while !rest.is_empty() {
            let (pair, after) = rest.split_at(pair_length(rest));
            if let Some((name, value)) = pair.split_once(['=']) {
                let name = name.trim_ascii();
                let value = unquoted(value.trim_ascii());

                if name.eq_ignore_ascii_case("for") {
                    hops = hops.followed_by(&value, is_trusted);
                } else if is_first_element && name.eq_ignore_ascii_case("proto") {
                    parsed.scheme = scheme(&value);
                } else if is_first_element && name.eq_ignore_ascii_case("host") {
                    parsed.host = host(&value);
                }
            }

            // A comma ends the element, and a semicolon only the pair.
            if after.starts_with(',') {
                is_first_element = false;
            }
            rest = after.get(1..).unwrap_or_default();
        }

        (parsed, hops)
    }
}

/// The client is the nearest untrusted hop, if all headers agree on it. A proxy sets one of the headers, and most
/// forward the others as the client sent them: if the headers differ, the proxy's own address counts.
fn agreed_client(
    headers: &HeaderMap,
    forwarded: Hops,
    peer: Option<IpAddr>,
    is_trusted: impl Fn(&IpAddr) -> bool + Copy,
) -> Option<IpAddr> {
    let read_hops = |name: &HeaderName, at_most: usize| {
        let list = joined_values(headers, name);
        let named = items(&list).filter(|hop| !hop.is_empty()).take(at_most);
        named.fold(Hops::default(), |hops, hop| {
            hops.followed_by(hop, is_trusted)
        })
    };
    let forwarded_for = read_hops(&FORWARDED_FOR, usize::MAX);
    let mut real_ip = read_hops(&REAL_IP, 1);

    // Behind two proxies, `X-Real-IP` names a proxy, and would contradict the lists.
    let has_list = forwarded.has_any || forwarded_for.has_any;
    if has_list && real_ip.nearest.as_ref().is_some_and(is_trusted) {
        real_ip = Hops::default();
    }

    let mut clients = [forwarded, forwarded_for, real_ip]
        .into_iter()
        .filter(|hops| hops.has_any)
        .map(|hops| hops.nearest.or(peer));
    let client = clients.next().flatten()?;
    let all_agree = clients.all(|other| other == Some(client));
    all_agree.then_some(client)
}

/// All values of a header as one list.
fn joined_values<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Cow<'a, str> {
    let values = headers.get_all(name).iter();
    let mut texts = values.filter_map(|value| value.to_str().ok());

    let mut list = Cow::Borrowed(texts.next().unwrap_or_default());
    for text in texts {
        list.to_mut().extend([",", text]);
    }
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
    let mut bytes = text.bytes().enumerate();
    let mut is_quoted = false;

    while let Some((at, byte)) = bytes.next() {
        match byte {
            b'"' => is_quoted = !is_quoted,
            // An escaped quote does not end the value.
            b'\\' if is_quoted => _ = bytes.next(),
            b',' | b';' if !is_quoted => return at,
            _ => {}
        }
    }
    text.len()
}

fn unquoted(text: &str) -> Cow<'_, str> {
    let inside_quotes = text
        .strip_prefix('"')
        .and_then(|rest| rest.strip_suffix('"'));
    match inside_quotes {
        Some(inner) if inner.contains('\\') => Cow::Owned(inner.replace('\\', "")),
        Some(inner) => Cow::Borrowed(inner),
        None => Cow::Borrowed(text),
    }
}
