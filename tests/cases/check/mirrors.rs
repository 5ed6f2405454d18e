//! Upstream registries that refuse nothing, although the login does not count.

use roadstead_mock_http::{MockServer, Request, Response};

use super::{Checked, IN_MEMORY};

/// JWTs with the claims `{"sub":"ann"}`, `{"sub":""}` and `{}`.
const OF_ANN: &str = "e30.eyJzdWIiOiJhbm4ifQ.x";
const EMPTY_SUBJECT: &str = "e30.eyJzdWIiOiIifQ.x";
const NO_SUBJECT: &str = "e30.e30.x";

fn token(text: &str) -> Response {
    Response::json(200, serde_json::json!({"token": text}))
}

fn checked(server: &MockServer) -> Checked {
    let url = server.url();
    let checked = Checked::yaml(&format!(
        "{IN_MEMORY}proxy: {{remoteurl: '{url}', username: ann, password: the-password}}\n"
    ));
    checked.hides("the-password");
    checked
}

/// Checks a registry that takes any token, and whose token server answers like this.
fn with_tokens(tokens: impl Fn(&Request) -> Response + Send + Sync + 'static) -> Checked {
    checked(&MockServer::start(move |request| {
        if request.path() != "/v2/" {
            return tokens(request);
        }
        if request.header("authorization").is_some() {
            return Response::json(200, "{}");
        }
        let host = request.header("host").expect("a host");
        let challenge = format!(r#"Bearer realm="http://{host}/token",service="s""#);
        Response::new(401).header("WWW-Authenticate", challenge)
    }))
}

#[test]
fn a_login_counts_only_if_its_token_differs_from_an_anonymous_one() {
    for (with_login, without, status, words) in [
        (OF_ANN, Some(NO_SUBJECT), "ok", "accepts the login"),
        ("opaque", None, "ok", "accepts the login"),
        ("opaque", Some("other"), "warning", "cannot tell"),
        (OF_ANN, Some(OF_ANN), "warning", "cannot tell"),
        (NO_SUBJECT, Some(NO_SUBJECT), "failed", "anonymous token"),
        (EMPTY_SUBJECT, None, "failed", "anonymous token"),
    ] {
        let checked = with_tokens(move |request| {
            let text = request.header("authorization").map(|_| with_login);
            text.or(without).map_or_else(|| Response::new(401), token)
        });
        checked.has("proxy", status, words);
    }
}

#[test]
fn a_redirect_of_the_token_server_fails_if_it_loses_the_login() {
    with_tokens(|request| {
        let host = request.header("host").expect("a host");
        let other = host.replace("127.0.0.1", "localhost");
        match request.path() {
            "/token" => Response::new(307).header("Location", format!("http://{other}/moved")),
            _ => token("opaque"),
        }
    })
    .has("proxy", "failed", "redirects to http://localhost");
    with_tokens(
        |request| match (request.path(), request.header("authorization")) {
            ("/token", _) => Response::new(307).header("Location", "/moved"),
            (_, Some(_)) => token(OF_ANN),
            (_, None) => token(NO_SUBJECT),
        },
    )
    .has("proxy", "ok", "accepts the login");
}

#[test]
fn an_untried_login_is_a_warning_and_a_website_is_no_registry() {
    with_tokens(|_| Response::json(400, "{}")).has("proxy", "warning", "not be tried");
    let open = MockServer::start(|_| Response::json(200, "{}"));
    checked(&open).has("proxy", "warning", "not tried");
    let website = MockServer::start(|_| {
        Response::new(200)
            .header("Content-Type", "text/html; charset=utf-8")
            .body("<html>")
    });
    checked(&website).has("proxy", "failed", "HTML page");
}
