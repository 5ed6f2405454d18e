//! Servers whose bucket fails as a whole: they stay up as degraded, and they start.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use roadstead_tests::gateway::unused_address;
use roadstead_tests::{
    Client, FaultProxy, Gateway, Image, Options, ProxyFault, Registry, Seaweed, free_ports,
    registry, scratch, seaweed, wait_for, wait_until,
};

use super::{SOON, starts};
use crate::cluster::nodes::Cluster;

const DEGRADED: &str = "roadstead-degraded";
const BEGINS: &str = "storage outage: the store fails all requests";
const ENDS: &str = "storage outage ended";
const UNKNOWN: &str = "/v2/unknown/manifests/v1";
const UPLOADS: &str = "/v2/app/blobs/uploads/";

fn behind(proxy: &FaultProxy, root: &str) -> String {
    seaweed::storage(&proxy.addr().to_string(), root)
}

fn disk_cache(directory: &Path) -> String {
    format!(
        "  cache: {{disk: {{dir: '{}', maxsize: 100MB}}}}\n",
        directory.display()
    )
}

fn is_degraded(client: &Client) -> bool {
    let ready = client.get("/readyz").expect_status(200);
    ready.text().starts_with("degraded") && ready.header(DEGRADED) == Some("storage")
}

#[track_caller]
fn assert_degraded(client: &Client) {
    assert!(is_degraded(client));
    for (path, status) in [("/", 200), ("/v2/", 200), (UNKNOWN, 503)] {
        let answer = client.get(path).expect_status(status);
        assert_eq!(answer.header(DEGRADED), Some("storage"), "{path}");
    }
}

#[track_caller]
fn assert_recovers(client: &Client, seed: u64) {
    wait_until("the server is ready", SOON, || !is_degraded(client));
    let (repository, image) = (client.repository("app"), Image::new(seed).build());
    wait_until("pushes are taken", SOON, || {
        let blob = &image.blobs()[0];
        repository.push_blob(&blob.bytes, &blob.digest).status == 201
    });
    repository.push("after", &image);
    assert_eq!(
        client.get(UNKNOWN).expect_status(404).header(DEGRADED),
        None
    );
}

#[test]
fn a_registry_is_degraded_while_its_bucket_fails_hangs_or_is_gone() {
    let (mut seaweed, [port]) = (Seaweed::dedicated(), free_ports());
    let proxy = FaultProxy::to(seaweed.addr());
    let yaml = format!(
        "  debug: {{addr: '127.0.0.1:{port}', prometheus: {{enabled: true}}}}
health: {{storagedriver: {{enabled: true, interval: 1s, threshold: 1}}}}"
    );
    let registry = Registry::roadstead(Options::default().storage(behind(&proxy, "a")).yaml(&yaml));
    let (client, debug) = (
        registry.client(),
        Client::new(&format!("http://127.0.0.1:{port}")),
    );
    let metric = |value| {
        debug
            .get("/metrics")
            .text()
            .contains(&format!("\nroadstead_storage_degraded {value}\n"))
    };
    // The debug address is open before the first answer.
    assert!(!is_degraded(&client));
    let slow_down = ProxyFault::Refused(usize::MAX, 503, "SlowDown");
    for (seed, fault) in (1..).zip([slow_down, ProxyFault::Hanging, ProxyFault::None]) {
        assert!(metric(0));
        let logged = |words| registry.log().matches(words).count();
        let before = (logged(BEGINS), logged(ENDS));
        proxy.set(fault);
        if fault == ProxyFault::None {
            seaweed.process().kill();
        }
        client.get(UNKNOWN).expect_status(503);
        wait_until("the outage is noticed", SOON, || logged(BEGINS) > before.0);
        wait_until("the check fails", SOON, || {
            debug.get("/debug/health").status == 503
        });
        assert_degraded(&client);
        assert!(metric(1));
        proxy.seen();
        for _ in 0..20 {
            client.get(UNKNOWN).expect_status(503);
        }
        assert!(proxy.seen().iter().all(|asked| !asked.contains("unknown")));
        assert_eq!((logged(BEGINS), logged(ENDS)), (before.0 + 1, before.1));
        proxy.set(ProxyFault::None);
        if fault == ProxyFault::None {
            seaweed.restart();
        }
        assert_recovers(&client, seed);
        assert!(logged(ENDS) > before.1);
    }
}

