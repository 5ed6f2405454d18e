//! The expected state, derived from each log entry as the first member applies it.

mod entries;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Arguments;
use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::time::Duration;

use roadstead_machine::{
    ClusterCommand, Command, LogEntry, Machine, Nodes, Outcome, Segment, SessionId,
};
use roadstead_oci::{Algorithm, Hasher};
use tokio::time::Instant;

use super::member::BEGINNING;
use super::node::BUDGET;
use super::work::origin;

use crate::types::{EntryOutcomes, Incarnation, RaftEntry};

/// Interval between comparisons of the whole state, which is long.
const COMPARED_EVERY: u64 = 16;

/// The open upload of the imported registry.
pub(super) const IMPORTED_SESSION: SessionId = SessionId([7; 16]);

/// A proposer may read the time first, and clocks run at slightly different speeds.
const GIVEN_UP_AFTER: Duration = BUDGET
    .saturating_mul(2)
    .saturating_add(Duration::from_secs(1));

/// An upload session, according to the log.
#[derive(Debug, Default, Clone)]
pub(super) struct SessionRecord {
    pub(super) segments: Vec<Segment>,
    pub(super) is_sealed: bool,
    pub(super) is_over: bool,
}

impl SessionRecord {
    pub(super) fn offset(&self) -> u64 {
        self.segments.iter().map(|segment| segment.length).sum()
    }

    /// Offset of a segment.
    fn offset_of(&self, segment: &Segment) -> Option<u64> {
        let at = self.segments.iter().position(|one| one == segment)?;
        Some(self.segments[..at].iter().map(|one| one.length).sum())
    }
}

/// The membership, according to its last entry.
#[derive(Debug, Default)]
pub(super) struct GroupView {
    /// Members with their incarnations.
    pub(super) disks: BTreeMap<u64, Incarnation>,
    pub(super) voters: BTreeSet<u64>,
    /// A membership change is in progress.
    pub(super) is_joint: bool,
    /// When each member last was outside of the group, or a voter.
    left: BTreeMap<u64, Duration>,
    voted: BTreeMap<u64, Duration>,
}

impl GroupView {
    pub(super) fn has_left(&self, id: u64, since: Duration) -> bool {
        !self.disks.contains_key(&id) || self.left.get(&id).is_some_and(|left| *left >= since)
    }

    pub(super) fn has_voted(&self, id: u64, since: Duration) -> bool {
        self.voters.contains(&id) || self.voted.get(&id).is_some_and(|voted| *voted >= since)
    }
}

pub(super) struct Truth {
    begun: Instant,
    is_loud: bool,
    /// Hash of all events, which is equal for two runs of a seed.
    pub(super) events: DefaultHasher,
    pub(super) violation: Option<String>,
    entries: BTreeMap<u64, u64>,
    states: BTreeMap<u64, u64>,
    leaders: BTreeMap<(u64, u64), Incarnation>,
    /// An import is due.
    imports: bool,
    pub(super) group: GroupView,
    /// Incarnations of each member, in order of creation.
    disks: BTreeMap<u64, Vec<Incarnation>>,
    pub(super) sessions: BTreeMap<SessionId, SessionRecord>,
    pub(super) outcomes: BTreeMap<String, Vec<Outcome>>,
    pub(super) nodes: Nodes,
    /// The current secret, and when it was logged.
    pub(super) secret: (Vec<u8>, Duration),
    renounced: BTreeSet<String>,
    /// Whether all clocks are right, and when each command was proposed.
    pub(super) clocks_are_right: bool,
    proposed: BTreeMap<String, Duration>,
    pub(super) acknowledged: u64,
}

thread_local! {
    static TRUTH: RefCell<Option<Truth>> = const { RefCell::new(None) };
}

pub(super) fn begin(is_loud: bool) {
    let truth = Truth {
        begun: Instant::now(),
        is_loud,
        events: DefaultHasher::new(),
        violation: None,
        entries: BTreeMap::new(),
        states: BTreeMap::new(),
        leaders: BTreeMap::new(),
        imports: false,
        group: GroupView::default(),
        disks: BTreeMap::new(),
        sessions: BTreeMap::new(),
        outcomes: BTreeMap::new(),
        nodes: Nodes::new(),
        secret: (Vec::new(), Duration::ZERO),
        renounced: BTreeSet::new(),
        clocks_are_right: true,
        proposed: BTreeMap::new(),
        acknowledged: 0,
    };
    TRUTH.set(Some(truth));
}

pub(super) fn look<T>(look: impl FnOnce(&mut Truth) -> T) -> T {
    TRUTH.with_borrow_mut(|truth| look(truth.as_mut().expect("a simulation")))
}

