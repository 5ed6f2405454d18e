//! Equal reads at the same time cost one request to the store.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::thread;
use std::time::Duration;

use roadstead_oci::{Algorithm, Digest};
use roadstead_tests::fault_proxy::is_for_image;
use roadstead_tests::gateway::unused_address;
use roadstead_tests::image::noise;
use roadstead_tests::{
    Client, Content, FaultProxy, Image, ObjectStore, Options, ProxyFault, Registry, Seaweed, poll,
    seaweed, wait_until,
};
use tokio::time::Instant;

use super::SOON;
use crate::cluster::nodes::Cluster;

const REPOSITORY: &str = "shared";
const CACHE: &str = "  cache:\n    blobdescriptor: inmemory\n";

/// The latency of the store: enough for all clients to arrive meanwhile.
const LATE: Duration = Duration::from_millis(300);

/// A registry behind a proxy to its store.
struct Site {
    proxy: FaultProxy,
    registry: Registry,
    debug: Client,
}

impl Site {
    /// `more` continues the `storage` section.
    fn start(store: &dyn ObjectStore, root: &str, more: &str) -> Self {
        let (proxy, debug) = (FaultProxy::to(store.addr()), unused_address());
        let behind =
            |text: &str| text.replace(&store.addr().to_string(), &proxy.addr().to_string());
        let mut options = Options::default()
            .storage(behind(&store.storage(root)) + more + seaweed::NO_PURGE)
            .env("REGISTRY_HTTP_DEBUG_ADDR", &debug.to_string())
            .env("REGISTRY_HTTP_DEBUG_PROMETHEUS_ENABLED", "true");
        for (name, value) in store.variables() {
            options = options.env(&name, &behind(&value));
        }
        Self {
            registry: Registry::roadstead(options),
            debug: Client::new(&format!("http://{debug}")),
            proxy,
        }
    }

    /// The requests for images since the last call.
    fn asked(&self) -> Vec<String> {
        let mut seen = self.proxy.seen();
        seen.retain(|asked| is_for_image(asked));
        seen
    }

    fn metric(&self, name: &str) -> usize {
        let text = self.debug.get("/metrics").expect_status(200).text();
        let value = |line: &str| line.strip_prefix(name)?.trim().parse().ok();
        text.lines().find_map(value).expect("the metric")
    }

    fn crowd(&self, clients: usize, request: &str) -> Crowd {
        Crowd::send(self.registry.addr(), clients, request)
    }

    fn push_blob(&self, bytes: &[u8]) -> String {
        let digest = Digest::of(Algorithm::Sha256, bytes);
        let repository = self.registry.repository(REPOSITORY);
        repository.push_blob(bytes, &digest).expect_status(201);
        repository.path(&format!("blobs/{digest}"))
    }
}

/// Clients that have sent the same request, and read nothing yet.
struct Crowd(Vec<TcpStream>, Instant);

impl Crowd {
    /// `request` is a method and a path.
    fn send(addr: SocketAddr, clients: usize, request: &str) -> Self {
        let began = Instant::now();
        let connect = |_| TcpStream::connect(addr).expect("a connection");
        let mut streams: Vec<_> = (0..clients).map(connect).collect();
        let head =
            format!("{request} HTTP/1.1\r\nHost: x\r\nAccept: */*\r\nConnection: close\r\n\r\n");
        for stream in &mut streams {
            stream.set_read_timeout(Some(SOON)).expect("set");
            stream.write_all(head.as_bytes()).expect("sent");
        }
        Self(streams, began)
    }

    /// Waits for all responses to begin. Returns the reads that a busy machine may have added, none on a quiet one: a node
    /// repeats a read that takes two seconds, and renews what it remembers.
    fn repeated_reads(&self) -> usize {
        for stream in &self.0 {
            stream.peek(&mut [0]).expect("a response");
        }
        let seconds = usize::try_from(self.1.elapsed().as_secs()).expect("a short time");
        seconds / 2 * 2
    }

    /// Reads one response after the other, while the remaining clients stall. Returns the body that all have.
    #[track_caller]
    fn expect_status(self, status: u16) -> Vec<u8> {
        let (mut first, mut body) = (None, Vec::new());
        for stream in self.0 {
            let (mut stream, mut head) = (BufReader::new(stream), String::new());
            while !head.ends_with("\r\n\r\n") {
                assert!(stream.read_line(&mut head).expect("a head") > 0, "{head}");
            }
            assert!(head.starts_with(&format!("HTTP/1.1 {status} ")), "{head}");
            body.clear();
            stream.read_to_end(&mut body).expect("a body");
            let first = first.get_or_insert_with(|| body.clone());
            assert!(status >= 400 || *first == body, "the bodies differ");
        }
        body
    }
}

