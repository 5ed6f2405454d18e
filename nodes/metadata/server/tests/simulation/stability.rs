//! The invariant that a healthy majority keeps its leader, whatever the other members do.

use std::time::Duration;

use tokio::time::Instant;

use super::member::Member;
use super::truth;
use super::world::World;
use crate::types::Vote;

/// Earlier faults have no effect after this time: slow writes, pre-votes, and nodes that search for the leader.
const SETTLES_WITHIN: Duration = Duration::from_secs(4);

pub(super) struct Stability {
    /// The highest vote so far. A member that comes back with it deposes every earlier leader.
    highest: Vote,
    healthy: Option<HealthyMajority>,
}

impl Default for Stability {
    fn default() -> Self {
        Self {
            highest: Vote::new(0, 0),
            healthy: None,
        }
    }
}

/// A leader, and the members that have been healthy without interruption, itself included.
struct HealthyMajority {
    leader: usize,
    members: Vec<usize>,
    since: Instant,
}

impl Stability {
    pub(super) fn check(&mut self, world: &World) {
        let before = self.highest;
        for vote in world.members.iter().filter_map(Member::vote) {
            if vote > self.highest {
                self.highest = vote;
            }
        }
        let healthy = self.healthy.take().or_else(|| self.begin(world));
        let Some(healthy) = healthy.and_then(|healthy| healthy.remaining(world)) else {
            return;
        };
        if self.highest == before {
            self.healthy = Some(healthy);
        } else if healthy.since.elapsed() > SETTLES_WITHIN {
            let after = self.highest;
            truth::violated(format_args!(
                "a healthy majority followed {before}, and a member has voted {after}"
            ));
        }
    }

    fn begin(&self, world: &World) -> Option<HealthyMajority> {
        let follows = |at: &usize| world.members[*at].vote() == Some(self.highest);
        let members: Vec<usize> = (0..world.members.len()).filter(follows).collect();
        let leader = *members.iter().find(|at| world.members[**at].leads())?;
        Some(HealthyMajority {
            leader,
            members,
            since: Instant::now(),
        })
    }
}

impl HealthyMajority {
    /// Without the members that have a fault now. `None` if the leader may lose its place.
    fn remaining(mut self, world: &World) -> Option<Self> {
        let leader = &world.members[self.leader].address;
        self.members.retain(|at| {
            let member = &world.members[*at];
            member.is_healthy() && world.net.can_call(leader, &member.address)
        });
        let nodes = world.nodes.iter();
        let served = nodes.filter(|node| node.renews() && world.net.can_call(node.name(), leader));
        let serves_most = served.count() > world.nodes.len() / 2;
        let is_majority = truth::look(|truth| {
            let (voters, members) = (&truth.group.voters, self.members.iter());
            let healthy = members.filter(|at| voters.contains(&world.members[**at].id));
            !truth.group.is_joint && healthy.count() > voters.len() / 2
        });
        let is_healthy = self.members.contains(&self.leader) && is_majority && serves_most;
        (is_healthy && world.net.is_calm() && world.operator.is_idle()).then_some(self)
    }
}
