//! URLs that the registry requests, or redirects clients to.

use std::fmt;
use std::str::FromStr;

use crate::yaml::address::HostPort;
use crate::yaml::scalar::InvalidValue;

/// An `http` or `https` URL. It may hold a password: the printed form has no user, password or query.
#[derive(Clone, PartialEq, Eq, derive_more::Debug)]
#[debug("{self}")]
pub struct HttpUrl(String);

impl HttpUrl {
    /// The complete URL.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether it is requested without TLS.
    pub fn is_plain(&self) -> bool {
        self.0.to_ascii_lowercase().starts_with("http:")
    }
}

impl fmt::Display for HttpUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = self.0.split(['?', '#']).next().unwrap_or_default();
        let (scheme, rest) = shown.split_once("://").unwrap_or(("", shown));
        let (user, location) = without_user(rest);
        let mark = if user.is_some() { "...@" } else { "" };
        write!(f, "{scheme}://{mark}{location}")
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
    // The text may hold a password, and then is not shown.
    let hidden = text.contains(['@', '?']);
    let hide_if_secret = |invalid| InvalidValue { hidden, ..invalid };
    let is_one_word = !text.contains(|c: char| c.is_whitespace() || c.is_control());
    let parts = text.split_once("://").filter(|_| is_one_word);
    let (scheme, rest) = parts.ok_or_else(|| hide_if_secret(not_a_url()))?;
    let (user, location) = without_user(rest);
    let host = location.split(['?', '#']).next().unwrap_or_default();
    split(&format!("{scheme}://{host}")).map_err(|invalid| {
        if user.is_none() && location.contains('@') {
            InvalidValue::new(UNENCODED_LOGIN).hide()
        } else {
            hide_if_secret(invalid)
        }
    })?;
    Ok(HttpUrl(text.to_owned()))
}

/// Splits the text after the scheme at the end of user and password.
pub(crate) fn without_user(rest: &str) -> (Option<&str>, &str) {
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    match authority.rsplit_once('@') {
        Some((user, _host)) => (Some(user), rest.split_at(user.len() + 1).1),
        None => (None, rest),
    }
}

/// Scheme with authority, and the path without slashes at its ends.
pub(crate) fn split(text: &str) -> Result<(String, String), InvalidValue> {
    let (scheme, rest) = text.split_once("://").ok_or_else(not_a_url)?;
    let scheme = scheme.to_ascii_lowercase();
    if !matches!(scheme.as_str(), "http" | "https") {
        return Err(InvalidValue::new("has a scheme other than http and https"));
    }
    let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
    let port_is_there = authority
        .rsplit_once(':')
        .is_some_and(|(_, port)| !port.ends_with(']'));
    let with_port = if port_is_there {
        authority.to_owned()
    } else {
        format!("{authority}:0")
    };
    let listen: HostPort = with_port.parse().map_err(|_not_an_authority| not_a_url())?;
    if listen.host.is_none() {
        return Err(not_a_url());
    }
    let path = path.trim_matches('/').to_owned();
    Ok((format!("{scheme}://{authority}"), path))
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
