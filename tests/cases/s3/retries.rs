//! One deadline and one budget for a request, through gateway, node and driver.

use std::net::SocketAddr;
use std::thread;
use std::time::Duration;

use roadstead_oci::{Algorithm, Digest};
use roadstead_tests::gateway::unused_address;
use roadstead_tests::{
    Client, Content, FaultProxy, Gateway, Image, Options, ProxyFault, Registry, Seaweed, seaweed,
    wait_until,
};
use tokio::time::Instant;

use super::{SOON, pattern};
use crate::clouds::retries::{KINDS, OUTAGES, REPOSITORY, StoreProxies, request};
use crate::cluster::nodes::Cluster;

/// The promised time for a 503.
const REFUSED_WITHIN: Duration = Duration::from_secs(30);

/// Two nodes, each with a proxy to the store, and a gateway.
struct Site {
    gateway: Gateway,
    cluster: Cluster,
    nodes: [SocketAddr; 2],
    proxies: StoreProxies,
    image: Content,
    _seaweed: Seaweed,
}

impl Site {
    fn start() -> Self {
        let (seaweed, mut cluster) = (Seaweed::start(), Cluster::start(0));
        let nodes = [unused_address(), unused_address()];
        let proxies = nodes.map(|addr| {
            let proxy = FaultProxy::to(seaweed.addr());
            let storage = seaweed::storage(&proxy.addr().to_string(), "retries");
            cluster.store_in(storage);
            cluster.add_with(
                &format!("  advertise: '{addr}'\nhttp:\n  addr: '{addr}'\n"),
                None,
            );
            proxy
        });
        let health = "  health: {expect: 200, interval: 200ms, timeout: 10s, slowstart: 0}\n";
        let gateway = Gateway::start(&nodes, health, "");
        let image = Image::new(1).build();
        for (n, addr) in nodes.into_iter().enumerate() {
            gateway.wait_until(addr, "up");
            let repository = cluster.node(n).repository(REPOSITORY);
            repository.push("v1", &image);
            repository.assert_serves("v1", &image);
        }
        Self {
            gateway,
            cluster,
            nodes,
            proxies: StoreProxies(proxies.into()),
            image,
            _seaweed: seaweed,
        }
    }

    fn assert_serves_all_kinds(&self) {
        for kind in KINDS {
            let answer = request(&self.gateway.client(), kind, &self.image);
            assert!(answer.status < 300, "{kind}: {}", answer.text());
        }
    }

    fn retry_after_is_respected(&self) {
        let client = self.gateway.client();
        self.proxies.set(ProxyFault::Throttled(2));
        let began = Instant::now();
        request(&client, "list", &self.image).expect_status(503);
        assert!(began.elapsed() >= Duration::from_secs(2));
        self.proxies.set(ProxyFault::Throttled(40));
        self.proxies.count();
        let refused = request(&client, "list", &self.image).expect_status(503);
        assert_eq!(refused.header("retry-after"), Some("40"));
        assert_eq!(self.proxies.count(), 1);
        self.proxies.set(ProxyFault::None);
    }
}

#[test]
fn a_failing_store_gets_at_most_twice_the_requests_through_a_gateway() {
    let site = Site::start();
    let (client, proxies) = (site.gateway.client(), &site.proxies);
    // The faults follow each other so closely that probes of writes would take them for one outage. Degraded nodes are
    // asked without a pause, and each of them once.
    let spare = |text| proxies.0.iter().for_each(|proxy| proxy.spare(text));
    spare(Some("/roadstead/fence/"));
    for outage in OUTAGES {
        proxies.assert_bounded(&client, &site.image, outage);
    }
    proxies.assert_bounded(&site.cluster.node(0).client(), &site.image, OUTAGES[2]);
    spare(None);
    site.retry_after_is_respected();

    proxies.set(OUTAGES[0]);
    thread::scope(|scope| {
        for _ in 0..20 {
            scope.spawn(|| request(&client, "list", &site.image).expect_status(503));
        }
    });
    let asked = proxies.count();
    assert!(asked <= 40, "{asked} requests for 20 lists");
}

#[test]
fn a_gateway_serves_all_requests_while_one_node_loses_the_store() {
    let site = Site::start();

    site.proxies.0[0].set(ProxyFault::Down);
    wait_until("the gateway avoids the node", SOON, || {
        site.assert_serves_all_kinds();
        let state = site.gateway.node_state(site.nodes[0]);
        state == "failing" || state == "degraded"
    });

    site.proxies.set(ProxyFault::None);
    site.gateway.wait_until(site.nodes[0], "up");
}

