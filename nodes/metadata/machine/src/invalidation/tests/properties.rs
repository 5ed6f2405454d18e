//! Two nodes that cache links, and removals in any order: a removed link is in no cache once all nodes know of it.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::super::*;
use super::{id, object};
use crate::test_log::{TestLog, node_id};

/// A step of the removing node (the first one), of a client, or of a node's cache.
#[derive(Debug, Clone)]
enum Step {
    /// The steps of one removal: it is logged, the store removes the link, the removal is settled.
    Invalidate(u8),
    Remove,
    Settle,
    Push(u8),
    /// A node starts to read a link from the store, and later caches the answer.
    Ask(usize, u8),
    Learn(usize),
    /// A node reads the invalidations, and later acknowledges them.
    Follow(usize),
    Acknowledge(usize),
    /// A node loses its lease, and joins again with an empty cache.
    Lose(usize),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let (node, link) = (0..2_usize, 0..2_u8);
    let step = prop_oneof![
        2 => link.clone().prop_map(Step::Invalidate),
        3 => Just(Step::Remove),
        3 => Just(Step::Settle),
        2 => link.clone().prop_map(Step::Push),
        3 => (node.clone(), link).prop_map(|(node, link)| Step::Ask(node, link)),
        3 => node.clone().prop_map(Step::Learn),
        4 => node.clone().prop_map(Step::Follow),
        3 => node.clone().prop_map(Step::Acknowledge),
        1 => node.prop_map(Step::Lose),
    ];
    proptest::collection::vec(step, 1..80)
}

/// The cache of a node, as in the registry server: a pending link is neither answered from it nor added to it. A
/// settled link is dropped, and so is a read of it that is in flight.
#[derive(Debug, Default)]
struct Follower {
    epoch: u64,
    known: u64,
    believed: BTreeSet<u8>,
    pending: BTreeSet<u8>,
    asking: Option<(u8, bool)>,
}

impl Follower {
    fn forget(&mut self, link: u8) {
        self.believed.remove(&link);
        if self.asking.is_some_and(|(asked, _)| asked == link) {
            self.asking = None;
        }
    }

    fn follow(&mut self, told: &InvalidationUpdate, link_of: impl Fn(&GcObject) -> u8) {
        for object in told.settled.as_ref().expect("few enough") {
            self.forget(link_of(object));
        }
        self.pending = told.pending.values().flatten().map(link_of).collect();
        for link in self.pending.clone() {
            self.forget(link);
        }
        self.known = told.version;
    }
}

struct Removal {
    link: u8,
    version: u64,
    is_removed: bool,
    /// A link that was pushed after its removal may be cached.
    is_pushed_again: bool,
    is_answered: bool,
}

struct World {
    log: TestLog,
    stored: BTreeSet<u8>,
    nodes: [Follower; 2],
    removals: Vec<Removal>,
}

impl World {
    fn new() -> Self {
        let nodes = [1, 2].map(|epoch| Follower {
            epoch,
            known: 2,
            ..Follower::default()
        });
        Self {
            log: TestLog::of_two(),
            stored: BTreeSet::from([0, 1]),
            nodes,
            removals: Vec::new(),
        }
    }

    fn step(&mut self, step: &Step) {
        match *step {
            Step::Invalidate(link) => {
                let n = u8::try_from(self.removals.len()).unwrap();
                let (epoch, objects) = (self.nodes[0].epoch, vec![object(link)]);
                let id = id(n);
                let command = InvalidationCommand::Invalidate { epoch, id, objects };
                let InvalidationOutcome::Invalidated { version } = self.log.propose(command) else {
                    panic!("it has its lease");
                };
                self.removals.push(Removal {
                    link,
                    version,
                    is_removed: false,
                    is_pushed_again: false,
                    is_answered: false,
                });
            }
            Step::Remove => {
                if let Some(next) = self.removals.iter_mut().find(|one| !one.is_removed) {
                    next.is_removed = true;
                    self.stored.remove(&next.link);
                }
            }
            Step::Settle => self.settle(),
            Step::Push(link) => {
                self.stored.insert(link);
                let same = self.removals.iter_mut().filter(|one| one.link == link);
                same.for_each(|one| one.is_pushed_again = true);
            }
            Step::Ask(node, link) => {
                self.nodes[node].asking = Some((link, self.stored.contains(&link)));
            }
            Step::Learn(node) => {
                let node = &mut self.nodes[node];
                if let Some((link, true)) = node.asking.take()
                    && !node.pending.contains(&link)
                {
                    node.believed.insert(link);
                }
            }
            Step::Follow(node) => {
                let node = &mut self.nodes[node];
                let told = self.log.update(Some(node.known));
                node.follow(&told, |found| u8::from(*found == object(1)));
            }
            Step::Acknowledge(node) => {
                let Follower { epoch, known, .. } = self.nodes[node];
                self.log.acknowledge_invalidation(epoch, known);
            }
            Step::Lose(node) => self.lose(node),
        }
    }

    /// Completes the next removal that the store has carried out. It is answered only if it was pending until now.
    fn settle(&mut self) {
        for n in 0..self.removals.len() {
            let one = &self.removals[n];
            if !one.is_removed || one.is_answered {
                continue;
            }
            let name = u8::try_from(n).unwrap();
            let is_pending = self.log.update(None).pending.contains_key(&id(name));
            if is_pending {
                assert!(self.log.settle(name));
                self.removals[n].is_answered = true;
                return;
            }
        }
    }

    fn lose(&mut self, node: usize) {
        let name = u8::try_from(node).unwrap() + 1;
        let epoch = self.nodes[node].epoch;
        self.log.leave(name, epoch);
        self.log.join(name);
        let nodes = self.log.machine.nodes();
        let epoch = nodes[&node_id(name)].epoch;
        self.log.announce(epoch, None);
        let told = self.log.update(None);
        let mut last_invalidated = Follower {
            epoch,
            ..Follower::default()
        };
        last_invalidated.follow(&told, |found| u8::from(*found == object(1)));
        self.nodes[node] = last_invalidated;
    }

    /// After its removal was answered and acknowledged, a link is in no cache.
    fn check(&self) {
        for one in &self.removals {
            let is_over = one.is_answered && self.log.update(None).is_acknowledged(one.version);
            if is_over && !one.is_pushed_again && !self.stored.contains(&one.link) {
                for node in &self.nodes {
                    assert!(!node.believed.contains(&one.link), "{node:?}");
                }
            }
        }
    }
}

proptest! {
    #[test]
    fn removed_links_are_in_no_cache_once_all_nodes_know(steps in steps()) {
        let mut world = World::new();
        for step in &steps {
            world.step(step);
            world.check();
        }
    }
}
