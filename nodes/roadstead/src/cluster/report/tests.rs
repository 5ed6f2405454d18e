//! The output is compared character by character. It fits into 80 columns with names of usual length.

use roadstead_metadata_client::{Member, Node, NodeId, Nodes, SecretStatus, Timestamp};

use super::*;

fn member(id: u64, matched: Option<u64>) -> Member {
    Member {
        id,
        addr: format!("meta-{id}.example.com:7000"),
        voter: true,
        matched,
        ..Member::default()
    }
}

fn status(id: u64, leader: Option<u64>) -> StatusResponse {
    let leads = leader == Some(id);
    StatusResponse {
        id,
        version: "0.1.0".to_owned(),
        term: 4,
        leader,
        last_log: Some(1_234_567),
        applied: Some(1_234_567),
        members: (1..=3)
            .map(|id| member(id, leads.then_some(1_234_560)))
            .collect(),
        open_sessions: 5,
        cluster: "00112233445566778899aabbccddeeff".to_owned(),
        up_seconds: 90_000 * id,
        present: 100_000_000,
        ..StatusResponse::default()
    }
}

fn nodes() -> Nodes {
    let node = |address: &str, version: &str, draining| Node {
        address: address.to_owned(),
        version: version.to_owned(),
        epoch: 12,
        joined: Timestamp(92_000_000),
        draining,
    };
    Nodes::from([
        (
            NodeId([2; 16]),
            node("node-a.example.com:5000", "0.1.0", false),
        ),
        (
            NodeId([1; 16]),
            node("node-b.example.com:5000", "0.2.0", true),
        ),
    ])
}

fn gone() -> AdminError {
    AdminError("no answer".to_owned())
}

#[test]
fn the_report_of_a_healthy_cluster() {
    let reported = (1..=3).map(|id| (format!("meta-{id}"), Ok(status(id, Some(2)))));
    let table = report_text(&ClusterReport::new(reported.collect(), Some(nodes())));
    let expected = "\
member 2 leads
cluster 00112233445566778899aabbccddeeff, term 4, log entry 1234567, open uploads: 5

MEMBER  ADDRESS                  ROLE    BEHIND  APPLIED     UP  VERSION
     1  meta-1.example.com:7000  voter        7  1234567  1d01h  0.1.0
     2  meta-2.example.com:7000  leader       7  1234567  2d02h  0.1.0
     3  meta-3.example.com:7000  voter        7  1234567  3d03h  0.1.0

NODE                     STATE     LEASE  SINCE  VERSION
node-a.example.com:5000  serving      12  2h13m  0.1.0
node-b.example.com:5000  draining     12  2h13m  0.2.0

versions differ:
  0.1.0: member 1, member 2, member 3, node node-a.example.com:5000
  0.2.0: node node-b.example.com:5000";
    assert_eq!(table, expected);
    assert!(table.lines().all(|line| line.len() < 86), "{table}");
}

#[test]
fn without_a_quorum_the_report_shows_the_state_of_one_member() {
    let mut left = status(3, None);
    left.nodes = roadstead_metadata_client::encode_nodes(&nodes()).unwrap();
    let reported = vec![
        ("meta-1:7000".to_owned(), Err(gone())),
        ("meta-2:7000".to_owned(), Err(gone())),
        ("meta-3:7000".to_owned(), Ok(left)),
    ];
    let view = ClusterReport::new(reported, None);
    let table = report_text(&view);
    for line in [
        "NO QUORUM: 1 of 3 voting members answer, 2 are needed.",
        "This is the state known to member 3; it may be out of date.",
        "     1  meta-1.example.com:7000  voter       -        -      -  no answer",
        "node-a.example.com:5000  serving      12  2h13m  0.1.0",
        "meta-2:7000: no answer",
    ] {
        assert!(
            table.lines().any(|reported| reported == line),
            "{line}\n{table}"
        );
    }
    let reported: Value = serde_json::from_str(&json(&view)).unwrap();
    assert_eq!(reported["quorum"], false);
    assert_eq!(reported["group"]["members"][0]["answers"], false);
    assert_eq!(reported["nodes"][0]["joined_seconds"], 8000);
}

