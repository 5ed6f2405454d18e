//! Three machines that each run all roles in one process.

use roadstead_tests::wait_for;

use super::drill::{Cost, Drill};
use super::fleet::{DEADLINE, Fleet, METADATA_PORT, NODES};

/// The machine of the leading member.
fn leading(fleet: &Fleet) -> usize {
    wait_for("a machine leads", DEADLINE, || {
        let group = &fleet.status()?["group"];
        let members = group["members"].as_array()?;
        let leader = members.iter().find(|it| it["id"] == group["leader"])?;
        let entry = |n: &usize| format!("{}:{METADATA_PORT}", fleet.addr(*n).ip());
        (0..NODES).find(|n| leader["addr"] == entry(n))
    })
}

/// Clients use the first machine. The faults hit the leader, unless that is the first one.
#[test]
fn a_lost_machine_fails_no_request_at_the_others() {
    let mut fleet = Fleet::of_machines(1);
    if leading(&fleet) == 0 {
        fleet.nodes[0].restart();
        fleet.serves("the leader's restart");
        fleet.front_uses_all();
    }
    let mut drill = Drill::of(fleet, 11);
    for _ in 0..super::soak() {
        drill.fault("a machine killed", Cost::Latency, |drill| {
            let lost = leading(&drill.fleet).max(1);
            drill.fleet.nodes[lost].kill();
            drill.assert_progress("a machine was killed");
            drill.fleet.nodes[lost].start();
            drill.fleet.members_follow();
        });
        drill.fault("a machine paused", Cost::Latency, |drill| {
            let lost = leading(&drill.fleet).max(1);
            drill.fleet.nodes[lost].pause();
            drill.fleet.wait_for_leases(NODES - 1);
            drill.assert_progress("a machine was paused");
            drill.fleet.nodes[lost].resume();
            drill.fleet.members_follow();
        });
        drill.fault("a machine cut off", Cost::Latency, |drill| {
            let (nodes, lost) = (&drill.fleet.nodes, leading(&drill.fleet).max(1));
            let others = [0, NODES - lost].map(|n| &nodes[n].host);
            for other in others {
                nodes[lost].host.cut(other);
            }
            drill.fleet.wait_for_leases(NODES - 1);
            drill.assert_progress("a machine was cut off");
            for other in others {
                nodes[lost].host.heal(other);
            }
            drill.fleet.members_follow();
        });
    }
    drill.check();
}

#[test]
fn restarts_and_a_machine_that_reaches_no_member_fail_no_request_behind_a_balancer() {
    let mut drill = Drill::of(Fleet::of_machines(NODES), 12);
    for _ in 0..super::soak() {
        drill.fault("machines restarted", Cost::Latency, |drill| {
            for n in 0..NODES {
                drill.fleet.nodes[n].restart();
                drill.fleet.front_uses_all();
            }
        });
        drill.fault("a machine reaches no member", Cost::Latency, |drill| {
            let (nodes, lost) = (&drill.fleet.nodes, (leading(&drill.fleet) + 1) % NODES);
            let others = [1, 2].map(|step| &nodes[(lost + step) % NODES].host);
            for other in others {
                nodes[lost].host.block_calls(other, METADATA_PORT);
            }
            drill.fleet.wait_for_leases(NODES - 1);
            drill.assert_progress("a machine lost its lease");
            for other in others {
                nodes[lost].host.allow_calls(other, METADATA_PORT);
            }
            drill.fleet.wait_for_leases(NODES);
        });
    }
    drill.check();
}
