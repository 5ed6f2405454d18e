//! The coordinator: marks, condemns, marks again, and removes the reaped objects.

use std::time::Duration;

use roadstead_machine::{CollectCommand, CollectOutcome, CollectionRun, Timestamp};

use super::Flaw;
use super::requests::WINDOW;
use super::world::{Coordinator, DATA, LINK, Set, World, objects};

/// The machine's wait: a push window and a margin.
const WAIT: Duration = Duration::from_millis(WINDOW + 1);

impl World {
    /// Whether the coordinator in this node has a next step.
    pub(crate) fn has_work(&self, node: usize, flaw: Option<Flaw>, versions: u64) -> bool {
        let server = &self.nodes[node];
        let collection = self.collection();
        let is_led = |term| collection.is_led_in(term, self.machine().nodes());
        match server.coordinator {
            _ if !server.is_up => false,
            Coordinator::Off => {
                server.holds_lease && self.is_member(node) && !is_led(collection.term())
            }
            Coordinator::On { term, .. } if is_led(term) => match collection.run() {
                None => {
                    self.may_evict(flaw)
                        || (collection.version() < versions && self.mark(flaw) != 0)
                }
                Some(run) => {
                    !run.reaping().is_empty()
                        || self.may_evict(flaw)
                        || self.has_evicted(flaw)
                        || run
                            .reap_after()
                            .is_some_and(|ripe| ripe <= Timestamp(self.clock))
                }
            },
            _ => true,
        }
    }

    /// Objects that no tag and no manifest names. A manifest keeps its children even if it is untagged.
    fn mark(&self, flaw: Option<Flaw>) -> Set {
        if flaw == Some(Flaw::WholeTrees) {
            self.untagged()
        } else {
            self.unmarked()
        }
    }

    /// Evicted data: no link leads to it.
    fn evicted(&self, flaw: Option<Flaw>) -> Set {
        if flaw == Some(Flaw::EvictsLinked) {
            self.unmarked() & DATA
        } else {
            self.unlinked()
        }
    }

    /// Whether unlinked data can be condemned, also during a run that waits.
    fn may_evict(&self, flaw: Option<Flaw>) -> bool {
        let present = self.present();
        let is_known = self.evicted(flaw) & !present.condemned == 0;
        self.evictions > 0 && !is_known && present.reaping == 0
    }

    /// Whether condemned data can be reaped without a wait.
    fn has_evicted(&self, flaw: Option<Flaw>) -> bool {
        let run = self.collection().run();
        run.is_some_and(CollectionRun::is_acknowledged)
            && self.present().condemned & self.evicted(flaw) != 0
    }

    pub(crate) fn coordinate(&mut self, node: usize, flaw: Option<Flaw>) {
        let next = match self.nodes[node].coordinator {
            Coordinator::Off => {
                let epoch = self.nodes[node].epoch;
                match self.collect(CollectCommand::Begin { epoch }) {
                    CollectOutcome::Began { term } => Coordinator::On { term, gone: 0 },
                    _ => Coordinator::Off,
                }
            }
            Coordinator::On { term, gone } => self.go_about(term, gone, flaw),
            Coordinator::Doomed {
                term,
                version,
                objects,
                is_unlinked,
            } => self.reap(term, version, objects, is_unlinked),
            Coordinator::Opened {
                term,
                object,
                is_there,
                gone,
            } => {
                if is_there || flaw == Some(Flaw::UnfencedDeletes) {
                    self.remove(object);
                }
                let gone = if is_there { gone | object } else { gone };
                Coordinator::On { term, gone }
            }
        };
        self.nodes[node].coordinator = next;
    }

    fn is_led_in(&self, term: u64) -> bool {
        self.collection().is_led_in(term, self.machine().nodes())
    }

