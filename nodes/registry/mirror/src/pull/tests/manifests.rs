use super::*;

fn failure() -> PullError {
    PullError::Unavailable("gone".to_owned())
}

#[tokio::test(start_paused = true)]
async fn a_cached_digest_costs_no_request_and_a_cached_tag_one_head() {
    let mirror = TestMirror::proxy().await;
    let digest = mirror.upstream.tag("a/b", "v1", &index("one"));
    assert_eq!(mirror.manifest("a/b", "v1").await.unwrap(), digest);
    assert_eq!(
        mirror.upstream.requests(),
        ["HEAD manifest", "GET manifest"]
    );
    assert_eq!(
        mirror.manifest("a/b", &digest.to_string()).await.unwrap(),
        digest
    );
    assert_eq!(mirror.upstream.requests(), [""; 0]);
    assert_eq!(mirror.manifest("a/b", "v1").await.unwrap(), digest);
    assert_eq!(mirror.upstream.requests(), ["HEAD manifest"]);

    let moved = mirror.upstream.tag("a/b", "v1", &index("two"));
    assert_eq!(mirror.manifest("a/b", "v1").await.unwrap(), moved);
    assert_eq!(
        mirror.manifest("a/b", &digest.to_string()).await.unwrap(),
        digest
    );
    mirror.upstream.fail(Some(failure()));
    assert_eq!(mirror.manifest("a/b", "v1").await.unwrap(), moved);
}

#[tokio::test]
async fn concurrent_pulls_share_their_requests() {
    let mirror = TestMirror::proxy().await;
    let digest = mirror.upstream.tag("a/b", "v1", &index("one"));
    let pulls = (0..20).map(|_| mirror.manifest("a/b", "v1"));
    for pulled in futures::future::join_all(pulls).await {
        assert_eq!(pulled.unwrap(), digest);
    }
    assert_eq!(
        mirror.upstream.requests(),
        ["HEAD manifest", "GET manifest"]
    );
}

#[tokio::test]
async fn a_fresh_tag_costs_no_request_also_for_another_process() {
    let yaml = "proxy: {remoteurl: 'https://upstream.example', freshness: 1h}";
    let config = Config::load(&format!("version: 0.1\nstorage: inmemory\n{yaml}\n"), []);
    let config = config.unwrap().config;
    let (store, upstream) = (store(), Arc::new(FakeUpstream::empty()));
    let digest = upstream.tag("a/b", "v1", &index("one"));
    for requests in [vec!["HEAD manifest", "GET manifest"], Vec::new()] {
        let (store, upstream) = (Arc::clone(&store), Arc::clone(&upstream));
        let mirror = TestMirror::over(store, upstream, config.clone()).await;
        for _ in 0..3 {
            assert_eq!(mirror.manifest("a/b", "v1").await.unwrap(), digest);
        }
        assert_eq!(mirror.upstream.requests(), requests);
    }
}

#[tokio::test(start_paused = true)]
async fn cached_tags_do_not_wait_for_a_failing_registry() {
    let mirror = TestMirror::proxy().await;
    let digest = mirror.upstream.tag("a/b", "v1", &index("one"));
    mirror.manifest("a/b", "v1").await.unwrap();
    mirror
        .upstream
        .fail(Some(PullError::RateLimited { retry_after: None }));
    mirror.upstream.requests();
    for _ in 0..5 {
        assert_eq!(mirror.manifest("a/b", "v1").await.unwrap(), digest);
    }
    assert_eq!(mirror.upstream.requests(), ["HEAD manifest"]);
    // Other content has no other source.
    let missing = mirror.manifest("a/b", "v2").await;
    let limited = Err(PullError::RateLimited { retry_after: None });
    assert!(
        matches!(missing, Err(MirrorError::Upstream(error)) if Err::<(), _>(error.clone()) == limited)
    );

    mirror.upstream.fail(None);
    let moved = mirror.upstream.tag("a/b", "v1", &index("two"));
    tokio::time::advance(MINUTE).await;
    assert_eq!(mirror.manifest("a/b", "v1").await.unwrap(), moved);
}

#[tokio::test(start_paused = true)]
async fn missing_manifests_are_no_failure() {
    let mirror = TestMirror::proxy().await;
    let missing = mirror.manifest("a/b", "v1").await;
    assert!(matches!(
        missing,
        Err(MirrorError::Registry(RegistryError::ManifestUnknown {
            why: Missing::NotUpstream,
            ..
        }))
    ));
    mirror.upstream.tag("a/b", "v1", &index("one"));
    mirror.manifest("a/b", "v1").await.unwrap();
}

/// A manifest of another repository is shown only after the mirrored registry has confirmed it.
#[tokio::test]
async fn stored_manifests_belong_to_their_repositories() {
    let mirror = TestMirror::proxy().await;
    let digest = mirror.upstream.tag("a/b", "v1", &index("one"));
    mirror.manifest("a/b", "v1").await.unwrap();
    let not_stored = mirror.manifest("a/c", &digest.to_string()).await;
    assert!(matches!(
        not_stored,
        Err(MirrorError::Registry(RegistryError::ManifestUnknown { .. }))
    ));
    mirror.upstream.add("a/c", index("one"));
    mirror.upstream.requests();
    assert_eq!(
        mirror.manifest("a/c", &digest.to_string()).await.unwrap(),
        digest
    );
    assert_eq!(mirror.upstream.requests(), ["HEAD manifest"]);
}

#[tokio::test]
async fn a_read_only_registry_passes_manifests_on() {
    let mirror = TestMirror::proxy().await;
    mirror.registry.backend.storage.set_read_only(true);
    let digest = mirror.upstream.tag("a/b", "v1", &index("one"));
    mirror.manifest("a/b", "v1").await.unwrap();
    assert_eq!(mirror.manifest("a/b", "v1").await.unwrap(), digest);
    let heads = [
        "HEAD manifest",
        "GET manifest",
        "HEAD manifest",
        "HEAD manifest",
    ];
    assert_eq!(mirror.upstream.requests(), heads, "one pull");
    let (name, reference) = ("a/b".parse().unwrap(), Reference::Digest(digest));
    let found = mirror.registry.manifests.find(&name, &reference);
    assert!(found.await.is_err(), "nothing is stored");
}

#[tokio::test(start_paused = true)]
async fn tags_are_listed_without_the_registry_as_far_as_they_are_cached() {
    let mirror = TestMirror::proxy().await;
    for tag in ["v1", "v2", "v3"] {
        mirror.upstream.tag("a/b", tag, &index("one"));
    }
    mirror.manifest("a/b", "v2").await.unwrap();
    let tags = async |last, limit| {
        let page = mirror.repository("a/b").tags(last, limit).await.unwrap();
        let tags: Vec<String> = page.items.iter().map(ToString::to_string).collect();
        (tags.join(" "), page.more)
    };
    assert_eq!(tags(None, 9).await, ("v1 v2 v3".to_owned(), false));
    assert_eq!(tags(Some("v1"), 1).await, ("v2".to_owned(), true));
    mirror.upstream.fail(Some(failure()));
    assert_eq!(tags(None, 9).await, ("v2".to_owned(), false));
}
