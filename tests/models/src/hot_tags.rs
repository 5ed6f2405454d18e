//! A node that answers a tag from memory, while other nodes change the tag.
//!
//! Time passes in ticks, and any number of them may pass between two steps of a process: that models pauses. Calls may
//! be lost. Nodes that read do not affect each other, so one is enough. `nodes/registry/cache/DESIGN.md` has the protocol.

mod reader;
mod writer;

use stateright::{Model, Property};

use reader::Reader;
pub use reader::ReaderStep;
use writer::Writer;
pub use writer::{Change, WriterStep};

/// In ticks. With two, one lease can end while a later one lasts.
const LEASE: u8 = 2;

/// A deliberate mistake in the protocol; the model must detect each one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flaw {
    /// The leader answers a writer before the reader has acknowledged.
    AwaitsNobody,
    /// A writer that cannot reach the leader responds at once.
    GivesUp,
    /// A read that was in flight during a drop is kept.
    NoReadGeneration,
    /// A tag's lease counts from the end of its read.
    LeaseFromAnswer,
    /// A repeated push that finds its own image tells no node.
    SkipsUnchanged,
    /// A tag is removed without an announcement before.
    RemovesUnannounced,
    /// A push that found no tag replaces one, and still counts it as new.
    OverwritesAsNew,
    /// A new leader knows nothing of the leases of its predecessor.
    ForgetsPredecessor,
}

/// Two concurrent changes of one tag.
#[derive(Debug, Clone, Copy)]
pub struct HotTags {
    pub flaw: Option<Flaw>,
    pub changes: [Change; 2],
    pub exists: bool,
    /// Crashes of writers and changes of the leader, together.
    pub faults: u8,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Tick,
    Elect,
    Reader(ReaderStep),
    Writer(usize, WriterStep),
}

/// The tag in the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Stored {
    /// Counts writes and removals.
    version: u8,
    exists: bool,
}

/// A leader's term, and its count of changes.
type Position = (u8, u8);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Leader {
    position: Position,
    /// The position of the last change of the tag.
    changed: Position,
    acknowledged: Position,
    /// Ticks for which the reader may trust tags.
    granted: u8,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct World {
    stored: Stored,
    /// No pull may get an older version: a client was told that it is replaced.
    promised: u8,
    leader: Leader,
    reader: Reader,
    writers: [Writer; 2],
    faults: u8,
}

impl World {
    fn tick(&mut self) {
        self.leader.granted = self.leader.granted.saturating_sub(1);
        self.reader.tick();
        self.writers.iter_mut().for_each(Writer::tick);
    }

    fn elect(&mut self, flaw: Option<Flaw>) -> Option<()> {
        self.faults = self.faults.checked_sub(1)?;
        let position = (self.leader.position.0 + 1, 1);
        let forgets = flaw == Some(Flaw::ForgetsPredecessor);
        self.leader = Leader {
            position,
            // The first answer of a leader drops all tags.
            changed: position,
            acknowledged: (0, 0),
            granted: if forgets { 0 } else { LEASE },
        };
        self.reader.lose_waiting_poll();
        Some(())
    }
}

impl Model for HotTags {
    type State = World;
    type Action = Action;

    fn init_states(&self) -> Vec<World> {
        let position = (1, 1);
        vec![World {
            stored: Stored {
                version: 0,
                exists: self.exists,
            },
            promised: 0,
            leader: Leader {
                position,
                changed: position,
                acknowledged: position,
                granted: 0,
            },
            reader: Reader::at(position),
            writers: self.changes.map(Writer::new),
            faults: self.faults,
        }]
    }

    fn actions(&self, _world: &World, actions: &mut Vec<Action>) {
        actions.extend([Action::Tick, Action::Elect]);
        actions.extend(ReaderStep::ALL.map(Action::Reader));
        for writer in 0..2 {
            actions.extend(WriterStep::ALL.map(|step| Action::Writer(writer, step)));
        }
    }

    fn next_state(&self, before: &World, action: Action) -> Option<World> {
        let mut world = *before;
        match action {
            Action::Tick => world.tick(),
            Action::Elect => world.elect(self.flaw)?,
            Action::Reader(step) => world.read(step, self.flaw)?,
            Action::Writer(writer, step) => world.write(writer, step, self.flaw)?,
        }
        Some(world).filter(|world| world != before)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("no pull gets a replaced tag", |_, world: &World| {
                let answer = world.reader.answer();
                answer.is_none_or(|version| version >= world.promised)
            }),
            Property::sometimes("a changed tag comes from memory", |_, world: &World| {
                world.writers.into_iter().all(Writer::is_over)
                    && world.reader.answer().is_some_and(|version| version > 0)
            }),
        ]
    }
}

#[cfg(test)]
mod tests;
