//! Lists of tags and referrers.

use super::*;

/// 2,500 tags, of which a page has those from `first` on.
fn page(first: usize, length: usize) -> Response {
    let tags: Vec<String> = (first..2500)
        .take(length)
        .map(|n| format!("v{n:04}"))
        .collect();
    Response::json(200, serde_json::json!({"name": "n", "tags": tags}))
}

fn number(request: &Request, field: &str) -> Option<usize> {
    request.field(field)?.trim_start_matches('v').parse().ok()
}

async fn count_tags(server: &MockServer) -> Result<usize, PullError> {
    Ok(registry(server).tags(name()).await?.len())
}

/// Pages of 500 with an opaque link.
fn linked(request: &Request) -> Response {
    match number(request, "page").unwrap_or(0) {
        2000 => page(2000, 500),
        at => page(at, 500).header("link", format!("<?page={}>; rel=next", at + 500)),
    }
}

#[tokio::test]
async fn tags_are_complete_with_any_kind_of_pages() {
    let kinds: [fn(&Request) -> Response; 6] = [
        linked,
        // Without links: with `n` and `last`, with a limit of its own, with `n` alone, and with neither.
        |it| page(number(it, "last").map_or(0, |at| at + 1), 1000),
        |it| page(number(it, "last").map_or(0, |at| at + 1), 100),
        |it| page(0, number(it, "n").unwrap_or(2500)),
        |_| page(0, 2500),
        |it| number(it, "n").map_or_else(|| linked(it), |_| Response::new(400)),
    ];
    for (at, kind) in kinds.into_iter().enumerate() {
        assert_eq!(count_tags(&MockServer::start(kind)).await, Ok(2500), "{at}");
    }
}

