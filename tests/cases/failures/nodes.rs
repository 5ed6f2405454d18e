//! Nodes behind a plain load balancer: only connections to a lost node break.

use super::drill::{Cost, Drill};
use super::fleet::{EntryPoint, Machine, NODES, Store};

/// Shorter than a lease: clients continue at other nodes while one is down.
const FRONT: EntryPoint = EntryPoint::Nginx(3);

#[test]
fn a_lost_node_costs_its_connections() {
    let mut drill = Drill::start(Store::Filesystem, FRONT, 3);
    for _ in 0..super::soak() {
        node_killed(&mut drill, Cost::Connections);
        node_paused(&mut drill, Cost::All);
        drill.fault("a node restarted", Cost::Connections, |drill| {
            drill.fleet.nodes[2].restart();
        });
        drill.fault("everything killed", Cost::All, everything_killed);
    }
    drill.check();
}

pub(super) fn node_killed(drill: &mut Drill, cost: Cost) {
    drill.fault("a node killed", cost, |drill| {
        drill.fleet.nodes[0].kill();
        drill.assert_progress("a node was killed");
        drill.fleet.nodes[0].start();
    });
}

pub(super) fn node_paused(drill: &mut Drill, cost: Cost) {
    drill.fault("a node paused for longer than its lease", cost, |drill| {
        drill.fleet.wait_for_leases(NODES);
        drill.fleet.nodes[1].pause();
        drill.fleet.wait_for_leases(NODES - 1);
        drill.assert_progress("a node was paused");
        drill.fleet.nodes[1].resume();
    });
}

/// Kills all processes at once, and restarts them.
pub(super) fn everything_killed(drill: &mut Drill) {
    let fleet = &mut drill.fleet;
    for node in &mut fleet.nodes {
        node.kill();
    }
    for member in fleet.members.values_mut() {
        member.kill();
    }
    fleet.redis.kill();
    if let Some(seaweed) = &mut fleet.seaweed {
        seaweed.process().kill();
        seaweed.restart();
    }
    fleet.redis.restart();
    fleet.machines().for_each(Machine::launch);
    fleet.machines().for_each(Machine::listens);
}
