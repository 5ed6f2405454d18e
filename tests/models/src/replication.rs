//! One tag at sites that pull from each other, with the production versions and decisions.
//!
//! Clients push and delete at any site and at any time, and the first site's clock is far ahead. The leaders take the steps of
//! `nodes/registry/replication/src/writer/`, one request to the store at a time, with states of peers that may be outdated.
//! A client's link and its pending change are one step: a push that crashes between them is not acknowledged.

mod leader;
// Included, because a dependency would rebuild all models with each change of the registry.
#[path = "../../../nodes/registry/replication/src/version.rs"]
pub mod version;
mod world;

use stateright::{Model, Property};

pub use world::World;

/// A deliberate mistake in the protocol; the model must detect each one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flaw {
    /// A change does not include the version that it replaces, so only the clocks order it.
    ClocksDecide,
    /// A push of the digest that the record has is no change.
    ComparesDigests,
    /// The site that wins a conflict merges the versions.
    WinnerMerges,
    /// The site that loses a conflict does not keep its image.
    ForgetsLoser,
    /// Writes a link without saving its intention.
    NoIntention,
    /// Does not keep a push that its own write has overtaken.
    ForgetsOvertaken,
    /// A link that is gone without a pending change counts as deleted.
    AbsenceIsDeletion,
    /// Compares a link while its change is pending.
    SkipsPending,
    /// A pending change that is read again counts as new.
    RepeatsPending,
    /// A new leader keeps the former one's identity.
    SameWriter,
    /// A former leader can save records.
    UnfencedRecords,
    /// Decides as if no tag were immutable.
    IgnoresImmutable,
    /// A link from a backup or from a copy of a peer's storage counts as a push.
    TrustsOldLinks,
    /// Among links without records, the later file wins.
    FileTimesDecide,
}

/// What happens once, to any site.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// The leader ends between any two steps.
    Crash,
    /// Another node leads while the former leader goes on. The store refuses its records, but not its links.
    SecondLeader,
    /// The records are gone.
    LostRecords,
    /// The records are those of the start again, and the link stays.
    OldRecords,
    /// Link and records are those of the start again, at a time when the other sites have everything.
    OldStorage,
    /// The link is gone, at such a time.
    LostLink,
    /// The link is that of the start again, and the records stay; at such a time, after a push.
    OldLink,
    /// The same without records: the site begins as an earlier copy of a peer's images.
    Seeded,
    /// The same, and the other sites have no records either.
    SeededWithoutRecords,
}

/// What clients do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Clients {
    /// Push new images, and delete the tag.
    NewImages,
    /// The same; they also push the first image again, and the same image at several sites.
    Rollbacks,
    /// Create the tag, which is immutable.
    Immutable,
}

#[derive(Debug, Clone, Copy)]
pub struct Replicating {
    pub sites: usize,
    /// Pushes and deletions, of all clients together.
    pub changes: u8,
    pub clients: Clients,
    pub follows_deletions: bool,
    /// Whether the store refuses to replace a link that has moved.
    pub has_conditional_writes: bool,
    /// Without this, a change is recorded at once, and a copy is one step: that leaves room for more sites and changes.
    pub is_stepwise: bool,
    pub fault: Option<Fault>,
    pub flaw: Option<Flaw>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// A client's push of an image, or its deletion.
    Change(usize, Option<u8>),
    Leader(usize, Step),
    Fail(usize),
}

/// A step of a site's leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    RecordPending,
    RemovePending,
    Compare,
    /// Reads this peer's record.
    Fetch(usize),
    Decide,
    /// The next request of a write: the link, and then the record.
    Write,
    /// The same by the former leader.
    WriteLate,
}

pub const EQUAL: &str = "sites at rest are equal";
pub const KEPT: &str = "a push is current, restorable, or replaced by a client that had it";
pub const STAYS: &str = "a replaced image does not return";
pub const DELETED: &str = "only a client's deletion removes the tag";
pub const IMMUTABLE: &str = "an immutable tag is never replaced";
pub const RESTS: &str = "replication comes to rest";

