//! The disk cache in front of a bucket.

use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;

use roadstead_oci::{Algorithm, Digest};
use roadstead_tests::gateway::unused_address;
use roadstead_tests::{
    Client, FaultProxy, Image, MockUpstream, Options, ProxyFault, Registry, Repository, Seaweed,
    scratch, seaweed, wait_until,
};
use tempfile::TempDir;

use super::{SOON, pattern};

/// A registry with redirects and a disk cache of 40 MB, behind a proxy to its bucket.
struct Site {
    registry: Registry,
    proxy: FaultProxy,
    debug: Client,
    dir: TempDir,
    seaweed: Seaweed,
}

impl Site {
    fn start(options: Options) -> Self {
        let seaweed = Seaweed::start();
        let (proxy, debug, dir) = (FaultProxy::to(seaweed.addr()), unused_address(), scratch());
        let cache = dir.path().join("cache");
        let options = options
            .storage(seaweed::storage(&proxy.addr().to_string(), "cached"))
            .env("REGISTRY_STORAGE_REDIRECT_DISABLE", "false")
            .env("REGISTRY_STORAGE_CACHE_DISK_DIR", &cache.to_string_lossy())
            .env("REGISTRY_STORAGE_CACHE_DISK_MAXSIZE", "40MB")
            .env("REGISTRY_HTTP_DEBUG_ADDR", &debug.to_string())
            .env("REGISTRY_HTTP_DEBUG_PROMETHEUS_ENABLED", "true");
        Self {
            registry: Registry::roadstead(options),
            debug: Client::new(&format!("http://{debug}")),
            proxy,
            dir,
            seaweed,
        }
    }

    fn app(&self) -> Repository {
        self.registry.repository("app")
    }

    fn push(&self, length: usize) -> (Vec<u8>, Digest) {
        let bytes = pattern(length);
        let digest = Digest::of(Algorithm::Sha256, &bytes);
        self.app().push_blob(&bytes, &digest).expect_status(201);
        (bytes, digest)
    }

    /// The downloads of blobs from the bucket since the last call.
    fn downloads(&self) -> usize {
        let is_download = |it: &&String| it.starts_with("GET") && it.contains("/v2/blobs/");
        self.proxy.seen().iter().filter(is_download).count()
    }

    fn blobs(&self) -> PathBuf {
        self.dir.path().join("cache/roadstead-cache/blobs")
    }

    fn file(&self, digest: &Digest) -> PathBuf {
        self.blobs().join(digest.as_str().replace(':', "."))
    }

    #[track_caller]
    fn wait_until_cached(&self, digest: &Digest) {
        wait_until("the blob is cached", SOON, || self.file(digest).is_file());
    }

    fn restart_empty(&mut self) {
        self.registry.stop();
        fs::remove_dir_all(self.dir.path().join("cache")).expect("removed");
        self.registry.restart();
        self.downloads();
    }

    fn metric(&self, name: &str) -> u64 {
        let name = format!("roadstead_disk_cache_{name} ");
        let text = self.debug.get("/metrics").expect_status(200).text();
        let value = text.lines().find_map(|line| line.strip_prefix(&name));
        value.expect("the metric").parse().expect("a number")
    }
}

#[test]
fn pushes_fill_the_cache_and_pulls_need_no_download_after_a_restart() {
    let mut site = Site::start(Options::default());
    let image = Image::new(1).build();
    site.app().push("v1", &image);
    site.downloads();
    let mut blobs = vec![site.push(1000), site.push(400_000), site.push(3_000_000)];
    let bytes = pattern(2_000_000);
    let digest = Digest::of(Algorithm::Sha512, &bytes);
    let uploads = site.app().path("blobs/uploads/?digest-algorithm=sha512");
    let mut session = site.registry.client().post(&uploads).location().to_owned();
    for chunk in bytes.chunks(900_000) {
        let patched = site.app().patch(&session, chunk).expect_status(202);
        patched.location().clone_into(&mut session);
    }
    site.app()
        .close_upload(&session, &[], &digest)
        .expect_status(201);
    blobs.push((bytes, digest));
    let digests = image.documents().map(|it| &it.digest);
    for digest in digests.chain(blobs.iter().map(|(_, digest)| digest)) {
        site.wait_until_cached(digest);
    }
    site.registry.restart();
    assert!(site.registry.log().contains("cache holds"));
    for (bytes, digest) in &blobs {
        assert!(site.app().blob(digest).expect_status(200).body == *bytes);
    }
    let (bytes, digest) = &blobs[2];
    let ranged = |range: &str| {
        let path = site.app().path(&format!("blobs/{digest}"));
        let call = site.registry.client().call("GET", &path);
        call.header("range", range).send().expect_status(206).body
    };
    assert!(ranged("bytes=1000000-1999999") == bytes[1_000_000..2_000_000]);
    let parts = ranged("bytes=0-99,2900000-2900099");
    assert!(
        parts
            .windows(100)
            .any(|part| *part == bytes[2_900_000..2_900_100])
    );
    assert_eq!(site.downloads(), 0);
    assert_eq!(
        (site.metric("hits_total"), site.metric("misses_total")),
        (6, 0)
    );

    // The cache grants nothing, and proves nothing.
    site.registry
        .repository("other")
        .blob(digest)
        .expect_status(404);
    site.app().delete_blob(digest).expect_status(202);
    site.app().blob(digest).expect_status(404);
    // Above a tenth of the cache.
    let (_, large) = site.push(4_000_001);
    site.app().blob(&large).expect_status(307);
}

