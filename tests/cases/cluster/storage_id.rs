//! A cluster remembers its storage, also while no node runs.

use std::fs;
use std::path::Path;

use roadstead_mock_http::{BucketOptions, MockBucket};
use roadstead_tests::machines::Machines;
use roadstead_tests::registry::command;
use roadstead_tests::{Content, Image, Run, Seaweed, scratch, seaweed, wait_until};

use super::nodes::{Cluster, DEADLINE};
use super::regrouping::takes_pushes;

const NODE: &str = "http:\n  addr: 127.0.0.1:0\n";
const REFUSAL: &str = "is another storage than";

/// Pushes an image, and ends all leases as a power cut does.
fn push_and_lose_power(cluster: &mut Cluster) -> Content {
    let image = Image::new(1).build();
    cluster.node(0).repository("app").push("v1", &image);

    cluster.kill(0);
    cluster.stop_metadata();
    cluster.start_metadata();
    cluster.group().leader(1, None);
    wait_until("the lease has ended", DEADLINE, || {
        cluster.nodes().is_empty()
    });
    image
}

#[track_caller]
fn assert_refused(cluster: &Cluster, config: &Path) -> String {
    let checked = command()
        .args(["check", "--connect"])
        .arg(config)
        .fails()
        .printed();
    assert!(checked.contains("storage: id"), "{checked}");

    let output = cluster.refused(config);
    assert!(output.contains(REFUSAL), "{output}");
    output
}

#[test]
fn the_first_node_after_a_power_cut_is_refused_without_its_mount() {
    let mut cluster = Cluster::start(1);
    let image = push_and_lose_power(&mut cluster);

    let mount_point = scratch();
    for root in [mount_point.path(), &mount_point.path().join("below")] {
        assert_refused(&cluster, &cluster.node_with(NODE, Some(root)));
        assert_eq!(fs::read_dir(mount_point.path()).unwrap().count(), 0);
    }

    // A mount point with the cluster's id, and the id of another storage.
    let stamped = mount_point.path().join("roadstead");
    fs::create_dir(&stamped).unwrap();
    fs::copy(
        cluster.root().join("roadstead/cluster"),
        stamped.join("cluster"),
    )
    .unwrap();
    fs::write(stamped.join("store"), "0123456789abcdef0123456789abcdef").unwrap();
    assert_refused(&cluster, &cluster.node_with(NODE, Some(mount_point.path())));

    cluster.restart(0);
    cluster
        .node(0)
        .repository("app")
        .assert_serves("v1", &image);
}

#[test]
fn a_mistyped_root_in_a_bucket_is_refused_and_stays_empty() {
    let seaweed = Seaweed::start();
    let mut cluster = Cluster::start(0);
    cluster.share(&seaweed, "right");
    cluster.add();
    cluster.stop(0);

    cluster.share(&seaweed, "wrong");
    assert_refused(&cluster, &cluster.node_with(NODE, None));
    assert_eq!(seaweed.keys("wrong"), [""; 0]);
}

#[test]
fn a_backup_without_the_id_is_served_after_the_remedy_in_the_refusal() {
    let mut cluster = Cluster::start(1);
    let image = Image::new(1).build();
    cluster.node(0).repository("app").push("v1", &image);
    cluster.stop(0);

    let restored = scratch();
    Run::new("cp")
        .arg("-a")
        .arg(cluster.root().join("docker"))
        .arg(restored.path())
        .ok();
    let refusal = assert_refused(&cluster, &cluster.node_with(NODE, Some(restored.path())));

    let (before, _) = refusal
        .split_once(" into its file roadstead/store")
        .expect(&refusal);
    let id = before.rsplit(' ').next().unwrap();
    fs::create_dir(restored.path().join("roadstead")).unwrap();
    fs::write(
        restored.path().join("roadstead/store"),
        format!("\u{feff}{id}\r\n"),
    )
    .unwrap();
    for n in [1, 2] {
        cluster.add_with(NODE, Some(restored.path()));
        cluster
            .node(n)
            .repository("app")
            .assert_serves("v1", &image);
    }
}

fn machines_after_a_power_cut() -> Machines {
    let mut machines = Machines::start(3, "");
    for n in 0..3 {
        takes_pushes(&machines.client(n));
    }
    for n in 0..3 {
        machines.process(n).kill();
    }
    machines
}

/// Otherwise it would be among the first to join after `cluster recover`.
#[test]
fn one_surviving_member_is_enough_to_refuse_a_machine_without_its_mount() {
    let mut machines = machines_after_a_power_cut();
    let mount_point = scratch();
    machines.storage = format!(
        "  filesystem: {{rootdirectory: {}}}\n",
        mount_point.path().display()
    );
    machines.list(0..3);

    machines.spawn(0);
    wait_until("the machine is refused", DEADLINE, || {
        machines.process(0).log().contains(REFUSAL)
    });
    assert_eq!(fs::read_dir(mount_point.path()).unwrap().count(), 0);
}

#[test]
fn machines_move_to_a_bucket_although_their_former_leases_have_not_expired() {
    let mut machines = machines_after_a_power_cut();
    let bucket = MockBucket::start(BucketOptions::default());
    let id = fs::read_to_string(machines.home().join("root/roadstead/store")).unwrap();
    bucket.put("copy/roadstead/store", id.as_str());

    machines.storage = seaweed::storage(&bucket.server.addr().to_string(), "copy");
    machines.list(0..3);
    machines.run(0..3);
    for n in 0..3 {
        takes_pushes(&machines.client(n));
    }
}

#[test]
fn a_storage_whose_id_was_removed_is_not_served_without_a_quorum() {
    let mut machines = machines_after_a_power_cut();
    fs::remove_file(machines.home().join("root/roadstead/store")).unwrap();

    machines.spawn(0);
    wait_until("the machine names the file", DEADLINE, || {
        machines
            .process(0)
            .log()
            .contains("no file roadstead/store")
    });
    assert!(!machines.process(0).log().contains("serving pulls"));
}
