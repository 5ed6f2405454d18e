//! Metadata members and Redis: losing one costs latency, losing the quorum costs pushes.

use std::time::Duration;

use roadstead_tests::wait_until;
use tokio::time::Instant;

use super::drill::{Cost, Drill};
use super::fleet::{DEADLINE, EntryPoint, MEMBERS, NODES, Store};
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
