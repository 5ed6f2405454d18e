//! Chosen partitions, most of them one-way, and the leader after each.

use std::time::Duration;

use roadstead_metadata_client::{Metadata as _, RemoteMetadata};
use tokio::time::{Instant, sleep};

use super::member::{Member, elapsed};
use super::net::{Block, Process};
use super::node::{BUDGET, Node};
use super::world::World;
use super::{MUTANT, Mutant, STEP, chance, number, on_a_thread, truth, until};

/// Seeds of each scenario; with `ROADSTEAD_SIMULATIONS`, a hundredth of that number.
const SEEDS: u64 = 2;

/// Longer than a lease and every timeout that can end a term.
const LONG: Duration = Duration::from_secs(12);

/// A group with a leader. Without nodes all logs are equally long, so that every member can win an election.
struct Scene {
    world: World,
    size: usize,
    nodes: usize,
    /// Fails at once for even seeds, and by timeout for odd ones.
    block: Block,
}

/// Runs a scenario for each seed and size of the group, with this many nodes.
fn play(sizes: &[usize], nodes: usize, scenario: impl AsyncFn(&mut Scene) + Copy + Send + 'static) {
    let seeds = number("ROADSTEAD_SIMULATIONS").map_or(SEEDS, |all| SEEDS.max(all / 100));
    for (seed, &size) in (0..seeds).flat_map(|seed| sizes.iter().map(move |size| (seed, size))) {
        let violation = on_a_thread(seed, None, move || async move {
            truth::begin(false);
            let mut scene = Scene {
                world: World::quiet(size as u64).await,
                size,
                nodes,
                block: [Block::Refuse, Block::Drop][usize::from(seed % 2 == 1)],
            };
            scene.world.start_nodes(nodes);
            scene.settle().await;
            scenario(&mut scene).await;
            truth::look(|truth| truth.violation.clone())
        });
        assert_eq!(violation, None, "seed {seed}, {size} members");
    }
}

impl Scene {
    /// Waits for a leader and all leases, and then for a random moment between two renewals.
    async fn settle(&mut self) {
        let nodes = self.nodes;
        until(&mut self.world, |world| {
            let serves = world.leader().is_some() && world.nodes[..nodes].iter().all(Node::holds);
            (!serves).then(|| "no leader, or a node without a lease".to_owned())
        })
        .await;
        self.pass(chance::millis(3_000..4_500)).await;
    }

    /// Lets time pass, in which no node may lose its lease.
    async fn pass(&mut self, time: Duration) {
        let end = Instant::now() + time;
        while Instant::now() < end {
            sleep(STEP).await;
            self.world.check();
            let lost = self.world.nodes[..self.nodes].iter().find(|it| !it.holds());
            assert_eq!(lost.map(Node::name), None, "a node has lost its lease");
        }
    }

    /// Lets time pass, in which leader and term must stay.
    async fn stays(&mut self, time: Duration) {
        let before = self.leader();
        self.pass(time).await;
        assert_eq!(self.leader(), before);
        let terms = self.world.members.iter().filter_map(Member::term);
        assert_eq!(terms.max(), Some(before.1));
    }

    fn leader(&self) -> (usize, u64) {
        self.world.leader().expect("a leader")
    }

    fn follower(&self, nth: usize) -> usize {
        (self.leader().0 + nth) % self.size
    }

    fn address(&self, member: usize) -> Vec<String> {
        vec![self.world.members[member].address.clone()]
    }

    fn members(&self) -> Vec<String> {
        self.world.addresses()
    }

    fn node_names(&self) -> Vec<String> {
        let names = self.world.nodes.iter().map(|node| node.name().to_owned());
        names.collect()
    }

    fn block_calls(&self, from: &[String], to: usize) {
        self.world.net.block(from, &self.address(to), self.block);
    }

    /// As with a wrong listening address.
    fn block_all_calls(&self, to: usize) {
        self.block_calls(&[self.members(), self.node_names()].concat(), to);
    }

    /// Cuts the leader off from the other members. Returns whether a node can still read from it, before it resigns.
    async fn reads_from_cut_off_leader(&self) -> bool {
        let leader = self.address(self.leader().0);
        let reader = Process::new("reader:1");
        let connector = self.world.net.from(&reader);
        let remote = RemoteMetadata::over(connector, leader.clone(), BUDGET, elapsed()).unwrap();
        remote.open_sessions().await.expect("a read with a quorum");

        let mut others = self.members();
        others.retain(|member| !leader.contains(member));
        self.world.net.cut(&leader, &others);
        self.world.net.cut(&others, &leader);
        self.world.net.cut(&["reader:1".to_owned()], &others);
        remote.open_sessions().await.is_ok()
    }

