//! The HTTP-01 challenge of ACME (RFC 8555, section 8.3).

use std::sync::Arc;

use axum::extract::Path;
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, StatusCode};

/// Returns the response for a token.
type ChallengeLookup = Arc<dyn Fn(&str) -> Option<String> + Send + Sync>;

/// Serves `/.well-known/acme-challenge/`, and nothing else.
pub fn acme_challenge_router(lookup: ChallengeLookup) -> axum::Router {
    let path = "/.well-known/acme-challenge/{token}";
    let route = get(move |Path(token): Path<String>| std::future::ready(found(lookup(&token))));
    axum::Router::new().route(path, route)
}

fn found(content: Option<String>) -> Response {
    let Some(content) = content else {
        return StatusCode::NOT_FOUND.into_response();
    };
    let kind = HeaderValue::from_static("application/octet-stream");
    ([(CONTENT_TYPE, kind)], content).into_response()
}

#[cfg(test)]
mod tests {
    use axum::body::Body;
    use http::{Method, Request};
    use tower::ServiceExt as _;

    use super::*;

    async fn status(method: Method, path: &str) -> StatusCode {
        let lookup = |token: &str| (token == "token").then(|| "token.thumbprint".to_owned());
        let request = Request::builder().method(method).uri(path);
        let request = request.body(Body::empty()).unwrap();
        let response = acme_challenge_router(Arc::new(lookup))
            .oneshot(request)
            .await;
        response.unwrap().status()
    }

    #[tokio::test]
    async fn only_known_tokens_are_served() {
        let below = |token: &str| format!("/.well-known/acme-challenge/{token}");
        assert_eq!(status(Method::GET, &below("token")).await, StatusCode::OK);
        for path in [
            below("other"),
            below(""),
            below("token/x"),
            "/v2/".to_owned(),
        ] {
            assert_eq!(
                status(Method::GET, &path).await,
                StatusCode::NOT_FOUND,
                "{path}"
            );
        }
        let put = status(Method::PUT, &below("token")).await;
        assert_eq!(put, StatusCode::METHOD_NOT_ALLOWED);
    }
}
