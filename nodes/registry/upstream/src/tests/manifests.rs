//! Manifests of registries that work, lie, or do not answer.

use std::time::Duration;

use tokio::time::Instant;

use super::*;

async fn fetch(server: &MockServer, reference: &Reference) -> Result<Vec<u8>, PullError> {
    let registry = registry(server);
    let fetched = registry
        .manifest(PullIdentity::Configured, name(), reference, 100)
        .await?;
    assert_eq!(fetched.media_type, INDEX);
    assert_eq!(fetched.digest, digest(&fetched.bytes));
    Ok(fetched.bytes.to_vec())
}

#[tokio::test]
async fn a_tag_is_resolved_without_a_pull() {
    let server = MockServer::start(|_| manifest());
    let registry = registry(&server);
    let resolved = registry.resolve(PullIdentity::Configured, name(), tag());
    let resolved = resolved.await.unwrap();
    assert_eq!(resolved.digest, digest(MANIFEST.as_bytes()));
    assert_eq!(resolved.fetched, None);
    assert_eq!(server.log(), ["HEAD /v2/library/nginx/manifests/latest"]);
    let accepted = server.requests_to("/")[0]
        .header("accept")
        .unwrap_or_default()
        .to_owned();
    assert!(!accepted.is_empty());
    assert_eq!(fetch(&server, tag()).await.unwrap(), MANIFEST.as_bytes());
}

#[tokio::test]
async fn a_tag_is_fetched_if_head_says_too_little() {
    let plain = || {
        Response::new(200)
            .body(MANIFEST)
            .header("content-type", INDEX)
    };
    let refusing = MockServer::start(move |request| match request.method.as_str() {
        "HEAD" => Response::new(405),
        _ => plain(),
    });
    for server in [MockServer::start(move |_| plain()), refusing] {
        let resolved = resolve(&registry(&server)).await;
        assert_eq!(resolved, Ok(digest(MANIFEST.as_bytes())));
        assert_eq!(server.log().len(), 2);
    }
}

#[tokio::test]
async fn get_decides_after_any_head_without_an_answer() {
    let statuses = [400, 401, 403, 404, 500, 501].map(Response::new);
    for head in statuses.into_iter().chain([Response::none()]) {
        let server = MockServer::start(move |request| match request.method.as_str() {
            "HEAD" => head.clone(),
            _ => manifest(),
        });
        let registry = registry(&server);
        let resolved = registry.resolve(PullIdentity::Configured, name(), tag());
        assert_eq!(resolved.await.unwrap().fetched.unwrap().bytes, MANIFEST);
    }
}

#[tokio::test]
async fn the_digest_is_all_that_head_must_say() {
    let named = digest(MANIFEST.as_bytes());
    let head = Response::new(200).header("docker-content-digest", &named);
    let server = MockServer::start(move |_| head.clone());
    assert_eq!(resolve(&registry(&server)).await, Ok(named));
    assert_eq!(server.log().len(), 1);
}

#[tokio::test]
async fn a_compressed_manifest_is_inflated_within_the_limit() {
    use std::io::Write as _;
    for (plain, is_read) in [(MANIFEST.to_owned(), true), (" ".repeat(5000), false)] {
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::best());
        gzip.write_all(plain.as_bytes()).unwrap();
        let response = manifest().body(gzip.finish().unwrap());
        let server =
            MockServer::start(move |_| response.clone().header("content-encoding", "gzip"));
        match fetch(&server, tag()).await {
            Ok(bytes) => assert!(is_read && bytes == MANIFEST.as_bytes()),
            Err(error) => assert!(!is_read && error.to_string().contains("larger"), "{error}"),
        }
    }
}

