//! The state of the model: log, store, nodes and clients.

use std::collections::BTreeSet;

use roadstead_machine::{
    ClusterCommand, ClusterOutcome, CollectCommand, CollectOutcome, CollectionState, Command,
    ConfigFingerprint, GcObject, LogEntry, Machine, NodeId, Outcome, Timestamp,
};

use super::agreed::Agreed;
pub(crate) use super::objects::{
    DATA, INDEX, LAYER, LINK, MANIFEST, Set, children, closure, objects, set,
};

/// The state that a node has read from the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct View {
    pub(crate) version: u64,
    pub(crate) condemned: Set,
    pub(crate) reaping: Set,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Server {
    pub(crate) is_up: bool,
    /// According to the node's own clock.
    pub(crate) holds_lease: bool,
    pub(crate) epoch: u64,
    pub(crate) view: View,
    /// Objects that the node answers for without asking the store.
    pub(crate) cache: Set,
    pub(crate) coordinator: Coordinator,
}

/// The coordinator's next step in a node, which may be delayed for any time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) enum Coordinator {
    #[default]
    Off,
    /// Asks the machine for the next step. `gone`: reaped objects that are removed.
    On { term: u64, gone: Set },
    /// The second mark found these objects.
    Doomed {
        term: u64,
        version: u64,
        objects: Set,
        /// The objects are data without a link.
        is_unlinked: bool,
    },
    /// Has opened a directory, and was still the coordinator after that. `is_there`: the path still leads to it.
    Opened {
        term: u64,
        object: Set,
        is_there: bool,
        gone: Set,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Kind {
    Head,
    Upload,
    /// Pushes the manifest or the index, with or without the tag.
    Put {
        what: Set,
        tagged: bool,
    },
    /// Deletes the tag.
    Untag,
    /// Retention lists the tag of the index as removed.
    List,
    /// Tags the stored index again, without looking at its children.
    Restore,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Step {
    /// Waits for the end of a removal.
    Check,
    Rescue,
    Act,
    /// All named objects exist: writes the revision.
    Write,
    Verify,
    Tag,
    VerifyTag,
    Answer,
}

/// A request in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Request {
    pub(crate) kind: Kind,
    pub(crate) node: usize,
    pub(crate) epoch: u64,
    /// The version that its node knew at the check.
    pub(crate) version: u64,
    pub(crate) step: Step,
    /// When it passed the second check, on a node with a lease.
    pub(crate) verified: Option<u64>,
    /// The node has dropped nothing from its cache since the first check, which had a lease.
    pub(crate) may_learn: bool,
}

impl Request {
    pub(crate) fn names(&self) -> Set {
        match self.kind {
            Kind::Head | Kind::Upload => LAYER,
            Kind::Put { what, .. } => what | children(what),
            Kind::Restore => INDEX,
            Kind::Untag | Kind::List => 0,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Client {
    pub(crate) todo: Vec<Kind>,
    pub(crate) request: Option<Request>,
    /// When a node with a lease confirmed that the layer exists.
    pub(crate) promised: Option<u64>,
    /// The node that remembers this, while a run without a wait may come.
    pub(crate) remembered_at: Option<usize>,
    pub(crate) has_uploaded: bool,
    pub(crate) has_pushed: bool,
}

/// An acknowledgement in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Ack {
    pub(crate) epoch: u64,
    pub(crate) version: u64,
    pub(crate) vetoes: Set,
}

/// Violations that have happened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Wrongs {
    /// A push was refused because a promised object was gone within the window.
    pub(crate) broken_promise: bool,
    /// A node with a lease confirmed an object that does not exist.
    pub(crate) false_claim: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct World {
    pub(crate) agreed: Agreed,
    pub(crate) clock: u64,
    pub(crate) store: Set,
    pub(crate) tag: Option<Set>,
    /// The manifest of a removed tag, while that can be restored.
    pub(crate) restorable: Set,
    pub(crate) nodes: Vec<Server>,
    pub(crate) clients: Vec<Client>,
    pub(crate) acks: BTreeSet<Ack>,
    /// Epochs whose writes of links and tags fail, one bit each.
    pub(crate) fenced: u64,
    pub(crate) lapses: u8,
    pub(crate) crashes: u8,
    pub(crate) losses: u8,
    /// Clients that may still disconnect.
    pub(crate) departures: u8,
    /// Evictions that may still condemn unlinked data.
    pub(crate) evictions: u8,
    pub(crate) has_immediate: bool,
    /// Runs without a wait that may still begin.
    pub(crate) immediate: u8,
    pub(crate) wrongs: Wrongs,
}

fn id(node: usize) -> NodeId {
    NodeId([u8::try_from(node).unwrap_or(u8::MAX); 16])
}

/// The module that has the step of a command. A new command needs a step in this model.
fn step_of(command: &CollectCommand) -> &'static str {
    match command {
        CollectCommand::Begin { .. }
        | CollectCommand::Condemn { .. }
        | CollectCommand::CondemnUnlinked { .. }
        | CollectCommand::Reap { .. }
        | CollectCommand::ReapUnlinked { .. }
        | CollectCommand::Removed { .. }
        | CollectCommand::Finish { .. } => "coordinating",
        CollectCommand::Acknowledge { .. } | CollectCommand::Rescue { .. } => "requests",
        CollectCommand::CondemnList { .. }
        | CollectCommand::ConfirmList { .. }
        | CollectCommand::ReapListed { .. } => "lists",
    }
}

impl World {
    pub(crate) fn new(nodes: usize, store: Set, tag: Option<Set>) -> Self {
        let mut world = Self {
            agreed: Agreed::new(Machine::default()),
            clock: 0,
            store,
            tag,
            restorable: 0,
            nodes: vec![Server::default(); nodes],
            clients: Vec::new(),
            acks: BTreeSet::new(),
            fenced: 0,
            lapses: 0,
            crashes: 0,
            losses: 0,
            departures: 0,
            evictions: 0,
            immediate: 0,
            has_immediate: false,
            wrongs: Wrongs::default(),
        };
        for node in 0..nodes {
            world.join(node);
            world.nodes[node].cache = store & LINK;
        }
        world.coordinate(0, None);
        world
    }

    pub(crate) fn machine(&self) -> &Machine {
        &self.agreed.machine
    }

    pub(crate) fn collection(&self) -> &CollectionState {
        self.machine().collection()
    }

    pub(crate) fn is_immediate(&self) -> bool {
        self.collection().run().is_some_and(|run| {
            run.wait().is_zero()
                && run
                    .condemned()
                    .iter()
                    .any(|it| !matches!(it, GcObject::Data { .. }))
        })
    }

    pub(crate) fn reaping(&self) -> Set {
        self.collection().run().map_or(0, |run| set(run.reaping()))
    }

    pub(crate) fn propose(&mut self, command: Command) -> Outcome {
        let at = Timestamp(self.clock);
        let mut machine = Machine::clone(&self.agreed.machine);
        let outcome = machine.apply(LogEntry { at, command });
        self.agreed = Agreed::new(machine);
        outcome
    }

    pub(crate) fn collect(&mut self, command: CollectCommand) -> CollectOutcome {
        let step = step_of(&command);
        match self.propose(Command::Collect(command)) {
            Outcome::Collect(outcome) => outcome,
            other => unreachable!("{step}: {other:?}"),
        }
    }

    /// A node joins, and reads the log up to its new epoch before it uses the lease.
    pub(crate) fn join(&mut self, node: usize) {
        let join = ClusterCommand::Join {
            node: id(node),
            address: node.to_string(),
            version: String::new(),
            fingerprint: ConfigFingerprint {
                store: String::new(),
                secret: None,
                authentication: String::new(),
                redis: None,
            },
        };
        let Outcome::Cluster(ClusterOutcome::Joined { epoch, .. }) =
            self.propose(Command::Cluster(join))
        else {
            unreachable!("nothing differs")
        };
        let view = self.present();
        let server = &mut self.nodes[node];
        server.is_up = true;
        server.holds_lease = true;
        server.epoch = epoch;
        server.view = view;
        self.forget(node, LAYER);
    }

    /// A node drops cache entries, and ignores what running requests have read before.
    pub(crate) fn forget(&mut self, node: usize, what: Set) {
        self.nodes[node].cache &= !what;
        let requests = self.clients.iter_mut();
        let requests = requests.filter_map(|client| client.request.as_mut());
        for request in requests.filter(|request| request.node == node && what & LAYER != 0) {
            request.may_learn = false;
        }
    }

    /// Ends a node's lease in the log.
    pub(crate) fn leave(&mut self, node: usize) {
        // A node without a lease cannot veto: in a run without a wait, its clients may have to repeat their pushes.
        for client in &mut self.clients {
            if client.remembered_at.take_if(|at| *at == node).is_some() {
                client.promised = None;
            }
        }
        let leave = ClusterCommand::Leave {
            node: id(node),
            epoch: self.nodes[node].epoch,
        };
        self.propose(Command::Cluster(leave));
    }

    pub(crate) fn is_member(&self, node: usize) -> bool {
        let member = self.machine().nodes().get(&id(node));
        member.is_some_and(|member| member.epoch == self.nodes[node].epoch)
    }

    pub(crate) fn is_fenced(&self, epoch: u64) -> bool {
        self.fenced & (1 << epoch) != 0
    }

    /// Epochs of ended leases.
    pub(crate) fn over(&self) -> u64 {
        let given = self.nodes.iter().map(|node| node.epoch).max().unwrap_or(0);
        let live = self.machine().nodes().values();
        let live = live.fold(0, |all, node| all | (1 << node.epoch));
        ((2 << given) - 1) & !live
    }

    /// The current state, as read by a node.
    pub(crate) fn present(&self) -> View {
        let collection = self.collection();
        let of = |objects: Option<&BTreeSet<GcObject>>| objects.map_or(0, set);
        View {
            version: collection.version(),
            condemned: of(collection
                .run()
                .map(roadstead_machine::CollectionRun::condemned)),
            reaping: of(collection
                .run()
                .map(roadstead_machine::CollectionRun::reaping)),
        }
    }

    /// Whether a node has a change to read. It may still rescue objects that are not condemned any more.
    pub(crate) fn lags(&self, node: usize) -> bool {
        let (view, present) = (self.nodes[node].view, self.present());
        (view.version, view.reaping) != (present.version, present.reaping)
    }

    /// Objects that a node's requests in flight name.
    pub(crate) fn in_flight(&self, node: usize) -> Set {
        let requests = self.clients.iter().filter_map(|client| client.request);
        let here = requests.filter(|request| request.node == node);
        here.fold(0, |all, request| all | request.names())
    }

    /// Objects that no tag and no manifest names.
    pub(crate) fn unmarked(&self) -> Set {
        self.store & !(self.tag.unwrap_or(0) | self.restorable | children(self.store))
    }

    /// Data to which no link leads.
    pub(crate) fn unlinked(&self) -> Set {
        if self.store & LINK == 0 {
            self.store & DATA
        } else {
            0
        }
    }

    /// Objects that no tag leads to.
    pub(crate) fn untagged(&self) -> Set {
        self.store & !closure(self.tag.unwrap_or(0) | self.restorable)
    }

    pub(crate) fn remove(&mut self, object: Set) {
        self.store &= !object;
        // Another coordinator may hold the same directory open, to which no path leads any more.
        for server in &mut self.nodes {
            match &mut server.coordinator {
                Coordinator::Opened {
                    object: open,
                    is_there,
                    ..
                } if *open == object => *is_there = false,
                _ => {}
            }
        }
    }
}
