//! Lists from several sources, with and without a quorum.

use tokio::time::advance;

use super::*;

const OPEN: Option<ExpectedStatus> = Some(ExpectedStatus::Ok);
const LOGIN: Option<ExpectedStatus> = Some(ExpectedStatus::Unauthorized);

fn list(host: &str, last_join: u64, expect: Option<ExpectedStatus>) -> NodeList {
    NodeList {
        nodes: vec![NodeInfo::at(host, 1)],
        last_join,
        expect,
        ..NodeList::default()
    }
}

fn hosts(known: &KnownNodes) -> Vec<String> {
    known.nodes().into_iter().map(|node| node.host).collect()
}

#[tokio::test(start_paused = true)]
async fn an_old_list_replaces_neither_a_newer_one_nor_the_demand_for_a_login() {
    let mut known = KnownNodes::default();
    assert!(known.consequence().starts_with("no node"));
    known.fallback = vec![NodeInfo::at("a", 1)];
    assert_eq!(known.nodes()[0].expect, None);
    known.suggest(list("b", 2, OPEN), "a test");
    assert_eq!(known.nodes()[1].expect, OPEN);
    known.suggest(list("older", 1, LOGIN), "a test");
    assert_eq!(hosts(&known), ["b", "a"]);
    known.suggest(list("c", 3, OPEN), "a test");
    known.suggest(NodeList::default(), "a blank member");
    assert_eq!(hosts(&known), ["c", "a"]);
    assert!(known.nodes().iter().all(|node| node.expect == LOGIN));

    known.confirm(list("d", 2, OPEN));
    known.suggest(list("late", 4, LOGIN), "a test");
    assert_eq!(hosts(&known), ["d", "a"]);
    assert_eq!(known.nodes()[0].expect, OPEN);
}

#[tokio::test(start_paused = true)]
async fn nodes_without_a_lease_serve_reads_until_they_had_time_to_join() {
    let mut known = KnownNodes::default();
    known.confirm(list("a", 1, OPEN));
    advance(JOINS_WITHIN * 2).await;
    known.add_announced(["a", "b"].into_iter().map(|host| NodeInfo::at(host, 1)));
    known.fallback = vec![NodeInfo::at("b", 1), NodeInfo::at("c", 1)];
    assert_eq!(known.to_save().unwrap().nodes.len(), 2);
    for _ in 0..=JOINS_WITHIN.as_secs() {
        known.confirm(list("a", 1, OPEN));
        let nodes = known.nodes();
        let writes: Vec<_> = nodes.iter().map(|node| node.takes_writes).collect();
        assert_eq!(writes, [true, false, false]);
        advance(Duration::from_secs(1)).await;
    }
    known.confirm(list("a", 1, OPEN));
    assert_eq!(hosts(&known), ["a"]);
}

#[tokio::test(start_paused = true)]
async fn a_protected_node_closes_the_cluster_until_it_is_open_or_a_quorum_decides() {
    let closed = || {
        let mut known = KnownNodes::default();
        known.record_auth("b:1", true);
        known.suggest(list("a", 1, OPEN), "a test");
        assert_eq!(hosts(&known), ["a", "b"]);
        known
    };
    let expected = |known: &KnownNodes| known.nodes()[0].expect;
    let mut known = closed();
    known.record_auth("b:1", false);
    assert_eq!(expected(&known), OPEN);

    let mut known = closed();
    known.confirm(list("b", 2, LOGIN));
    known.record_auth("b:1", true);
    known.confirm(list("c", 3, OPEN));
    assert_eq!(expected(&known), OPEN, "auth was switched off");

    let mut known = closed();
    advance(JOINS_WITHIN * 2).await;
    for _ in 0..=JOINS_WITHIN.as_secs() {
        known.confirm(list("a", 1, OPEN));
        assert_eq!(expected(&known), LOGIN);
        advance(Duration::from_secs(1)).await;
    }
    known.confirm(list("a", 1, OPEN));
    assert_eq!(expected(&known), OPEN, "the node has not joined");
}

#[test]
fn saved_protected_nodes_are_frozen() {
    let frozen =
        br#"{"expect":null,"last_join":0,"members":["m:1"],"nodes":[],"protected":["b:1"]}"#;
    let (mut known, members) = (KnownNodes::default(), ["m:1".to_owned()]);
    known.record_auth("b:1", true);
    assert_eq!(known.to_save().unwrap().encode(&members), frozen);
    assert_eq!(NodeList::decode(frozen, &members), known.to_save());
}

#[test]
fn the_saved_list_is_frozen_and_belongs_to_its_members() {
    let frozen = br#"{"expect":401,"last_join":7,"members":["m:1","m:2"],"nodes":[{"address":"[::1]:1","draining":true}]}"#;
    let mut saved = list("::1", 7, LOGIN);
    saved.nodes[0].draining = true;
    let members = ["m:1", "m:2", "m:3"].map(str::to_owned);
    let mut expected: Value = serde_json::from_slice(frozen).unwrap();
    expected["proving"] = json!(["[::1]:1"]);
    assert_eq!(saved.encode(&members[..2]), expected.to_string().as_bytes());
    assert_eq!(NodeList::decode(frozen, &members[1..]), Some(saved));
    assert_eq!(NodeList::decode(frozen, &members[2..]), None);
    assert_eq!(NodeList::decode(&frozen[..50], &members), None);
}

#[test]
fn saved_demands_for_proofs_are_frozen() {
    let frozen = br#"{"cluster":"c","expect":null,"last_join":1,"members":["m:1"],"nodes":[{"address":"a:1","draining":false}],"proving":["a:1"]}"#;
    let members = ["m:1".to_owned()];
    let saved = NodeList::decode(frozen, &members).unwrap();
    let parsed = |bytes: &[u8]| serde_json::from_slice::<Value>(bytes).unwrap();
    assert_eq!(parsed(&saved.encode(&members)), parsed(frozen));
}