#[tokio::test]
async fn a_signed_manifest_of_schema_1_is_refused_by_name() {
    let server = MockServer::start(|_| manifest().body(r#"{"schemaVersion":1,"signatures":[]}"#));
    let error = fetch(&server, tag()).await.unwrap_err();
    assert!(
        error.is_answer() && error.to_string().contains("schema 1"),
        "{error}"
    );
}

#[tokio::test]
async fn wrong_content_is_refused() {
    let page = || {
        Response::new(200)
            .body("<html>Log in</html>")
            .header("content-type", "text/html")
    };
    let lie = manifest().header("x", 1);
    let other = "sha256:0000000000000000000000000000000000000000000000000000000000000000";
    let by_digest: Reference = other.parse().unwrap();
    for (response, reference) in [
        (page(), tag().clone()),
        (Response::new(200), tag().clone()),
        (Response::new(200).body("x".repeat(101)), tag().clone()),
        (page().header("docker-content-digest", other), tag().clone()),
        (lie, by_digest),
    ] {
        let server = MockServer::start(move |_| response.clone());
        let error = fetch(&server, &reference).await.unwrap_err();
        assert!(matches!(error, PullError::Invalid(_)), "{error}");
    }
    let server = MockServer::start(move |_| page());
    let error = resolve(&registry(&server)).await.unwrap_err();
    assert!(matches!(error, PullError::Invalid(_)), "{error}");
}

#[tokio::test]
async fn a_message_in_json_is_not_taken_for_a_manifest() {
    for message in ["{}", r#"{"message":"down for maintenance"}"#] {
        let server = MockServer::start(move |_| Response::new(200).body(message));
        let error = resolve(&registry(&server)).await.unwrap_err();
        assert!(matches!(error, PullError::Invalid(_)), "{error}");
    }
}

#[tokio::test]
async fn a_manifest_that_breaks_off_is_a_failure_of_the_connection() {
    let server = MockServer::start(|_| manifest().header("content-length", 1000));
    let registry = registry(&server);
    let fetched = registry.manifest(PullIdentity::Configured, name(), tag(), 2000);
    let error = fetched.await.unwrap_err();
    assert!(matches!(error, PullError::Failed(_)), "{error}");
}

#[tokio::test]
async fn a_connection_that_breaks_before_the_response_is_replaced_once() {
    use std::sync::atomic::{AtomicBool, Ordering};
    let has_failed = AtomicBool::new(false);
    let server = MockServer::start(move |_| {
        if has_failed.swap(true, Ordering::Relaxed) {
            manifest()
        } else {
            Response::none()
        }
    });
    resolve(&registry(&server)).await.unwrap();
    let server = MockServer::start(|_| Response::none());
    let error = resolve(&registry(&server)).await.unwrap_err();
    assert!(matches!(error, PullError::Unavailable(_)), "{error}");
    assert_eq!(server.log().len(), 4, "each of HEAD and GET twice");
}

#[tokio::test]
async fn the_allowance_is_remembered() {
    let server = MockServer::start(|request| {
        let response = if request.target.ends_with("latest") {
            manifest()
        } else {
            Response::new(429).header("retry-after", 30)
        };
        response
            .header("ratelimit-limit", "100;w=21600")
            .header("ratelimit-remaining", "76;w=21600")
    });
    let registry = registry(&server);
    assert_eq!(registry.allowance(), None);
    resolve(&registry).await.unwrap();
    assert_eq!(registry.allowance(), Some(76));
    let other: Reference = "other".parse().unwrap();
    let resolved = registry.resolve(PullIdentity::Configured, name(), &other);
    let retry_after = Some(Duration::from_secs(30));
    let limited = PullError::RateLimited { retry_after };
    assert_eq!(resolved.await.unwrap_err(), limited);
}

#[tokio::test]
async fn a_request_to_a_silent_registry_outlasts_its_client_and_ends() {
    let server = MockServer::start(|_| Response::none().stalled());
    let registry = registry(&server);
    let pull = tokio::spawn(async move { resolve(&registry).await });
    while server.log().is_empty() {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    // The clock now jumps to the next time limit.
    tokio::time::pause();
    let start = Instant::now();
    let error = pull.await.unwrap().unwrap_err();
    assert!(matches!(error, PullError::Unavailable(_)), "{error}");
    assert!((20..60).contains(&start.elapsed().as_secs()));
}

#[tokio::test]
async fn the_url_may_have_a_path() {
    for (path, expected) in [
        ("", "/v2"),
        ("/", "/v2"),
        ("/v2", "/v2"),
        ("/v2/", "/v2"),
        ("/docker/hub/", "/docker/hub/v2"),
        ("/v2/dockerhub", "/v2/dockerhub"),
        ("/a/v2/b/c/", "/a/v2/b/c"),
        ("/v2/api/v2", "/v2/api/v2"),
    ] {
        let server = MockServer::start(|_| manifest());
        let settings = settings(&format!("{}{path}", server.url()));
        resolve(&UpstreamRegistry::new(&settings).unwrap())
            .await
            .unwrap();
        let expected = format!("HEAD {expected}/library/nginx/manifests/latest");
        assert_eq!(server.log(), [expected]);
    }
}