/// Such a node is degraded, and still reads from its store.
#[test]
fn a_node_whose_store_takes_no_write_gets_one_attempt_after_the_others() {
    let site = Site::start();
    let (client, proxies) = (site.gateway.client(), &site.proxies);
    proxies.0[1].set(ProxyFault::NoWrites);
    request(&site.cluster.node(1).client(), "layer", &site.image);
    site.gateway.wait_until(site.nodes[1], "degraded");

    let list_at = |status| {
        proxies.count();
        request(&client, "list", &site.image).expect_status(status);
        let is_list = |asked: &&String| asked.contains("prefix=") && asked.contains(REPOSITORY);
        [0, 1].map(|n| proxies.0[n].seen().iter().filter(is_list).count())
    };
    let [working, _] = list_at(200);
    proxies.set(OUTAGES[0]);
    let [ready, degraded] = list_at(503);
    assert!(
        ready <= 2 * working && degraded <= working,
        "{ready} and {degraded} for {working}"
    );
    proxies.0[1].set(ProxyFault::NoWrites);
    assert_eq!(list_at(200)[1], working);
}

#[test]
fn a_hanging_store_gives_503_in_time_and_gets_no_request_for_a_client_that_left() {
    let site = Site::start();
    let urls = [
        format!("http://{}", site.gateway.addr()),
        site.cluster.node(0).url(),
    ];
    site.proxies.set(ProxyFault::Hanging);
    // At the same time: after four seconds of silence, the circuit breaker would answer.
    thread::scope(|scope| {
        for url in &urls {
            let impatient = Client::with_timeout(url, Duration::from_secs(2));
            scope.spawn(move || {
                let left = impatient.call("GET", "/v2/left/manifests/v1").try_send();
                assert!(left.is_none());
            });
        }
    });
    thread::scope(|scope| {
        for url in &urls {
            for kind in [
                "unknown tag",
                "unknown blob",
                "layer",
                "large chunk",
                "manifest",
            ] {
                let (client, image) = (Client::with_timeout(url, REFUSED_WITHIN), &site.image);
                scope.spawn(move || request(&client, kind, image).expect_status(503));
            }
        }
    });
    let seen = site.proxies.0.iter().flat_map(FaultProxy::seen);
    let for_left = seen.filter(|asked| asked.contains("/left/")).count();
    assert!(for_left <= urls.len(), "{for_left} requests");
    site.proxies.set(ProxyFault::None);
    // After a hang, the next probe finds the store.
    wait_until("the store is used again", SOON, || {
        request(&site.gateway.client(), "list", &site.image).status == 200
    });
}

#[test]
fn a_gateway_avoids_the_one_node_whose_store_hangs() {
    let site = Site::start();
    let client = Client::with_timeout(&format!("http://{}", site.gateway.addr()), REFUSED_WITHIN);
    site.proxies.0[0].set(ProxyFault::Hanging);
    wait_until("the node is degraded", SOON, || {
        request(&client, "list", &site.image).expect_status(200);
        site.gateway.node_state(site.nodes[0]) == "degraded"
    });
    let retries = || site.gateway.metric("roadstead_gateway_retries_total");
    let before = retries();
    for _ in 0..3 {
        site.assert_serves_all_kinds();
    }
    assert!(retries() - before < 0.5, "{}", site.gateway.log());
    site.proxies.set(ProxyFault::None);
    site.gateway.wait_until(site.nodes[0], "up");
}

/// A short deadline, so that a commit of a few seconds outlasts it.
const SHORT_BUDGET: (&str, &str) = ("roadstead-budget", "deadline=6000, turn=only");

#[test]
fn a_long_commit_has_no_deadline_and_every_second_refusal_costs_only_time() {
    let seaweed = Seaweed::start();
    let proxy = FaultProxy::to(seaweed.addr());
    let storage = seaweed::storage(&proxy.addr().to_string(), "long");
    let registry = Registry::roadstead(Options::default().storage(storage));
    let repository = registry.repository("long");
    // Larger than the limit of a single copy request.
    let layer = pattern(33 << 20);
    let digest = Digest::of(Algorithm::Sha256, &layer);
    let patched = repository.patch(&repository.open_upload(), &layer);
    let closing = format!("{}&digest={digest}", patched.expect_status(202).location());
    proxy.set(ProxyFault::SlowToComplete(Duration::from_secs(8)));
    let closing = registry.client().call("PUT", &closing);
    let closed = closing.header(SHORT_BUDGET.0, SHORT_BUDGET.1).send();
    closed.expect_status(201);

    proxy.set(ProxyFault::EverySecond);
    let image = Image::new(1).build();
    repository.push("v1", &image);
    repository.assert_serves("v1", &image);
}
