//! Metadata members and Redis: losing one costs latency, losing the quorum costs pushes.

use std::time::Duration;

use roadstead_tests::{wait_for, wait_until};
use tokio::time::Instant;

use super::drill::{Cost, Drill};
use super::fleet::{DEADLINE, EntryPoint, Fleet, MEMBERS, METADATA_PORT, NODES, Store};
use super::record::Kind;

/// Longer than the leader waits for a silent node.
const AWAY: Duration = Duration::from_secs(15);

/// Clients wait as long as nodes do: a deletion waits for a proposal, then half a minute for silent nodes.
const FRONT: EntryPoint = EntryPoint::Nginx(60);

#[test]
fn a_lost_member_costs_latency() {
    let mut drill = Drill::start(Store::Filesystem, FRONT, 1);
    for _ in 0..super::soak() {
        let lost = drill.fleet.follower();
        drill.fault("a follower killed", Cost::Latency, |drill| {
            drill.fleet.member(lost).kill();
            drill.assert_progress("a follower was killed");
            drill.fleet.member(lost).start();
        });
        leader_killed(&mut drill);
        let lost = drill.fleet.leader(None);
        drill.fault("the leader paused", Cost::Latency, |drill| {
            drill.fleet.member(lost).pause();
            drill.fleet.leader(Some(lost));
            drill.assert_progress("the leader was paused");
            drill.fleet.member(lost).resume();
        });
        let lost = drill.fleet.leader(None);
        drill.fault(
            "the leader cut off from the others",
            Cost::Latency,
            |drill| {
                let other = |id: &&u64| **id != lost;
                for id in MEMBERS.iter().filter(other) {
                    let members = &drill.fleet.members;
                    members[&lost].host.cut(&members[id].host);
                }
                drill.assert_progress("the leader was cut off from the others");
                for id in MEMBERS.iter().filter(other) {
                    let members = &drill.fleet.members;
                    members[&lost].host.heal(&members[id].host);
                }
            },
        );
    }
    drill.check();
}

#[test]
fn members_that_cannot_be_called_cost_latency() {
    let mut fleet = Fleet::start(Store::Filesystem, FRONT);
    // Without load the member's log stays as long as the others', so it could win an election.
    let before = leader_and_term(&fleet);
    let misplaced = fleet.follower();
    listen_on_a_wrong_address(&mut fleet, misplaced);
    wait_until("the status names the member", DEADLINE, || {
        fleet.status().is_some_and(|status| {
            let mut members = status["group"]["members"].as_array().into_iter().flatten();
            members.any(|member| member["id"] == misplaced && member["unreachable"].is_string())
        })
    });
    let mut drill = Drill::of(fleet, 9);
    drill.fault("a follower returns", Cost::Latency, |drill| {
        drill.fleet.member(misplaced).variables.clear();
        drill.fleet.member(misplaced).restart();
        wait_until("the follower knows the leader", DEADLINE, || {
            drill.fleet.status().is_some_and(|status| {
                let mut asked = status["asked"].as_array().into_iter().flatten();
                asked.all(|member| member["leader"].is_u64())
            })
        });
    });
    assert_eq!(leader_and_term(&drill.fleet), before);
    let (former, _) = before;
    drill.fault("the leader hidden from the nodes", Cost::Latency, |drill| {
        let fleet = &drill.fleet;
        let leader = &fleet.members[&former].host;
        for node in &fleet.nodes {
            node.host.block_calls(leader, METADATA_PORT);
        }
        fleet.leader(Some(former));
        drill.assert_progress("the leader was hidden from the nodes");
        for node in &fleet.nodes {
            node.host.allow_calls(leader, METADATA_PORT);
        }
    });
    assert!(drill.fleet.member(former).has_logged("but not this leader"));
    drill.check();
}

fn leader_and_term(fleet: &Fleet) -> (u64, u64) {
    wait_for("a member leads", DEADLINE, || {
        let group = &fleet.status()?["group"];
        Some((group["leader"].as_u64()?, group["term"].as_u64()?))
    })
}