#[tokio::test]
async fn a_list_that_cannot_be_completed_is_an_error() {
    let kinds: [fn(&Request) -> Response; 4] = [
        |it| number(it, "page").map_or_else(|| linked(it), |_| Response::new(404)),
        |it| number(it, "last").map_or_else(|| page(0, 1000), |_| Response::new(500)),
        |_| page(0, 50).header("link", "<?again>; rel=next"),
        |_| Response::json(200, r#"{"message":"down for maintenance"}"#),
    ];
    for kind in kinds {
        let error = count_tags(&MockServer::start(kind)).await.unwrap_err();
        assert!(!error.is_answer(), "{error}");
    }
}

#[tokio::test]
async fn a_short_list_is_whole_or_none() {
    let kinds: [fn(&Request) -> Response; 4] = [
        |_| page(0, 30),
        |_| page(0, 2500),
        |_| page(0, 1000),
        linked,
    ];
    for (kind, expected) in kinds.into_iter().zip([Some(30), Some(2500), None, None]) {
        let server = MockServer::start(kind);
        let listed = registry(&server).short_tag_list(name()).await.unwrap();
        assert_eq!(listed.map(|tags| tags.len()), expected);
        assert_eq!(server.requests().len(), 1);
    }
}

#[tokio::test]
async fn a_link_takes_no_login_to_another_host() {
    let other = MockServer::start(|_| page(500, 2000));
    let link = format!("<{}/pages/2>; rel=next", other.url());
    let server = MockServer::start(move |request| match authorization(request) {
        "" => Response::new(401).header("www-authenticate", "Basic realm=\"mock\""),
        _ => page(0, 500).header("link", &link),
    });
    let registry = registry_with(&server, password("user", "secret"));
    assert_eq!(registry.tags(name()).await.unwrap().len(), 2500);
    assert_eq!(authorization(&other.requests()[0]), "");
}

/// An index that lists this manifest.
fn index(referrer: &[u8]) -> String {
    format!(
        r#"{{"schemaVersion":2,"manifests":[{{"mediaType":"m","digest":"{}","size":1}}]}}"#,
        digest(referrer)
    )
}

#[tokio::test]
async fn referrers_come_from_the_api_or_from_the_tag() {
    let subject = digest(b"image");
    let api = MockServer::start(|request| {
        if request.target.ends_with("page=2") {
            return Response::new(200).body(index(b"second"));
        }
        let link = format!("<{}?page=2>; rel=\"next\"", request.target);
        Response::new(200)
            .body(index(b"first"))
            .header("link", link)
    });
    let tagged = [400, 401, 403, 404, 405, 406, 500, 501].map(|status| {
        let server = MockServer::start(move |request| {
            if request.target.contains("/manifests/sha256-") {
                let tagged = Response::new(200).body(index(b"first"));
                tagged.header("content-type", INDEX)
            } else {
                Response::new(status)
            }
        });
        (server, vec![digest(b"first")])
    });
    let neither = MockServer::start(|_| Response::new(404));
    let others = [
        (api, vec![digest(b"first"), digest(b"second")]),
        (neither, vec![]),
    ];
    for (server, expected) in tagged.into_iter().chain(others) {
        let registry = registry(&server);
        let listed = registry.referrers(name(), &subject);
        let listed = listed.await.unwrap().into_iter();
        let digests: Vec<Digest> = listed.map(|referrer| referrer.digest).collect();
        assert_eq!(digests, expected);
    }
}

#[tokio::test]
async fn an_invalid_or_refused_list_of_referrers_is_not_empty() {
    let subject = digest(b"image");
    for (status, body) in [
        (200, "<html>"),
        (200, r#"{"manifests":["#),
        (200, r#"{"errors":[]}"#),
        (403, ""),
    ] {
        let server = MockServer::start(move |request| {
            if request.target.contains("/referrers/") {
                Response::new(status).body(body)
            } else {
                Response::new(404)
            }
        });
        let registry = registry(&server);
        let listed = registry.referrers(name(), &subject);
        let error = listed.await.unwrap_err();
        assert_eq!(error.is_answer(), status == 403, "{error}");
    }
}

fn repositories(names: &[&str]) -> Response {
    Response::json(200, serde_json::json!({ "repositories": names }))
}

async fn catalog(registry: &UpstreamRegistry) -> Result<Vec<String>, PullError> {
    let names = registry.catalog().await?;
    Ok(names.iter().map(ToString::to_string).collect())
}

#[tokio::test]
async fn the_catalog_is_read_whole_from_a_registry_that_refuses_long_pages() {
    // The CNCF registry with `catalog.maxentries: 2`.
    let server = MockServer::start(|request| {
        if number(request, "n").is_some_and(|n| n > 2) {
            Response::new(400)
        } else if request.field("last").is_some() {
            repositories(&["team/c", "Invalid"])
        } else {
            let link = "</v2/_catalog?last=team%2Fb&n=2>; rel=\"next\"";
            repositories(&["a", "team/b"]).header("link", link)
        }
    });
    let all = catalog(&registry(&server)).await.unwrap();
    assert_eq!(all, ["a", "team/b", "team/c"]);
    let part = UpstreamRegistry::new(&settings(&format!("{}/v2/team", server.url()))).unwrap();
    assert_eq!(catalog(&part).await.unwrap(), ["b", "c"]);

    let proxy = MockServer::start(|_| Response::json(200, r#"{"message":"maintenance"}"#));
    assert!(!catalog(&registry(&proxy)).await.unwrap_err().is_answer());
}

/// Refuses a request as `/v2/` does: without a scope.
fn ask_for_token(request: &Request) -> Response {
    let host = request.header("host").unwrap_or_default();
    let challenge = format!("Bearer realm=\"http://{host}/token\",service=\"mock\"");
    Response::new(401).header("www-authenticate", challenge)
}

#[tokio::test]
async fn the_catalog_of_anonymous_clients_is_not_taken_for_that_of_the_login() {
    let server = MockServer::start(|request| {
        let is_for_token = request.target.starts_with("/token");
        match authorization(request) {
            "" if is_for_token => token("anonymous", 60),
            "Basic dXNlcjpzZWNyZXQ=" if is_for_token => token("full", 60),
            _ if is_for_token => Response::new(401),
            _ if request.target == "/v2/" => ask_for_token(request),
            "Bearer full" => repositories(&["private", "public"]),
            _ => repositories(&["public"]),
        }
    });
    let right = registry_with(&server, password("user", "secret"));
    assert_eq!(catalog(&right).await.unwrap(), ["private", "public"]);
    let wrong = registry_with(&server, password("user", "expired"));
    for _ in 0..2 {
        let listed = catalog(&wrong).await;
        assert!(
            matches!(listed, Err(PullError::LoginRefused(_))),
            "{listed:?}"
        );
    }
    assert_eq!(catalog(&registry(&server)).await.unwrap(), ["public"]);
}

#[tokio::test]
async fn the_catalog_gets_a_password_where_all_else_takes_tokens() {
    // Harbor.
    let server = MockServer::start(|request| match authorization(request) {
        _ if !request.target.starts_with("/v2/_catalog") => ask_for_token(request),
        "Basic dXNlcjpzZWNyZXQ=" => repositories(&["a"]),
        _ => Response::new(401).header("www-authenticate", "Basic realm=\"harbor\""),
    });
    let registry = registry_with(&server, password("user", "secret"));
    assert_eq!(catalog(&registry).await.unwrap(), ["a"]);
}
