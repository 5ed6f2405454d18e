//! Upgrades a cluster from an earlier release, process by process, and back, as docs/upgrading.md describes.
//! `ROADSTEAD_OLD_BIN` names the earlier program. `cluster/outdated.rs` has the refusal of those that are too old.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use roadstead_tests::registry::built;
use roadstead_tests::wait_for;

use super::drill::{Cost, Drill};
use super::fleet::{DEADLINE, EntryPoint, Fleet, MEMBERS, NODES, Store};
use super::members::{leader_killed, listen_on_a_wrong_address};

#[test]
#[ignore = "needs an earlier release: tests/README.md"]
fn clients_see_no_failure_during_an_upgrade_on_a_directory() {
    upgrade(Store::Filesystem);
}

#[test]
#[ignore = "needs an earlier release: tests/README.md"]
fn clients_see_no_failure_during_an_upgrade_on_a_bucket() {
    upgrade(Store::Bucket);
}

#[test]
#[ignore = "needs an earlier release: tests/README.md"]
fn members_of_two_releases_keep_and_replace_their_leader() {
    let mut fleet = Fleet::start_as(&earlier(), Store::Filesystem, EntryPoint::Gateways);
    let first = fleet.follower();
    fleet.member(first).restart_as(&built("roadstead"));
    fleet.members_follow();
    listen_on_a_wrong_address(&mut fleet, first);
    fleet.member(first).variables.clear();
    fleet.member(first).restart();
    let mut drill = Drill::of(fleet, 10);
    for id in MEMBERS.into_iter().filter(|id| *id != first) {
        for _ in 0..2 {
            leader_killed(&mut drill);
        }
        drill.fault("a member upgraded", Cost::Latency, |drill| {
            drill.fleet.member(id).restart_as(&built("roadstead"));
        });
    }
    drill.check();
}

fn earlier() -> PathBuf {
    let old = std::env::var_os("ROADSTEAD_OLD_BIN").map(PathBuf::from);
    old.expect("ROADSTEAD_OLD_BIN names the earlier program")
}

fn upgrade(store: Store) {
    let (old, new) = (earlier(), built("roadstead"));
    let fleet = Fleet::start_as(&old, store, EntryPoint::Gateways);
    let mut drill = Drill::of(fleet, 8);
    drill.fault("members upgraded", Cost::Latency, |drill| {
        members(drill, &new);
    });
    // The nodes have not used any new feature yet.
    drill.fault("members taken back", Cost::Latency, |drill| {
        members(drill, &old);
    });
    drill.fault("members upgraded again", Cost::Latency, |drill| {
        members(drill, &new);
    });
    drill.fault("some nodes upgraded", Cost::Latency, |drill| {
        drill.fleet.nodes[0].restart_as(&new);
        drill.fleet.wait_for_leases(NODES);
    });
    if store == Store::Filesystem {
        collect(&drill, "nodes of two versions");
    }
    drill.fault("nodes taken back", Cost::Latency, |drill| {
        drill.fleet.nodes[0].restart_as(&old);
        drill.fleet.wait_for_leases(NODES);
    });
    drill.fault("all nodes upgraded", Cost::Latency, |drill| {
        for n in 0..NODES {
            drill.fleet.nodes[n].restart_as(&new);
            drill.fleet.wait_for_leases(NODES);
        }
    });
    drill.fault("gateways upgraded", Cost::Latency, |drill| {
        for n in 0..drill.fleet.gateways.len() {
            drill.fleet.front_uses_all();
            drill.fleet.gateways[n].restart_as(&new);
        }
    });
    if store == Store::Filesystem {
        collect(&drill, "nodes of the new version");
    }
    drill.check();
}

/// One member at a time, the leader last.
fn members(drill: &mut Drill, program: &Path) {
    let leader = drill.fleet.leader(None);
    let others = MEMBERS.into_iter().filter(|id| *id != leader);
    for id in others.chain([leader]) {
        drill.fleet.member(id).restart_as(program);
        drill.fleet.members_follow();
    }
}

/// All nodes agree on which content to collect and which to keep, while clients push and pull.
fn collect(drill: &Drill, by: &str) {
    let digest = super::digest(by.as_bytes());
    let blobs = drill.fleet.root().join("docker/registry/v2/blobs/sha256");
    let lost = blobs
        .join(digest.hex().get(..2).expect("two digits"))
        .join(digest.hex());
    std::fs::create_dir_all(&lost).expect("a directory");
    std::fs::write(lost.join("data"), by).expect("bytes");
    let long_ago = SystemTime::UNIX_EPOCH + Duration::from_hours(24 * 365 * 40);
    for path in [lost.join("data"), lost] {
        let file = File::open(path).expect("the blob's files");
        file.set_modified(long_ago).expect("another time");
    }
    let mut planned = drill.fleet.collect(&["--dry-run"]);
    planned.wait_for_log("it is listed", DEADLINE, |log| {
        log.contains(&digest.to_string()).then_some(())
    });
    let mut asked = drill.fleet.collect(&[]);
    asked.wait_for_log("it is condemned", DEADLINE, |log| {
        log.contains("will be freed").then_some(())
    });
    drill.assert_progress(by);
    let mut cancelled = drill.fleet.collect(&["--cancel"]);
    let ended = wait_for("it is cancelled", DEADLINE, || cancelled.ended());
    assert!(ended.success(), "{by}: {}", cancelled.log());
}
