//! Redirects, by the rules of Go's HTTP client.

use bytes::Bytes;
use http::header::{CONTENT_TYPE, LOCATION};
use http::request::Parts;
use http::uri::Scheme;
use http::{Method, Request, Response, Uri};
use http_body_util::Full;
use url::{Position, Url};

use crate::{RequestError, ServerUrl};

/// The method and URL to go on with: 307 and 308 repeat the request, 301 to 303 become a `GET`. `None`: the response is
/// the answer, such as one without a `Location`.
pub fn redirect_target(
    response: &Response<impl Sized>,
    method: &Method,
    base: &Uri,
) -> Result<Option<(Method, Uri)>, RequestError> {
    let method = match response.status().as_u16() {
        301..=303 if *method != Method::HEAD => Method::GET,
        301..=303 | 307 | 308 => method.clone(),
        _ => return Ok(None),
    };
    let Some(location) = response
        .headers()
        .get(LOCATION)
        .filter(|value| !value.is_empty())
    else {
        return Ok(None);
    };
    let location = location.to_str().ok();
    let target = location.and_then(|location| resolve(base, location));
    let target = target.ok_or(RequestError::RedirectTarget)?;
    Ok(Some((method, target)))
}

/// The first request, for another URL. Sensitive headers are left out for another host and for a URL without TLS where
/// the first had it; the body is left out when a redirect changed the method.
pub(crate) fn repeat(
    first: &Parts,
    body: &Full<Bytes>,
    method: &Method,
    url: &Uri,
) -> Request<Full<Bytes>> {
    let is_downgraded =
        first.uri.scheme() == Some(&Scheme::HTTPS) && url.scheme() != first.uri.scheme();
    let keeps_secrets = first.uri.host() == url.host() && !is_downgraded;
    let keeps_body = first.method == *method;
    let mut request = Request::new(if keeps_body {
        body.clone()
    } else {
        Full::default()
    });
    *request.method_mut() = method.clone();
    *request.uri_mut() = url.clone();
    let headers = first.headers.iter().filter(|(name, value)| {
        (keeps_secrets || !value.is_sensitive()) && (keeps_body || *name != CONTENT_TYPE)
    });
    for (name, value) in headers {
        request.headers_mut().append(name, value.clone());
    }
    request
}

/// The library normalizes, so it resolves only paths: an absolute URL may be signed, and logins belong to the authority as it
/// was written.
fn resolve(base: &Uri, location: &str) -> Option<Uri> {
    let scheme = base.scheme_str()?;
    let target = if Url::parse(location).is_ok() {
        location.to_owned()
    } else if location.starts_with("//") {
        format!("{scheme}:{location}")
    } else {
        let joined = Url::parse(&base.to_string()).ok()?.join(location).ok()?;
        format!(
            "{scheme}://{}{}",
            base.authority()?,
            &joined[Position::BeforePath..]
        )
    };
    Some(ServerUrl::parse(&target).ok()?.uri().clone())
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;
    use http::header::{AUTHORIZATION, USER_AGENT};

    use super::*;

    #[test]
    fn relative_locations_are_resolved() {
        let base: Uri = "http://host:81/a/b?q".parse().unwrap();
        for (location, target) in [
            ("https://other/x?y#z", Some("https://other/x?y")),
            ("http://user:pass@other/x", Some("http://other/x")),
            ("//other:82/x", Some("http://other:82/x")),
            ("/x?y", Some("http://host:81/x?y")),
            ("x", Some("http://host:81/a/x")),
            ("?y", Some("http://host:81/a/b?y")),
            (
                "x?to=http://other/",
                Some("http://host:81/a/x?to=http://other/"),
            ),
            ("ftp://other/x", None),
            ("http://", None),
            ("/a b", Some("http://host:81/a%20b")),
            ("../x", Some("http://host:81/x")),
        ] {
            let resolved = resolve(&base, location).map(|uri| uri.to_string());
            assert_eq!(resolved.as_deref(), target, "{location}");
        }
    }

    #[test]
    fn signed_urls_and_the_authority_stay_as_they_were_written() {
        let base = Uri::from_static("https://Host:443/a");
        let resolved = |location| resolve(&base, location).unwrap().to_string();
        let signed = "https://store:443/a/../b?name=UTF-8''c&signature=d%2F";
        assert_eq!(resolved(signed), signed);
        assert_eq!(resolved("?last=b"), "https://Host:443/a?last=b");
    }

    #[test]
    fn a_redirected_head_request_stays_one() {
        let base = Uri::from_static("http://host/a");
        let redirect = |status: u16, method: &Method| {
            let response = Response::builder().status(status).header(LOCATION, "/b");
            let next = redirect_target(&response.body(()).unwrap(), method, &base).unwrap();
            next.map(|(method, _)| method)
        };
        assert_eq!(redirect(302, &Method::HEAD), Some(Method::HEAD));
        assert_eq!(redirect(302, &Method::POST), Some(Method::GET));
        assert_eq!(redirect(307, &Method::POST), Some(Method::POST));
        assert_eq!(redirect(304, &Method::GET), None);
    }

    #[test]
    fn secrets_stay_with_the_host_and_under_tls() {
        let mut secret = HeaderValue::from_static("Bearer s3cret");
        secret.set_sensitive(true);
        let first = Request::post("https://example.com/hook")
            .header(AUTHORIZATION, secret)
            .header(CONTENT_TYPE, "application/json")
            .header(USER_AGENT, "test");
        let (first, body) = first.body(Full::from("{}")).unwrap().into_parts();
        let sent = |url: &str, method| {
            let request = repeat(&first, &body, &method, &url.parse().unwrap());
            let has = |name| request.headers().contains_key(name);
            (has(AUTHORIZATION), has(CONTENT_TYPE), has(USER_AGENT))
        };
        for (url, method, expected) in [
            ("https://example.com/x", Method::POST, (true, true, true)),
            (
                "https://example.com:8443/x",
                Method::GET,
                (true, false, true),
            ),
            ("http://example.com/x", Method::POST, (false, true, true)),
            ("https://example.org/x", Method::POST, (false, true, true)),
        ] {
            assert_eq!(sent(url, method), expected, "{url}");
        }
    }
}
