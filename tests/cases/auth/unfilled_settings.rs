//! Settings that a template has left empty, or with a placeholder, and that would admit strangers.

use std::time::Duration;

use roadstead_tests::machines::{Machines, SECRET};
use roadstead_tests::registry::command;
use roadstead_tests::{Run, free_port, scratch, wait_until};
use rustix::process::Signal;

use super::guarded;

const DEADLINE: Duration = Duration::from_mins(1);
const RULES: &str = "access: {rules: [{repositories: [a], users: [ann], actions: [pull]}]}\n";
const PLACEHOLDER: &str = "${THE_SECRET_OF_THE_CLUSTER}";

#[track_caller]
fn assert_does_not_start(run: Run, reason: &str) {
    let printed = run.deadline(DEADLINE).fails().printed();
    assert!(printed.contains(reason), "{printed}");
    assert!(!printed.contains(PLACEHOLDER), "{printed}");
}

#[test]
fn an_empty_access_section_is_refused_at_a_reload_and_at_the_start() {
    let mut guarded = guarded(&["ann", "bob"], RULES);
    let file = guarded.registry.config();
    let valid = std::fs::read_to_string(&file).unwrap();
    let emptied = ["", " ~", " ''", " {}", " []", "\n  rules:"]
        .map(|empty| valid.replace(RULES, &format!("access:{empty}\n")));

    for (refusals, text) in emptied.iter().enumerate() {
        std::fs::write(&file, text).unwrap();
        guarded.registry.process().signal(Signal::HUP);
        wait_until("the reload is refused", DEADLINE, || {
            let log = guarded.registry.log();
            log.matches("could not reload").count() > refusals
        });
        assert_eq!(guarded.status(Some("bob"), "GET", "/v2/a/tags/list"), 403);
    }

    guarded.registry.stop();
    let serve = || command().arg("serve").arg(&file);
    for text in &emptied {
        std::fs::write(&file, text).unwrap();
        assert_does_not_start(serve(), "access");
    }

    std::fs::write(&file, valid).unwrap();
    assert_does_not_start(serve().env("REGISTRY_ACCESS", ""), "access");
}

#[test]
fn no_new_cluster_starts_with_a_placeholder_as_its_secret() {
    let machines = Machines::new(3, "http: {addr: '127.0.0.1:0'}\n");
    for variable in ["REGISTRY_CLUSTER_SECRET", "REGISTRY_CLUSTER_PREVIOUSSECRET"] {
        let serve = command().arg("serve").arg(machines.config());
        let serve = serve
            .env("REGISTRY_CLUSTER_SELF", &machines.entries[0])
            .env("REGISTRY_METADATA_DIR", machines.dir(0))
            .env(variable, PLACEHOLDER);
        assert_does_not_start(serve, "no new cluster");
    }

    let (home, addr) = (scratch(), format!("127.0.0.1:{}", free_port()));
    let file = home.path().join("member.yml");
    let text = format!(
        "version: 0.1\ncluster: {{secret: '{PLACEHOLDER}'}}\nmetadata: {{id: 1, addr: '{addr}', dir: '{}', peers: {{1: '{addr}'}}}}\n",
        home.path().join("log").display()
    );
    std::fs::write(&file, text).unwrap();
    assert_does_not_start(command().arg("metadata").arg(file), "no new cluster");
}

#[test]
fn an_existing_cluster_with_a_placeholder_restarts_and_replaces_a_disk() {
    let mut machines = Machines::start(3, "");
    let variable = |name: &str, value: &str| (name.to_owned(), value.to_owned());
    for n in 0..3 {
        machines.stop(n);
        machines.variables[n] = vec![
            variable("REGISTRY_CLUSTER_SECRET", PLACEHOLDER),
            variable("REGISTRY_CLUSTER_PREVIOUSSECRET", SECRET),
        ];
    }
    machines.run(0..3);

    machines.stop(2);
    std::fs::remove_dir_all(machines.dir(2)).unwrap();
    machines.run([2]);
    wait_until("the empty machine takes pushes", DEADLINE, || {
        let upload = machines.client(2).call("POST", "/v2/a/blobs/uploads/");
        upload.send().status == 202
    });
}
