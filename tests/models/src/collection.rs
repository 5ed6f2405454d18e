//! Garbage collection with concurrent pushes: nodes, the coordinator and its predecessor, clients, the store and
//! caches.
//!
//! The log is the production machine; the other parts are small models. Each step is one visible action, and any other
//! steps may happen between two steps of a process: that models pauses of any length. Acknowledgements can be lost or
//! reordered. A node that crashes loses its memory; one whose lease ends continues its requests. The store holds an
//! index that names a manifest that names a layer, which consists of a link and data.

mod agreed;
mod coordinating;
mod objects;
mod requests;
mod world;

use stateright::{Model, Property};

use roadstead_machine::{CollectionRun, Timestamp};
pub use world::World;
use world::{Ack, Client, Coordinator, DATA, INDEX, Kind, LAYER, MANIFEST, children};

/// A deliberate mistake in the protocol; the model must detect each one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flaw {
    /// A request whose lease was interrupted only checks that all objects exist, and does not start again.
    OnlyVerifies,
    /// A request is answered without a second check.
    NoSecondCheck,
    /// Acknowledgements veto nothing for requests in flight.
    NoVetoes,
    /// A delayed deletion removes the newer directory at the same path.
    UnfencedDeletes,
    /// A deposed leader renews the lease of a node.
    DeposedLeaderRenews,
    /// A node without a lease can write links and tags.
    UnfencedLinks,
    /// All untagged objects are reaped at once, not only those that no manifest names.
    WholeTrees,
    /// Condemned objects are reaped without a second mark.
    NoSecondMark,
    /// Condemned objects stay in the cache of a node.
    KeepsCaches,
    /// A request for an object that is being reaped is refused without asking the log.
    RefusesUnasked,
    /// An object that is being reaped can be pushed again before it is gone.
    ReleasesEarly,
    /// A node caches what an abandoned request read, though the request had not rescued it.
    LearnsLate,
    /// A node without a lease tells a client that an object exists, so that the client does not push it.
    PromisesWithoutLease,
    /// Data goes without a wait although a link leads to it.
    EvictsLinked,
    /// In a run without a wait, a node does not veto the layers that it has confirmed.
    ForgetsLookups,
    /// Retention removes a tag before it lists it.
    ListsLate,
    /// A restoration writes the manifest that it read earlier, without asking whether the store still has it.
    RestoresFromMemory,
}

/// The initial state, and limits for faults.
#[derive(Debug, Clone)]
pub struct Collecting {
    pub start: Start,
    pub flaw: Option<Flaw>,
    pub nodes: usize,
    /// Leases that end, nodes that crash, messages that are lost, and clients that disconnect, at most.
    pub lapses: u8,
    pub crashes: u8,
    pub losses: u8,
    pub departures: u8,
    /// Versions of the condemned set at most, apart from evictions.
    pub versions: u64,
    /// Condemnations of unlinked data at most.
    pub evictions: u8,
    /// Runs without a wait at most. Each replaces a run that waits.
    pub immediate: u8,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Start {
    /// An unused layer. A client asks for it, and pushes a manifest that names it.
    Layer,
    /// An untagged index. A client tags it.
    Index,
    /// As `Index`, with a tag on the manifest that the client moves to the index.
    Moved,
    /// A tagged index. The tag is deleted, and a client pushes the manifest.
    Deleted,
    /// The data of a layer whose link was evicted. A client pushes the layer and a manifest that names it.
    Evicted,
    /// A tagged index. Retention removes the tag, and an operator restores it, in time or too late.
    Restored,
}

#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    Start {
        client: usize,
        node: usize,
    },
    Advance(usize),
    Follow(usize),
    Acknowledge(usize),
    Deliver(Message),
    Lose(Message),
    Coordinate(usize),
    CollectNow(usize),
    Lapse(usize),
    Crash(usize),
    Depart(usize),
    Join(usize),
    Tick,
    /// The time for restoring a removed tag ends.
    EndUndo,
}

/// An acknowledgement in flight.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Message(Ack);

impl Action {
    fn is_fault(&self) -> bool {
        matches!(
            self,
            Self::Lose(_) | Self::Lapse(_) | Self::Crash(_) | Self::Depart(_) | Self::CollectNow(_)
        )
    }
}

impl Collecting {
    fn begin(&self) -> World {
        let whole = INDEX | MANIFEST | LAYER;
        let push = |what| Kind::Put { what, tagged: true };
        let (store, tag, scripts) = match self.start {
            Start::Layer => (LAYER, None, vec![vec![Kind::Head, push(MANIFEST)]]),
            Start::Evicted => (DATA, None, vec![vec![Kind::Head, push(MANIFEST)]]),
            Start::Index => (whole, None, vec![vec![push(INDEX)]]),
            Start::Moved => (whole, Some(MANIFEST), vec![vec![push(INDEX)]]),
            Start::Restored => {
                let mut script = vec![Kind::List, Kind::Untag, Kind::Restore];
                if self.flaw == Some(Flaw::ListsLate) {
                    script.swap(0, 1);
                }
                (whole, Some(INDEX), vec![script])
            }
            Start::Deleted => (
                whole,
                Some(INDEX),
                vec![vec![Kind::Untag], vec![Kind::Head, push(MANIFEST)]],
            ),
        };
        let mut world = World::new(self.nodes, store, tag);
        world.lapses = self.lapses;
        world.crashes = self.crashes;
        world.losses = self.losses;
        world.departures = self.departures;
        world.immediate = self.immediate;
        world.has_immediate = self.immediate > 0;
        world.evictions = self.evictions;
        let client = |todo| Client {
            todo,
            ..Client::default()
        };
        world.clients = scripts.into_iter().map(client).collect();
        world
    }

