//! What happens to the requests to a storage, of either kind: their delays and failures, and their observers.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_seeded::chance;
use tokio::sync::{mpsc, oneshot};

use crate::world::{Address, clock, host, trace};

pub(crate) type SharedTraffic = Arc<Mutex<Traffic>>;

/// Longer than a client's patience.
const HOLD_UP: Duration = Duration::from_secs(20);

#[derive(Debug, Default)]
pub(crate) struct Traffic {
    pub(crate) faults: StorageFaults,
    /// Each request takes this long, without a fault.
    pub(crate) latency: Duration,
    pub(crate) trap: Option<Trap>,
    stalls: Vec<Stall>,
    observers: Vec<mpsc::UnboundedSender<StorageRequest>>,
}

#[derive(Debug, Clone)]
pub(crate) struct StorageRequest {
    pub(crate) at: clock::Time,
    pub(crate) from: Address,
    /// `head`, `get`, `list`, `put`, `copy` or `delete`.
    pub(crate) operation: &'static str,
    /// For a listing, the prefix.
    pub(crate) key: String,
}

impl StorageRequest {
    pub(crate) fn new(from: Address, operation: &'static str, key: &str) -> Self {
        Self {
            at: clock::now(),
            from,
            operation,
            key: key.to_owned(),
        }
    }

    pub(crate) fn is_of_node(&self) -> bool {
        self.from.is_node()
    }

    pub(crate) fn is_read(&self) -> bool {
        matches!(self.operation, "head" | "get" | "list")
    }

    fn repeats(&self, earlier: &Self) -> bool {
        self.from == earlier.from && self.operation == earlier.operation && self.key == earlier.key
    }
}

#[derive(Debug, Default)]
pub(crate) struct StorageFaults {
    /// Each request takes up to this many milliseconds longer.
    pub(crate) slower_by: u64,
    /// These writes and removals take effect after up to 40 seconds, when their sender may have given up.
    pub(crate) percent_late: u64,
    /// These requests get an error. A third of them take effect all the same.
    pub(crate) percent_failing: u64,
    /// These requests get an error, too.
    pub(crate) refused: Vec<Moment>,
    /// These requests take [`HOLD_UP`].
    pub(crate) held_up: Vec<Moment>,
    pub(crate) is_full: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fate {
    Answered,
    Refused,
    /// It takes effect, and its sender gets an error.
    Unanswered,
}

/// The requests of nodes with this operation, whose key contains this text. An empty operation stands for all.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Moment(pub(crate) &'static str, pub(crate) &'static str);

impl Moment {
    pub(crate) fn is(self, request: &StorageRequest) -> bool {
        let Self(operation, part_of_key) = self;
        request.is_of_node()
            && request.operation.starts_with(operation)
            && request.key.contains(part_of_key)
    }
}

#[derive(Debug)]
struct Stall {
    moment: Moment,
    /// So many such requests pass first.
    skipped: u64,
    time: Duration,
    begun: oneshot::Sender<StorageRequest>,
}

impl Stall {
    fn takes(&mut self, request: &StorageRequest) -> bool {
        if !self.moment.is(request) {
            return false;
        }
        let is_due = self.skipped == 0;
        self.skipped = self.skipped.saturating_sub(1);
        is_due
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum StepFailure {
    /// The request and its repetitions get an error
    Refused,
    /// The same, but they take effect
    Unanswered,
    /// Its sender is killed before it takes effect
    Killed,
}

/// Fails one request of a node, chosen by its number.
#[derive(Debug)]
pub(crate) struct Trap {
    /// From 1 on. With 0, the trap only records the requests.
    step: usize,
    failure: StepFailure,
    /// The requests up to the step.
    pub(crate) requests: Vec<StorageRequest>,
}

impl Trap {
    pub(crate) fn new(step: usize, failure: StepFailure) -> Self {
        Self {
            step,
            failure,
            requests: Vec::new(),
        }
    }

    /// The request that has failed.
    pub(crate) fn caught(&self) -> Option<&StorageRequest> {
        self.requests.get(self.step.checked_sub(1)?)
    }

    fn fate(&mut self, request: &StorageRequest) -> Fate {
        let is_new = self.caught().is_none() && request.is_of_node();
        if is_new {
            self.requests.push(request.clone());
        }
        if !self.caught().is_some_and(|caught| request.repeats(caught)) {
            return Fate::Answered;
        }

        if is_new {
            let StorageRequest {
                from,
                operation,
                key,
                ..
            } = request;
            trace::event(format_args!("{:?}: {from} {operation} {key}", self.failure));
        }
        match self.failure {
            StepFailure::Refused => Fate::Refused,
            StepFailure::Unanswered => Fate::Unanswered,
            StepFailure::Killed if is_new => {
                host::kill(request.from);
                Fate::Refused
            }
            StepFailure::Killed => Fate::Answered,
        }
    }
}

impl Traffic {
    /// Reports each request from now on, when it takes effect or fails.
    pub(crate) fn observe(&mut self) -> mpsc::UnboundedReceiver<StorageRequest> {
        let (observer, requests) = mpsc::unbounded_channel();
        self.observers.push(observer);
        requests
    }

    /// Lets some such requests pass, holds up the next for `time`, and reports it when it arrives.
    pub(crate) fn stall(
        &mut self,
        moment: Moment,
        skipped: u64,
        time: Duration,
    ) -> oneshot::Receiver<StorageRequest> {
        let (begun, request) = oneshot::channel();
        self.stalls.push(Stall {
            moment,
            skipped,
            time,
            begun,
        });
        request
    }

    pub(crate) fn cancel_stalls(&mut self) {
        self.stalls.clear();
    }

    /// The time between the arrival of a request and its effect.
    pub(super) fn delay(&mut self, request: &StorageRequest) -> Duration {
        self.stalls.retain(|stall| !stall.begun.is_closed());
        if let Some(due) = self
            .stalls
            .iter_mut()
            .position(|stall| stall.takes(request))
        {
            let stall = self.stalls.remove(due);
            let _is_open = stall.begun.send(request.clone());
            return stall.time;
        }

        if self.faults.held_up.iter().any(|moment| moment.is(request)) {
            return HOLD_UP;
        }
        if !request.is_read() && chance::percent(self.faults.percent_late) {
            return chance::millis(0..40_000);
        }
        self.latency + chance::millis(0..self.faults.slower_by + 1)
    }

    /// Decides about a request that is about to take effect.
    pub(super) fn fate(&mut self, request: &StorageRequest) -> Fate {
        let request = StorageRequest {
            at: clock::now(),
            ..request.clone()
        };
        self.observers
            .retain(|observer| observer.send(request.clone()).is_ok());

        if self.faults.refused.iter().any(|moment| moment.is(&request)) {
            return Fate::Refused;
        }

        let is_failing = chance::percent(self.faults.percent_failing);
        match &mut self.trap {
            Some(trap) => trap.fate(&request),
            None if !is_failing => Fate::Answered,
            None if chance::one_in(3) => Fate::Unanswered,
            None => Fate::Refused,
        }
    }
}