#[test]
fn probes_that_are_set_to_health_fail_with_the_bucket() {
    let seaweed = Seaweed::start();
    let proxy = FaultProxy::to(seaweed.addr());
    let statuses = |registry: &Registry| {
        ["/", "/v2/", "/readyz", "/livez"].map(|path| registry.client().get(path).status)
    };
    let cases = [
        ("root", [503, 200, 200, 200]),
        ("requests", [200, 503, 503, 200]),
        ("ready", [200, 200, 503, 200]),
    ];
    let registries = cases.map(|(key, _)| {
        let yaml = format!(
            "health: {{storagedriver: {{enabled: true, interval: 1s, threshold: 1}}}}
probes: {{{key}: health}}"
        );
        Registry::roadstead(Options::default().storage(behind(&proxy, key)).yaml(&yaml))
    });
    proxy.set(ProxyFault::Refused(usize::MAX, 503, "SlowDown"));
    for (registry, (key, expected)) in registries.iter().zip(cases) {
        let what = format!("probes.{key} gives {expected:?}");
        wait_until(&what, SOON, || statuses(registry) == expected);
    }
    let ready = registries[2].client().get("/readyz").json();
    assert_eq!(ready["failing"][0], "storagedriver_s3aws");
    proxy.set(ProxyFault::None);
    for registry in &registries {
        wait_until("the probes pass again", SOON, || {
            statuses(registry) == [200; 4]
        });
    }
}

#[test]
fn the_probes_of_a_node_fail_with_the_bucket_too() {
    let (seaweed, mut cluster) = (Seaweed::start(), Cluster::start(0));
    let proxy = FaultProxy::to(seaweed.addr());
    cluster.store_in(behind(&proxy, "a"));
    let keys = "http: {addr: '127.0.0.1:0'}
health: {storagedriver: {enabled: true, interval: 1s, threshold: 1}}
probes: {root: health, requests: health}";
    cluster.add_with(keys, None);
    let client = cluster.node(0).client();
    for (fault, status) in [(ProxyFault::Down, 503), (ProxyFault::None, 200)] {
        proxy.set(fault);
        wait_until(&format!("the probes give {status}"), SOON, || {
            ["/", "/v2/", "/readyz"].map(|path| client.get(path).status) == [status; 3]
        });
    }
}

#[test]
fn a_download_whose_store_hangs_ends_with_a_warning() {
    let seaweed = Seaweed::start();
    let proxy = FaultProxy::to(seaweed.addr());
    let registry = Registry::roadstead(Options::default().storage(behind(&proxy, "a")));
    let image = Image::new(1).layers(1).layer_size(3 << 20).build();
    registry.repository("app").push("v1", &image);
    let blobs = image.blobs();
    let layer = blobs
        .iter()
        .max_by_key(|blob| blob.bytes.len())
        .expect("a layer");
    proxy.set(ProxyFault::HangAfter(1 << 20));
    // The client would wait longer than the test.
    let client = Client::with_timeout(&registry.url(), SOON * 2);
    let path = format!("/v2/app/blobs/{}", layer.digest);
    std::thread::scope(|scope| {
        scope.spawn(|| client.call("GET", &path).try_send().is_some());
        wait_until("the download ends", Duration::from_secs(40), || {
            registry.log().contains("its last byte")
        });
    });
}