pub(super) fn event(what: Arguments<'_>) {
    look(|truth| truth.event(what));
}

pub(super) fn violated(what: Arguments<'_>) {
    look(|truth| truth.violated(what));
}

fn hash(of: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    of.hash(&mut hasher);
    hasher.finish()
}

/// Checks an entry that a member has applied.
pub(crate) fn applied(entry: &RaftEntry, answer: &EntryOutcomes, machine: &Machine) {
    let is_running = TRUTH.with_borrow(Option::is_some);
    if is_running {
        look(|truth| truth.applied(entry, answer, machine));
    }
}

/// Identifies a proposal.
pub(super) fn key(command: &Command) -> String {
    match command {
        Command::Append {
            origin,
            from,
            segment,
            ..
        } => {
            format!("append {} {from} {}", origin.session, segment.staging_key)
        }
        Command::Cluster(ClusterCommand::ReplaceSecret { secret, .. }) => {
            format!("rotate {secret:?}")
        }
        Command::AdoptSecret { secret } => format!("adopt {secret:?}"),
        other => format!("{other:?}"),
    }
}

impl Truth {
    pub(super) fn event(&mut self, what: Arguments<'_>) {
        let at = self.now().as_millis();
        let line = format!("{at:>7} {what}");
        line.hash(&mut self.events);
        if self.is_loud {
            println!("{line}");
        }
    }

    pub(super) fn violated(&mut self, what: Arguments<'_>) {
        self.event(format_args!("VIOLATION {what}"));
        self.violation.get_or_insert_with(|| what.to_string());
    }

    /// The state of a stand-alone registry with an open upload.
    pub(super) fn alone(&mut self) -> Vec<u8> {
        let (mut machine, id) = (Machine::default(), IMPORTED_SESSION);
        let segment = Segment {
            staging_key: "place-alone".to_owned(),
            length: 7,
        };
        machine.apply(LogEntry {
            at: BEGINNING,
            command: Command::Append {
                origin: origin(id, BEGINNING),
                from: 0,
                segment: segment.clone(),
                state: Hasher::new(Algorithm::Sha256).save(),
            },
        });
        self.sessions.entry(id).or_default().segments.push(segment);
        self.imports = true;
        machine.encode().expect("a state")
    }

    /// Records a member's new disk.
    pub(super) fn has_disk(&mut self, member: u64, disk: Incarnation) {
        let disks = self.disks.entry(member).or_default();
        if disks.last() != Some(&disk) {
            disks.push(disk);
        }
    }

    /// Compares the state with that of another member after the same entry.
    pub(super) fn compare(&mut self, index: u64, machine: &Machine) {
        let state = hash(&machine.encode().unwrap_or_default());
        if *self.states.entry(index).or_insert(state) != state {
            self.violated(format_args!("the states differ after entry {index}"));
        }
    }

    /// Records the first proposal of a command that can be identified.
    pub(super) fn proposed(&mut self, command: &Command) {
        let is_once = matches!(
            command,
            Command::Append { .. } | Command::Cluster(ClusterCommand::ReplaceSecret { .. })
        );
        if is_once {
            let now = self.now();
            self.proposed.entry(key(command)).or_insert(now);
        }
    }

    /// An acknowledged outcome must be in the log.
    pub(super) fn acknowledged(&mut self, command: &Command, outcome: &Outcome) {
        self.acknowledged += 1;
        let key = match command {
            // The client replaces it with `CancelOnce`.
            Command::Cancel { .. } => return,
            other => key(other),
        };
        let known = self.outcomes.get(&key);
        if !known.is_some_and(|outcomes| outcomes.contains(outcome)) {
            self.violated(format_args!(
                "{command:?} was acknowledged with {outcome:?}, and is not in the log"
            ));
        }
    }

    /// The session as a reader must see it at least, if it asks now.
    pub(super) fn record(&self, id: SessionId) -> SessionRecord {
        self.sessions.get(&id).cloned().unwrap_or_default()
    }

    /// Each term has one leader. A member that lost its disk must not lead again in an earlier term.
    pub(super) fn leads(&mut self, term: u64, member: u64, disk: Incarnation) {
        if *self.leaders.entry((term, member)).or_insert(disk) != disk {
            self.violated(format_args!("{member} leads twice in term {term}"));
        }
    }

    pub(super) fn entries(&self) -> u64 {
        self.entries.len() as u64
    }

    pub(super) fn now(&self) -> Duration {
        self.begun.elapsed()
    }
}
