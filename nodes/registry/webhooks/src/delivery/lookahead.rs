//! Tells an event that the endpoint refuses from an endpoint that refuses everything. The HTTP status cannot, so the
//! deliverer sends a later event as a *probe*: if that is accepted, the first event is at fault.

use std::collections::BTreeSet;
use std::time::Duration;

use roadstead_util::Backoff;
use tokio::time::Instant;

use crate::outbox::Position;

/// An event must fail for this long, and this often, before a later one is tried. Shorter outages cannot disturb the order.
const PATIENCE: Duration = Duration::from_secs(10);
const PATIENT_FAILURES: u32 = 5;

/// For this time after an event was set aside there is no such wait: endpoints refuse kinds of events.
const SUSPICION: Duration = Duration::from_mins(10);

/// Pauses between probes. They are rare, since a probe that meets the endpoint's recovery arrives early.
const PROBES: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));

/// Failures after a later event was accepted. The first attempt shows whether the endpoint has just recovered.
const CONFIRMATIONS: u32 = 3;

/// Events that are set aside in a row before another one must be accepted: the endpoint may have gone down meanwhile.
const CREDIT: u32 = 16;

/// The next step after a failed attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Retry,
    /// Try a later event, then retry.
    Probe,
    SetAside,
}

/// The knowledge about the events behind the first one of a queue.
#[derive(Debug, Default)]
pub(super) struct Lookahead {
    /// Accepted before their turn.
    accepted: BTreeSet<Position>,
    credit: u32,
    set_aside: Option<Instant>,
}

/// The attempts for the first event of a queue.
#[derive(Debug)]
pub(super) struct Attempts {
    position: Position,
    began: Instant,
    failures: u32,
    confirmations: u32,
    probes: u32,
    next_probe: Instant,
    /// The last probes: in the order of the queue, and at its end.
    swept: u64,
    newest: u64,
    /// The accepted probe.
    witness: Option<Position>,
}

impl Attempts {
    pub(super) fn new(position: Position) -> Self {
        let now = Instant::now();
        Self {
            position,
            began: now,
            failures: 0,
            confirmations: 0,
            probes: 0,
            next_probe: now,
            swept: position.sequence,
            newest: position.sequence,
            witness: None,
        }
    }
}

impl Lookahead {
    /// Whether the event, whose turn has come, was accepted as a probe.
    pub(super) fn is_delivered(&mut self, position: Position) -> bool {
        self.accepted.retain(|accepted| *accepted >= position);
        self.accepted.remove(&position)
    }

    pub(super) fn failed(&self, attempts: &mut Attempts) -> Verdict {
        attempts.failures = attempts.failures.saturating_add(1);
        if self.credit > 0 && !self.accepted.is_empty() {
            attempts.confirmations = attempts.confirmations.saturating_add(1);
            return if attempts.confirmations < CONFIRMATIONS {
                Verdict::Retry
            } else {
                Verdict::SetAside
            };
        }
        let is_stuck =
            attempts.failures >= PATIENT_FAILURES && attempts.began.elapsed() >= PATIENCE;
        let is_suspect = self.set_aside.is_some_and(|at| at.elapsed() < SUSPICION);
        if (is_stuck || is_suspect) && Instant::now() >= attempts.next_probe {
            Verdict::Probe
        } else {
            Verdict::Retry
        }
    }

    /// The event to try, in a queue that ends before `end`. Probes take turns: the next in order, so that each event gets its
    /// chance, and the newest, which passes a long run of refused ones.
    pub(super) fn choose(&self, attempts: &mut Attempts, end: u64) -> Option<Position> {
        let first = attempts.position;
        let at = |sequence| Position { sequence, ..first };
        let is_open = |sequence: &u64| !self.accepted.contains(&at(*sequence));
        let newest = (attempts.newest + 1..end).next_back().filter(is_open);
        let sequence = if let Some(newest) = newest.filter(|_| attempts.probes % 2 == 1) {
            attempts.newest = newest;
            newest
        } else {
            let mut later = (attempts.swept + 1..end).chain(first.sequence + 1..end);
            attempts.swept = later.find(is_open)?;
            attempts.swept
        };
        attempts.next_probe = Instant::now() + PROBES.delay(attempts.probes);
        attempts.probes = attempts.probes.saturating_add(1);
        Some(at(sequence))
    }

    pub(super) fn probe_accepted(&mut self, attempts: &mut Attempts, probe: Position) {
        self.accepted.insert(probe);
        attempts.witness = Some(probe);
        self.credit = CREDIT;
    }

    /// A probe that overtook this event is sent again in its turn, so that the endpoint ends with the newer state.
    pub(super) fn first_accepted(&mut self, attempts: &Attempts) {
        if let Some(witness) = &attempts.witness {
            self.accepted.remove(witness);
        }
        self.credit = CREDIT;
    }

    pub(super) fn first_set_aside(&mut self) {
        self.credit = self.credit.saturating_sub(1);
        self.set_aside = Some(Instant::now());
    }
}
