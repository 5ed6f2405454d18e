//! Redirects to other hosts.

use futures::TryStreamExt as _;

use super::*;

#[tokio::test]
async fn a_store_gets_no_authorization() {
    // As S3, which refuses requests with two kinds of authorization.
    let store = MockServer::start(|request| match authorization(request) {
        "" => Response::new(200).body("layer"),
        _ => Response::new(400).body("Only one auth mechanism allowed"),
    });
    let location = format!("{}/bucket?signature=x", store.url());
    let server = MockServer::start(move |request| {
        if request.target.starts_with("/token") {
            token("t", 300)
        } else if authorization(request) == "Bearer t" {
            Response::new(307).header("location", &location)
        } else {
            challenge(request)
        }
    });
    let registry = registry_with(&server, password("user", "secret"));
    let layer = digest(b"layer");
    let blob = registry.blob(name(), &layer, 0..u64::MAX).await.unwrap();
    let bytes: Vec<_> = blob.body.try_collect().await.unwrap();
    assert_eq!(bytes.concat(), b"layer");
    assert_eq!(store.log(), ["GET /bucket?signature=x"]);
}

#[tokio::test]
async fn a_host_with_a_challenge_of_its_own_gets_an_anonymous_token() {
    // As registry.k8s.io, which redirects manifests as well.
    let other = MockServer::start(|request| {
        if request.target.starts_with("/token") {
            assert_eq!(authorization(request), "");
            return token("other", 300);
        }
        match authorization(request) {
            "Bearer other" => manifest(),
            "" => challenge(request),
            header => panic!("{header} is for another host"),
        }
    });
    let location = format!("{}/v2/images/nginx/manifests/latest", other.url());
    let server = MockServer::start(move |_| Response::new(307).header("location", &location));
    let registry = registry_with(&server, password("user", "secret"));
    resolve(&registry).await.unwrap();
    resolve(&registry).await.unwrap();
    assert_eq!(other.requests_to("/token").len(), 1);
    assert_eq!(other.log().len(), 4);
}

#[tokio::test]
async fn a_redirect_in_a_circle_ends() {
    let server = MockServer::start(|_| Response::new(302).header("location", "/again"));
    let error = resolve(&registry(&server)).await.unwrap_err();
    assert!(matches!(error, PullError::Invalid(_)), "{error}");
}

#[tokio::test]
async fn a_failure_of_another_host_names_that_host() {
    let page = Response::new(200).header("content-type", "text/html");
    let statuses = [401, 403, 404, 429, 503].map(Response::new);
    for response in statuses
        .into_iter()
        .chain([Response::none(), page.body("captcha")])
    {
        let store = MockServer::start(move |_| response.clone());
        let location = format!("{}/bucket?signature=secret", store.url());
        let server = MockServer::start(move |_| Response::new(307).header("location", &location));
        let (registry, layer) = (registry(&server), digest(b"layer"));
        let blob = registry.blob(name(), &layer, 0..u64::MAX);
        let error = blob.await.unwrap_err();
        let PullError::OtherHost(reason) = &error else {
            panic!("{error}");
        };
        assert!(reason.starts_with(&store.addr().to_string()), "{reason}");
        assert!(!reason.contains("secret"), "{reason}");
    }
}

#[tokio::test]
async fn a_store_that_asks_for_a_token_in_vain_is_named() {
    for gives_token in [false, true] {
        let store = MockServer::start(move |request| {
            if gives_token && request.target.starts_with("/token") {
                token("t", 300)
            } else {
                challenge(request)
            }
        });
        let location = format!("{}/bucket", store.url());
        let server = MockServer::start(move |_| Response::new(307).header("location", &location));
        let (registry, layer) = (registry(&server), digest(b"layer"));
        let blob = registry.blob(name(), &layer, 0..u64::MAX);
        let error = blob.await.unwrap_err();
        let PullError::OtherHost(reason) = &error else {
            panic!("{error}");
        };
        assert!(reason.starts_with(&store.addr().to_string()), "{reason}");
    }
}
