//! Members whose disk fails, hangs, is full or is damaged.

use roadstead_powercut::PowerCut;
use roadstead_tests::process::Process;
use roadstead_tests::registry::built;
use roadstead_tests::{Image, Machines, Run, wait_for, wait_until};
use rustix::process::Signal;

use super::group::{DEADLINE, Group, SECRET, Stream};
use crate::cluster::figures::debug_of;
use crate::collecting::full::SmallDisk;
use crate::durability::disk::Disk;

type SetFault = fn(&PowerCut, bool);

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_leader_whose_disk_fails_or_is_full_exits_and_the_others_continue() {
    let disks = [(); 3].map(|()| Disk::mount());
    let mut group = Group::new(1..=3);
    for (id, disk) in (1..).zip(&disks) {
        std::os::unix::fs::symlink(disk.root(), group.dir(id)).expect("a link");
    }
    group.start_all();
    let stream = Stream::start(group.remote()).await;
    stream.goes_on("the start").await;
    // The full disk comes first: a new log needs space soon, while an older one reuses its pages for long.
    let faults: [(&str, SetFault); 2] = [
        ("No space left", |disk, is_full| {
            disk.set_capacity(is_full.then_some(0));
        }),
        ("Input/output error", PowerCut::fail_sync),
    ];
    for (reason, set) in faults {
        let leader = group.leader(1, None);
        let disk = disks[usize::try_from(leader - 1).expect("an id")].power();
        set(disk, true);
        let mut process = group.running.remove(&leader).expect("the leader");
        let ended = wait_for("the member exits", DEADLINE, || process.ended());
        assert_eq!(ended.code(), Some(1));
        assert!(process.log().contains(reason), "{}", process.log());
        stream.goes_on(reason).await;
        set(disk, false);
        group.start(leader, &[]);
        // From now on the quorum needs the repaired member.
        let other = leader % 3 + 1;
        group.kill(other);
        stream.goes_on("a repaired disk").await;
        group.start(other, &[]);
    }
    stream.check().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_leader_whose_disk_hangs_says_so_and_ends_on_sigterm() {
    let disks = [(); 3].map(|()| Disk::mount());
    let mut group = Group::new(1..=3).with_debug();
    for (id, disk) in (1..).zip(&disks) {
        std::os::unix::fs::symlink(disk.root(), group.dir(id)).expect("a link");
    }
    group.start_all();
    let stream = Stream::start(group.remote()).await;
    let leader = group.leader(1, None);
    let mut process = group.running.remove(&leader).expect("the leader");
    let debug = debug_of(&process.log()).expect("a debug address");
    let hanging = disks[usize::try_from(leader - 1).expect("an id")]
        .power()
        .hang();
    let logs = |process: &mut Process, words: &str| {
        process.wait_for_log(words, DEADLINE, |log| log.contains(words).then_some(()));
    };
    logs(&mut process, "its disk hangs");
    debug.get("/readyz").expect_status(503);
    let metrics = String::from_utf8_lossy(&debug.get("/metrics").body).into_owned();
    assert!(metrics.contains("{role=\"leader\"} 0"), "{metrics}");
    let status = group.cluster(leader, &["status"]).output().printed();
    assert!(status.contains("its disk hangs"), "{status}");
    stream.goes_on("a hanging disk").await;

    // Without one of the others, the group would depend on that disk.
    let other = (leader % 3 + 1).to_string();
    let refused = group.cluster(1, &["remove", &other]).fails().printed();
    assert!(refused.contains("must answer"), "{refused}");

    process.signal(Signal::TERM);
    logs(&mut process, "raft log cannot");
    // The kernel keeps a process until this file system has answered.
    drop(hanging);
    let ended = wait_for("the member exits", DEADLINE, || process.ended());
    assert_eq!(ended.code(), Some(1));
    stream.check().await;
}

#[test]
fn a_damaged_log_names_the_remedy() {
    let mut group = Group::new([1]);
    group.start_all();
    group.leader(1, None);
    group.kill(1);
    let file = group.dir(1).join("raft.redb");
    let whole = std::fs::read(&file).expect("the log");
    let headless = [&[0; 64], &whole[64..]].concat();
    let hollow = [&whole[..4096], &vec![7; whole.len() - 4096]].concat();
    for damaged in [&whole[..100], &whole[..8192], &headless, &hollow] {
        std::fs::write(&file, damaged).expect("the log");
        let member = Run::new(built("roadstead")).arg("metadata");
        let output = member.arg(group.configure(1, SECRET)).fails().printed();
        assert!(output.contains("remove the file"), "{output}");
    }
}

#[test]
fn a_machine_serves_pulls_after_the_disk_of_its_member_has_failed() {
    let (disk, image) = (Disk::mount(), Image::new(1).build());
    let (mut machines, directory) = (Machines::new(1, ""), disk.root().display().to_string());
    machines.variables[0].push(("REGISTRY_METADATA_DIR".to_owned(), directory));
    machines.run([0]);
    let app = machines.client(0).repository("app");
    wait_until("it takes pushes", DEADLINE, || {
        app.client().post("/v2/app/blobs/uploads/").status == 202
    });
    app.push("v1", &image);
    let upload = app.open_upload();
    disk.power().fail_sync(true);
    app.patch(&upload, b"a").expect_status(503);
    app.manifest("v1").expect_status(200);
    app.blob(&image.blobs()[1].digest).expect_status(200);
    let log = machines.process(0).log();
    assert!(log.contains("without its member"), "{log}");
}

#[test]
fn a_machine_starts_and_serves_pulls_while_the_disk_of_its_member_is_full() {
    let (mut machines, image) = (Machines::start(1, ""), Image::new(1).build());
    let app = machines.client(0).repository("app");
    wait_until("it takes pushes", DEADLINE, || {
        app.client().post("/v2/app/blobs/uploads/").status == 202
    });
    app.push("v1", &image);
    machines.stop(0);
    let disk = SmallDisk::with_inodes(1000);
    let directory = disk.root().display().to_string();
    disk.fill();
    machines.variables[0].push(("REGISTRY_METADATA_DIR".to_owned(), directory));
    machines.run([0]);
    let app = machines.client(0).repository("app");
    app.manifest("v1").expect_status(200);
    app.blob(&image.blobs()[1].digest).expect_status(200);
    let log = machines.process(0).log();
    assert!(log.contains("without its member"), "{log}");
}