    async fn disturb_with(&mut self, member: usize) {
        self.block_all_calls(member);
        self.stays(LONG).await;
        assert!(!self.world.members[member].is_ready());
        self.world.members[member].crash(false);
        self.world.start(member).await;
        assert!(!self.world.members[member].is_ready());
        self.stays(LONG / 2).await;
        for _flap in 0..4 {
            self.world.net.mend();
            self.stays(chance::millis(100..1_500)).await;
            self.world.net.cut(&self.members(), &self.address(member));
            self.world.net.cut(&self.address(member), &self.members());
            self.stays(chance::millis(500..3_000)).await;
        }
        self.world.net.mend();
        self.block_calls(&self.address(self.leader().0), member);
        self.stays(LONG / 2).await;
        self.world.net.mend();
        self.stays(LONG / 2).await;
        assert!(self.world.members[member].is_ready());
    }
}

#[test]
fn a_follower_that_cannot_be_called_flaps_or_returns_causes_no_election() {
    for nodes in [0, 1] {
        play(&[3, 5], nodes, async |scene| {
            scene.disturb_with(scene.follower(1)).await;
        });
    }
}

#[test]
fn a_member_that_skips_the_pre_vote_and_cannot_be_called_wins_no_election() {
    play(&[3], 0, async |scene| {
        let (before, follower) = (scene.leader(), scene.follower(1));
        scene.world.skip_pre_vote(follower);
        scene.block_all_calls(follower);
        scene.pass(LONG).await;
        assert!(scene.world.members[follower].term() > Some(before.1));
        assert_eq!(scene.leader(), before);
    });
}

#[test]
fn a_leader_that_nodes_cannot_reach_hands_over_before_leases_expire() {
    for nodes in [1, 3] {
        play(&[3, 5], nodes, async |scene| {
            for members_reach_it in [true, false] {
                let (former, _) = scene.leader();
                if members_reach_it {
                    scene.block_calls(&scene.node_names(), former);
                } else {
                    scene.block_all_calls(former);
                }
                scene.pass(LONG * 2 / 3).await;
                assert_ne!(scene.leader().0, former);
                scene.stays(LONG).await;
                scene.world.net.mend();
                scene.stays(LONG / 2).await;
            }
        });
    }
}

#[test]
fn a_leader_hands_over_to_nodes_that_have_not_joined_yet() {
    play(&[3], 0, async |scene| {
        let (former, _) = scene.leader();
        scene.block_all_calls(former);
        scene.nodes = 1;
        scene.world.start_nodes(1);
        scene.settle().await;
        assert_ne!(scene.leader().0, former);
    });
}

#[test]
fn a_single_node_at_fault_does_not_move_leadership() {
    for nodes in [2, 3] {
        play(&[3], nodes, async |scene| {
            // The last node may lose its lease.
            scene.nodes -= 1;
            let at_fault = &scene.node_names()[scene.nodes..=scene.nodes];
            scene.block_calls(at_fault, scene.leader().0);
            scene.stays(LONG * 2).await;
        });
    }
    play(&[3], 1, async |scene| {
        scene.nodes = 0;
        for _flap in 0..4 {
            let (node, members) = (scene.node_names(), scene.members());
            scene.world.net.block(&node, &members, scene.block);
            scene.stays(chance::millis(1_000..9_000)).await;
            scene.world.net.mend();
            scene.stays(LONG / 2).await;
        }
    });
}

/// Random histories seldom show a stale read: a cut-off leader resigns about when its successor is elected.
#[test]
fn a_leader_without_a_quorum_answers_no_read() {
    play(&[3, 5], 0, async |scene| {
        assert!(!scene.reads_from_cut_off_leader().await);
    });
}

#[test]
fn reads_without_a_quorum_are_detected() {
    play(&[3, 5], 0, async |scene| {
        MUTANT.set(Some(Mutant::ReadsUnconfirmed));
        assert!(scene.reads_from_cut_off_leader().await);
    });
}

#[test]
fn a_leader_that_gets_no_answers_resigns() {
    play(&[3, 5], 3, async |scene| {
        let (former, _) = scene.leader();
        // Its heartbeats still arrive.
        scene
            .world
            .net
            .cut(&scene.members(), &scene.address(former));
        scene.pass(LONG / 2).await;
        assert!(!scene.world.members[former].leads());
        scene.stays(LONG / 2).await;
        scene.world.net.mend();
        scene.stays(LONG / 2).await;
    });
}

#[test]
fn a_member_that_cannot_be_called_leads_only_if_no_other_can() {
    play(&[3, 5], 0, async |scene| {
        let (former, one_way) = (scene.leader().0, scene.follower(1));
        scene.block_calls(&scene.members(), one_way);
        scene.stays(LONG / 4).await;
        scene.world.members[former].crash(false);
        scene.pass(LONG / 2).await;
        assert_eq!(scene.leader().0 == one_way, scene.size == 3);
    });
}

#[test]
fn a_stopping_leader_hands_over_at_once_to_a_member_that_answers() {
    play(&[3], 0, async |scene| {
        let ((former, term), heir) = (scene.leader(), scene.follower(1));
        scene.block_all_calls(scene.follower(2));
        scene.stays(LONG / 4).await;
        scene.world.members[former].drain();
        scene.pass(Duration::from_millis(100)).await;
        assert_eq!(scene.leader(), (heir, term + 1));
    });
}
