//! A member is known by its disk: it may change its address, and an empty one takes no other's place.

use roadstead_tests::registry::built;
use roadstead_tests::{Run, free_port, wait_until};
use serde_json::json;

use super::group::{DEADLINE, Group, SECRET, Stream};

fn new_address() -> String {
    format!("127.0.0.1:{}", free_port())
}

/// Waits until exactly the members of the group's file vote, each at its address there.
fn listed_members_vote(group: &Group, asking: u64) {
    let listed: Vec<_> = group.peers.iter().map(|it| json!(it)).collect();
    wait_until("the listed members vote", DEADLINE, || {
        let status = group.status(asking);
        let members = status["members"].as_array().into_iter().flatten();
        let voters = members.filter(|it| it["role"] != "learner");
        let voters: Vec<_> = voters.map(|it| json!([it["id"], it["addr"]])).collect();
        status["leader"].is_u64() && voters == listed
    });
}

fn logs(group: &mut Group, id: u64, words: &str) {
    let member = group.running.get_mut(&id).expect("a running member");
    member.wait_for_log(words, DEADLINE, |log| log.contains(words).then_some(()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn the_group_follows_members_to_new_addresses() {
    let mut group = Group::new(1..=3);
    group.start_all();
    let stream = Stream::start(group.remote()).await;
    stream.goes_on("the start").await;

    // Only its own file has the new address.
    group.kill(2);
    group.peers.insert(2, new_address());
    group.start(2, &[]);
    listed_members_vote(&group, 1);
    group.kill(3);
    stream.goes_on("a move, and the loss of another").await;

    // All move at once, one of them to the address of another.
    group.running.clear();
    let first = group.peers[&1].clone();
    group.peers = [(1, new_address()), (2, new_address()), (3, first)].into();
    group.start_all();
    listed_members_vote(&group, 1);
    stream.goes_on("the move of all").await;
    stream.check().await;

    // A copy of a directory is no move while the original runs.
    group.kill(1);
    let (original, copy) = (group.dir(1), group.dir(9));
    Run::new("cp").arg("-a").arg(&original).arg(&copy).ok();
    group.start(1, &[]);
    let former = group.peers.insert(1, new_address()).expect("an address");
    let config = group.configure(1, SECRET);
    let second = Run::new(built("roadstead")).arg("metadata").arg(config);
    let output = second.env("REGISTRY_METADATA_DIR", &copy).fails().printed();
    assert!(output.contains("is a copy"), "{output}");

    // Nor is the directory that a move has left behind, although its log has its address.
    group.kill(1);
    group.start(1, &[]);
    listed_members_vote(&group, 2);
    group.peers.insert(1, former);
    let left = Run::new(built("roadstead"))
        .arg("metadata")
        .arg(group.configure(1, SECRET));
    let output = left.env("REGISTRY_METADATA_DIR", &copy).fails().printed();
    assert!(output.contains("is a copy"), "{output}");
}

#[test]
fn an_empty_member_expels_no_other_and_a_removed_one_waits_for_a_command() {
    let mut group = Group::new(1..=3);
    group.start_all();
    listed_members_vote(&group, 1);

    // A copied file, with the id of a member.
    let mut mistaken = Group::new([2]);
    let addr = mistaken.peers[&2].clone();
    mistaken.peers = group.peers.clone();
    mistaken.peers.insert(2, addr.clone());
    mistaken.start(2, &[]);
    logs(&mut mistaken, 2, "give this member");
    for command in [&["add", "2", &addr][..], &["apply"]] {
        let output = mistaken.cluster(2, command).fails().printed();
        assert!(output.contains("member 2 still runs"), "{output}");
    }
    listed_members_vote(&group, 1);
    drop(mistaken);

    // One command replaces a member, here the leader, while the files of the others have the old list.
    let (old, before) = (group.leader(1, None), group.peers.clone());
    group.peers.remove(&old);
    group.peers.insert(4, new_address());
    let output = group.cluster(4, &["apply"]).fails().printed();
    assert!(output.contains("start it first"), "{output}");
    group.start(4, &[]);
    let applied = group.cluster(4, &["apply", "--json"]).ok().json();
    assert_eq!(applied, json!({"added": [4], "removed": [old]}));
    listed_members_vote(&group, 4);

    // It is installed again, with its old file.
    group.kill(old);
    std::fs::remove_dir_all(group.dir(old)).expect("a directory");
    let after = std::mem::replace(&mut group.peers, before);
    group.start(old, &[]);
    logs(&mut group, old, "is no member");
    group.peers = after;
    let output = group.cluster(4, &["apply"]).ok().text();
    assert!(output.contains("nothing has changed"), "{output}");
}
