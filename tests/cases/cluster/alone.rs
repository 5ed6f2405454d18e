//! A single-node registry and a cluster on one directory: the second to start is refused.

use std::path::{Path, PathBuf};
use std::process::Command;

use roadstead_tests::process::Process;
use roadstead_tests::{Options, Registry, registry, scratch};

use super::nodes::{Cluster, DEADLINE};

/// A configuration of `roadstead serve` on the cluster's directory.
fn config(cluster: &Cluster) -> PathBuf {
    config_on(cluster, &cluster.root())
}

fn config_on(cluster: &Cluster, root: &Path) -> PathBuf {
    let file = cluster.root().with_file_name("alone.yml");
    let yaml = format!(
        "version: 0.1\nstorage:\n  filesystem: {{rootdirectory: {}}}\nhttp: {{addr: '127.0.0.1:0'}}\n",
        root.display()
    );
    std::fs::write(&file, yaml).expect("a configuration");
    file
}

fn refused(config: PathBuf, command: &str) -> String {
    let run = registry::command().arg(command).arg(config);
    run.deadline(DEADLINE).fails().printed()
}

#[test]
fn a_single_node_registry_is_refused_while_a_cluster_serves() {
    let mut cluster = Cluster::start(2);
    let output = refused(config(&cluster), "serve");
    assert!(output.contains("is in use by"), "{output}");
    // As on a machine without access to this machine's locks: the claim in the store decides, even after a node has
    // stopped.
    let elsewhere = cluster.root().with_file_name("elsewhere");
    std::fs::create_dir_all(elsewhere.join("roadstead")).expect("a directory");
    let claim = cluster.root().join("roadstead/server");
    std::os::unix::fs::symlink(claim, elsewhere.join("roadstead/server")).expect("a link");
    cluster.stop(0);
    let output = refused(config_on(&cluster, &elsewhere), "serve");
    assert!(
        output.contains("is in use by") && output.contains("on cluster"),
        "{output}"
    );
}

#[test]
fn a_cluster_node_is_refused_while_a_single_node_registry_serves() {
    let home = scratch();
    let mut alone = Registry::roadstead(Options::default().root(home.path()));
    let mut cluster = Cluster::start(0);
    let config = cluster.node_with("http:\n  addr: 127.0.0.1:0\n", Some(home.path()));
    let output = cluster.refused(&config);
    assert!(output.contains("serves it alone"), "{output}");
    alone.stop();
    cluster.add_with("http:\n  addr: 127.0.0.1:0\n", Some(home.path()));
}

/// The nodes were killed, so a single-node registry waits until their leases have certainly expired.
#[test]
fn a_single_node_registry_starts_after_a_killed_cluster() {
    roadstead_tests::shorten_protocol_times();
    let mut cluster = Cluster::start(1);
    cluster.kill(0);
    cluster.stop_metadata();
    let mut command = Command::new(registry::program());
    command.env_clear().arg("serve").arg(config(&cluster));
    let mut alone = Process::start(command, &cluster.root().with_file_name("alone.log"));
    alone.wait_for_log("the registry has taken over the storage", DEADLINE, |log| {
        (log.contains("taking over the storage") && log.contains("listening on")).then_some(())
    });
    assert_eq!(alone.stop(DEADLINE).code(), Some(0), "{}", alone.log());
    let left = std::fs::exists(cluster.root().join("roadstead/server"));
    assert!(!left.expect("a look"), "the claim is given up");
}