impl Replicating {
    fn has(&self, flaw: Flaw) -> bool {
        self.flaw == Some(flaw)
    }

    /// Where records are missing or a former leader writes a link, a copy can look like a push. It may then win a conflict.
    fn knows_all_pushes(&self) -> bool {
        use Fault::{LostRecords, OldRecords, SecondLeader};
        !matches!(self.fault, Some(LostRecords | OldRecords | SecondLeader))
    }

    fn steps(&self) -> impl Iterator<Item = (usize, Step)> {
        use Step::{Compare, Decide, Fetch, RecordPending, RemovePending, Write, WriteLate};
        let sites = self.sites;
        (0..sites).flat_map(move |site| {
            let fetches = (0..sites).filter(move |peer| *peer != site);
            let fetches = fetches.flat_map(|peer| [Fetch(peer), Decide, Write, Write]);
            let own = [WriteLate, RecordPending, RemovePending, Compare];
            own.into_iter().chain(fetches).map(move |step| (site, step))
        })
    }

    /// Whether the leaders stop writing if they take turns.
    fn comes_to_rest(&self, world: &World) -> bool {
        const ROUNDS: usize = 8;
        let mut world = world.clone();
        (0..ROUNDS).any(|_| {
            for (site, step) in self.steps() {
                world.step(self, site, step);
            }
            world.is_at_rest(self)
        })
    }
}

impl Model for Replicating {
    type State = World;
    type Action = Action;

    fn init_states(&self) -> Vec<World> {
        vec![World::new(self)]
    }

    fn actions(&self, world: &World, actions: &mut Vec<Action>) {
        for (site, step) in self.steps() {
            if !actions.contains(&Action::Leader(site, step)) && world.may_take(self, site, step) {
                actions.push(Action::Leader(site, step));
            }
        }
        for site in 0..self.sites {
            let changes = world.possible_changes(self, site).into_iter();
            actions.extend(changes.map(|image| Action::Change(site, image)));
            if world.may_fail(self, site) {
                actions.push(Action::Fail(site));
            }
        }
    }

    fn next_state(&self, before: &World, action: Action) -> Option<World> {
        let mut world = before.clone();
        match action {
            Action::Change(site, image) => world.change(site, image),
            Action::Leader(site, step) => world.step(self, site, step),
            Action::Fail(site) => world.fail(self, site),
        }
        if !self.is_stepwise {
            let (Action::Change(site, _) | Action::Leader(site, _) | Action::Fail(site)) = action;
            for step in [
                Step::RecordPending,
                Step::Compare,
                Step::Decide,
                Step::Write,
                Step::Write,
            ] {
                world.step(self, site, step);
            }
        }
        Some(world)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(EQUAL, |model: &Self, world: &World| {
                !world.is_at_rest(model) || world.differs_only_by_rule(model)
            }),
            Property::always(KEPT, |model: &Self, world: &World| {
                !world.is_at_rest(model) || world.has_each_push()
            }),
            Property::always(STAYS, |model: &Self, world: &World| {
                !model.knows_all_pushes()
                    || !model.follows_deletions
                    || world.may_undo_a_deletion(model)
                    || !world.is_at_rest(model)
                    || world.shows_latest_changes()
            }),
            Property::always(DELETED, |model: &Self, world: &World| {
                !world.is_at_rest(model) || world.lacks_only_deleted_tags()
            }),
            Property::always(IMMUTABLE, |model: &Self, world: &World| {
                model.clients != Clients::Immutable || !world.has_replaced_a_link
            }),
            Property::always(RESTS, |model: &Self, world: &World| {
                !world.sites.iter().all(world::Site::is_idle) || model.comes_to_rest(world)
            }),
            Property::sometimes("a conflict is settled", |model: &Self, world: &World| {
                world.is_at_rest(model) && world.has_had_a_conflict(model)
            }),
        ]
    }
}

#[cfg(test)]
mod decisions;
#[cfg(test)]
mod tests;
