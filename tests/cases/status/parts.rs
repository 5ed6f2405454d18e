//! The problems of one server's parts, and differences between nodes.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use roadstead_mock_http::{MockServer, Response};
use roadstead_tests::proxy::certificate;
use roadstead_tests::{Gateway, Image, Options, Registry, Run, scratch, wait_until};
use rustix::process::Signal;

use super::{wait_for_metric, wait_for_problem, wait_until_well};
use crate::cluster::nodes::{Cluster, DEADLINE};
use crate::operations::observed;

pub(super) const ANN: &str = "ann:$2y$05$P82Zkl3AzqP8Rx.AhAh4uuGqZvnXZNtoxI69SKqXqZm91hiUFbeIa\n";

/// Writes the file of users, and returns the section for it.
fn auth(file: &Path, users: &str) -> String {
    fs::write(file, users).expect("a writable file");
    format!(
        "auth: {{htpasswd: {{realm: r, path: '{}'}}}}\n",
        file.display()
    )
}

#[test]
fn refused_users_and_rules_are_problems_until_they_are_corrected() {
    let home = scratch();
    let users = home.path().join("htpasswd");
    let (mut registry, debug) = observed(&auth(&users, ANN));
    let config = home.path().join("copy.yml");
    fs::copy(registry.config(), &config).unwrap();

    // No client logs in meanwhile.
    fs::write(&users, format!("{ANN}bob\n")).unwrap();
    wait_for_metric(&debug, "logins", 1);
    wait_for_problem(&config, &["previous users", "line 2"]);
    fs::write(&users, ANN).unwrap();
    wait_until_well(&config);
    wait_for_metric(&debug, "logins", 0);

    let valid = fs::read_to_string(&config).unwrap();
    fs::write(
        registry.config(),
        format!("{valid}\naccess: {{blocked: [0123456789ab]}}\n"),
    )
    .unwrap();
    registry.process().signal(Signal::HUP);
    wait_for_problem(&config, &["previous access rules"]);
    wait_for_metric(&debug, "access rules", 1);

    fs::write(registry.config(), valid).unwrap();
    registry.process().signal(Signal::HUP);
    wait_until_well(&config);
}

#[test]
fn an_expired_certificate_and_a_refused_one_are_problems() {
    let home = scratch();
    certificate(home.path());
    let file = home.path().join("certificate.pem");
    let options = Options::default()
        .env("REGISTRY_HTTP_TLS_CERTIFICATE", file.to_str().unwrap())
        .env(
            "REGISTRY_HTTP_TLS_KEY",
            home.path().join("key.pem").to_str().unwrap(),
        );
    let mut registry = Registry::roadstead(options);
    let config = registry.config();

    let valid = fs::read_to_string(&file).unwrap();
    let signing = "x509 -in certificate.pem -signkey key.pem -days 0";
    let expired = Run::new("openssl")
        .dir(home.path())
        .args(signing.split(' '))
        .ok()
        .text();
    let mut replace = |content: &str| {
        fs::write(&file, content).unwrap();
        registry.process().signal(Signal::HUP);
    };

    replace("no certificate");
    wait_for_problem(&config, &["Pulls and pushes work.", "not be reloaded"]);
    replace(&expired);
    wait_for_problem(&config, &["pushes fail", "has expired"]);
    replace(&valid);
    wait_until_well(&config);
}

#[test]
fn a_certificate_without_alternative_names_is_a_problem() {
    let home = scratch();
    let without_names = "req -x509 -newkey rsa:2048 -nodes -days 30 -subj /CN=localhost -keyout key.pem -out certificate.pem";
    Run::new("openssl")
        .dir(home.path())
        .args(without_names.split(' '))
        .ok();
    let file = |name| home.path().join(name).display().to_string();
    let options = Options::default()
        .env("REGISTRY_HTTP_TLS_CERTIFICATE", &file("certificate.pem"))
        .env("REGISTRY_HTTP_TLS_KEY", &file("key.pem"));
    let mut registry = Registry::roadstead(options);

    let status = wait_for_problem(&registry.config(), &["has no subjectAltName"]);
    assert!(!status.contains("Pulls and pushes work"), "{status}");

    certificate(home.path());
    registry.process().signal(Signal::HUP);
    wait_until_well(&registry.config());
}

#[test]
fn a_failing_issuer_is_a_problem_before_any_login() {
    let home = scratch();
    let issuer = MockServer::start(|_request| Response::new(500));
    let yaml = format!(
        "{}access: {{identities: [{{issuer: '{}', audience: a, claims: {{sub: a}}, repositories: [a], actions: [pull]}}]}}",
        auth(&home.path().join("htpasswd"), ANN),
        issuer.url()
    );
    let registry = Registry::roadstead(Options::default().yaml(&yaml));

    wait_for_problem(&registry.config(), &["Logins fail", &issuer.url()]);
}

