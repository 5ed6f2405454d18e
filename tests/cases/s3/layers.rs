//! Large layers: their limits, their connections to the store, and the end of their push.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::thread;
use std::time::Duration;

use roadstead_mock_http::{BucketOptions, MockBucket};
use roadstead_oci::{Algorithm, Digest};
use roadstead_tests::client::path_of;
use roadstead_tests::{
    Client, FaultProxy, Gateway, Options, ProxyFault, Registry, Seaweed, seaweed, wait_until,
};

use super::{SOON, pattern};

fn on(bucket: &MockBucket) -> Options {
    Options::default().storage(seaweed::storage(
        &bucket.server.addr().to_string(),
        "layers",
    ))
}

fn digest_of(bytes: &[u8]) -> Digest {
    Digest::of(Algorithm::Sha256, bytes)
}

/// Sends the head of a `PATCH` to a new session.
fn begin_patch(addr: SocketAddr, name: &str, headers: &str) -> TcpStream {
    let session = Client::new(&format!("http://{addr}"))
        .repository(name)
        .open_upload();
    let mut stream = TcpStream::connect(addr).expect("a connection");
    stream.set_read_timeout(Some(SOON)).expect("a timeout");

    let head = format!(
        "PATCH {} HTTP/1.1\r\nHost: {addr}\r\n{headers}\r\n",
        path_of(&session)
    );
    stream.write_all(head.as_bytes()).expect("sent");
    stream
}

fn first_status(stream: &TcpStream) -> String {
    let mut line = String::new();
    BufReader::new(stream)
        .read_line(&mut line)
        .expect("an answer");
    line.split(' ').nth(1).expect("a status").to_owned()
}

#[test]
fn a_layer_that_can_never_fit_is_refused_before_its_end() {
    let registry =
        Registry::roadstead(Options::default().yaml("quotas: [{prefix: team, limit: 1MB}]\n"));
    let gateway = Gateway::open(&[registry.addr()], "");

    for addr in [registry.addr(), gateway.addr()] {
        let announced = [
            ("team/app", 50_000_000_u64, "403"),
            ("team/app", 900_000, "100"),
            ("other", (2 << 40) + 1, "413"),
            ("other", 2 << 40, "100"),
        ];
        for (name, length, status) in announced {
            let headers = format!("Content-Length: {length}\r\nExpect: 100-continue\r\n");
            let stream = begin_patch(addr, name, &headers);
            assert_eq!(first_status(&stream), status, "{length} bytes for {name}");
        }

        // As docker sends a layer. This body never ends.
        let mut stream = begin_patch(addr, "team/app", "Transfer-Encoding: chunked\r\n");
        stream.write_all(b"200000\r\n").expect("sent");
        stream.write_all(&vec![7; 2 << 20]).expect("sent");
        assert_eq!(first_status(&stream), "403");
    }
}

#[test]
fn such_a_refusal_frees_the_earlier_chunks() {
    let registry =
        Registry::roadstead(Options::default().yaml("quotas: [{prefix: team, limit: 1MB}]\n"));
    let (app, chunk) = (registry.repository("team/app"), pattern(600_000));

    let first = app.patch(&app.open_upload(), &chunk).expect_status(202);
    app.patch(first.location(), &chunk).expect_status(403);
    registry.client().get(first.location()).expect_status(404);
}

#[test]
fn a_fast_push_gets_many_connections_to_a_store_that_limits_each() {
    let bucket = MockBucket::start(BucketOptions {
        rate: Some(5_000_000),
        ..BucketOptions::default()
    });
    let registry = Registry::roadstead(on(&bucket));

    let layer = vec![0; 120 << 20];
    registry
        .repository("app")
        .push_blob(&layer, &digest_of(&layer))
        .expect_status(201);
    let at_once = bucket.traffic().most_parts_at_once;
    assert!(at_once > 3, "{at_once} parts");
}

#[test]
fn the_store_joins_the_chunks_of_a_gateway_without_a_download() {
    let bucket = MockBucket::start(BucketOptions::default());
    let registry = Registry::roadstead(on(&bucket));
    let gateway = Gateway::open(&[registry.addr()], "  limits: {chunk: 6MiB}\n");

    let layer = pattern(30 << 20);
    let (app, digest) = (gateway.repository("app"), digest_of(&layer));
    app.push_blob(&layer, &digest).expect_status(201);
    let read = bucket.traffic().sent_bytes;
    assert!(read < 1 << 20, "{read} bytes");
    assert!(app.blob(&digest).expect_status(200).body == layer);
}

/// After a balancer's timeout, docker begins again with a `HEAD`, and other clients repeat the `PUT`.
#[test]
fn a_retry_waits_for_the_store_and_neither_sends_nor_reads_the_layer() {
    let seaweed = Seaweed::start();
    let proxy = FaultProxy::to(seaweed.addr());
    let storage = seaweed::storage(&proxy.addr().to_string(), "retried");
    let registry = Registry::roadstead(Options::default().storage(storage));

    let layer = pattern(33 << 20);
    let (app, digest) = (registry.repository("app"), digest_of(&layer));
    let patched = app.patch(&app.open_upload(), &layer).expect_status(202);
    let closing = format!("{}&digest={digest}", patched.location());

    proxy.set(ProxyFault::CompletionsHeld);
    proxy.seen();
    let balancer = Client::with_timeout(&registry.url(), Duration::from_secs(1));
    assert!(balancer.call("PUT", &closing).try_send().is_none());
    let has_seen = |words: [&str; 2]| {
        proxy
            .seen()
            .iter()
            .any(|seen| words.iter().all(|word| seen.contains(word)))
    };
    wait_until("the store completes the blob", SOON, || {
        has_seen(["POST", "uploadId="])
    });

    thread::scope(|scope| {
        let put = scope.spawn(|| registry.client().call("PUT", &closing).send());
        let head = scope.spawn(|| {
            registry
                .client()
                .head(&app.path(&format!("blobs/{digest}")))
        });
        wait_until("the HEAD has missed the blob", SOON, || {
            has_seen(["GET", "/_layers/"])
        });
        proxy.set(ProxyFault::None);

        put.join().expect("an answer").expect_status(201);
        head.join().expect("an answer").expect_status(200);
    });
    assert!(!has_seen(["GET", "/data"]));
}

#[test]
fn a_signed_url_outlasts_a_slow_download() {
    let bucket = MockBucket::start(BucketOptions::default());
    let registry =
        Registry::roadstead(on(&bucket).env("REGISTRY_STORAGE_REDIRECT_DISABLE", "false"));

    for (size, seconds) in [(1_000_000_000, 1200), (500_000_000_000, 100_000)] {
        let digest = digest_of(&u64::to_le_bytes(size));
        let (root, hex) = ("layers/docker/registry/v2", digest.hex());
        bucket.put_zeros(
            &format!("{root}/blobs/sha256/{}/{hex}/data", hex.split_at(2).0),
            size,
        );
        bucket.put(
            &format!("{root}/repositories/app/_layers/sha256/{hex}/link"),
            digest.as_str(),
        );

        let redirect = registry.repository("app").blob(&digest).expect_status(307);
        let url = redirect.expect_header("location");
        assert!(url.contains(&format!("X-Amz-Expires={seconds}&")), "{url}");
    }
}