#[test]
fn a_registry_with_a_disk_cache_starts_during_an_outage_and_claims_the_bucket_later() {
    let (seaweed, home) = (Seaweed::start(), scratch());
    let proxy = FaultProxy::to(seaweed.addr());
    let storage = behind(&proxy, "a") + &disk_cache(home.path());
    let directory =
        |name: &str| format!("metadata: {{dir: '{}'}}", home.path().join(name).display());
    let options = |storage: &str, name| Options::default().storage(storage).yaml(&directory(name));
    let mut registry = Registry::roadstead(options(&storage, "own"));
    for (seed, fault) in (1..).zip([ProxyFault::Down, ProxyFault::Hanging]) {
        assert!(registry.stop().success());
        proxy.set(fault);
        registry.restart();
        assert_degraded(&registry.client());
        registry.client().post(UPLOADS).expect_status(503);
        assert!(!seaweed.has("a/roadstead/server"));
        proxy.set(ProxyFault::None);
        assert_recovers(&registry.client(), seed);
        assert!(seaweed.has("a/roadstead/server"));
    }

    assert!(registry.stop().success());
    proxy.set(ProxyFault::Down);
    let other_root = behind(&proxy, "b") + &disk_cache(home.path());
    for never_used in [behind(&proxy, "a"), other_root] {
        let printed = starts::refused(&never_used).printed();
        assert!(
            printed.contains("storage.s3.regionendpoint: ")
                && printed.contains("cannot be reached"),
            "{printed}"
        );
    }

    // Another registry has taken the bucket meanwhile.
    let _other = Registry::roadstead(options(&seaweed.storage("a"), "other"));
    registry.restart();
    proxy.set(ProxyFault::None);
    let ended = wait_for("the registry ends", SOON, || registry.process().ended());
    let log = registry.log();
    assert!(
        !ended.success() && log.contains("another roadstead"),
        "{log}"
    );
    proxy.set(ProxyFault::Down);
    registry::command()
        .arg("serve")
        .arg(registry.config())
        .fails();
}

fn keys(addr: SocketAddr) -> String {
    format!("  advertise: '{addr}'\nhttp:\n  addr: '{addr}'\n")
}

fn wait_for_states(cluster: &Cluster, expected: &str) {
    wait_until(&format!("all nodes are {expected}"), SOON, || {
        let nodes = cluster.nodes();
        nodes.len() == 2 && nodes.iter().all(|node| node["state"] == expected)
    });
}

#[test]
fn a_node_starts_and_joins_during_an_outage_and_the_status_says_so() {
    let (seaweed, mut cluster) = (Seaweed::start(), Cluster::start(0));
    let proxy = FaultProxy::to(seaweed.addr());
    let homes = [scratch(), scratch()];
    let addrs = [unused_address(), unused_address()];
    for (home, addr) in homes.iter().zip(addrs) {
        cluster.store_in(behind(&proxy, "a") + &disk_cache(home.path()));
        cluster.add_with(&keys(addr), None);
    }
    let health = "  health: {interval: 200ms, timeout: 10s, slowstart: 0}\n";
    let gateway = Gateway::start(&[], health, &cluster.found_by());
    let image = Image::new(9).build();
    cluster.node(1).repository("app").push("v1", &image);
    cluster
        .node(1)
        .repository("app")
        .assert_serves("v1", &image);

    proxy.set(ProxyFault::Down);
    wait_for_states(&cluster, "degraded");
    cluster.stop(1);
    cluster.restart_with(1, &keys(addrs[1]));
    assert_degraded(&cluster.node(1).client());
    cluster.node(1).client().post(UPLOADS).expect_status(503);
    wait_for_states(&cluster, "degraded");
    let status = cluster.command(&["status"]).fails().text();
    assert!(
        status
            .lines()
            .any(|line| line.contains("DEGRADED") && line.contains("2 of 2 nodes")),
        "{status}"
    );
    for addr in addrs {
        gateway.wait_until(addr, "degraded");
    }
    gateway.repository("app").manifest("v1").expect_status(200);

    // Without the metadata service, too, nothing tells the node what was deleted, or who may pull.
    cluster.stop(1);
    cluster.stop_metadata();
    let mut waiting = cluster.spawn(&cluster.node_with(&keys(addrs[1]), None), 1);
    waiting.wait_for_log("the node waits", SOON, |log| {
        log.contains("serves no pulls").then_some(())
    });
    cluster.start_metadata();
    waiting.wait_for_log("the node listens", SOON, registry::announced);
    wait_for_states(&cluster, "degraded");

    proxy.set(ProxyFault::None);
    for (seed, addr) in (1..).zip(addrs) {
        assert_recovers(&Client::new(&format!("http://{addr}")), seed);
    }
    wait_for_states(&cluster, "serving");
}
