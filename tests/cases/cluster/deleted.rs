//! Deletions at one node while all nodes have the content in their caches.

use roadstead_oci::{Algorithm, Digest};
use roadstead_tests::{
    FaultProxy, Image, ProxyFault, Redis, Repository, Seaweed, seaweed, wait_until,
};
use rustix::process::Signal;
use tokio::time::Instant;

use super::nodes::{Cluster, DEADLINE};

const KEYS: &str = "http:\n  addr: 127.0.0.1:0\n";

const ROUNDS: usize = 120;

/// The status of a `HEAD` request, after waiting for the node's lease: without a lease the node answers 503.
fn head(repository: &Repository, digest: &Digest) -> u16 {
    let path = repository.path(&format!("blobs/{digest}"));
    let mut status = 503;
    wait_until("the node has its lease", DEADLINE, || {
        status = repository.client().head(&path).status;
        status != 503
    });
    status
}

fn warm(repository: &Repository, digest: &Digest) {
    for _ in 0..2 {
        assert_eq!(head(repository, digest), 200);
    }
}

/// Small pseudo-random numbers, the same in each run.
fn rng() -> impl FnMut(usize) -> usize {
    let mut state = 0x9e37_79b9_7f4a_7c15_u64;
    move |sides| {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        usize::try_from(state % sides as u64).expect("few sides")
    }
}

/// One node has its own Redis, two nodes share one.
#[test]
fn a_blob_deleted_at_any_node_is_gone_at_every_node() {
    let (shared, own) = (Redis::start(), Redis::start());
    let mut cluster = Cluster::start(0);
    for redis in [&shared, &shared, &own] {
        cluster.add_with_redis(&redis.addr());
    }
    cluster.add_cached(KEYS);
    let at = |n: usize| cluster.node(n).repository("rounds");
    let mut rng = rng();
    for round in 0..ROUNDS {
        let bytes = format!("content {}", round % 4).into_bytes();
        let digest = Digest::of(Algorithm::Sha256, &bytes);
        at(rng(4)).push_blob(&bytes, &digest).expect_status(201);
        for n in 0..4 {
            if rng(4) > 0 {
                warm(&at(n), &digest);
            }
        }
        at(rng(4)).delete_blob(&digest).expect_status(202);
        for n in 0..4 {
            assert_eq!(head(&at(n), &digest), 404, "round {round}, node {n}");
        }
    }
}

#[test]
fn a_manifest_deleted_at_any_node_is_gone_at_every_node() {
    let mut cluster = Cluster::start(0);
    for _ in 0..3 {
        cluster.add_cached(KEYS);
    }
    let at = |n: usize| cluster.node(n).repository("manifests");
    let image = Image::new(1).build();
    for round in 0..12 {
        at(round % 3).push("latest", &image);
        let digest = &image.root().digest;
        for n in 0..3 {
            for _ in 0..2 {
                at(n).manifest(&digest.to_string()).expect_status(200);
            }
        }
        let deleted = at((round + 1) % 3).delete_manifest(&digest.to_string());
        deleted.expect_status(202);
        for n in 0..3 {
            at(n).manifest(&digest.to_string()).expect_status(404);
            at(n).manifest("latest").expect_status(404);
        }
    }
}

/// The deletion waits for a paused node until its cache has expired; after the pause the node does not use it.
#[test]
fn a_node_paused_during_a_deletion_serves_nothing_stale() {
    let mut cluster = Cluster::start(0);
    for _ in 0..3 {
        cluster.add_cached(KEYS);
    }
    let bytes = b"deleted while one is paused".to_vec();
    let digest = Digest::of(Algorithm::Sha256, &bytes);
    for round in 0..2 {
        let at = |cluster: &Cluster, n: usize| cluster.node(n).repository("paused");
        at(&cluster, 0)
            .push_blob(&bytes, &digest)
            .expect_status(201);
        for n in 0..3 {
            warm(&at(&cluster, n), &digest);
        }
        cluster.signal(2, Signal::STOP);
        let began = Instant::now();
        let deleted = at(&cluster, round).delete_blob(&digest);
        let took = began.elapsed();
        cluster.signal(2, Signal::CONT);
        deleted.expect_status(202);
        for n in [2, 0, 1] {
            // This also holds without a lease.
            let pulled = at(&cluster, n).blob(&digest).status;
            let asked = head(&at(&cluster, n), &digest);
            assert_eq!((pulled, asked), (404, 404), "round {round}, node {n}");
        }
        crate::failures::report(&format!(
            "a deletion beside a node that is paused: {took:?}"
        ));
        wait_until("the paused node is back", DEADLINE, || {
            cluster.nodes().len() == 3
        });
    }
}

/// Without the metadata service, a node serves existing content, confirms no existence, and refuses deletions.
#[test]
fn without_a_quorum_caches_expire_with_the_lease() {
    let mut cluster = Cluster::start(0);
    cluster.add_cached(KEYS);
    let repository = cluster.node(0).repository("alone");
    let bytes = b"taken away by hand".to_vec();
    let digest = Digest::of(Algorithm::Sha256, &bytes);
    repository.push_blob(&bytes, &digest).expect_status(201);
    warm(&repository, &digest);
    let hex = digest.hex();
    let link = format!("docker/registry/v2/repositories/alone/_layers/sha256/{hex}");
    let link = cluster.root().join(link);
    let aside = cluster.root().join("aside");
    std::fs::rename(&link, &aside).expect("the link exists");
    assert_eq!(
        head(&repository, &digest),
        404,
        "the missing link is noticed at once"
    );
    cluster.stop_metadata();
    wait_until("the lease has run out", DEADLINE, || {
        cluster.node(0).has_logged("refuses pushes")
    });
    repository.blob(&digest).expect_status(404);
    std::fs::rename(&aside, &link).expect("no other link was created");
    repository.blob(&digest).expect_status(200);
    // `GET` works but `HEAD` does not: a client that hears that a blob exists would not push it.
    let path = repository.path(&format!("blobs/{digest}"));
    let asked = repository.client().head(&path).expect_status(503);
    assert!(asked.header("retry-after").is_some());
    let refused = repository.delete_blob(&digest).expect_status(503);
    assert!(refused.header("retry-after").is_some());
    cluster.start_metadata();
    wait_until("the node accepts deletions again", DEADLINE, || {
        repository.delete_blob(&digest).status == 202
    });
    assert_eq!(head(&repository, &digest), 404);
}

