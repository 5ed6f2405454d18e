//! Settings that have changed in the file, while the process still runs with the previous ones.

use std::fs;
use std::path::Path;

use roadstead_tests::registry::command;
use roadstead_tests::{Gateway, Image, Machines, Options, Registry, wait_until};
use rustix::process::Signal;
use serde_json::json;

use super::{wait_for_metric, wait_for_problem, wait_until_well};
use crate::cluster::nodes::{Cluster, DEADLINE};
use crate::metadata::group::SECRET;
use crate::operations::observed;

const QUOTA: &str = "quotas: [{prefix: team, limit: 1GB}]\n";

fn edit(file: &Path, change: impl FnOnce(&str) -> String) {
    let text = fs::read_to_string(file).expect("a configuration");
    fs::write(file, change(&text)).expect("a writable file");
}

#[test]
fn changed_settings_are_a_problem_until_the_file_is_changed_back_or_the_restart() {
    const CATALOG: &str = "catalog: {maxentries: 1000}\n";
    let (mut registry, debug) = observed(CATALOG);
    let config = registry.config();
    let started = fs::read_to_string(&config).unwrap();
    let changed = format!(
        "{}proxies: {{trusted: [10.77.0.0/16]}}\n",
        started.replace("maxentries: 1000", "maxentries: 777777")
    );

    // No signal is needed.
    fs::write(&config, &changed).unwrap();
    wait_for_metric(&debug, "restart", 1);
    let status = wait_for_problem(&config, &["`catalog.maxentries`, `proxies`.", "restart"]);
    assert!(
        !status.contains("777777") && !status.contains("10.77."),
        "{status}"
    );

    // Comments, other spellings and reloaded settings need no restart.
    let reformatted = started.replace(CATALOG, "catalog:\n  maxentries: '1000'\n");
    let blocked = format!("access: {{blocked: ['sha256:{}']}}\n", "ab".repeat(32));
    fs::write(
        &config,
        format!("# A comment\n{reformatted}{blocked}{QUOTA}"),
    )
    .unwrap();
    registry.process().signal(Signal::HUP);
    wait_for_metric(&debug, "restart", 0);
    wait_until_well(&config);

    fs::write(&config, &changed).unwrap();
    registry.process().signal(Signal::HUP);
    wait_for_problem(&config, &["not in force: `catalog.maxentries`, `proxies`."]);
    registry.restart();
    wait_until_well(&config);
}

#[test]
fn a_login_and_rules_that_wait_for_a_restart_are_named() {
    let mut registry = Registry::roadstead(Options::default());
    let users = registry.config().with_file_name("htpasswd");
    fs::write(&users, super::parts::ANN).unwrap();

    let login = format!(
        "auth: {{htpasswd: {{realm: r, path: '{}'}}}}\n\
         access: {{rules: [{{users: [ann], repositories: ['**'], actions: [pull]}}]}}\n",
        users.display()
    );
    edit(&registry.config(), |text| format!("{text}\n{login}"));
    registry.process().signal(Signal::HUP);
    wait_for_problem(&registry.config(), &["not in force:", "`access`", "`auth`"]);
}

#[test]
fn usage_shows_the_quotas_of_the_running_registry() {
    let registry = Registry::roadstead(Options::default().yaml(QUOTA));
    let config = registry.config();
    registry
        .repository("team/app")
        .push("v1", &Image::new(1).build());
    let usage = || command().args(["usage", "--json"]).arg(&config).ok();
    let limits = || {
        let quotas = usage().json()["quotas"].as_array().expect("a list").clone();
        let limits: Vec<_> = quotas.iter().map(|quota| &quota["limit"]).collect();
        json!(limits)
    };

    // The registry does not watch the copy.
    let copy = config.with_file_name("copy.yml");
    fs::copy(&config, &copy).unwrap();
    edit(&copy, |text| {
        text.replace("1GB}", "2GB}, {prefix: new, limit: 3GB}")
    });
    let of_copy = command().args(["usage", "--json"]).arg(&copy).ok();
    assert_eq!(of_copy.json()["quotas"][0]["limit"], 1_000_000_000);
    assert!(
        of_copy.stderr.contains("new/ is not in force"),
        "{of_copy:?}"
    );

    fs::copy(&copy, &config).unwrap();
    wait_until("the quotas apply", DEADLINE, || {
        limits() == json!([2_000_000_000_u64, 3_000_000_000_u64])
    });
    assert!(!usage().printed().contains("in force"));
}

#[test]
fn the_machines_that_still_need_a_restart_are_named() {
    let mut machines = Machines::start(3, "");
    let config = machines.config();
    edit(&config, |text| {
        format!("{text}catalog: {{maxentries: 7}}\n")
    });
    wait_for_problem(&config, &["not in force: `catalog`."]);

    for machine in 0..2 {
        machines.stop(machine);
        machines.run([machine]);
    }
    wait_for_problem(
        &config,
        &[&format!("change it back (at {})", machines.addr(2))],
    );

    // A rolling restart waits for this.
    wait_until("the cluster is complete", DEADLINE, || {
        machines
            .command(&["cluster", "status"])
            .output()
            .status
            .success()
    });
    machines.stop(2);
    machines.run([2]);
    wait_until_well(&config);
}

#[test]
fn a_separate_gateway_and_member_name_the_changed_settings_that_they_read() {
    let mut cluster = Cluster::start(1);
    let config = cluster.node_with("", None);
    let gateway = Gateway::start(&[], "", &cluster.found_by());
    let files = [
        gateway.home().join("gateway.yml"),
        cluster.group().configure(1, SECRET),
    ];

    for file in &files {
        edit(file, |text| format!("{text}log: {{level: warn}}\n{QUOTA}"));
    }
    let status = wait_for_problem(&config, &["`log`.", "(at gateway ", "(at member 1)"]);
    assert!(!status.contains("quotas"), "{status}");

    for file in &files {
        edit(file, |text| text.replace("log: {level: warn}\n", ""));
    }
    wait_until_well(&config);
}