/// The clients pull an image from a registry that has just started.
pub(crate) fn a_roll_out_costs_about_one_copy(
    store: &dyn ObjectStore,
    (clients, layer_size): (usize, usize),
    cache: &str,
) {
    let mut site = Site::start(store, &format!("roll-out-{clients}"), cache);
    let image = Image::new(1).layers(3).layer_size(layer_size).build();
    site.registry.repository(REPOSITORY).push("v1", &image);
    site.registry.restart();
    site.registry.client().get("/v2/").expect_status(200);
    site.proxy.set(ProxyFault::Late(LATE / 3));
    site.asked();
    let before = site.proxy.forwarded_bytes();

    let mut most = 20;
    let mut pull = |what: String| {
        let crowd = site.crowd(clients, &format!("GET /v2/{REPOSITORY}/{what}"));
        most += crowd.repeated_reads();
        crowd.expect_status(200)
    };
    assert!(pull("manifests/v1".to_owned()) == image.root().bytes);
    for blob in image.blobs() {
        assert!(pull(format!("blobs/{}", blob.digest)) == blob.bytes);
    }

    let (asked, read) = (site.asked(), site.proxy.forwarded_bytes() - before);
    let size: usize = image.documents().map(|it| it.bytes.len()).sum();
    assert!(asked.len() <= most, "{clients} clients: {asked:#?}");
    assert!(read <= size + size / 5, "{read} bytes for {size}");
    assert!(site.metric("roadstead_shared_reads_total") >= clients);
    assert!(site.metric("roadstead_shared_read_bytes_total") >= (clients - 2) * size);
    assert!(site.metric("roadstead_shared_memory_bytes") > 0);
}

#[test]
fn two_hundred_clients_that_pull_an_image_cost_twenty_requests_and_one_copy() {
    let seaweed = Seaweed::start();
    a_roll_out_costs_about_one_copy(&seaweed, (200, 5_000_000), "");
    a_roll_out_costs_about_one_copy(&seaweed, (50, 1_000_000), CACHE);
}

/// Each kind of read, with its status.
fn reads_of(image: &Content) -> Vec<(String, u16)> {
    let (root, layer) = (&image.root().digest, &image.blobs()[1].digest);
    let absent = Digest::of(Algorithm::Sha256, b"absent");
    vec![
        (format!("GET /v2/{REPOSITORY}/manifests/v1"), 200),
        (format!("GET /v2/{REPOSITORY}/manifests/{root}"), 200),
        (format!("HEAD /v2/{REPOSITORY}/blobs/{layer}"), 200),
        (format!("GET /v2/{REPOSITORY}/manifests/absent"), 404),
        (format!("GET /v2/{REPOSITORY}/manifests/{absent}"), 404),
        (format!("GET /v2/{REPOSITORY}/blobs/{absent}"), 404),
        (format!("GET /v2/{REPOSITORY}/tags/list"), 200),
        ("GET /v2/absent/tags/list".to_owned(), 404),
        (format!("GET /v2/{REPOSITORY}/referrers/{root}"), 200),
        ("GET /v2/_catalog".to_owned(), 200),
    ]
}

#[test]
fn each_kind_of_read_is_shared_and_so_is_its_failure() {
    let seaweed = Seaweed::start();
    let mut site = Site::start(&seaweed, "kinds", "");
    let (repository, image) = (site.registry.repository(REPOSITORY), Image::new(1).build());
    repository.push("v1", &image);
    let signature = Image::new(2).subject(image.root()).build();
    repository.push("signature", &signature);
    site.registry.restart();
    site.proxy.set(ProxyFault::Late(LATE));
    for (request, status) in reads_of(&image) {
        site.asked();
        let crowd = site.crowd(100, &request);
        let most = 4 + crowd.repeated_reads();
        crowd.expect_status(status);
        let mut counts = BTreeMap::<String, usize>::new();
        for asked in site.asked() {
            *counts.entry(asked).or_default() += 1;
        }
        assert!(
            counts.values().all(|it| *it <= most),
            "{request}: {counts:#?}"
        );
    }

    site.proxy.set(ProxyFault::Down);
    site.crowd(100, "GET /v2/_catalog").expect_status(503);
    site.crowd(100, "GET /v2/other/tags/list")
        .expect_status(503);
    site.proxy.set(ProxyFault::None);
    wait_until("the store is used again", SOON, || {
        site.registry.client().get("/v2/_catalog").status == 200
    });
    site.crowd(100, "GET /v2/other/tags/list")
        .expect_status(404);
}

