//! The answers at the top of Status, Retention and Usage.

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use roadstead_mock_http::{MockServer, Response};
use roadstead_tests::proxy::certificate;
use roadstead_tests::registry::command;
use roadstead_tests::tools::curl;
use roadstead_tests::{Image, Options, Registry, wait_until};

use super::{Guarded, Visitor, assert_in_order, between};
use crate::cluster::nodes::{Cluster, DEADLINE};

#[test]
fn each_node_has_the_same_status_and_the_pulls_of_the_others() {
    let status = Arc::new(AtomicU16::new(500));
    let answered = Arc::clone(&status);
    let upstream = MockServer::start(move |_| Response::new(answered.load(Ordering::Relaxed)));
    let keys = format!(
        "http:\n  addr: 127.0.0.1:0\nmirrors: {{origin.example: {{remoteurl: '{}'}}}}\n",
        upstream.url()
    );
    let mut cluster = Cluster::start(0);
    for _ in 0..2 {
        cluster.add_with(&keys, None);
    }
    let all_show = |path: &str, texts: &[&str]| {
        wait_until(texts[0], DEADLINE, || {
            let pages = [0, 1].map(|n| cluster.node(n).client().get(path).text());
            pages
                .iter()
                .all(|page| texts.iter().all(|text| page.contains(text)))
        });
    };
    let pull = |tag| {
        cluster
            .node(0)
            .client()
            .get(&format!("/v2/origin.example/app/manifests/{tag}"))
    };
    let repository = cluster.node(0).repository("shop/api");
    repository.push("v1", &Image::new(1).build());
    repository.manifest("v1").expect_status(200);

    all_show("/ui/-/status", &["All is well.", "not asked yet"]);
    pull("v1");
    let url = cluster.node(0).url();
    let (_, port) = url.rsplit_once(':').expect("a port");
    let failure = format!(":{port}: cached images");
    all_show("/ui/-/status", &["1 problem needs attention.", &failure]);
    status.store(404, Ordering::Relaxed);
    wait_until("the upstream is asked again", DEADLINE, || {
        pull("v2").status == 404
    });
    all_show("/ui/-/status", &["All is well.", ">works<"]);

    wait_until("the other node knows the pull", DEADLINE, || {
        let page = cluster.node(1).client().get("/ui/shop/api");
        !page.expect_status(200).text().contains("no pull recorded")
    });
}

#[test]
fn retention_says_what_goes_and_when_and_usage_where_the_space_is() {
    let rules = "retention: {interval: 24h, rules: [{repositories: [shop/**], tags: [v*], keep: {always: true}}, {repositories: [shop/**], tags: ['*'], keep: {pushedwithin: 1ms}}]}";
    let registry = Registry::roadstead(Options::default().yaml(rules));
    let repository = registry.repository("shop/api");
    let image = |seed, bytes| Image::new(seed).layers(1).layer_size(bytes).build();
    let kept = image(1, 100_000);
    repository.push("v1", &image(2, 300_000));
    repository.push("v1", &kept);
    repository.push("old", &image(3, 500_000));
    let visitor = Visitor::anonymous(registry.client());
    let shows = |path: &str, headline: &str| {
        wait_until(headline, DEADLINE, || {
            visitor.get(path).text().contains(headline)
        });
        visitor.get(path)
    };
    let page = shows("/ui/-/retention", "1 of 2 tags goes");
    assert_in_order(
        &page,
        &[
            "aria-current=\"page\">Retention",
            "in 24 hours, at ",
            "restored for 3 days",
        ],
    );
    command()
        .args(["retention", "run", "--config"])
        .arg(registry.config())
        .ok();
    let page = shows("/ui/-/retention", "only tag stays");
    assert_in_order(&page, &["in 24 hours", "shop/api:old"]);

    let page = shows("/ui/-/usage", "1 repository takes 90");
    let parts = [
        "of which 30",
        "Tagged",
        ">10",
        "In use",
        ">0 B",
        "Restorable",
        ">50",
        "Untagged",
        ">30",
    ];
    assert_in_order(&page, &parts);

    for number in 0..101 {
        let path = format!("/v2/shop/api/manifests/x{number:03}");
        let call = visitor
            .client
            .call("PUT", &path)
            .header("content-type", &kept.root().media_type);
        call.body(kept.root().bytes.as_slice())
            .send()
            .expect_status(201);
    }
    let page = shows("/ui/-/retention", "101 of 102 tags wait");
    assert_in_order(
        &page,
        &[
            "shop/api:x099",
            "Next page",
            "Tags that stay",
            "shop/api:v1",
        ],
    );
    let next = between(&page, "rel=\"next\" href=\"", '"').replace("&#38;", "&");
    let next = visitor.get(&format!("/ui/-/retention{next}")).text();
    assert!(
        next.contains("api:x100") && !next.contains("api:x099"),
        "{next}"
    );
}

#[test]
fn a_failing_peer_is_a_problem_of_the_status() {
    let peer = MockServer::start(|_| Response::new(500));
    let yaml = format!(
        "replication: {{site: here, peers: {{there: {{remoteurl: '{}', pull: [{{repositories: ['**']}}]}}}}}}",
        peer.url()
    );
    let registry = Registry::roadstead(Options::default().yaml(&yaml));
    let status = || registry.client().get("/ui/-/status").expect_status(200);
    wait_until("the peer fails", DEADLINE, || {
        status().text().contains(">failing<")
    });
    assert_in_order(
        &status(),
        &[
            "1 problem needs attention.",
            "Replication from there: ",
            "/ui/-/replication",
        ],
    );
}

#[test]
fn only_administrators_see_the_version_the_login_method_and_tls() {
    let guarded = Guarded::start();
    let log_in = |user| Visitor::log_in(guarded.registry.client(), user, "secret");
    let version = crate::version::printed();

    let page = log_in("ann").get("/ui/-/status").expect_status(200);
    assert_eq!(between(&page, "<dt>Version</dt><dd>", '<'), version);
    assert_eq!(between(&page, "<dt>Login</dt><dd>", '<'), "htpasswd");
    assert_eq!(
        between(&page, "<dt>TLS</dt><dd>", '<'),
        "off at this server"
    );

    for visitor in [log_in("bob"), Visitor::anonymous(guarded.registry.client())] {
        let refusal = visitor.get("/ui/-/status");
        assert_ne!(refusal.status, 200);
        assert!(!refusal.text().contains(&version));
    }
}

#[test]
fn the_status_says_when_tls_is_on() {
    let home = roadstead_tests::scratch();
    certificate(home.path());
    let file = |name: &str| home.path().join(name).display().to_string();
    let options = Options::default()
        .env("REGISTRY_HTTP_TLS_CERTIFICATE", &file("certificate.pem"))
        .env("REGISTRY_HTTP_TLS_KEY", &file("key.pem"));
    let registry = Registry::roadstead(options);

    let url = format!("https://{}/ui/-/status", registry.addr());
    let page = curl(&["--cacert", &file("certificate.pem"), &url]).answer;
    assert_eq!(between(&page, "<dt>TLS</dt><dd>", '<'), "on");
}
