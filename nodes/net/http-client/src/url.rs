//! URLs of servers, with the credentials taken out.

use std::fmt;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use http::header::AUTHORIZATION;
use http::uri::{Authority, Scheme};
use http::{HeaderMap, HeaderValue, Method, Request, Uri};
use http_body_util::Full;
use percent_encoding::percent_decode_str;

/// An absolute `http` or `https` URL. Prints without credentials and query, which may be secret.
#[derive(Clone, derive_more::Debug)]
#[debug("{self}")]
pub struct ServerUrl {
    uri: Uri,
    credentials: Option<HeaderValue>,
}

impl ServerUrl {
    /// Takes a URL apart. The error says what is wrong with it, and repeats nothing of it.
    pub fn parse(url: &str) -> Result<Self, &'static str> {
        let before_fragment = url.split('#').next().unwrap_or_default();
        let uri: Uri = before_fragment
            .parse()
            .map_err(|_detail_may_be_secret| "not a URL")?;
        let mut parts = uri.into_parts();
        if !matches!(&parts.scheme, Some(scheme) if [Scheme::HTTP, Scheme::HTTPS].contains(scheme))
        {
            return Err("must begin with http:// or https://");
        }
        let authority = parts.authority.as_ref().map_or("", Authority::as_str);
        let (user, host) = match authority.rsplit_once('@') {
            Some((user, host)) => (Some(user), host),
            None => (None, authority),
        };
        if host.is_empty() || host.starts_with(':') {
            return Err("has no host");
        }
        let credentials = user.map(basic);
        let host: Authority = host.parse().map_err(|_detail| "not a URL")?;
        parts.authority = Some(host);
        let uri = Uri::from_parts(parts).map_err(|_detail| "not a URL")?;
        Ok(Self { uri, credentials })
    }

    /// The URL without credentials.
    pub fn uri(&self) -> &Uri {
        &self.uri
    }

    /// Whether the server is reached over TLS.
    pub fn is_https(&self) -> bool {
        self.uri.scheme() == Some(&Scheme::HTTPS)
    }

    /// A request to this URL. The URL's user and password are sent unless the headers have other credentials.
    pub fn request(
        &self,
        method: Method,
        headers: HeaderMap,
        body: impl Into<Bytes>,
    ) -> Request<Full<Bytes>> {
        let mut request = Request::new(Full::new(body.into()));
        *request.method_mut() = method;
        *request.uri_mut() = self.uri.clone();
        *request.headers_mut() = headers;
        if let Some(credentials) = &self.credentials {
            request
                .headers_mut()
                .entry(AUTHORIZATION)
                .or_insert_with(|| credentials.clone());
        }
        request
    }
}

impl fmt::Display for ServerUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = self.uri.scheme_str().unwrap_or_default();
        let host = self.uri.authority().map_or("", Authority::as_str);
        write!(f, "{scheme}://{host}{}", self.uri.path())
    }
}

/// As Go's client does with `user:password@` in a URL.
fn basic(user: &str) -> HeaderValue {
    let (name, password) = user.split_once(':').unwrap_or((user, ""));
    let mut plain: Vec<u8> = percent_decode_str(name).collect();
    plain.push(b':');
    plain.extend(percent_decode_str(password));
    let value = format!("Basic {}", BASE64_STANDARD.encode(plain));
    let mut value = HeaderValue::try_from(value).unwrap_or(HeaderValue::from_static("Basic Og=="));
    value.set_sensitive(true);
    value
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_urls_are_refused() {
        for (url, reason) in [
            ("", "not a URL"),
            ("/hook", "must begin with http:// or https://"),
            ("example.com:80", "must begin with http:// or https://"),
            ("ftp://example.com/", "must begin with http:// or https://"),
            ("http://", "not a URL"),
            ("http:///path", "not a URL"),
            ("http://user@/path", "not a URL"),
            ("http://:80/", "has no host"),
            ("http://exa mple.com/", "not a URL"),
        ] {
            assert_eq!(ServerUrl::parse(url).unwrap_err(), reason, "{url}");
        }
    }

    #[test]
    fn credentials_leave_the_url_and_become_a_header() {
        let url = "https://al%69ce:s%3aecret@example.com:8443/hook?token=s3cret#part";
        let url = ServerUrl::parse(url).unwrap();
        assert_eq!(url.uri, "https://example.com:8443/hook?token=s3cret");
        assert_eq!(format!("{url:?}"), "https://example.com:8443/hook");
        let sent = |headers| {
            let request = url.request(Method::GET, headers, "");
            request.headers()[AUTHORIZATION].clone()
        };
        let basic = sent(HeaderMap::new());
        assert_eq!(
            basic,
            format!("Basic {}", BASE64_STANDARD.encode("alice:s:ecret"))
        );
        assert_eq!(format!("{basic:?}"), "Sensitive");
        let own = HeaderValue::from_static("Bearer x");
        assert_eq!(
            sent(HeaderMap::from_iter([(AUTHORIZATION, own.clone())])),
            own
        );
    }
}
