//! URLs that the registry requests, or redirects clients to.

use std::fmt;
use std::str::FromStr;

use url::{Host, Url};

use crate::yaml::address::is_name_char;
use crate::yaml::scalar::InvalidValue;

/// An `http` or `https` URL. It may hold a password: the printed form has no user, password or query.
///
/// The library normalizes a URL, but issuers are compared, queues are named and requests are signed as they were written. So all
/// parts but the [`host`](Self::host) come from the text.
#[derive(Clone, PartialEq, Eq, derive_more::Debug)]
#[debug("{self}")]
pub struct HttpUrl {
    text: String,
    host: Host,
}

/// The parts of a URL as they were written.
#[derive(Default)]
struct WrittenParts<'a> {
    scheme: &'a str,
    login: Option<&'a str>,
    authority: &'a str,
    /// Path, query and fragment.
    rest: &'a str,
}

impl<'a> WrittenParts<'a> {
    fn of(text: &'a str) -> Option<Self> {
        let (scheme, after) = text.split_once("://")?;
        let (server, rest) = after.split_at(after.find(['/', '?', '#']).unwrap_or(after.len()));
        let (login, authority) = match server.rsplit_once('@') {
            Some((login, authority)) => (Some(login), authority),
            None => (None, server),
        };
        Some(Self {
            scheme,
            login,
            authority,
            rest,
        })
    }
}

impl HttpUrl {
    /// The complete URL.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Whether it is requested without TLS.
    pub fn is_plain(&self) -> bool {
        self.written().scheme.eq_ignore_ascii_case("http")
    }

    /// Whether it names this machine.
    pub fn is_loopback(&self) -> bool {
        match self.host() {
            Host::Domain(name) => name == "localhost",
            Host::Ipv4(address) => address.is_loopback(),
            Host::Ipv6(address) => address.is_loopback(),
        }
    }

    /// `host` or `host:port`.
    pub fn authority(&self) -> &str {
        self.written().authority
    }

    /// The path, which may be empty.
    pub fn path(&self) -> &str {
        let mut parts = self.written().rest.split(['?', '#']);
        parts.next().unwrap_or_default()
    }

    /// The address, or the name in lower case.
    pub(crate) fn host(&self) -> &Host {
        &self.host
    }

    /// The scheme in lower case, and the authority.
    pub(crate) fn origin(&self) -> String {
        let scheme = self.written().scheme.to_ascii_lowercase();
        format!("{scheme}://{}", self.authority())
    }

    /// `user:password`, percent-encoded.
    pub(crate) fn login(&self) -> Option<&str> {
        self.written().login
    }

    /// Whether it has a user, a password, a query or a fragment.
    pub(crate) fn has_extras(&self) -> bool {
        self.login().is_some() || self.text.contains(['?', '#'])
    }

    fn written(&self) -> WrittenParts<'_> {
        WrittenParts::of(&self.text).unwrap_or_default()
    }
}

impl fmt::Display for HttpUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = self.written().scheme;
        let mark = if self.login().is_some() { "...@" } else { "" };
        write!(f, "{scheme}://{mark}{}{}", self.authority(), self.path())
    }
}

impl FromStr for HttpUrl {
    /// Does not repeat the text, which may hold a password.
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        parse(text).map_err(|invalid| format!("the URL {}", invalid.reason))
    }
}

const UNENCODED_LOGIN: &str =
    "is not a URL; in a user or password, write / as %2F, ? as %3F and # as %23";

/// Parses the URL of a setting.
pub(crate) fn parse(text: &str) -> Result<HttpUrl, InvalidValue> {
    checked(text).map_err(|invalid| {
        // The text may hold a password, and then is not shown.
        let hidden = text.contains(['@', '?']);
        let has_late_login = WrittenParts::of(text)
            .is_some_and(|written| written.login.is_none() && written.rest.contains('@'));

        if has_late_login {
            InvalidValue::new(UNENCODED_LOGIN).hide()
        } else {
            InvalidValue { hidden, ..invalid }
        }
    })
}

