//! A registry whose storage takes no push says so, and serves pulls.

use std::fs::{Permissions, set_permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use roadstead_tests::gateway::unused_address;
use roadstead_tests::process::Process;
use roadstead_tests::registry::{announced, program};
use roadstead_tests::{
    Client, FaultProxy, Image, Options, ProxyFault, Registry, Seaweed, scratch, seaweed, wait_until,
};

use super::SOON;
use super::storage::{UNPRIVILEGED, protect};
use crate::cluster::nodes::Cluster;

const WARNING: &str = "pushes will fail";

fn refuses_pushes(client: &Client) -> bool {
    let ready = client.get("/readyz").expect_status(200);
    ready.text().contains(r#""failing":["pushes"]"#)
}

#[test]
fn a_bucket_that_refuses_an_operation_of_pushes_is_reported_until_it_allows_it() {
    let seaweed = Seaweed::start();
    let (proxy, image) = (FaultProxy::to(seaweed.addr()), Image::new(1).build());
    let storage = seaweed::storage(&proxy.addr().to_string(), "start");
    let mut first = Registry::roadstead(Options::default().storage(storage.clone()));
    first.repository("app").push("v1", &image);
    first.stop();
    assert!(!first.log().contains(WARNING), "{}", first.log());
    for (method, text, permission) in [
        ("COPY", "", "for CopyObject"),
        ("POST", "?uploads", "for CreateMultipartUpload"),
    ] {
        proxy.set(ProxyFault::Denied(method, text));
        let addr = unused_address().to_string();
        let options = Options::default()
            .storage(storage.clone())
            .env("REGISTRY_HTTP_DEBUG_ADDR", &addr);
        let mut registry =
            Registry::roadstead(options.env("REGISTRY_HTTP_DEBUG_PROMETHEUS_ENABLED", "true"));
        let (client, debug) = (registry.client(), Client::new(&format!("http://{addr}")));
        let metric = |value: u8| {
            debug
                .get("/metrics")
                .text()
                .contains(&format!("\nroadstead_storage_refuses_pushes {value}"))
        };
        wait_until("the log names the permission", SOON, || {
            registry
                .log()
                .lines()
                .any(|it| it.contains(WARNING) && it.contains(permission))
        });
        assert!(refuses_pushes(&client) && metric(1));
        assert!(
            debug
                .get("/debug/health")
                .expect_status(200)
                .text()
                .contains(permission)
        );
        registry.repository("app").assert_serves("v1", &image);
        proxy.set(ProxyFault::None);
        wait_until("pushes are allowed again", SOON, || {
            !refuses_pushes(&client)
        });
        assert!(metric(0));
        assert_eq!(registry.log().matches(WARNING).count(), 1);
        registry.stop();
    }
    assert_eq!(seaweed.keys("start/roadstead/checks"), [""; 0]);
    a_node_reports_it(&proxy);
    the_start_does_not_wait(&proxy, &storage);
}

fn a_node_reports_it(proxy: &FaultProxy) {
    proxy.set(ProxyFault::Denied("PUT", ".signed-write"));
    let mut cluster = Cluster::start(0);
    cluster.store_in(seaweed::storage(&proxy.addr().to_string(), "node"));
    cluster.add();
    let node = cluster.node(0);
    wait_until("the node warns", SOON, || node.has_logged(WARNING));
    assert!(node.has_logged("presigned") && refuses_pushes(&node.client()));
}

fn the_start_does_not_wait(proxy: &FaultProxy, storage: &str) {
    proxy.set(ProxyFault::Held("/roadstead/checks/"));
    let mut registry = Registry::roadstead(Options::default().storage(storage));
    wait_until("the trial waits for the store", SOON, || {
        proxy.held_responses() > 0
    });
    registry
        .repository("app")
        .push("v2", &Image::new(2).build());
    assert!(!refuses_pushes(&registry.client()));
    assert!(registry.stop().success());
    proxy.set(ProxyFault::None);
}

#[test]
fn a_directory_that_takes_no_push_is_reported_until_it_does() {
    let home = scratch();
    let (root, file) = (home.path().join("root"), home.path().join("config.yml"));
    let blobs = root.join("docker/registry/v2/blobs/sha256");
    protect(&blobs);
    let storage = format!(
        "storage: {{filesystem: {{rootdirectory: {}}}}}",
        root.display()
    );
    std::fs::write(
        &file,
        format!("version: 0.1\n{storage}\nhttp: {{addr: '127.0.0.1:0'}}\n"),
    )
    .expect("a configuration");
    let mut command = Command::new("setpriv");
    command.args(UNPRIVILEGED).arg(program());
    command.arg("serve").arg(&file).env_clear();
    command.env("REGISTRY_UI_ENABLED", "true");
    let mut process = Process::start(command, &home.path().join("log"));
    let addr = process.wait_for_log("the registry listens", SOON, announced);
    let client = Client::new(&format!("http://{addr}"));
    wait_until("the probe lists pushes", SOON, || refuses_pushes(&client));
    assert!(
        client
            .get("/ui/-/status")
            .expect_status(200)
            .text()
            .contains("failing: the storage")
    );
    set_permissions(&blobs, Permissions::from_mode(0o755)).expect("a mode");
    wait_until("pushes are allowed again", SOON, || {
        !refuses_pushes(&client)
    });
    assert_eq!(process.log().matches(WARNING).count(), 1);
}
