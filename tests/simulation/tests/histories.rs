//! The simulation's part in the gate. Its seeds are fixed, so that a change fails only by its own fault.

#![cfg(test)]

use std::process::Command;

fn simulate(arguments: &[&str]) -> String {
    let output = Command::new(env!("CARGO_BIN_EXE_roadstead-simulation"))
        .args(arguments)
        .output()
        .unwrap();
    let printed = String::from_utf8(output.stdout).unwrap();
    assert!(
        output.status.success(),
        "{}{printed}",
        String::from_utf8_lossy(&output.stderr)
    );
    printed
}

#[test]
fn the_promises_hold_for_fixed_seeds() {
    let printed = simulate(&["--first=0", "--seeds=20", "--jobs=1", "--counts"]);

    // Histories in which every request fails would break no promise.
    for outcome in [
        "client: push: 201",
        "client: push: 503",
        "client: pull: 200",
        "client: delete: 202",
        "client: sign: 201",
        "client: reuses garbage",
        "directory: put",
        "bucket: blobs: put",
        "members: Metadata/Propose",
        "operator: garbage-collect --now: ended",
        "operator: retention run: ended",
        "operator: restore: ended",
        "fault: PowerCut",
        "status: all is well",
        "status: names a lasting fault",
    ] {
        assert!(
            printed.contains(outcome),
            "{printed}no history had {outcome}"
        );
    }
}

#[test]
fn content_that_a_collection_is_removing_can_be_used_again() {
    let printed = simulate(&[
        "--first=0",
        "--seeds=5",
        "--jobs=1",
        "--set-up=single-bucket",
        "--faults",
        "--actions=reuse",
        "--counts",
    ]);
    for moment in ["list", "delete"] {
        let reuse = format!("client: reuses garbage at a collection's {moment}");
        assert!(printed.contains(&reuse), "{printed}");
    }
}

#[test]
fn a_node_that_loses_its_lease_in_a_change_undoes_no_later_one() {
    for set_up in ["--set-up=cluster-bucket", "--set-up=cluster-directory"] {
        let printed = simulate(&["--seed=2", set_up, "--script=lost-leases", "--counts"]);
        assert!(printed.contains("Pause of a node in a change"), "{printed}");
    }
}

#[test]
fn the_first_attempt_of_a_repeated_change_undoes_no_later_one() {
    let printed = simulate(&["--seed=0", "--script=repeated-changes", "--counts"]);
    for outcome in [
        "Move is held",
        "Tag is held",
        "DeleteTag is held",
        "the gateway retries",
    ] {
        assert!(printed.contains(outcome), "{printed}");
    }
}

#[test]
fn webhooks_mirrors_and_second_sites_keep_their_promises() {
    let printed = simulate(&[
        "--first=1",
        "--seeds=2",
        "--jobs=1",
        "--set-up=single-directory",
        "--features=immutable,webhooks,mirror,sites",
        "--counts",
    ]);
    for outcome in [
        "client: push: 400",
        "webhook: push",
        "client: pull by Mirror: 200",
        "mirror: serves a cached image in an outage",
        "replication: catches up after an outage",
        "replication: verify succeeds",
    ] {
        assert!(
            printed.contains(outcome),
            "{printed}no history had {outcome}"
        );
    }
}

#[test]
fn rare_operations_lose_no_image_and_leave_no_garbage() {
    for script in [
        "missing-mount",
        "slow-push",
        "read-only-pull",
        "replaced-nodes",
    ] {
        let printed = simulate(&["--seed=0", "--script", script]);
        assert!(printed.contains("passed"), "{printed}");
    }
}

/// The part `simulation` of the full tier sweeps all changes in all set-ups.
#[test]
fn a_failure_at_any_step_of_a_tag_change_loses_no_record() {
    let printed = simulate(&[
        "--sweep=move,delete-tag,delete-image",
        "--set-up=single-directory",
        "--jobs=1",
    ]);
    assert!(!printed.contains(": 0 steps"), "{printed}");
}

/// Among all faults and actions, a deletion seldom meets a node that is cut off and still trusts its cache.
#[test]
fn the_promises_hold_for_deletions_during_partitions() {
    let printed = simulate(&[
        "--first=0",
        "--seeds=2",
        "--jobs=1",
        "--nodes=3",
        "--faults=partition",
        "--actions=push,delete-image,race",
        "--counts",
    ]);
    assert!(printed.contains("fault: Partition"), "{printed}");
    assert!(printed.contains("client: delete: 202"), "{printed}");
}

#[test]
fn a_moved_tag_stays_in_a_bucket_that_ignores_the_condition_of_a_removal() {
    for set_up in ["--set-up=cluster-bucket", "--set-up=single-bucket"] {
        let printed = simulate(&["--seed=0", set_up, "--script=ignored-condition", "--counts"]);
        for outcome in [
            "DeleteImage is held",
            "client: delete: 202",
            "client: tag: 201",
        ] {
            assert!(printed.contains(outcome), "{printed}");
        }
    }
}

