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
    }
}

fn hosts(known: &KnownNodes) -> Vec<String> {
    known.nodes().into_iter().map(|node| node.host).collect()
}

#[tokio::test(start_paused = true)]
async fn an_old_list_replaces_neither_a_newer_one_nor_the_demand_for_a_login() {
    let mut known = KnownNodes::default();
    assert!(known.consequence().starts_with("no node"));
    known.set_fallback(vec![NodeInfo::at("a", 1)]);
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
    known.set_fallback(vec![NodeInfo::at("b", 1), NodeInfo::at("c", 1)]);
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

#[test]
fn the_saved_list_is_frozen_and_belongs_to_its_members() {
    let frozen = br#"{"expect":401,"last_join":7,"members":["m:1","m:2"],"nodes":[{"address":"[::1]:1","draining":true}]}"#;
    let mut saved = list("::1", 7, LOGIN);
    saved.nodes[0].draining = true;
    let members = ["m:1", "m:2", "m:3"].map(str::to_owned);
    assert_eq!(saved.encode(&members[..2]), frozen);
    assert_eq!(NodeList::decode(frozen, &members[1..]), Some(saved));
    assert_eq!(NodeList::decode(frozen, &members[2..]), None);
    assert_eq!(NodeList::decode(&frozen[..50], &members), None);
}
