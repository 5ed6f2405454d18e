//! Members whose disk fails or is full.

use roadstead_powercut::PowerCut;
use roadstead_tests::wait_for;

use super::group::{DEADLINE, Group, Stream};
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