#[test]
fn the_report_lists_shared_certificates() {
    let mut reported = status(1, Some(1));
    let certificate = |names: &str, not_after, failure: &str| Certificate {
        names: names.to_owned(),
        not_after,
        failure: failure.to_owned(),
    };
    reported.certificates = vec![
        certificate("new.example", None, "the authority: Connection refused"),
        certificate("hub.example", Some(100_000_000 + 90_000_000), ""),
        certificate("old.example www.old.example", Some(99_999_999), ""),
    ];
    let view = ClusterReport::new(
        vec![("meta-1".to_owned(), Ok(reported))],
        Some(Nodes::new()),
    );
    let table = report_text(&view);
    let expected = "\
CERTIFICATE                  GOOD FOR
hub.example                  1d01h
new.example                  not yet issued
old.example www.old.example  EXPIRED

no certificate was issued for new.example: the authority: Connection refused";
    assert!(table.ends_with(expected), "{table}");
    let reported: Value = serde_json::from_str(&json(&view)).unwrap();
    assert_eq!(reported["certificates"][1]["good_for_seconds"], 90_000);
}

#[test]
fn a_leader_needs_a_member_that_confirms_it() {
    let reported = (1..=3).map(|id| (format!("meta-{id}"), Ok(status(id, Some(1)))));
    let table = report_text(&ClusterReport::new(reported.collect(), None));
    assert!(table.starts_with("NO LEADER: 3 of 3"), "{table}");
    assert!(!table.contains("leader  "), "{table}");
}

#[test]
fn a_member_that_runs_and_cannot_be_called_is_named() {
    let report = |calls, third| {
        let mut leader = status(1, Some(1));
        leader.members[2].unreachable = Some("connection refused".to_owned());
        leader.members[2].calls = calls;
        let reported = vec![
            ("meta-1".to_owned(), Ok(leader)),
            ("meta-3".to_owned(), third),
        ];
        ClusterReport::new(reported, Some(Nodes::new()))
    };
    let named = "\
member 3 runs, but the leader cannot call it at meta-3.example.com:7000: connection refused
  It does not count for the quorum. Check its metadata.addr, DNS and firewalls.";
    for view in [
        report(true, Err(gone())),
        report(false, Ok(status(3, None))),
    ] {
        assert!(report_text(&view).contains(named), "{}", report_text(&view));
        let reported: Value = serde_json::from_str(&json(&view)).unwrap();
        let members = &reported["group"]["members"];
        assert_eq!(members[2]["unreachable"], "connection refused");
        assert_eq!(members[1]["unreachable"], Value::Null);
    }
    let stopped = report_text(&report(false, Err(gone())));
    assert!(!stopped.contains("runs"), "{stopped}");
}

#[test]
fn the_report_without_answers() {
    let silent = ClusterReport::new(vec![("meta-1:7000".to_owned(), Err(gone()))], None);
    assert!(report_text(&silent).starts_with("NO MEMBER ANSWERS"));
    let blank = StatusResponse {
        id: 1,
        blank: true,
        ..StatusResponse::default()
    };
    let table = report_text(&ClusterReport::new(
        vec![("meta-1:7000".to_owned(), Ok(blank))],
        None,
    ));
    assert!(table.starts_with("NO GROUP YET"), "{table}");
    assert!(table.contains("member 1 has no state"), "{table}");
}

#[test]
fn the_report_names_differing_clocks() {
    let of = |id, clock| StatusResponse {
        clock: Some(clock),
        ..status(id, Some(2))
    };
    let table = |clocks: [u64; 3]| {
        let reported = (1..)
            .zip(clocks)
            .map(|(id, clock)| (format!("meta-{id}"), Ok(of(id, clock))));
        report_text(&ClusterReport::new(reported.collect(), Some(Nodes::new())))
    };
    let named = "clocks differ: that of member 3 is 40m00s ahead of that of member 1.";
    assert!(table([1_000, 2_000, 2_401_000]).contains(named));
    assert!(!table([1_000, 2_000, 3_000]).contains("clocks differ"));
}