    /// The coordinator's next step, according to the machine.
    fn go_about(&mut self, term: u64, gone: Set, flaw: Option<Flaw>) -> Coordinator {
        if !self.is_led_in(term) {
            return Coordinator::Off;
        }
        let version = self.collection().version();
        if self.may_evict(flaw) {
            return self.condemn_unlinked(term, version, self.evicted(flaw));
        }
        let Some(_run) = self.collection().run() else {
            return self.condemn(term, version, WAIT);
        };
        let reaping = self.reaping();
        if reaping == 0 {
            if flaw != Some(Flaw::UnfencedLinks) {
                self.fenced |= self.over();
            }
            // If a lease ends between the two steps, the run was settled before: its node has vetoed the objects of its
            // requests.
            let is_unlinked = self.has_evicted(flaw);
            let objects = if is_unlinked {
                self.present().condemned & self.evicted(flaw)
            } else {
                self.doomed(flaw)
            };
            return Coordinator::Doomed {
                term,
                version,
                objects,
                is_unlinked,
            };
        }
        let left = reaping & !gone;
        if left == 0 {
            return self.release(term, version, reaping);
        }
        let object = left.isolate_lowest_one();
        if flaw == Some(Flaw::ReleasesEarly) {
            self.release(term, version, object);
        }
        if self.store & object == 0 {
            let gone = gone | object;
            return Coordinator::On { term, gone };
        }
        Coordinator::Opened {
            term,
            object,
            is_there: true,
            gone,
        }
    }

    /// Ends a run that waits; as a second step, begins one without a wait.
    pub(crate) fn collect_now(&mut self, node: usize) {
        let Coordinator::On { term, .. } = self.nodes[node].coordinator else {
            return;
        };
        if !self.is_led_in(term) || self.reaping() != 0 || self.untagged() == 0 {
            return;
        }
        let version = self.collection().version();
        self.nodes[node].coordinator = if self.collection().run().is_some() {
            self.finish(term, version)
        } else {
            self.immediate -= 1;
            self.condemn(term, version, Duration::ZERO)
        };
    }

    /// Whole trees are condemned, and reaped from the top.
    fn condemn(&mut self, term: u64, after: u64, wait: Duration) -> Coordinator {
        match self.collect(CollectCommand::Condemn {
            term,
            after,
            objects: objects(self.untagged()),
            wait,
        }) {
            CollectOutcome::Condemned { .. } => Coordinator::On { term, gone: 0 },
            _ => Coordinator::Off,
        }
    }

    fn condemn_unlinked(&mut self, term: u64, after: u64, found: Set) -> Coordinator {
        self.evictions -= 1;
        match self.collect(CollectCommand::CondemnUnlinked {
            term,
            after,
            objects: objects(found),
        }) {
            CollectOutcome::Condemned { .. } => Coordinator::On { term, gone: 0 },
            _ => Coordinator::Off,
        }
    }

    fn doomed(&self, flaw: Option<Flaw>) -> Set {
        let condemned = self.present().condemned;
        if flaw == Some(Flaw::NoSecondMark) {
            return condemned;
        }
        let doomed = condemned & self.mark(flaw);
        // A link that stays needs its data.
        if self.store & LINK != 0 && doomed & LINK == 0 {
            doomed & !DATA
        } else {
            doomed
        }
    }

    fn reap(&mut self, term: u64, version: u64, doomed: Set, is_unlinked: bool) -> Coordinator {
        if doomed == 0 {
            return self.finish(term, version);
        }
        let objects = objects(doomed);
        let reap = if is_unlinked {
            CollectCommand::ReapUnlinked {
                term,
                version,
                objects,
            }
        } else {
            CollectCommand::Reap {
                term,
                version,
                objects,
            }
        };
        match self.collect(reap) {
            CollectOutcome::Reaping { .. } => Coordinator::On { term, gone: 0 },
            _ => Coordinator::Off,
        }
    }

    /// A removed object can be pushed again before the run ends.
    fn release(&mut self, term: u64, version: u64, gone: Set) -> Coordinator {
        match self.collect(CollectCommand::Removed {
            term,
            version,
            objects: objects(gone),
        }) {
            CollectOutcome::Removed => Coordinator::On { term, gone: 0 },
            _ => Coordinator::Off,
        }
    }

    fn finish(&mut self, term: u64, version: u64) -> Coordinator {
        match self.collect(CollectCommand::Finish { term, version }) {
            CollectOutcome::Finished => Coordinator::On { term, gone: 0 },
            _ => Coordinator::Off,
        }
    }
}
