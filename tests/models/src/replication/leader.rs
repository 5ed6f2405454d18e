//! The steps of a site's leader.

use super::version::{Change, Decision, Policy, State, Target, Version, decide};
use super::world::{Changes, Link, Origin, Site, World};
use super::{Clients, Fault, Flaw, Replicating, Step};

/// Tells the leader of a client's change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct PendingChange {
    pub(super) link: Link,
    pub(super) time: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Record {
    pub(super) state: State<u8>,
    /// As in [`Link`].
    pub(super) shows: Changes,
    /// From a peer.
    pub(super) is_taken: bool,
}

impl Record {
    /// Stands for no record.
    pub(super) fn blank() -> Self {
        let state = State {
            target: Target::Lost,
            time: 0,
            change: Change::default(),
            version: Version::default(),
        };
        Self {
            state,
            shows: 0,
            is_taken: false,
        }
    }

    pub(super) fn link(&self) -> Link {
        let (image, shows) = (self.state.digest().copied(), self.shows);
        Link { image, shows }
    }
}

/// A decision that changes the link.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Write {
    record: Record,
    pub(super) has_link_moved: bool,
    is_sent: bool,
}

impl Site {
    pub(super) fn decide(&self, model: &Replicating, peer: &Record) -> Decision<u8> {
        let policy = Policy {
            follow_deletions: model.follows_deletions,
            immutable: model.clients == Clients::Immutable && !model.has(Flaw::IgnoresImmutable),
        };
        decide(Some(&self.record.state), &peer.state, policy)
    }

    fn is_fulfilled(&self) -> bool {
        let intended = self.intention.as_ref();
        intended.is_some_and(|it| it.link().image == self.link.image)
    }

    fn agrees(&self) -> bool {
        !self.is_fulfilled() && self.record.link().image == self.link.image
    }

    fn fulfil(&mut self) {
        if self.is_fulfilled() {
            self.record = self.intention.take().expect("an intention");
        }
    }

    fn save(&mut self, state: State<u8>, shows: Changes, is_taken: bool) {
        self.record = Record {
            state,
            shows,
            is_taken,
        };
        self.intention = None;
    }

    /// Updates the record after its link changed without a recorded push or deletion.
    fn reconcile(&mut self, model: &Replicating, now: u64) {
        self.fulfil();
        let (earlier, writer) = (&self.record.state, &self.writer);
        let state = match self.link.image {
            _ if self.agrees() => return,
            Some(image) if model.has(Flaw::TrustsOldLinks) => {
                State::found(image, writer, now, Some(earlier))
            }
            Some(image) => match self.origin {
                Origin::Unknown => State::suspect(image, writer, now, Some(earlier)),
                Origin::Backup => {
                    self.link.shows = 1;
                    State::restored(image, writer, now)
                }
                Origin::Seed(_) if model.has(Flaw::FileTimesDecide) => {
                    State::suspect(image, writer, now, None)
                }
                Origin::Seed(history) => State::seeded(image, writer, now, history),
            },
            None if model.has(Flaw::AbsenceIsDeletion) => {
                State::new(Target::Deleted, &self.writer, now, [earlier])
            }
            None => earlier.with(Target::Lost),
        };
        let is_taken = self.record.is_taken && self.link.image.is_none();
        self.save(state, self.link.shows, is_taken);
    }

    /// A link that differs from its record is not compared while changes are pending.
    fn waits_for_pending(&self, model: &Replicating) -> bool {
        !self.agrees() && !self.pending.is_empty() && !model.has(Flaw::SkipsPending)
    }

    fn record_pending(&mut self, model: &Replicating, now: u64) {
        self.recorded_pending = self.pending.len();
        let mut pending = self.pending.iter().copied();
        let explaining = pending.rfind(|change| change.link.image == self.link.image);
        self.fulfil();
        let is_copy = self.record.is_taken && self.agrees();
        let Some(change) =
            explaining.filter(|change| !is_copy || Some(change) == self.pending.last())
        else {
            self.reconcile(model, now);
            if self.record.is_taken && !model.has(Flaw::ForgetsOvertaken) {
                let pushed = self.pending.iter().filter_map(|change| change.link.image);
                let pushed = pushed.filter(|image| Some(*image) != self.link.image);
                self.losers |= pushed.fold(0, |all, image| all | 1 << image);
            }
            return;
        };
        let target = change.link.image.map_or(Target::Deleted, Target::Image);
        let earlier = &self.record.state;
        let is_recorded = earlier.time == change.time
            && !earlier.change.is_found
            && !model.has(Flaw::RepeatsPending);
        if earlier.target == target && (is_recorded || model.has(Flaw::ComparesDigests)) {
            return;
        }
        let earlier = (!model.has(Flaw::ClocksDecide)).then_some(earlier);
        let state = State::new(target, &self.writer, change.time, earlier);
        self.save(state, self.link.shows | change.link.shows, false);
    }