#[test]
fn a_large_layer_is_cached_from_its_second_download_on() {
    let site = Site::start(Options::default());
    let (bytes, digest) = site.push(20_000_000);
    let (client, path) = (
        site.registry.client(),
        site.app().path(&format!("blobs/{digest}")),
    );

    client.head(&path).expect_status(307);
    for range in ["bytes=0-9999999", "bytes=10000000-"] {
        client
            .call("GET", &path)
            .header("Range", range)
            .send()
            .expect_status(307);
    }
    assert_eq!(site.downloads(), 0);

    for _client in 0..5 {
        assert!(site.app().blob(&digest).expect_status(200).body == bytes);
    }
    assert_eq!(site.metric("misses_total"), 1);
}

#[test]
fn a_crowd_costs_one_download_and_a_kill_or_a_damaged_file_one_more() {
    let mut site = Site::start(Options::default());
    let (bytes, digest) = site.push(3_000_000);
    site.restart_empty();
    let path = site.app().path(&format!("blobs/{digest}"));
    let begin = |site: &Site| site.registry.client().call("GET", &path).open();
    let crowd: Vec<_> = (0..30).map(|_| begin(&site)).collect();
    for download in crowd {
        assert!(download.rest().unwrap() == bytes);
    }
    assert_eq!((site.downloads(), site.metric("misses_total")), (1, 1));

    site.restart_empty();
    site.proxy.set(ProxyFault::HangAfter(1_500_000));
    let mut download = begin(&site);
    assert!(download.read(500_000) == bytes[..500_000], "before the end");
    site.registry.kill();
    assert_eq!(fs::read_dir(site.blobs()).unwrap().count(), 1);
    site.proxy.set(ProxyFault::None);
    site.registry.restart();
    assert_eq!(fs::read_dir(site.blobs()).unwrap().count(), 0);
    assert!(site.app().blob(&digest).expect_status(200).body == bytes);

    site.registry.stop();
    let file = fs::File::options().write(true).open(site.file(&digest));
    file.unwrap().write_all_at(&[0; 4096], 2_000_000).unwrap();
    site.registry.restart();
    site.downloads();
    for _ in 0..2 {
        assert!(site.app().blob(&digest).expect_status(200).body == bytes);
    }
    assert_eq!((site.downloads(), site.metric("errors_total")), (1, 1));
    assert!(site.registry.log().contains("a damaged file"));
}

#[test]
fn a_damaged_blob_in_the_bucket_is_not_cached_and_a_push_repairs_it() {
    let mut site = Site::start(Options::default());
    let (bytes, digest) = site.push(600_000);
    site.restart_empty();
    let keys = site.seaweed.keys("cached/docker/registry/v2/blobs/");
    site.seaweed.write(&keys[0], &vec![7; bytes.len()]);
    let path = site.app().path(&format!("blobs/{digest}"));
    wait_until("the damage is known", SOON, || {
        let answer = site.registry.client().call("GET", &path).try_send();
        answer.map(|answer| answer.expect_status(404)).is_some()
    });
    assert!(!site.file(&digest).is_file());
    site.push(bytes.len());
    assert!(site.app().blob(&digest).expect_status(200).body == bytes);
    site.wait_until_cached(&digest);
}

#[test]
fn a_directory_that_cannot_be_used_is_logged_once_and_fails_no_request() {
    let site = Site::start(Options::default());
    let (_, digest) = site.push(500_000);
    site.wait_until_cached(&digest);
    let cache = site.dir.path().join("cache");
    wait_until("a file takes the place of the directory", SOON, || {
        fs::remove_dir_all(&cache).is_ok() && fs::write(&cache, "").is_ok()
    });
    wait_until("it has failed often", SOON, || {
        site.metric("errors_total") > 2
    });
    site.app().blob(&digest).expect_status(307);
    let (bytes, digest) = site.push(700_000);
    assert_eq!(site.metric("up"), 0);
    assert_eq!(
        site.registry
            .log()
            .matches("the disk cache has failed")
            .count(),
        1
    );
    fs::remove_file(&cache).unwrap();
    wait_until("it works again", SOON, || site.metric("up") == 1);
    assert!(site.app().blob(&digest).expect_status(200).body == bytes);
}

#[test]
fn a_mirrors_downloads_fill_the_cache() {
    let upstream = MockUpstream::start();
    let image = Image::new(1).layers(1).layer_size(2_000_000).build();
    upstream.push("app", "v1", &image);
    let site = Site::start(Options::default().env("REGISTRY_PROXY_REMOTEURL", &upstream.url()));
    site.app().assert_serves("v1", &image);
    for document in image.documents() {
        site.wait_until_cached(&document.digest);
    }
    site.downloads();
    for blob in image.blobs() {
        assert!(site.app().blob(&blob.digest).expect_status(200).body == blob.bytes);
    }
    assert_eq!(site.downloads(), 0);
}
