//! The clients among which a process is shared, and the headers by which a node names one to a gateway.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use http::{HeaderName, HeaderValue};
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use roadstead_http_server::client_network;

/// In a request: the response should have [`CLIENT`].
pub const IDENTIFY: HeaderName = HeaderName::from_static("roadstead-identify");

/// In the response to an authorized request: `anonymous`, `user=NAME` or `user=NAME;token=NAME`, percent-encoded.
pub const CLIENT: HeaderName = HeaderName::from_static("roadstead-client");

/// Bounds the memory of a gateway's table. A client with a longer name counts by its address there.
const LONGEST_HEADER: usize = 1024;

/// The owner of a share. An address is `None` for a unix socket.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Client {
    /// A verified user, or one of their access tokens.
    User {
        name: Arc<str>,
        token: Option<Arc<str>>,
    },
    /// The requests of an address that are served without a login.
    Anonymous(Option<IpAddr>),
    /// The requests of an address that precede a login, or whose credentials are not verified. Every pull of a user
    /// begins with such requests, so they do not wait behind the anonymous ones.
    Unverified(Option<IpAddr>),
}

impl Client {
    /// The client of an authorized request.
    pub fn verified(user: Option<&str>, token: Option<&str>, address: Option<IpAddr>) -> Self {
        match user {
            Some(name) => Self::User {
                name: name.into(),
                token: token.map(Into::into),
            },
            None => Self::anonymous(address),
        }
    }

    pub fn anonymous(address: Option<IpAddr>) -> Self {
        Self::Anonymous(address.map(client_network))
    }

    pub fn unverified(address: Option<IpAddr>) -> Self {
        Self::Unverified(address.map(client_network))
    }

    pub fn is_unverified(&self) -> bool {
        matches!(self, Self::Unverified(_))
    }

    /// The value of [`CLIENT`]; `None` if the client is not verified.
    pub fn to_header(&self) -> Option<HeaderValue> {
        let encoded = |text: &str| utf8_percent_encode(text, NON_ALPHANUMERIC).to_string();
        let text = match self {
            Self::Unverified(_) => return None,
            Self::Anonymous(_) => "anonymous".to_owned(),
            Self::User { name, token: None } => format!("user={}", encoded(name)),
            Self::User {
                name,
                token: Some(token),
            } => format!("user={};token={}", encoded(name), encoded(token)),
        };
        HeaderValue::try_from(text).ok()
    }

    /// Reads a node's [`CLIENT`] for a request from this address. Without a user in it, the client is anonymous.
    pub fn from_header(value: &HeaderValue, address: Option<IpAddr>) -> Self {
        let text = value.to_str().ok();
        let text = text.filter(|text| text.len() <= LONGEST_HEADER);
        let field = |name: &str| {
            let value = text?
                .split(';')
                .find_map(|field| field.strip_prefix(name))?;
            Some(percent_decode_str(value).decode_utf8_lossy())
        };
        let (user, token) = (field("user="), field("token="));
        Self::verified(user.as_deref(), token.as_deref(), address)
    }
}

/// For logs.
impl fmt::Display for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let address = |address: &Option<IpAddr>| match address {
            None => "unix socket".to_owned(),
            Some(IpAddr::V4(address)) => format!("address {address}"),
            Some(IpAddr::V6(network)) => format!("address {network}/64"),
        };
        match self {
            Self::User { name, token: None } => write!(f, "user {name}"),
            Self::User {
                name,
                token: Some(token),
            } => write!(f, "access token {token} of {name}"),
            Self::Anonymous(from) => f.write_str(&address(from)),
            Self::Unverified(from) => write!(f, "{}, before a login", address(from)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_header_keeps_its_form() {
        let address = Some([192, 0, 2, 1].into());
        for (user, token, text) in [
            (None, None, "anonymous"),
            (Some("ada"), None, "user=ada"),
            (Some("robot:ci"), Some("ci"), "user=robot%3Aci;token=ci"),
            (Some("a;token=\u{e4}"), None, "user=a%3Btoken%3D%C3%A4"),
        ] {
            let client = Client::verified(user, token, address);
            assert_eq!(client.to_header().unwrap(), text);
            let header = HeaderValue::from_static(text);
            assert_eq!(Client::from_header(&header, address), client);
        }
        assert_eq!(Client::unverified(address).to_header(), None);
    }

    #[test]
    fn ipv6_addresses_count_by_their_network() {
        let of = |address: &str| Client::anonymous(address.parse().ok());
        assert_eq!(of("2001:db8::1"), of("2001:db8::ffff:0:0:2"));
        assert_ne!(of("2001:db8::1"), of("2001:db8:0:1::1"));
        assert_eq!(of("::ffff:192.0.2.1"), of("192.0.2.1"));
        assert_ne!(of("::ffff:192.0.2.1"), of("::ffff:192.0.2.2"));
        assert_eq!(of("2001:db8::1").to_string(), "address 2001:db8::/64");
    }
}