#[test]
fn ranges_share_a_layer_and_clients_that_stall_or_leave_hold_back_no_other() {
    let seaweed = Seaweed::start();
    let site = Site::start(&seaweed, "stalls", CACHE);
    let (client, layer) = (site.registry.client(), noise(1, 12 << 20));
    let path = site.push_blob(&layer);
    let before = site.proxy.forwarded_bytes();
    let mut stalled = client.call("GET", &path).open();
    assert!(stalled.read(1000) == layer[..1000]);
    let mut leaving = client.call("GET", &path).open();
    assert!(leaving.read(6 << 20) == layer[..6 << 20]);
    drop(leaving);
    assert!(client.get(&path).expect_status(200).body == layer);
    let range = |ranges: &str| {
        let call = client.call("GET", &path).header("range", ranges);
        call.send().expect_status(206).body
    };
    assert!(range("bytes=5000000-7000000") == layer[5_000_000..=7_000_000]);
    let parts = range("bytes=10-29,9000000-9000019");
    for part in [&layer[10..30], &layer[9_000_000..9_000_020]] {
        assert!(parts.windows(part.len()).any(|found| found == part));
    }
    assert!(stalled.rest().expect("the rest") == layer[1000..]);
    let read = site.proxy.forwarded_bytes() - before;
    assert!(read < layer.len() * 6 / 5, "{read} bytes");
}

#[test]
fn a_layer_that_was_replaced_in_the_bucket_is_not_served_from_memory() {
    let seaweed = Seaweed::start();
    for (root, cache) in [("plain", ""), ("cached", CACHE)] {
        let site = Site::start(&seaweed, root, cache);
        let (client, layer) = (site.registry.client(), noise(1, 100_000));
        let path = site.push_blob(&layer);
        let key = seaweed
            .keys(&format!("{root}/docker/registry/v2/blobs/"))
            .remove(0);
        for stored in [noise(2, layer.len()), layer] {
            seaweed.write(&key, &stored);
            assert!(
                client.get(&path).expect_status(200).body == stored,
                "{root}"
            );
        }
    }
}

#[test]
fn a_push_at_one_node_is_seen_at_another_that_is_still_reading_the_old_state() {
    let (seaweed, mut cluster) = (Seaweed::start(), Cluster::start(0));
    let proxy = FaultProxy::to(seaweed.addr());
    for addr in [seaweed.addr(), proxy.addr()] {
        cluster.store_in(seaweed::storage(&addr.to_string(), "fresh"));
        cluster.add();
    }
    let [writer, reader] = [0, 1].map(|n| cluster.node(n).repository(REPOSITORY));
    let [old, new] = [1, 2].map(|seed| Image::new(seed).build());
    writer.push("v1", &old);
    let (root, layer) = (new.root(), &new.blobs()[1]);
    let reads: [&(dyn Fn() -> bool + Sync); 5] = [
        &|| reader.manifest("v1").body == root.bytes,
        &|| reader.manifest("v2").body == root.bytes,
        &|| reader.manifest(&root.digest.to_string()).body == root.bytes,
        &|| reader.blob(&layer.digest).body == layer.bytes,
        &|| reader.tags() == ["v1", "v2"],
    ];
    proxy.set(ProxyFault::Held("/link"));
    thread::scope(|scope| {
        for read in reads {
            scope.spawn(read);
        }
        wait_until("the old answers are held", SOON, || {
            proxy.held_responses() >= reads.len()
        });
        writer.push("v1", &new);
        writer.push("v2", &new);
        let later = reads.map(|read| scope.spawn(read));
        // They have arrived for certain if they ask the store themselves.
        poll(Duration::from_secs(3), || {
            (proxy.held_responses() >= 2 * reads.len()).then_some(())
        });
        proxy.set(ProxyFault::None);
        let is_new = later.map(|read| read.join().expect("an answer"));
        assert_eq!(is_new, [true; 5]);
    });
}