/// If a push and a deletion waited for each other, one of them would get 503. In other seeds, a skip of the clocks ends a lease.
#[test]
fn pushes_and_deletions_of_one_tag_all_end_without_a_fault() {
    let printed = simulate(&[
        "--seed=3",
        "--nodes=3",
        "--faults",
        "--actions=race",
        "--counts",
    ]);
    for request in ["tag", "delete"] {
        assert!(
            printed.contains(&format!("client: {request}: 20")),
            "{printed}"
        );
        assert!(
            !printed.contains(&format!("client: {request}: 503")),
            "{printed}"
        );
    }
}

#[test]
fn the_promises_hold_when_the_bucket_carries_out_writes_late() {
    let printed = simulate(&[
        "--first=0",
        "--seeds=2",
        "--jobs=1",
        "--nodes=2",
        "--faults=late-writes",
        "--counts",
    ]);
    assert!(printed.contains("fault: LateWrites"), "{printed}");
}

/// A script checks that the status names its problem, and that it then forgets it.
fn follow(script: &str) {
    let printed = simulate(&["--seed=0", "--script", script, "--counts"]);
    assert!(printed.contains("status: all is well"), "{printed}");
}

#[test]
fn the_status_forgets_a_purge_that_an_outage_has_started_early() {
    follow("early-purge");
}

#[test]
fn the_status_forgets_the_failed_collection_of_a_former_leader() {
    follow("former-collector");
}

#[test]
fn the_status_forgets_a_failed_count_of_the_quotas() {
    follow("former-counter");
}

#[test]
fn the_status_names_a_directory_that_holds_up_only_the_writes_of_pushes() {
    let printed = simulate(&["--seed=0", "--script=slow-directory", "--counts"]);
    assert!(
        printed.contains("most pushes fail during a drill"),
        "{printed}"
    );
}

#[test]
fn pushes_work_or_the_status_objects_while_a_node_hears_nothing_from_a_member() {
    follow("deaf-node");
}

#[test]
fn a_seed_repeats_each_request_and_log_line() {
    for set_up in ["--set-up=cluster-bucket", "--set-up=single-directory"] {
        let first = simulate(&["--seed=1", set_up, "--show=requests"]);
        let second = simulate(&["--seed=1", set_up, "--show=requests"]);
        assert!(first.lines().count() > 1_000, "{first}");
        for (first, second) in first.lines().zip(second.lines()) {
            assert_eq!(first, second);
        }

        // The command that a failure prints adds --show.
        let silent = simulate(&["--seed=1", set_up]);
        assert!(silent.contains("fingerprint"), "{silent}");
        assert_eq!(silent.lines().last(), first.lines().last());
    }
}

#[test]
fn background_work_costs_no_more_with_more_nodes() {
    for nodes in [3, 10] {
        let printed = simulate(&["--costs", "--small", &format!("--nodes={nodes}")]);
        for (meaning, allowed) in [
            ("history of 60 pushes", 120..=400),
            ("bytes to record 270 pulls", 1..=1_000_000),
            ("the leader's merge", 1..=1_500_000),
            // Two announcements: that of the manifest, and the removal fence of its tags.
            (
                "calls to the members for a deletion",
                1..=2 * (2 * nodes + 10),
            ),
            ("bytes of that deletion", 1..=2_000),
            ("collections in three hours", 1..=1),
            ("requests of `status`", 1..=10),
            ("listings to collect one image", 1..=100),
            ("requests of `usage`", 100..=130),
            ("a new node for a quota", 1..=20),
            ("a further refusal", 1..=5),
            ("members to condemn", 1..=20_000),
            ("this one run has freed", 3_300..=3_300),
            ("a repository's page", 1..=100_000),
        ] {
            let line = printed.lines().find(|line| line.contains(meaning)).unwrap();
            let figure: u64 = line.split_whitespace().next().unwrap().parse().unwrap();
            assert!(
                allowed.contains(&figure),
                "{nodes} nodes: {line}, instead of {allowed:?}"
            );
        }
    }
}

#[test]
fn pushes_and_pulls_stay_within_their_round_trips_and_raft_entries() {
    let printed = simulate(&["--costs", "--round-trips", "--nodes=3"]);
    println!("{printed}");

    for (meaning, most) in [
        ("round trips of a push", 12.0),
        ("requests of a push", 33.0),
        ("Raft entries of a push", 7.0),
        ("round trips of a cold pull", 6.0),
        ("requests of a cold pull", 16.0),
        ("round trips of a warm pull", 1.0),
        ("requests of a warm pull", 1.0),
        ("round trips of a tag move", 4.0),
        ("requests of a tag move", 18.0),
        ("round trips of a tag move with undo", 4.0),
        ("requests of a tag move with undo", 19.0),
    ] {
        let figure = printed.lines().find_map(|line| line.strip_suffix(meaning));
        let figure: f64 = figure.unwrap().trim().parse().unwrap();
        assert!(figure > 0.0, "no {meaning} were counted");
        assert!(figure <= most, "{figure} {meaning}, instead of {most}");
    }
}