/// Restarts a follower on an address that the others do not know. It must cause no election, and be reported.
pub(super) fn listen_on_a_wrong_address(fleet: &mut Fleet, id: u64) {
    let before = leader_and_term(fleet);
    let wrong = format!("127.0.0.1:{METADATA_PORT}");
    fleet.member(id).variables = vec![("REGISTRY_METADATA_ADDR".to_owned(), wrong)];
    fleet.member(id).restart();
    wait_until("the member reports its fault", DEADLINE, || {
        let status = fleet.status().expect("the group keeps its leader");
        let group = &status["group"];
        assert!(
            group["leader"] == before.0 && group["term"] == before.1,
            "{status}"
        );
        fleet
            .member(id)
            .has_logged("its calls do not reach this member")
    });
}

#[test]
fn a_lost_quorum_costs_pushes_and_a_lost_redis_costs_latency() {
    let mut drill = Drill::start(Store::Filesystem, FRONT, 2);
    for _ in 0..super::soak() {
        redis_killed(&mut drill);
        drill.fault("redis paused", Cost::Latency, |drill| {
            drill.fleet.redis.pause();
            drill.assert_progress("redis was paused");
            drill.fleet.redis.resume();
        });
        drill.fault("a node cut off from the members", Cost::Pushes, |drill| {
            for id in MEMBERS {
                let fleet = &drill.fleet;
                fleet.nodes[2].host.cut(&fleet.members[&id].host);
            }
            wait_until("the node's lease has expired", DEADLINE, || {
                drill.fleet.nodes[2].has_logged("refuses pushes")
            });
            drill.assert_progress("a node was cut off");
            for id in MEMBERS {
                let fleet = &drill.fleet;
                fleet.nodes[2].host.heal(&fleet.members[&id].host);
            }
        });
        quorum_killed(&mut drill);
        drill.fault("all members paused", Cost::Pushes, |drill| {
            let since = Instant::now();
            for id in MEMBERS {
                drill.fleet.member(id).pause();
            }
            drill.refuses_pushes(since);
            drill.wait_for_more(Kind::Pull, "all members were paused");
            for id in MEMBERS {
                drill.fleet.member(id).resume();
            }
        });
    }
    drill.check();
}

/// The address of the load balancer or gateway.
pub(super) fn leader_killed(drill: &mut Drill) {
    let lost = drill.fleet.leader(None);
    drill.fault("the leader killed", Cost::Latency, |drill| {
        drill.fleet.member(lost).kill();
        drill.assert_progress("the leader was killed");
        drill.fleet.member(lost).start();
    });
}

pub(super) fn redis_killed(drill: &mut Drill) {
    drill.fault("redis killed", Cost::Latency, |drill| {
        drill.fleet.redis.kill();
        drill.assert_progress("redis was killed");
        drill.fleet.redis.restart();
    });
}

/// The leader is isolated, and still considers itself the leader.
pub(super) fn quorum_killed(drill: &mut Drill) {
    let leader = drill.fleet.leader(None);
    let others: Vec<u64> = MEMBERS.into_iter().filter(|id| *id != leader).collect();
    drill.fleet.wait_for_leases(NODES);
    let gone = |drill: &mut Drill| {
        let log = drill.fleet.member(leader).process().log();
        log.matches("ending the lease").count()
    };
    let before = gone(drill);
    drill.fault("the quorum killed", Cost::Pushes, |drill| {
        let since = Instant::now();
        for id in &others {
            drill.fleet.member(*id).kill();
        }
        drill.refuses_pushes(since);
        drill.wait_for_more(Kind::Pull, "the quorum was killed");
        wait_until("leases would be over", DEADLINE, || since.elapsed() > AWAY);
        for id in &others {
            drill.fleet.member(*id).start();
        }
        drill.fleet.wait_for_leases(NODES);
        assert_eq!(
            gone(drill),
            before,
            "nodes must not expire while no node can renew its lease"
        );
    });
}
