use super::*;

/// The name here and in the mirrored registry, or why there is none.
fn route(mirror: &TestMirror, name: &str, namespace: Option<&str>) -> String {
    let route = mirror.mirrors.route(&name.parse().unwrap(), namespace);
    match route {
        RepositoryRoute::Own => "own".to_owned(),
        RepositoryRoute::UnknownNamespace => "unknown".to_owned(),
        RepositoryRoute::Mirrored(repository) => {
            format!("{} {}", repository.name, repository.upstream)
        }
    }
}

#[tokio::test]
async fn the_prefix_or_the_namespace_chooses_the_mirror() {
    let mirror = TestMirror::new(
        "mirrors:\n  docker.io: {}\n  quay: {remoteurl: 'https://quay.io', ns: [quay.io, 'q.example:8443']}\n  \
         quay/inner: {remoteurl: 'https://inner.example'}",
    )
    .await;
    for (name, namespace, expected) in [
        (
            "docker.io/library/nginx",
            None,
            "docker.io/library/nginx library/nginx",
        ),
        (
            "docker.io/nginx",
            None,
            "docker.io/library/nginx library/nginx",
        ),
        (
            "nginx",
            Some("docker.io"),
            "docker.io/library/nginx library/nginx",
        ),
        ("docker.io/a/b", Some("docker.io"), "docker.io/a/b a/b"),
        ("docker.io", None, "own"),
        ("docker.iox/a", None, "own"),
        ("library/nginx", None, "own"),
        ("quay/nginx", None, "quay/nginx nginx"),
        ("quay/inner/a", None, "quay/inner/a a"),
        ("a", Some("Q.example:8443"), "quay/a a"),
        (
            "docker.io/a/b",
            Some("quay.io"),
            "quay/docker.io/a/b docker.io/a/b",
        ),
        ("a", Some("ghcr.io"), "unknown"),
        ("a", Some("inner.example"), "quay/inner/a a"),
        ("a/b", Some("registry-1.docker.io"), "docker.io/a/b a/b"),
        ("quay/a", Some("other.example"), "quay/a a"),
    ] {
        assert_eq!(
            route(&mirror, name, namespace),
            expected,
            "{name} {namespace:?}"
        );
    }
    let long = "a".repeat(250);
    assert_eq!(route(&mirror, &long, Some("docker.io")), "unknown");
}

#[tokio::test]
async fn proxy_mirrors_all_names() {
    let mirror = TestMirror::proxy().await;
    assert_eq!(route(&mirror, "a/b", Some("any.example")), "a/b a/b");
    let hub = TestMirror::new("proxy: {remoteurl: 'https://registry-1.docker.io'}").await;
    assert_eq!(route(&hub, "nginx", None), "library/nginx library/nginx");
    let without = TestMirror::new("").await;
    assert_eq!(route(&without, "nginx", Some("docker.io")), "own");
}

#[tokio::test]
async fn only_allowed_repositories_are_mirrored() {
    let mirror = TestMirror::new("mirrors: {docker.io: {repositories: ['library/*']}}").await;
    assert!(mirror.repository("docker.io/nginx").is_allowed());
    assert!(!mirror.repository("docker.io/else/where").is_allowed());
}

/// Whether a client without a login may pull a manifest.
async fn is_public(mirror: &TestMirror, name: &str, digest: &Digest) -> bool {
    let content = RequestedContent::Manifest(Reference::Digest(digest.clone()));
    mirror
        .repository(name)
        .is_public(&content, || false)
        .await
        .unwrap()
}

#[tokio::test(start_paused = true)]
async fn clients_without_a_login_get_what_is_public_upstream() {
    let settings = "mirrors: {m: {remoteurl: 'https://m.example', username: u, password: p}}";
    let config = Config::load(
        &format!("version: 0.1\nstorage: inmemory\n{settings}\n"),
        [],
    );
    let config = config.unwrap().config;
    let (store, upstream) = (store(), Arc::new(FakeUpstream::empty()));
    let [open, secret] = ["open", "secret"].map(|name| upstream.tag(name, "v1", &index(name)));
    upstream.make_private("secret");
    let mirror = TestMirror::over(Arc::clone(&store), Arc::clone(&upstream), config.clone()).await;
    for _ in 0..3 {
        assert!(is_public(&mirror, "m/open", &open).await);
        assert!(!is_public(&mirror, "m/secret", &secret).await);
    }
    assert_eq!(upstream.requests(), ["anonymous HEAD manifest"; 2]);
    // Another process reads it from the store, also while the registry fails.
    let other = TestMirror::over(store, Arc::clone(&upstream), config).await;
    upstream.fail(Some(PullError::Unavailable("gone".to_owned())));
    tokio::time::advance(10 * MINUTE).await;
    assert!(is_public(&other, "m/open", &open).await);
    let unknown = RequestedContent::Manifest(Reference::Digest(secret));
    let unknown = other
        .repository("m/secret")
        .is_public(&unknown, || false)
        .await;
    assert!(matches!(unknown, Err(MirrorError::Upstream(_))));
}
