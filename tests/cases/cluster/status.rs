//! `cluster status` and the web UI's Status say what clients see, and name the cause.

use std::path::{Path, PathBuf};
use std::process::Command;

use roadstead_oci::{Algorithm, Digest};
use roadstead_tests::gateway::unused_address;
use roadstead_tests::process::Process;
use roadstead_tests::registry::{announced, command};
use roadstead_tests::{Gateway, Machines, Run, scratch, wait_for, wait_until};
use rustix::process::Signal;
use tempfile::TempDir;

use super::nodes::{Cluster, DEADLINE, Node};
use crate::collecting::full::SmallDisk;

const HTTP: &str = "http:\n  addr: 127.0.0.1:0\n";

/// Waits until the output has these words and this exit code. Spaces count as one.
fn wait_for_status(config: &Path, is_well: bool, words: &[&str]) -> String {
    wait_for(&format!("the status has {words:?}"), DEADLINE, || {
        let output = command()
            .args(["cluster", "status", "--config"])
            .arg(config)
            .output();
        let text = output
            .text()
            .split_whitespace()
            .collect::<Vec<_>>()
            .join(" ");
        let has_words = words.iter().all(|it| text.contains(it));
        (has_words && output.status.success() == is_well).then_some(text)
    })
}

fn wait_for_page(node: &Node, words: &[&str]) {
    wait_until(&format!("the page has {words:?}"), DEADLINE, || {
        let page = node.client().get("/ui/-/status").text();
        words.iter().all(|it| page.contains(it))
    });
}

/// A second mount of a directory, which caches names for a minute.
struct CachingMount {
    process: Process,
    home: TempDir,
}

impl CachingMount {
    fn of(directory: &Path) -> Self {
        let home = scratch();
        let point = home.path().join("mount");
        std::fs::create_dir(&point).expect("a directory");
        let mut bindfs = Command::new("bindfs");
        bindfs.args(["-f", "--no-allow-other", "-o", "negative_timeout=60"]);
        bindfs.arg(directory).arg(&point);
        let process = Process::start(bindfs, &home.path().join("log"));
        let mounts = || std::fs::read_to_string("/proc/self/mountinfo").expect("the mounts");
        wait_until("it is mounted", DEADLINE, || {
            mounts().contains(&*point.to_string_lossy())
        });
        Self { process, home }
    }

    fn root(&self) -> PathBuf {
        self.home.path().join("mount")
    }
}

impl Drop for CachingMount {
    fn drop(&mut self) {
        self.process.kill();
        Run::new("fusermount3").arg("-uz").arg(self.root()).output();
    }
}

#[test]
fn a_mount_that_caches_names_or_hangs_is_named() {
    let mut cluster = Cluster::start(1);
    let mut mount = CachingMount::of(&cluster.root());
    let config = cluster.node_with(HTTP, Some(&mount.root()));
    let check = |config: &Path| {
        command()
            .args(["check", "--connect", "--config"])
            .arg(config)
    };
    let refused = check(&config).fails().printed();
    assert!(refused.contains("the option noac"), "{refused}");
    check(&cluster.node_with(HTTP, None)).ok();
    cluster.add_with(HTTP, Some(&mount.root()));
    wait_for_status(&config, true, &["caches names", "the option noac"]);
    assert!(cluster.node(1).has_logged("noac") && !cluster.node(0).has_logged("noac"));

    let port = cluster.node(1).addr().port();
    mount.process.signal(Signal::STOP);
    let (row, cause) = (
        format!(":{port} no storage"),
        format!(":{port} hangs or is gone"),
    );
    wait_for_status(&config, false, &[&row, &cause, "serving"]);
    wait_for_page(cluster.node(0), &[&cause]);
    mount.process.signal(Signal::CONT);
    wait_for_status(&config, true, &[&format!(":{port} serving")]);
}