#[test]
fn a_refused_login_of_a_mirror_is_a_problem() {
    let home = scratch();
    let upstream =
        Registry::roadstead(Options::default().yaml(&auth(&home.path().join("htpasswd"), ANN)));
    let yaml = format!(
        "proxy: {{remoteurl: '{}', username: ann, password: outdated}}",
        upstream.url()
    );
    let mirror = Registry::roadstead(Options::default().yaml(&yaml));
    wait_until_well(&mirror.config());

    mirror.repository("app").manifest("v1");
    let status = wait_for_problem(
        &mirror.config(),
        &["refuses the mirror's login", "login refused"],
    );
    assert!(!status.contains("outdated"), "{status}");
}

#[test]
fn a_worker_that_keeps_failing_is_a_problem() {
    let answer = Arc::new(AtomicU16::new(500));
    let answered = Arc::clone(&answer);
    let endpoint =
        MockServer::start(move |_request| Response::new(answered.load(Ordering::Relaxed)));
    let yaml = format!(
        "notifications: {{endpoints: [{{name: deploy, url: '{}'}}]}}",
        endpoint.url()
    );
    let registry = Registry::roadstead(Options::default().yaml(&yaml));

    registry
        .repository("app")
        .push("v1", &Image::new(1).build());
    wait_for_problem(&registry.config(), &["endpoint deploy", "500"]);

    answer.store(200, Ordering::Relaxed);
    wait_until_well(&registry.config());
}

#[test]
fn nodes_that_differ_or_are_missing_are_named() {
    const HTTP: &str = "http: {addr: '127.0.0.1:0'}\n";
    let home = scratch();
    let files = ["a", "b"].map(|name| home.path().join(name));
    let mut cluster = Cluster::start(0);
    let blocked = format!("access: {{blocked: ['sha256:{}']}}", "ab".repeat(32));

    let first = format!("{HTTP}{}", auth(&files[0], ANN));
    cluster.add_with(&first, None);
    cluster.add_with(
        &format!(
            "{HTTP}{}{blocked}",
            auth(&files[1], &ANN.replace("ann", "bob"))
        ),
        None,
    );
    let config = cluster.node_with(&first, None);
    wait_for_problem(&config, &["different users", "different blocked digests"]);

    // A node that leaves in order is not missed.
    cluster.stop(1);
    wait_until_well(&config);

    cluster.stop(0);
    wait_for_problem(&config, &["No node", "pushes fail"]);
}

#[test]
fn the_loss_of_the_only_gateway_leads_the_status() {
    let cluster = Cluster::start(1);
    let config = cluster.node_with("", None);
    let gateway = Gateway::start(&[], "", &cluster.found_by());
    super::wait_for_status(&config, 0, &["1 of 1 nodes up"]);

    drop(gateway);
    wait_for_problem(&config, &["No gateway runs."]);
}

#[test]
fn stored_problems_are_in_the_metric() {
    let silent = roadstead_tests::gateway::unused_address();
    let (registry, debug) = observed(&format!(
        "replication: {{site: eu, peers: {{us: {{remoteurl: 'http://{silent}', pull: [{{repositories: ['shared/**']}}]}}}}}}\n"
    ));
    let image = Image::new(1).build();
    registry.repository("app").push("v1", &image);
    let hex = image.config().digest.hex();
    let blob = format!("docker/registry/v2/blobs/sha256/{hex:.2}/{hex}/data");
    fs::write(registry.root().join(blob), "damaged").unwrap();
    roadstead_tests::registry::command()
        .args(["verify", "--content", "--config"])
        .arg(registry.config())
        .fails();

    for kind in ["damage", "peer"] {
        let sample = format!("roadstead_problems{{kind=\"{kind}\"}} 1");
        wait_until(&sample, DEADLINE, || {
            debug.get("/metrics").text().contains(&sample)
        });
    }
}

#[test]
fn a_count_of_quotas_that_fails_is_a_problem_until_it_works() {
    let mut registry =
        Registry::roadstead(Options::default().yaml("quotas: [{prefix: team, limit: 1GB}]\n"));
    registry
        .repository("team/app")
        .push("v1", &Image::new(1).build());
    registry.stop();

    // A link to itself cannot be read, not even by root.
    let records = registry.root().join("roadstead/quotas");
    fs::remove_dir_all(&records).expect("the records");
    std::os::unix::fs::symlink("quotas", &records).expect("a link");
    registry.restart();
    wait_for_problem(&registry.config(), &["quotas", "not be counted"]);

    fs::remove_file(&records).expect("the link");
    wait_until_well(&registry.config());
}