    /// Decides, keeps the loser, and saves the intention.
    fn apply(&mut self, model: &Replicating, now: u64) {
        let offer = self.offer.take().expect("an offer");
        self.reconcile(model, now);
        let state = match self.decide(model, &offer) {
            Decision::Win { .. } if model.has(Flaw::WinnerMerges) => {
                self.record.state = self.record.state.over(Some(&offer.state));
                return;
            }
            Decision::Keep | Decision::Win { .. } | Decision::Blocked => return,
            Decision::Record(state) => {
                self.link.shows |= offer.shows;
                return self.save(state, self.link.shows, true);
            }
            Decision::Take(state) | Decision::Delete(state) => state,
            Decision::Lose { winner, loser } => {
                if !model.has(Flaw::ForgetsLoser) {
                    self.losers |= 1 << loser;
                }
                winner
            }
        };
        let record = Record {
            state,
            shows: offer.shows,
            is_taken: true,
        };
        self.intention = (!model.has(Flaw::NoIntention)).then(|| record.clone());
        self.write = Some(Write {
            record,
            has_link_moved: false,
            is_sent: false,
        });
    }

    /// Returns whether an image was replaced.
    fn write_link(&mut self, model: &Replicating, write: &Write) -> bool {
        // Immutable tags are created under a lock where the store has no conditional writes.
        let is_conditional = model.has_conditional_writes || model.clients == Clients::Immutable;
        if write.has_link_moved && is_conditional {
            return false;
        }
        let replaces = self.link.image.is_some();
        self.set_link(write.record.link());
        replaces
    }

    /// The link, and then the record. Returns whether an image was replaced.
    fn go_on(&mut self, model: &Replicating, is_late: bool) -> bool {
        let slot = if is_late {
            &mut self.late_write
        } else {
            &mut self.write
        };
        let write = slot.take().expect("a write");
        if !write.is_sent {
            let replaces = self.write_link(model, &write);
            let slot = if is_late {
                &mut self.late_write
            } else {
                &mut self.write
            };
            *slot = Some(Write {
                is_sent: true,
                has_link_moved: true,
                ..write
            });
            return replaces;
        }
        if is_late && !model.has(Flaw::UnfencedRecords) {
            return false;
        }
        if is_late || self.link.image == write.record.link().image {
            (self.record, self.intention) = (write.record, None);
        }
        false
    }
}

impl World {
    pub(super) fn may_take(&self, model: &Replicating, site: usize, step: Step) -> bool {
        let here = &self.sites[site];
        let is_free = here.write.is_none();
        match step {
            Step::RecordPending => {
                is_free && here.recorded_pending == 0 && !here.pending.is_empty()
            }
            Step::RemovePending => here.recorded_pending > 0,
            Step::Compare => is_free && !here.agrees() && !here.waits_for_pending(model),
            Step::Fetch(peer) => {
                is_free
                    && here.offer.is_none()
                    && here.decide(model, &self.sites[peer].record) != Decision::Keep
            }
            Step::Decide => is_free && here.offer.is_some() && !here.waits_for_pending(model),
            Step::Write => here.write.is_some(),
            Step::WriteLate => here.late_write.is_some(),
        }
    }

    /// Takes the step if it is possible.
    pub(super) fn step(&mut self, model: &Replicating, site: usize, step: Step) {
        if !self.may_take(model, site, step) {
            return;
        }
        let now = self.now(site);
        match step {
            Step::RecordPending => {
                self.sites[site].record_pending(model, now);
                // Only a crash between the two has an effect.
                if model.fault != Some(Fault::Crash) {
                    self.step(model, site, Step::RemovePending);
                }
            }
            Step::RemovePending => {
                let here = &mut self.sites[site];
                here.pending
                    .drain(..std::mem::take(&mut here.recorded_pending));
            }
            Step::Compare => self.sites[site].reconcile(model, now),
            Step::Fetch(peer) => self.sites[site].offer = Some(self.sites[peer].record.clone()),
            Step::Decide => self.sites[site].apply(model, now),
            Step::Write | Step::WriteLate => {
                self.has_replaced_a_link |= self.sites[site].go_on(model, step == Step::WriteLate);
            }
        }
    }
}
