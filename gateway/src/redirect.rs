//! The plain HTTP port: redirects to HTTPS, and health checks of load balancers without TLS.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::Request;
use http::uri::{Authority, PathAndQuery};
use http::{Response, StatusCode, header};

use crate::{Gateway, responses};

/// Handles health checks, and redirects all other requests to the same URL over HTTPS on `port`.
pub fn redirect_router(gateway: Arc<Gateway>, port: u16) -> axum::Router {
    axum::Router::new().fallback(move |request: Request| {
        let response = match request.uri().path() {
            "/livez" => responses::live(),
            "/readyz" => responses::ready(&gateway, request.headers()),
            // Load balancers check `/` by default and reject a redirect.
            "/" if !responses::is_browser(request.headers()) => responses::root(),
            _other => redirect(&request, port),
        };
        std::future::ready(response)
    })
}

fn redirect(request: &Request, port: u16) -> Response<Body> {
    let authority = request.uri().authority().map(Authority::as_str);
    let host = request.headers().get(header::HOST);
    let host = authority
        .or_else(|| host?.to_str().ok())
        .unwrap_or_default();
    let Ok(host) = host.parse::<Authority>() else {
        return responses::no_host();
    };
    let port = if port == 443 {
        String::new()
    } else {
        format!(":{port}")
    };
    let path = request
        .uri()
        .path_and_query()
        .map_or("/", PathAndQuery::as_str);
    // Keeps method and body, so that a push can begin here.
    let mut response = responses::empty(StatusCode::PERMANENT_REDIRECT);
    responses::set(
        &mut response,
        header::LOCATION,
        format!("https://{}{port}{path}", host.host()),
    );
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_http_is_redirected_to_https() {
        let location = |target: &str, host: &str, port| {
            let request = http::Request::get(target).header(header::HOST, host);
            let response = redirect(&request.body(Body::empty()).unwrap(), port);
            let location = response.headers().get(header::LOCATION);
            location.map(|location| location.to_str().unwrap().to_owned())
        };
        let expected = Some("https://a.example/v2/?x=y".to_owned());
        assert_eq!(location("/v2/?x=y", "a.example:80", 443), expected);
        let expected = Some("https://[::1]:8443/".to_owned());
        assert_eq!(location("/", "[::1]:8080", 8443), expected);
        assert_eq!(location("/", "", 443), None);
        assert_eq!(location("/", "a b", 443), None);
    }
}