#[test]
fn the_space_of_mirrors_is_shown_or_explained() {
    let report = |mirrors| {
        let reported = vec![("meta-1".to_owned(), Ok(status(1, Some(1))))];
        let view = ClusterReport::new(reported, Some(nodes()));
        ClusterReport { mirrors, ..view }
    };
    let mirror = roadstead_commands::MirrorSpaceStatus {
        mirror: "docker.io".to_owned(),
        upstream: "https://registry-1.docker.io".to_owned(),
        images: 12,
        bytes: 1_234_567_890,
        limit: None,
        traffic: roadstead_commands::MirrorTraffic::default(),
        unmanaged: Vec::new(),
        evicted_images: 0,
        evicted_bytes: 0,
    };
    let shown = report(Ok(vec![mirror]));
    let row = "docker.io  https://registry-1.docker.io      12  1.2 GB   none";
    assert!(report_text(&shown).contains(row), "{}", report_text(&shown));
    let shown: Value = serde_json::from_str(&json(&shown)).unwrap();
    assert_eq!(shown["mirrors"][0]["images"], 12);
    let unknown = report(Err("no answer".to_owned()));
    let problem = "the space of the mirrors is unknown: no answer";
    assert!(report_text(&unknown).contains(problem));
}

#[test]
fn a_change_of_the_secret_shows_when_the_previous_one_can_be_removed() {
    let secret = |id: &str, has_previous, callers: &[&str]| SecretStatus {
        id: id.to_owned(),
        has_previous,
        previous_callers: callers.iter().map(|ip| (*ip).to_owned()).collect(),
    };
    let lines = |secrets: [Option<SecretStatus>; 3], up_seconds| {
        let answers = (1..).zip(secrets).map(|(id, secret)| {
            let answer = secret.map(|secret| StatusResponse {
                secret: Some(secret),
                up_seconds,
                ..status(id, Some(1))
            });
            (id.to_string(), answer.ok_or_else(gone))
        });
        secret_change::lines(&ClusterReport::new(answers.collect(), Some(nodes())))
    };
    let (new, both) = (
        Some(secret("new", false, &[])),
        Some(secret("new", true, &[])),
    );
    assert!(lines([new.clone(), new.clone(), new.clone()], 10).is_empty());
    assert_eq!(
        lines([both.clone(), both, new], 10),
        ["all running processes have the new cluster.secret: remove cluster.previoussecret"]
    );
    let called = Some(secret("new", true, &["10.0.0.7"]));
    assert_eq!(
        lines([called, Some(secret("old", false, &[])), None], 9),
        [
            "cluster.secret is being changed; keep cluster.previoussecret:",
            "  member 1 started less than 10 s ago, and may not know all processes yet",
            "  member 2 has another cluster.secret",
            "  member 3 does not answer",
            "  a process at 10.0.0.7 has only the previous secret",
        ]
    );
}

#[test]
fn a_node_that_hears_no_leader_has_no_lease_although_the_leader_renews_it() {
    for (is_cut_off, keeps_lacking_lease, state) in [
        (true, false, "no lease"),
        (false, true, "no lease"),
        (false, false, "serving"),
    ] {
        let announcement = serde_json::json!({
            "address": "node-a.example.com:5000",
            "lacks_lease": true,
            "is_cut_off": is_cut_off,
            "keeps_lacking_lease": keeps_lacking_lease,
        });
        let mut leader = status(1, Some(1));
        leader.reports.push(announcement.to_string().into_bytes());

        let report = ClusterReport::new(vec![("meta-1".to_owned(), Ok(leader))], Some(nodes()));
        assert_eq!(report.state.nodes[0].state(), state);
    }
}