#[test]
fn a_full_disk_and_a_wrong_advertised_address_are_named() {
    let (disk, mut cluster) = (SmallDisk::with_inodes(1000), Cluster::start(0));
    cluster.add_with(HTTP, Some(&disk.root()));
    let config = cluster.node_with(HTTP, Some(&disk.root()));
    disk.fill();
    let digest = Digest::of(Algorithm::Sha256, b"a");
    assert_ne!(
        cluster
            .node(0)
            .repository("a")
            .push_blob(b"a", &digest)
            .status,
        201
    );
    wait_for_status(
        &config,
        false,
        &["refuses pushes", "refuses writes", "little free space"],
    );
    disk.make_room();
    cluster.stop(0);

    let wrong = unused_address();
    cluster.add_with(
        &format!("  advertise: '{wrong}'\n{HTTP}"),
        Some(&disk.root()),
    );
    let _gateway = Gateway::start(&[], "", &cluster.found_by());
    let row = format!("{wrong} unreachable");
    let words = [
        &row,
        "cluster.advertise",
        "GATEWAY STATE",
        "0 of 1 nodes up",
    ];
    wait_for_status(&config, false, &words);
    wait_for_page(
        cluster.node(1),
        &[&wrong.to_string(), "cluster.advertise", "has no node"],
    );
}

#[test]
fn nodes_without_a_lease_and_a_lost_group_are_named() {
    let mut cluster = Cluster::start(1);
    let (config, cut_off) = (cluster.node_with(HTTP, None), cluster.node_with(HTTP, None));
    let text = std::fs::read_to_string(&cut_off).expect("a configuration");
    let member = cluster.group().peers[&1].clone();
    let text = text.replace(&member, &unused_address().to_string());
    std::fs::write(&cut_off, text).expect("a configuration");
    let mut node = cluster.spawn(&cut_off, 1);
    let port = node
        .wait_for_log("the node listens", DEADLINE, announced)
        .port();
    let row = format!(":{port} no lease - -");
    wait_for_status(&config, false, &[&row, "serving", "it reaches no member"]);
    wait_for_page(cluster.node(0), &["it reaches no member"]);

    cluster.stop_metadata();
    std::fs::remove_dir_all(cluster.group().dir(1)).expect("a directory");
    cluster.start_metadata();
    let row = format!(":{} no lease", cluster.node(0).addr().port());
    wait_for_status(
        &config,
        false,
        &["GROUP LOST", "roadstead cluster recover", &row],
    );
}

#[test]
fn a_machine_names_the_full_disk_of_its_member() {
    let disk = SmallDisk::with_inodes(1000);
    let (mut machines, directory) = (Machines::new(1, ""), disk.root().display().to_string());
    machines.variables[0].push(("REGISTRY_METADATA_DIR".to_owned(), directory.clone()));
    machines.run([0]);
    disk.fill();
    wait_for_status(&machines.config(), true, &[&directory, "free space"]);
}

#[test]
fn each_machine_has_one_row_and_lost_disks_name_the_recovery() {
    let mut machines = Machines::start(3, "");
    let config = machines.config();
    let text = wait_for("all are up", DEADLINE, || {
        let text = wait_for_status(&config, true, &["MACHINE MEMBER ROLE"]);
        (text.matches("serving 3 of 3 nodes up").count() == 3).then_some(text)
    });
    assert!(
        !text.contains("ADDRESS") && !text.contains("STATE"),
        "{text}"
    );
    assert!(!text.contains("Gateway "), "{text}");
    machines.process(1).kill();
    let ended = command()
        .args(["cluster", "status", "--config"])
        .arg(&config)
        .fails();
    assert!(ended.text().matches("serving").count() < 3, "{ended:?}");
    machines.process(2).kill();
    wait_for_status(&config, false, &["NO QUORUM", "no answer"]);
    for n in [1, 2] {
        std::fs::remove_dir_all(machines.dir(n)).expect("a directory");
        machines.spawn(n);
    }
    wait_for_status(&config, false, &["GROUP LOST", "roadstead cluster recover"]);
}
