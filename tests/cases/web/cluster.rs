//! The page at the nodes of a cluster, and behind a gateway.

use roadstead_tests::gateway::unused_address;
use roadstead_tests::{Gateway, Image, Options, Registry};

use super::{Visitor, assert_in_order};
use crate::cluster::nodes::Cluster;

#[test]
fn a_login_and_its_forms_are_valid_at_every_node() {
    let mut cluster = Cluster::start(0);
    let home = roadstead_tests::scratch();
    let file = home.path().join("htpasswd");
    let hash = bcrypt::hash("secret", 4).expect("a hash");
    std::fs::write(&file, format!("ann:{hash}\n")).expect("a file");
    let auth = format!(
        "auth: {{htpasswd: {{realm: r, path: '{}'}}}}",
        file.display()
    );
    let keys = format!("http:\n  addr: 127.0.0.1:0\n{auth}\n");
    for _ in 0..2 {
        cluster.add_with(&keys, None);
    }
    let [one, other] = [0, 1].map(|n| cluster.node(n).client());
    let ann = Visitor::log_in(one, "ann", "secret");
    let page = ann.get("/ui/-/status").expect_status(200);
    let addresses = cluster.nodes();
    let address = |n: usize| addresses[n]["addr"].as_str().expect("text");
    for n in 0..2 {
        assert_in_order(
            &page,
            &["Nodes", address(n), "serving", "Metadata service", "leader"],
        );
    }
    let there = Visitor {
        client: other,
        cookie: ann.cookie,
    };
    there.get("/ui/").expect_status(200);

    cluster.stop_metadata();
    let cold = Visitor {
        client: cluster.add_cold(&keys).client(),
        cookie: there.cookie.clone(),
    };
    cold.get("/ui/-/status").expect_status(200);
    let new_login = Visitor::log_in(cold.client.clone(), "ann", "secret");
    let at_running = Visitor {
        client: there.client.clone(),
        cookie: new_login.cookie,
    };
    at_running.get("/ui/-/status").expect_status(200);

    there.submit(&page, "/ui/-/logout", &[]).expect_status(303);
    assert_eq!(cold.get("/ui/").status, there.get("/ui/").status);
    assert_ne!(cold.get("/ui/").status, 200, "the session has ended");
}

#[test]
fn the_page_works_through_a_gateway() {
    let node = unused_address();
    let registry = Registry::roadstead(Options::default().at(node));
    let health = "  health: {expect: 200, interval: 200ms, slowstart: 0}\n";
    let gateway = Gateway::start(&[node], health, "");
    gateway.wait_until(node, "up");
    let image = Image::new(1).layers(1).layer_size(100).build();
    registry.repository("shop/api").push("v1", &image);
    let visitor = Visitor::anonymous(gateway.client());
    let page = visitor.get("/ui/shop/api").expect_status(200);
    let pull = format!("docker pull {}/shop/api:v1<", gateway.addr());
    assert_in_order(&page, &[&pull]);
    let tag = format!("v1@{}", image.root().digest);
    let fields = [
        ("name", "shop/api"),
        ("what", "tags"),
        ("tag", &tag),
        ("sure", "yes"),
    ];
    let answer = visitor.submit(&page, "/ui/-/delete", &fields);
    assert_in_order(&answer.expect_status(200), &["Deleted 1 tag"]);
    assert!(registry.repository("shop/api").tags().is_empty());
}
