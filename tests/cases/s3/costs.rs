//! The number of requests to the store, counted by a proxy to it.

use roadstead_oci::{Algorithm, Digest};
use roadstead_tests::{
    FaultProxy, Image, Options, Registry, Repository, Seaweed, seaweed, wait_until,
};

use super::{SOON, pattern};

/// A registry whose requests to the store are recorded.
struct Bench {
    proxy: FaultProxy,
    registry: Registry,
    _seaweed: Seaweed,
}

impl Bench {
    fn new() -> Self {
        let seaweed = Seaweed::start();
        let proxy = FaultProxy::to(seaweed.addr());
        let storage = seaweed::storage(&proxy.addr().to_string(), "costs") + seaweed::NO_PURGE;
        // The smallest part size of S3, so that little data makes many parts.
        let parts = "    chunksize: 5242880\n    multipartcopychunksize: 5242880\n    multipartcopythresholdsize: 5242880\n";
        let storage = storage.replace("  delete:", &format!("{parts}  delete:"));
        let registry = Registry::roadstead(Options::default().storage(storage));
        // The registry answers after it has cleaned up earlier runs.
        registry.client().get("/v2/").expect_status(200);
        Self {
            proxy,
            registry,
            _seaweed: seaweed,
        }
    }

    /// The requests to the store during `act`.
    fn asked(&self, act: impl FnOnce(&Repository)) -> Vec<String> {
        self.proxy.seen();
        act(&self.registry.repository("costs"));
        self.seen()
    }

    fn seen(&self) -> Vec<String> {
        let mut seen = self.proxy.seen();
        // The periodic checks of the bucket's owner and of collection requests do not count, nor probes beside a slow write, nor
        // the trial of a push after the start, nor the looks of the compaction.
        let goes_on = [
            "/costs/roadstead/server",
            "/costs/roadstead/collect/",
            "/costs/roadstead/collection",
            "/costs/roadstead/checks/",
            "/costs/roadstead/questions/",
            "/costs/docker/registry/v2/probe",
            "prefix=costs%2Froadstead%2Fcollect%2F",
            "prefix=costs%2Froadstead%2Fquestions%2F",
            "prefix=costs%2Froadstead%2Freplication%2Fnotes%2F",
            "prefix=costs%2Froadstead%2Fretention%2Fpulls%2F",
        ];
        seen.retain(|asked| !goes_on.iter().any(|key| asked.contains(key)));

        // The removal of an intent follows the answer.
        seen.retain(|asked| {
            !(asked.starts_with("DELETE ") && asked.contains("/roadstead/intents/"))
        });
        seen
    }

    /// Requests that delete temporary objects; they are sent together after the response.
    fn given_up(&self) -> usize {
        let mut deletes = 0;
        wait_until("the upload's staging keys are given up", SOON, || {
            let seen = self.seen();
            assert!(
                seen.iter()
                    .all(|asked| asked.starts_with("DELETE") || asked.starts_with("POST")),
                "{seen:?}"
            );
            deletes += seen.len();
            deletes > 0
        });
        deletes
    }
}

fn count(asked: &[String], what: impl Fn(&str) -> bool) -> usize {
    asked.iter().filter(|asked| what(asked)).count()
}

fn docker_flow(repository: &Repository, bytes: &[u8]) {
    let digest = Digest::of(Algorithm::Sha256, bytes);
    let session = repository.open_upload();
    let patched = repository.patch(&session, bytes).expect_status(202);
    let closed = repository.close_upload(patched.location(), b"", &digest);
    closed.expect_status(201);
}

#[test]
fn a_push_needs_few_requests_to_the_store() {
    let bench = Bench::new();
    let first = bench.asked(|repository| docker_flow(repository, b"first"));
    assert_eq!(
        first.len(),
        5,
        "put, head, copy, a test of the copy's condition, link: {first:?}"
    );
    assert_eq!(bench.given_up(), 1);

    let small = bench.asked(|repository| docker_flow(repository, b"small"));
    assert_eq!(small.len(), 3, "put, copy, link: {small:?}");
    assert_eq!(bench.given_up(), 1);

    let large = pattern(11 << 20);
    let asked = bench.asked(|repository| docker_flow(repository, &large));
    let is_part = |asked: &str| asked.contains("partNumber=");
    assert_eq!(
        count(&asked, is_part),
        3 + 3,
        "parts, and copies of them: {asked:?}"
    );
    assert_eq!(
        count(&asked, |asked| !is_part(asked)),
        6,
        "create, complete, head, create, complete, link: {asked:?}"
    );
    assert_eq!(
        bench.given_up(),
        1,
        "temporary objects are deleted after the response"
    );

    let many = [b"one".as_slice(), b"two", b"three", b"four"];
    bench.asked(|repository| many.iter().for_each(|bytes| docker_flow(repository, bytes)));
    assert!(
        bench.given_up() < many.len(),
        "several uploads are given up together"
    );

    let bytes = b"monolithic";
    let digest = Digest::of(Algorithm::Sha256, bytes);
    let whole = bench.asked(|repository| {
        let target = repository.path(&format!("blobs/uploads/?digest={digest}"));
        let call = repository.client().call("POST", &target);
        let call = call.header("content-type", "application/octet-stream");
        call.body(bytes.as_slice()).send().expect_status(201);
    });
    assert_eq!(whole.len(), 2, "put, link: {whole:?}");

    let again = bench.asked(|repository| docker_flow(repository, b"small"));
    assert_eq!(again.len(), 4, "put, a refused copy, head, link: {again:?}");
    bench.given_up();
    everything_else(&bench, &digest);
}

fn everything_else(bench: &Bench, digest: &Digest) {
    let mount = bench.asked(|repository| {
        let to = repository.client().repository("mounted");
        let mount = to.path(&format!("blobs/uploads/?mount={digest}&from=costs"));
        to.client().post(&mount).expect_status(201);
    });
    assert_eq!(mount.len(), 3, "link, head, link: {mount:?}");
    let head = bench.asked(|repository| {
        let blob = repository.path(&format!("blobs/{digest}"));
        repository.client().head(&blob).expect_status(200);
    });
    assert_eq!(head.len(), 2, "link, head: {head:?}");
    let get = bench.asked(|repository| drop(repository.blob(digest).expect_status(200)));
    assert_eq!(get.len(), 3, "link, head, get: {get:?}");

    let image = Image::new(9).layers(2).build();
    let closed = bench.asked(|repository| {
        for blob in image.blobs() {
            let pushed = repository.push_blob(&blob.bytes, &blob.digest);
            pushed.expect_status(201);
        }
    });
    let blobs = image.blobs().len();
    assert_eq!(closed.len(), 2 * blobs, "put and link of each: {closed:?}");
    let put = bench.asked(|repository| {
        let pushed = repository.push_manifest("v1", image.root());
        pushed.expect_status(201);
    });
    assert_eq!(
        put.len(),
        2 * blobs + 9,
        "link and head of each blob; a read and a write of data, the revision, the tag's former digest and version, the intent, its index, the tag, and the journal: {put:?}"
    );
    let tag = bench.asked(|repository| drop(repository.manifest("v1").expect_status(200)));
    assert_eq!(
        tag.len(),
        2,
        "the tag and the revision; the bytes are remembered: {tag:?}"
    );
    let digest = image.root().digest.to_string();
    wait_until("the revision is remembered", SOON, || {
        let by_digest = bench.asked(|repository| drop(repository.manifest(&digest)));
        assert!(by_digest.len() <= 1, "the revision: {by_digest:?}");
        by_digest.is_empty()
    });
}
