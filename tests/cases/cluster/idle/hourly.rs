//! Counts the requests of idle servers for long enough to see their rarest checks.

use std::collections::BTreeMap;

use roadstead_tests::Site;
use roadstead_tests::seaweed::NO_PURGE;
use roadstead_tests::site::EVERYTHING;

use super::*;

/// The first runs of the jobs read all repositories, and so does the count of a quota that follows them after 15 minutes.
const SETTLING: Duration = Duration::from_mins(20);
const COUNTED: Duration = Duration::from_mins(30);

/// The second count of a quota waits twenty times as long as the first took. Only an optimized program counts 500
/// repositories quickly enough for [`SETTLING`].
fn repositories() -> usize {
    if std::env::var_os("ROADSTEAD_SOAK").is_some() {
        500
    } else {
        50
    }
}

fn fill(bucket: &MockBucket, root: &str) {
    let (image, layout) = (Image::new(1).build(), format!("{root}/docker/registry/v2"));
    let manifest = image.root();
    let mut contents = vec![("_manifests/revisions", &manifest.digest, &manifest.bytes)];
    let blobs = image.blobs();
    contents.extend(blobs.iter().map(|it| ("_layers", &it.digest, &it.bytes)));
    let link = |path: &str, digest: &str| {
        for n in 0..repositories() {
            bucket.put(
                &format!("{layout}/repositories/team/r{n}/{path}/link"),
                digest,
            );
        }
    };
    for (directory, digest, bytes) in contents {
        let hex = digest.hex();
        let data = format!("{layout}/blobs/sha256/{}/{hex}/data", hex.split_at(2).0);
        bucket.put(&data, &**bytes);
        link(&format!("{directory}/sha256/{hex}"), digest.as_str());
    }
    link("_manifests/tags/v1/current", manifest.digest.as_str());
}

fn stay_idle(time: Duration) {
    let began = Instant::now();
    wait_for("the time is over", 2 * time, || {
        (began.elapsed() > time).then_some(())
    });
}

/// Prints the requests of an hour, and the listings by their directory. Returns the listings.
fn report(server: &str, requests: &[String]) -> u64 {
    let (mut kinds, mut listed) = (BTreeMap::new(), BTreeMap::new());
    let hourly = 3600 / COUNTED.as_secs();
    for request in requests {
        let mut kind = request.split(' ').next().unwrap_or_default();
        if let Some((_, prefix)) = request.split_once("prefix=") {
            let prefix = prefix.split(['&', ' ']).next().unwrap_or_default();
            let directory: Vec<_> = prefix.split("%2F").skip(1).take(4).collect();
            *listed.entry(directory.join("/")).or_insert(0) += hourly;
            kind = "LIST";
        }
        *kinds.entry(kind).or_insert(0) += hourly;
    }
    println!("{server}, in an hour: {kinds:?}\n    {listed:?}");

    // With few repositories, a walk through all of them could stay within the limit.
    let walked = listed.get("docker/registry/v2/repositories");
    assert_eq!(walked, None, "{server} lists repositories while idle");
    listed.values().sum()
}

#[test]
#[ignore = "a long run: tests/README.md"]
fn servers_with_all_features_and_pinned_repositories_list_little() {
    let bucket = MockBucket::start(BucketOptions::default());
    let (upstream, home, mut us) = (MockUpstream::start(), scratch(), Site::new("us"));
    us.start(Options::default(), &[]);
    let names = [
        "single",
        "single with replication",
        "first node",
        "second node",
    ];
    let proxies = names.map(|_| FaultProxy::to(bucket.server.addr()));
    let storage = |server: usize, root: &str| {
        let (addr, directory) = (proxies[server].addr().to_string(), home.path().display());
        let disk = format!("dir: '{directory}/{server}', maxsize: 1GB, pinned: ['**']");
        format!(
            "{}{NO_PURGE}  cache: {{disk: {{{disk}}}}}\n",
            seaweed::storage(&addr, root)
        )
    };
    let (features, peer) = (features(home.path(), &upstream), us.as_peer(EVERYTHING));
    let site = |name| format!("{features}replication:\n  site: {name}\n  peers:\n{peer}");
    let _single =
        [(0, "alone", features.clone()), (1, "asia", site("asia"))].map(|(n, root, keys)| {
            fill(&bucket, root);
            Registry::roadstead(Options::default().storage(storage(n, root)).yaml(&keys))
        });
    fill(&bucket, "eu");
    let mut cluster = Cluster::start(0);
    for server in [2, 3] {
        cluster.store_in(storage(server, "eu"));
        cluster.add_with(
            &format!("http: {{addr: '127.0.0.1:0'}}\n{}", site("eu")),
            None,
        );
    }
    stay_idle(SETTLING);
    let _earlier = proxies.each_ref().map(FaultProxy::seen);
    stay_idle(COUNTED);
    let reports = names.iter().zip(&proxies);
    let listings: Vec<_> = reports.map(|(name, it)| report(name, &it.seen())).collect();
    let is_within = |it| (1..=LISTINGS).contains(it);
    assert!(listings.iter().all(is_within), "{listings:?}");
}
