//! A request that changes the tag: `content/src/tags/writer.rs` and `metadata/client/src/tag_relay.rs`.

use super::{Flaw, LEASE, Position, Stored, World};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Change {
    Push,
    Remove,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriterStep {
    Advance,
    /// Responds without an answer of the leader.
    WaitOut,
    /// A push ends after its write, and its client repeats it.
    Crash,
}

impl WriterStep {
    pub(super) const ALL: [Self; 3] = [Self::Advance, Self::WaitOut, Self::Crash];
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Phase {
    /// With the version that an earlier attempt wrote.
    Begin(Option<u8>),
    Write(Stored),
    Relay,
    Await(Position),
    Over,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Writer {
    change: Change,
    phase: Phase,
    /// The version that its response promises.
    version: u8,
    /// Ticks until the leases from before its write are over.
    waits: u8,
}

impl Writer {
    pub(super) fn new(change: Change) -> Self {
        Self {
            change,
            phase: Phase::Begin(None),
            version: 0,
            waits: 0,
        }
    }

    pub(super) fn tick(&mut self) {
        self.waits = self.waits.saturating_sub(1);
    }

    pub(super) fn is_over(self) -> bool {
        self.phase == Phase::Over
    }
}

impl World {
    /// `None` if the step is not possible.
    pub(super) fn write(&mut self, at: usize, step: WriterStep, flaw: Option<Flaw>) -> Option<()> {
        let mut writer = self.writers[at];
        let is_relaying = matches!(writer.phase, Phase::Relay | Phase::Await(_));
        let may_respond = writer.waits == 0 || flaw == Some(Flaw::GivesUp);
        writer.phase = match (step, writer.change) {
            (WriterStep::Advance, _) => self.advance(&mut writer, flaw)?,
            (WriterStep::WaitOut, Change::Push) if is_relaying && may_respond => {
                self.respond(writer)
            }
            (WriterStep::Crash, Change::Push) if is_relaying => {
                self.faults = self.faults.checked_sub(1)?;
                Phase::Begin(Some(writer.version))
            }
            _ => return None,
        };
        if !matches!(writer.phase, Phase::Relay | Phase::Await(_)) {
            // Nothing reads them any more: fewer states.
            (writer.version, writer.waits) = (0, 0);
        }
        self.writers[at] = writer;
        Some(())
    }

    fn advance(&mut self, writer: &mut Writer, flaw: Option<Flaw>) -> Option<Phase> {
        Some(match writer.phase {
            Phase::Begin(Some(written))
                if written == self.stored.version && flaw == Some(Flaw::SkipsUnchanged) =>
            {
                writer.version = written;
                self.respond(*writer)
            }
            Phase::Begin(_) => {
                if writer.change == Change::Remove && flaw != Some(Flaw::RemovesUnannounced) {
                    self.reader.announce(true);
                }
                Phase::Write(self.stored)
            }
            Phase::Write(seen) => {
                self.store(writer, seen, flaw);
                // No reader has a new tag, or one whose removal is announced.
                if writer.change == Change::Remove || !seen.exists {
                    self.respond(*writer)
                } else {
                    Phase::Relay
                }
            }
            Phase::Relay => {
                self.leader.position.1 += 1;
                self.leader.changed = self.leader.position;
                Phase::Await(self.leader.position)
            }
            Phase::Await(position) if position.0 != self.leader.position.0 => Phase::Relay,
            Phase::Await(position) => {
                let is_done = self.has_reached(position) || flaw == Some(Flaw::AwaitsNobody);
                is_done.then(|| self.respond(*writer))?
            }
            Phase::Over => return None,
        })
    }

    /// The store changes only the version that was seen, or creates the tag. A request that comes too late counts as the
    /// earlier one: it promises only that what it saw is gone.
    fn store(&mut self, writer: &mut Writer, seen: Stored, flaw: Option<Flaw>) {
        let exists = writer.change != Change::Remove;
        let creates = !self.stored.exists || (!seen.exists && flaw == Some(Flaw::OverwritesAsNew));
        writer.waits = LEASE;
        writer.version = seen.version + 1;
        if self.stored == seen || (exists && creates) {
            let version = self.stored.version + 1;
            (self.stored, writer.version) = (Stored { version, exists }, version);
        }
    }

    fn has_reached(&self, position: Position) -> bool {
        self.leader.acknowledged >= position || self.leader.granted == 0
    }

    fn respond(&mut self, writer: Writer) -> Phase {
        self.promised = self.promised.max(writer.version);
        if writer.change == Change::Remove {
            self.reader.announce(false);
        }
        Phase::Over
    }
}