    fn of_clients(&self, world: &World, actions: &mut Vec<Action>) {
        for (number, client) in world.clients.iter().enumerate() {
            if client.request.is_some() && world.departures > 0 {
                actions.push(Action::Depart(number));
            }
            match &client.request {
                Some(request) if !world.waits(request, self.flaw) => {
                    actions.push(Action::Advance(number));
                }
                None if !client.todo.is_empty() => {
                    let nodes = world.nodes.iter().enumerate();
                    let serving = nodes.filter(|(_, server)| server.is_up && server.holds_lease);
                    actions.extend(serving.map(|(node, _)| Action::Start {
                        client: number,
                        node,
                    }));
                }
                _ => {}
            }
        }
    }

    fn of_nodes(&self, world: &World, actions: &mut Vec<Action>) {
        for (node, server) in world.nodes.iter().enumerate() {
            let is_member = world.is_member(node);
            if !is_member {
                actions.push(Action::Join(node));
            } else if server.is_up && world.lags(node) {
                actions.push(Action::Follow(node));
            } else if world.may_acknowledge(node) {
                actions.push(Action::Acknowledge(node));
            }
            if world.has_work(node, self.flaw, self.versions) {
                actions.push(Action::Coordinate(node));
            }
            if world.immediate > 0 {
                actions.push(Action::CollectNow(node));
            }
            if is_member && world.lapses > 0 {
                actions.push(Action::Lapse(node));
            }
            if server.is_up && world.crashes > 0 {
                actions.push(Action::Crash(node));
            }
        }
    }

    fn lapse(&self, world: &mut World, node: usize) {
        world.lapses -= 1;
        world.leave(node);
        world.nodes[node].holds_lease = self.flaw == Some(Flaw::DeposedLeaderRenews);
    }

    fn crash(world: &mut World, node: usize) {
        world.crashes -= 1;
        world.leave(node);
        let server = &mut world.nodes[node];
        server.is_up = false;
        server.holds_lease = false;
        server.cache = 0;
        server.coordinator = Coordinator::Off;
        for client in &mut world.clients {
            if client.request.is_some_and(|request| request.node == node) {
                client.request = None;
                client.todo.clear();
            }
        }
    }

    /// Only faults and requests of operators can still happen.
    fn is_at_rest(&self, world: &World) -> bool {
        let mut actions = Vec::new();
        self.actions(world, &mut actions);
        actions.iter().all(Action::is_fault)
    }

    fn has_ended_well(&self, world: &World) -> bool {
        let is_done = world.clients.iter().all(|client| client.request.is_none())
            && world.collection().run().is_none()
            && (world.unmarked() == 0 || world.collection().version() >= self.versions);
        is_done || !self.is_at_rest(world)
    }
}

impl Model for Collecting {
    type State = World;
    type Action = Action;

    fn init_states(&self) -> Vec<World> {
        vec![self.begin()]
    }

    fn actions(&self, world: &World, actions: &mut Vec<Action>) {
        self.of_clients(world, actions);
        self.of_nodes(world, actions);
        for ack in &world.acks {
            actions.push(Action::Deliver(Message(*ack)));
            if world.losses > 0 {
                actions.push(Action::Lose(Message(*ack)));
            }
        }
        if world.restorable != 0 {
            actions.push(Action::EndUndo);
        }
        let ripe = world.collection().run().and_then(CollectionRun::reap_after);
        if ripe.is_some_and(|ripe| Timestamp(world.clock) < ripe) {
            actions.push(Action::Tick);
        }
    }

    fn next_state(&self, before: &World, action: Action) -> Option<World> {
        let mut world = before.clone();
        match action {
            Action::Start { client, node } => world.start(client, node, self.flaw),
            Action::Advance(client) => world.advance(client, self.flaw),
            Action::Follow(node) => world.follow(node, self.flaw),
            Action::Acknowledge(node) => world.acknowledge(node, self.flaw),
            Action::Deliver(Message(ack)) => world.deliver(ack),
            Action::Lose(Message(ack)) => {
                world.losses -= 1;
                world.acks.remove(&ack);
            }
            Action::Coordinate(node) => world.coordinate(node, self.flaw),
            Action::CollectNow(node) => world.collect_now(node),
            Action::Lapse(node) => self.lapse(&mut world, node),
            Action::Crash(node) => Self::crash(&mut world, node),
            Action::Depart(client) => world.leave_unanswered(client),
            Action::Join(node) => world.join(node),
            Action::Tick => world.clock += 1,
            Action::EndUndo => world.restorable = 0,
        }
        (world != *before).then_some(world)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("G1: what is named is there", |_, world: &World| {
                let named = world.tag.unwrap_or(0) | world.restorable | children(world.store);
                named & !world.store == 0
            }),
            Property::always("G2: promises are kept", |_, world: &World| {
                !world.wrongs.broken_promise
            }),
            Property::always("G3: garbage goes, and all ends", Self::has_ended_well),
            Property::always("G4: nothing claims what is gone", |_, world: &World| {
                !world.wrongs.false_claim
            }),
            Property::sometimes("all garbage is collected", |_, world: &World| {
                world.clients.iter().all(|client| !client.has_pushed)
                    && world.unmarked() == 0
                    && world.collection().version() > 0
                    && world.collection().run().is_none()
            }),
            Property::sometimes("a push succeeds during a run", |_, world: &World| {
                world.collection().run().is_some()
                    && world.clients.iter().any(|client| client.has_pushed)
            }),
            Property::sometimes("a predecessor deletes late", |_, world: &World| {
                world.nodes.iter().any(|server| {
                    matches!(server.coordinator, Coordinator::Opened { term, is_there: false, .. }
                        if term < world.collection().term())
                })
            }),
        ]
    }
}

#[cfg(test)]
mod tests;
