//! Redirects, by the rules of Go's HTTP client.

use bytes::Bytes;
use http::header::{CONTENT_TYPE, LOCATION};
use http::request::Parts;
use http::uri::{PathAndQuery, Scheme};
use http::{Method, Request, Response, Uri};
use http_body_util::Full;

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

/// RFC 3986, section 5.2, without removing dots: servers do that.
fn resolve(base: &Uri, location: &str) -> Option<Uri> {
    let scheme = base.scheme_str()?;
    let reference = location.split('#').next()?;
    let absolute = |url: &str| Some(ServerUrl::parse(url).ok()?.uri().clone());
    if let Some((scheme, _)) = reference.split_once("://")
        && scheme.bytes().all(|byte| byte.is_ascii_alphanumeric())
    {
        return absolute(reference);
    }
    if reference.starts_with("//") {
        return absolute(&format!("{scheme}:{reference}"));
    }
    let path = if reference.starts_with('/') {
        reference.to_owned()
    } else if reference.is_empty() || reference.starts_with('?') {
        format!("{}{reference}", base.path())
    } else {
        let directory = base
            .path()
            .rsplit_once('/')
            .map_or("", |(before, _)| before);
        format!("{directory}/{reference}")
    };
    let mut parts = base.clone().into_parts();
    parts.path_and_query = Some(path.parse::<PathAndQuery>().ok()?);
    Uri::from_parts(parts).ok()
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
            ("/a b", None),
        ] {
            let resolved = resolve(&base, location).map(|uri| uri.to_string());
            assert_eq!(resolved.as_deref(), target, "{location}");
        }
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