/// The deletion removes the link that the push has just written, and has listed the tags before the push writes its own.
#[test]
fn a_tag_pushed_to_a_bucket_during_a_deletion_at_another_node_has_its_manifest() {
    let seaweed = Seaweed::start();
    let proxies = [(); 2].map(|()| FaultProxy::to(seaweed.addr()));
    let mut cluster = Cluster::start(0);
    for proxy in &proxies {
        cluster.store_in(seaweed::storage(&proxy.addr().to_string(), "race"));
        // With undo, the first request of a push for the manifest's link is its write.
        cluster.add_with(&format!("{KEYS}history: {{undo: 1h}}\n"), None);
    }
    let [deleting, pushing] = [0, 1].map(|n| cluster.node(n).repository("app"));
    let image = Image::new(1).layers(1).build();
    let digest = image.root().digest.to_string();
    // Without a tag, since the removal of one would wait for the push.
    deleting.push(&digest, &image);
    let is_held = |proxy: &FaultProxy| proxy.held_responses() > 0;

    std::thread::scope(|scope| {
        proxies[0].set(ProxyFault::Held("app%2F_manifests%2Ftags"));
        let deletion = scope.spawn(|| deleting.delete_manifest(&digest));
        wait_until("the deletion lists the tags", DEADLINE, || {
            is_held(&proxies[0])
        });

        proxies[1].set(ProxyFault::Held("app/_manifests/revisions/"));
        let push = scope.spawn(|| pushing.push_manifest("new", image.root()));
        wait_until("the push has written the link", DEADLINE, || {
            is_held(&proxies[1])
        });

        proxies[0].set(ProxyFault::None);
        deletion.join().unwrap().expect_status(202);
        proxies[1].set(ProxyFault::None);
        push.join().unwrap().expect_status(201);
    });

    deleting.assert_serves("new", &image);
}

/// In a bucket, each lookup costs a request.
#[test]
fn a_node_with_a_warm_cache_sends_no_request_to_the_bucket() {
    let seaweed = Seaweed::start();
    let proxy = FaultProxy::to(seaweed.addr());
    let mut cluster = Cluster::start(0);
    cluster.store_in(seaweed::storage(&proxy.addr().to_string(), "warm") + seaweed::NO_PURGE);
    for _ in 0..2 {
        cluster.add_cached(KEYS);
    }
    let at = |n: usize| cluster.node(n).repository("warm");
    let image = Image::new(1).build();
    at(0).push("latest", &image);
    let manifest = image.root().digest.to_string();
    let bytes = b"a blob".to_vec();
    let blob = Digest::of(Algorithm::Sha256, &bytes);
    at(0).push_blob(&bytes, &blob).expect_status(201);
    for n in 0..2 {
        at(n).manifest(&manifest).expect_status(200);
        warm(&at(n), &blob);
    }
    let asked = |act: &dyn Fn()| -> Vec<String> {
        proxy.seen();
        act();
        let mut seen = proxy.seen();
        // The claim on the bucket, commands, the recheck of the pushed tag and probes are work in the background.
        let background = ["/roadstead/", "%2Froadstead%2F", "/tags/", "/v2/probe"];
        seen.retain(|asked| !background.iter().any(|key| asked.contains(key)));
        seen
    };
    for n in 0..2 {
        let seen = asked(&|| {
            at(n).manifest(&manifest).expect_status(200);
            assert_eq!(head(&at(n), &blob), 200);
        });
        assert_eq!(seen, [""; 0], "existence is known");
        let seen = asked(&|| {
            at(n).blob(&blob).expect_status(200);
        });
        let is_link = |asked: &String| asked.contains("/repositories/");
        assert!(!seen.is_empty() && !seen.iter().any(is_link), "{seen:?}");
    }
    at(1).delete_manifest(&manifest).expect_status(202);
    at(0).manifest(&manifest).expect_status(404);
}

/// As after a failover that a proxy hides: the connections stay open.
#[test]
fn old_entries_in_redis_bring_no_deleted_blob_back() {
    let (seaweed, redis, mut cluster) = (Seaweed::start(), Redis::start(), Cluster::start(0));
    cluster.share(&seaweed, "old-entries");
    cluster.add_with_redis(&redis.addr());
    let (repository, digest) = (
        cluster.node(0).repository("a"),
        Digest::of(Algorithm::Sha256, b"a"),
    );
    repository.push_blob(b"a", &digest).expect_status(201);
    wait_until("redis has the entry", DEADLINE, || {
        redis.command(&["DBSIZE"]) == "4"
    });
    let keys = redis.command(&["KEYS", "*blobs*"]);
    for key in keys.lines() {
        assert_eq!(redis.command(&["COPY", key, key, "DB", "1"]), "1");
    }
    repository.delete_blob(&digest).expect_status(202);
    assert_eq!(head(&repository, &digest), 404);
    assert_eq!(redis.command(&["SWAPDB", "0", "1"]), "OK");
    assert_eq!(head(&repository, &digest), 404);
    repository.blob(&digest).expect_status(404);
}
