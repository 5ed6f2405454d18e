//! The node that serves pulls: `cache/src/cache/leases.rs`, and its polls of `metadata/server/src/tag_relay.rs`.

use super::{Flaw, LEASE, Position, World};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReaderStep {
    /// Takes a read generation, and the store answers.
    Read,
    /// That answer reaches the cache.
    Keep,
    /// A confirmed leader receives a poll.
    Poll,
    Answer,
    Apply,
    /// The poll or its answer is lost.
    Lose,
}

impl ReaderStep {
    pub(super) const ALL: [Self; 6] = [
        Self::Read,
        Self::Keep,
        Self::Poll,
        Self::Answer,
        Self::Apply,
        Self::Lose,
    ];
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Leased {
    version: u8,
    left: u8,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Poll {
    /// Of the trust that its answer may give.
    left: u8,
    /// The leader's position, and whether the tag is to be dropped.
    answer: Option<(Position, bool)>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) struct Reader {
    entry: Option<Leased>,
    reading: Option<Leased>,
    known: Position,
    /// Ticks for which tags are trusted.
    trusts: u8,
    poll: Option<Poll>,
    /// A manifest of the repository is announced for a removal.
    is_announced: bool,
}

impl Reader {
    pub(super) fn at(known: Position) -> Self {
        Self {
            known,
            ..Self::default()
        }
    }

    /// What a pull gets from memory now.
    pub(super) fn answer(&self) -> Option<u8> {
        let entry = self.entry.filter(|_| self.trusts > 0 && !self.is_announced);
        entry.map(|entry| entry.version)
    }

    pub(super) fn tick(&mut self) {
        self.trusts = self.trusts.saturating_sub(1);
        for leased in self.entry.iter_mut().chain(&mut self.reading) {
            leased.left = leased.left.saturating_sub(1);
        }
        self.entry = self.entry.filter(|entry| entry.left > 0);
        if let Some(poll) = &mut self.poll {
            poll.left = poll.left.saturating_sub(1);
        }
    }

    /// The protocol of deletions, in one step.
    pub(super) fn announce(&mut self, is_announced: bool) {
        if std::mem::replace(&mut self.is_announced, is_announced) != is_announced {
            self.drop_tag(None);
        }
    }

    pub(super) fn lose_waiting_poll(&mut self) {
        self.poll = self.poll.filter(|poll| poll.answer.is_some());
    }

    fn drop_tag(&mut self, flaw: Option<Flaw>) {
        self.entry = None;
        self.reading = self
            .reading
            .filter(|_| flaw == Some(Flaw::NoReadGeneration));
    }
}

impl World {
    /// `None` if the step is not possible.
    pub(super) fn read(&mut self, step: ReaderStep, flaw: Option<Flaw>) -> Option<()> {
        let (reader, leader) = (&mut self.reader, &mut self.leader);
        match step {
            ReaderStep::Read => {
                let (version, left) = (self.stored.version, LEASE);
                reader.reading = self.stored.exists.then_some(Leased { version, left });
            }
            ReaderStep::Keep => {
                let mut read = reader.reading.take()?;
                if flaw == Some(Flaw::LeaseFromAnswer) {
                    read.left = LEASE;
                }
                reader.entry = Some(read).filter(|read| read.left > 0);
            }
            ReaderStep::Poll => {
                let (left, answer) = (LEASE, None);
                reader.poll = Some(Poll { left, answer });
                leader.acknowledged = leader.acknowledged.max(reader.known);
                leader.granted = LEASE;
            }
            ReaderStep::Answer => {
                let poll = reader.poll.as_mut().filter(|it| it.answer.is_none())?;
                poll.answer = Some((leader.position, leader.changed > reader.known));
            }
            ReaderStep::Apply => {
                let poll = reader.poll.take()?;
                let (position, has_changed) = poll.answer?;
                if has_changed || reader.trusts == 0 {
                    reader.drop_tag(flaw);
                }
                (reader.known, reader.trusts) = (position, poll.left);
            }
            ReaderStep::Lose => reader.poll = None,
        }
        Some(())
    }
}