/// The [origin](HttpUrl::origin) of a URL without a login, and its path without slashes at its ends.
pub(crate) fn split(text: &str) -> Result<(String, String), InvalidValue> {
    let url = checked(text)?;
    let rest = url.written().rest;
    if url.login().is_some() || rest.starts_with(['?', '#']) {
        return Err(not_a_url());
    }
    Ok((url.origin(), rest.trim_matches('/').to_owned()))
}

fn checked(text: &str) -> Result<HttpUrl, InvalidValue> {
    let written = WrittenParts::of(text).ok_or_else(not_a_url)?;
    if !matches!(&*written.scheme.to_ascii_lowercase(), "http" | "https") {
        return Err(InvalidValue::new("has a scheme other than http and https"));
    }

    // The library would repair these, but clients get the text.
    let is_authority = |c: char| is_name_char(c) || matches!(c, ':' | '[' | ']');
    if text.contains(|c: char| c.is_whitespace() || c.is_control())
        || !written.authority.chars().all(is_authority)
        || written.authority.is_empty()
        || written.authority.ends_with(':')
    {
        return Err(not_a_url());
    }

    let url = Url::parse(text).map_err(|_malformed| not_a_url())?;
    Ok(HttpUrl {
        text: text.to_owned(),
        host: url.host().ok_or_else(not_a_url)?.to_owned(),
    })
}

fn not_a_url() -> InvalidValue {
    InvalidValue::new("is not a URL; write for example https://registry.example")
}

#[cfg(test)]
mod tests {
    use super::parse;

    #[test]
    fn the_case_of_a_scheme_does_not_matter() {
        let is_plain = |text: &str| text.parse::<super::HttpUrl>().expect("a URL").is_plain();
        assert!(is_plain("HTTP://example.com"));
        assert!(!is_plain("HTTPS://example.com"));
    }

    #[test]
    fn a_url_prints_without_password_and_query() {
        let url = parse("https://me:hunter2@a.example:8443/path?token=hunter3#x").unwrap();
        assert_eq!(
            url.as_str(),
            "https://me:hunter2@a.example:8443/path?token=hunter3#x"
        );
        assert_eq!(format!("{url:?}"), "https://...@a.example:8443/path");
        let plain = parse("http://[::1]:5000").unwrap();
        assert_eq!(plain.to_string(), "http://[::1]:5000");
        let mail = parse("http://a.example/me@there").unwrap();
        assert_eq!(mail.to_string(), "http://a.example/me@there");
    }

    #[test]
    fn a_url_is_not_normalized() {
        let url = parse("HTTPS://A.example:443/a/../b").unwrap();
        assert_eq!(url.to_string(), "HTTPS://A.example:443/a/../b");
        assert_eq!(url.origin(), "https://A.example:443");
        assert_eq!(url.path(), "/a/../b");
        assert_eq!(parse("https://a.example?b").unwrap().path(), "");
    }

    #[test]
    fn only_this_machine_is_loopback() {
        let is_loopback = |text: &str| parse(text).unwrap().is_loopback();
        for own in [
            "http://LocalHost",
            "http://a:b@127.0.0.2:1",
            "http://[::1]:1/a",
        ] {
            assert!(is_loopback(own), "{own}");
        }
        for other in [
            "http://localhost.example",
            "http://localhost@a",
            "http://10.0.0.1",
        ] {
            assert!(!is_loopback(other), "{other}");
        }
    }

    #[test]
    fn an_invalid_url_is_refused_without_showing_a_password() {
        for text in [
            "a.example",
            "ftp://a.example",
            "http://",
            "http://@",
            "http://a b",
            "http://a:x",
            "http://a\n",
            "://a",
            "http:///a",
            "http://a:",
            "http://a:65536",
            "http://${HOST}",
            "http://10.0.0.256",
            "http://[::x]",
        ] {
            assert!(parse(text).is_err(), "{text}");
        }
        assert!(parse("ftp://me:hunter2@a").unwrap_err().hidden);
        assert!(parse("https://a:x?token=hunter2").unwrap_err().hidden);
        for sign in ['/', '?', '#'] {
            let refused = parse(&format!("https://me:hunt{sign}er2@a")).unwrap_err();
            assert!(refused.hidden && refused.reason.contains("%2F"), "{sign}");
        }
        assert!(!parse("ftp://a").unwrap_err().hidden);
    }
}
