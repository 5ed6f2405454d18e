//! The steps of a request to its slot: the pace of its client, the optional rate limit, the queue.

use std::hash::{BuildHasher as _, RandomState};
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use lru::LruCache;
use parking_lot::Mutex;
use roadstead_config::ClientLimits;
use roadstead_http_server::WaitingRequest;
use roadstead_telemetry::metrics::AdmissionMetrics;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, sleep_until};

use crate::arrival::{Arrival, RequestKind};
use crate::client::Client;
use crate::pace::{Demand, Meter, OVERTAKEN_BY, Pace, Pacer, SAMPLE_EVERY};
use crate::passes::Passes;
use crate::rate::Rate;
use crate::refusal::Refusal;
use crate::report::Reporter;
use crate::slots::{Class, Obstacle, SEARCH_EVERY, SlotId, Slots};

/// The longest wait of a request: docker waits 15 s for `/v2/`, containerd 30 s for any head.
const WAIT: Duration = Duration::from_secs(10);

/// The pause before a refusal that is certain: containerd repeats a request five times without one.
const BEFORE_REFUSAL: Duration = Duration::from_secs(1);

/// The longest delay of a request in a loop, and of a health check from the loop's address.
const PACED_DELAY: Duration = Duration::from_secs(2);
const HEALTH_CHECK_DELAY: Duration = Duration::from_millis(100);

/// Requests that may pause for a pace or a rate.
const PAUSED: usize = 8192;

/// Clients whose recent requests are remembered. A forgotten one gains a burst.
const REMEMBERED: NonZeroUsize = NonZeroUsize::new(16_384).expect("above zero");

/// Small requests that may run outside of any share, while the process has [`SPARE_FROM`] free slots.
const SPARE: usize = 64;
const SPARE_FROM: usize = 16 * SPARE;

/// Admits the requests of a process.
#[derive(Debug)]
pub struct Admission(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    limits: ClientLimits,
    rate: Option<Rate>,
    /// With a random key, so that no client can choose the id of another.
    ids: RandomState,
    state: Mutex<State>,
    passes: Passes,
    paused: Semaphore,
    /// Each request outside of the shares holds a clone.
    spare: Arc<()>,
    reporter: Reporter,
}

#[derive(Debug)]
struct State {
    slots: Slots,
    pacer: Pacer,
    histories: LruCache<u64, History>,
    /// Whether a task looks for stalled transfers.
    is_making_room: bool,
}

/// The recent requests of a client.
#[derive(Debug)]
struct History {
    meter: Meter,
    rate_due: Instant,
}

impl History {
    fn new(now: Instant) -> Self {
        Self {
            meter: Meter::new(now),
            rate_due: now,
        }
    }
}

/// The slot of a request, until it is dropped.
#[derive(Debug, Default)]
pub struct Permit {
    slot: Option<(Arc<Shared>, SlotId)>,
    _spare: Option<Arc<()>>,
}

/// An arrival, classified.
#[derive(Debug)]
struct Entry<'a> {
    arrival: &'a Arrival<'a>,
    id: u64,
    /// `None` if it needs no slot.
    class: Option<Class>,
    /// Whether `limits.clients` applies.
    is_limited: bool,
    at: Instant,
}

impl Admission {
    pub fn new(limits: &ClientLimits, metrics: AdmissionMetrics) -> Self {
        Self(Arc::new(Shared {
            rate: Rate::of(limits),
            ids: RandomState::new(),
            state: Mutex::new(State {
                slots: Slots::new(limits.transfers),
                pacer: Pacer::default(),
                histories: LruCache::sparse(REMEMBERED),
                is_making_room: false,
            }),
            passes: Passes::new(),
            paused: Semaphore::new(PAUSED),
            spare: Arc::default(),
            reporter: Reporter::new(metrics),
            limits: limits.clone(),
        }))
    }

    /// Admits a request, at once unless the process is overloaded or the client exceeds a limit.
    pub async fn admit(&self, arrival: &Arrival<'_>) -> Result<Permit, Refusal> {
        let entry = self.0.entry(arrival);
        if let Some(permit) = self.0.pass(&entry) {
            return Ok(permit);
        }
        let demand = self.0.demand(&entry);
        let (pace, rate) = {
            let state = &mut *self.0.state.lock();
            let new = || History::new(entry.at);
            let history = state.histories.get_or_insert_mut(entry.id, new);
            let passed = self.0.passes.replace(entry.id, entry.at, 0);
            state.pacer.passed(&mut history.meter, passed);
            let pace = state.pacer.arrive(demand, &mut history.meter, entry.at);
            if state.slots.free() >= SPARE_FROM {
                let passes = state.pacer.passes(&history.meter);
                self.0.passes.replace(entry.id, entry.at, passes);
            }
            let rate = self.0.reserve_rate(&entry, history, WAIT);
            if (pace, rate) == (Pace::Go, Ok(Duration::ZERO))
                && let Some(permit) = self.0.take_slot(&mut state.slots, &entry)
            {
                return Ok(permit);
            }
            (pace, rate)
        };
        // Boxed, so that the future of each request stays small.
        let admitted = Box::pin(self.0.wait(&entry, pace, rate)).await;
        admitted.inspect_err(|refusal| self.0.reporter.refused(arrival.client, *refusal))
    }

    /// Moves a request to the share of its verified client. `None` if it would have had to wait as that client's.
    pub fn reassign(&self, mut permit: Permit, arrival: &Arrival<'_>) -> Option<Permit> {
        let entry = self.0.entry(arrival);
        let state = &mut *self.0.state.lock();
        if let Some((_, slot)) = permit.slot.take() {
            state.slots.remove(slot);
        }
        let has_obstacle = |class| state.slots.obstacle(entry.id, class).is_some();
        let new = || History::new(entry.at);
        let may_pass = !entry.class.is_some_and(has_obstacle) && {
            let history = state.histories.get_or_insert_mut(entry.id, new);
            self.0.reserve_rate(&entry, history, Duration::ZERO).is_ok()
        };
        let permit = may_pass.then(|| self.0.take_slot(&mut state.slots, &entry));
        state.slots.admit_waiting();
        permit.flatten()
    }
}

impl Shared {
    fn entry<'a>(&self, arrival: &'a Arrival<'a>) -> Entry<'a> {
        let id = self.ids.hash_one(arrival.client);
        arrival.handle.assign_to(id);
        let is_limited = !self.is_exempt(arrival);
        let class = match arrival.kind {
            RequestKind::HealthCheck | RequestKind::Answered => None,
            RequestKind::List => Some(Class::List),
            RequestKind::Transfer if is_limited && !self.limits.dry_run => {
                Some(Class::LimitedTransfer)
            }
            RequestKind::Transfer => Some(Class::Transfer),
            RequestKind::BegunUpload => Some(Class::BegunUpload),
            RequestKind::Other => Some(Class::Other),
        };
        Entry {
            arrival,
            id,
            class,
            is_limited,
            at: Instant::now(),
        }
    }

    /// Admits a small request without the lock, if its client has a pass.
    fn pass(&self, entry: &Entry<'_>) -> Option<Permit> {
        let permit = match entry.class {
            None => Permit::default(),
            Some(Class::Other) if !entry.is_limited || self.rate.is_none() => self.spare()?,
            Some(_) => return None,
        };
        self.passes.take(entry.id, entry.at).then_some(permit)
    }

    fn spare(&self) -> Option<Permit> {
        (Arc::strong_count(&self.spare) <= SPARE).then(|| Permit {
            slot: None,
            _spare: Some(Arc::clone(&self.spare)),
        })
    }

    /// Unverified requests are exempt: a stranger could use up the limit that the users at the same address need.
    fn is_exempt(&self, arrival: &Arrival<'_>) -> bool {
        use RequestKind::{List, Other, Transfer};
        let is_exempt_client = match arrival.client {
            Client::User { name, .. } => {
                self.limits.exempt_users.iter().any(|user| **user == **name)
            }
            Client::Anonymous(_) => false,
            Client::Unverified(_) => true,
        };
        let networks = &self.limits.exempt_networks;
        is_exempt_client
            || !matches!(arrival.kind, List | Transfer | Other)
            || arrival
                .address
                .is_some_and(|address| networks.iter().any(|network| network.contains(&address)))
    }

    fn demand(&self, entry: &Entry<'_>) -> Demand {
        let (work, longest_delay) = match entry.arrival.kind {
            RequestKind::HealthCheck => (1, HEALTH_CHECK_DELAY),
            RequestKind::List => (SAMPLE_EVERY, PACED_DELAY),
            _ => (1, PACED_DELAY),
        };
        Demand {
            client: entry.id,
            origin: match entry.arrival.client {
                Client::Unverified(address) => self.ids.hash_one(Client::Anonymous(*address)),
                Client::User { .. } | Client::Anonymous(_) => entry.id,
            },
            work,
            longest_delay,
        }
    }

    /// The wait for the rate limit, as an error if it is longer than allowed.
    fn reserve_rate(
        &self,
        entry: &Entry<'_>,
        history: &mut History,
        allowed: Duration,
    ) -> Result<Duration, Duration> {
        let Some(rate) = self.rate.filter(|_| entry.is_limited) else {
            return Ok(Duration::ZERO);
        };
        if !self.limits.dry_run {
            return rate.reserve(&mut history.rate_due, entry.at, allowed);
        }
        if rate
            .reserve(&mut history.rate_due, entry.at, Duration::ZERO)
            .is_err()
        {
            self.reporter.above_rate(entry.arrival.client, true);
        }
        Ok(Duration::ZERO)
    }

    /// A slot, if the request can have one now.
    fn take_slot(self: &Arc<Self>, slots: &mut Slots, entry: &Entry<'_>) -> Option<Permit> {
        let (Some(class), arrival) = (entry.class, entry.arrival) else {
            return Some(Permit::default());
        };
        slots.set_capacity(arrival.slots());
        if class == Class::Other
            && slots.free() >= SPARE_FROM
            && let Some(permit) = self.spare()
        {
            return Some(permit);
        }
        if slots.obstacle(entry.id, class).is_some() {
            return None;
        }
        if class == Class::Transfer && entry.is_limited && slots.is_at_transfer_limit(entry.id) {
            self.reporter.above_transfers(arrival.client, true);
        }
        let slot = slots.next_id(entry.id, class);
        slots.take(slot, arrival.client, arrival.handle.clone());
        Some(self.permit(slot))
    }

    fn permit(self: &Arc<Self>, slot: SlotId) -> Permit {
        Permit {
            slot: Some((Arc::clone(self), slot)),
            _spare: None,
        }
    }

    async fn wait(
        self: &Arc<Self>,
        entry: &Entry<'_>,
        pace: Pace,
        rate: Result<Duration, Duration>,
    ) -> Result<Permit, Refusal> {
        if let Pace::Sample(requests) = pace {
            self.sample(entry, requests).await;
        }
        let waiting = entry.arrival.handle.waiting();
        let _counted = self.reporter.metrics.waiting();
        if rate != Ok(Duration::ZERO) {
            self.reporter.above_rate(entry.arrival.client, false);
            let has_paused = self
                .pause(entry.at + rate.unwrap_or(BEFORE_REFUSAL), &waiting)
                .await;
            match rate {
                Ok(_) if has_paused => {}
                Ok(wait) | Err(wait) => return Err(Refusal::Rate(wait)),
            }
        }
        if let Pace::Delay(delay) = pace {
            self.reporter.metrics.paced();
            self.pause(entry.at + delay, &waiting).await;
        }
        self.queue(entry, &waiting).await
    }

    /// Finds out whether the client's requests queue up for the processors, or for the slots of lists.
    async fn sample(&self, entry: &Entry<'_>, requests: u64) {
        // In a task of its own, since a connection may poll its request again without returning to the runtime.
        let _ended_or_not = tokio::spawn(tokio::task::yield_now()).await;
        let state = &mut *self.state.lock();
        let Some(History { meter, .. }) = state.histories.get_mut(&entry.id) else {
            return;
        };
        let passed = self.passes.replace(entry.id, Instant::now(), 0);
        state.pacer.passed(meter, passed);
        let is_queued =
            meter.requests >= requests + OVERTAKEN_BY || state.slots.has_waiting_lists(entry.id);
        if state
            .pacer
            .sampled(entry.id, meter, is_queued, entry.at.elapsed())
        {
            self.reporter.began_pacing(entry.arrival.client);
        }
    }

    /// False if the pause is cut short: too many requests pause, or another client needs the connection.
    async fn pause(&self, until: Instant, waiting: &WaitingRequest<'_>) -> bool {
        let Ok(_paused) = self.paused.try_acquire() else {
            return false;
        };
        tokio::select! {
            () = sleep_until(until) => true,
            () = waiting.evicted() => false,
        }
    }

    /// Waits for a slot.
    async fn queue(
        self: &Arc<Self>,
        entry: &Entry<'_>,
        waiting: &WaitingRequest<'_>,
    ) -> Result<Permit, Refusal> {
        let arrival = entry.arrival;
        let refusal = |slots: &Slots, class| match slots.obstacle(entry.id, class) {
            Some(Obstacle::TransferLimit) => Refusal::Transfers,
            _ => Refusal::Overload,
        };
        let Some(class) = entry.class else {
            return Ok(Permit::default());
        };
        let (slot, admitted, why) = {
            let slots = &mut self.state.lock().slots;
            if let Some(permit) = self.take_slot(slots, entry) {
                return Ok(permit);
            }
            let (slot, why) = (slots.next_id(entry.id, class), refusal(slots, class));
            let admitted = slots.enqueue(slot, arrival.client, arrival.handle.clone());
            (slot, admitted.ok_or(why)?, why)
        };
        let permit = self.permit(slot);
        if why == Refusal::Transfers {
            self.reporter.above_transfers(arrival.client, false);
        }
        self.make_room();
        tokio::select! {
            biased;
            Ok(()) = admitted => return Ok(permit),
            () = sleep_until(entry.at + WAIT), if class != Class::BegunUpload => {}
            () = waiting.evicted() => {}
        }
        let why = refusal(&self.state.lock().slots, class);
        Err(why)
    }

    /// Ends stalled transfers now, and from time to time while requests wait.
    fn make_room(self: &Arc<Self>) {
        let mut state = self.state.lock();
        let ended = state.slots.make_room(Instant::now());
        let is_first =
            state.slots.has_waiting() && !std::mem::replace(&mut state.is_making_room, true);
        drop(state);
        self.reporter.ended(&ended);
        if is_first {
            let shared = Arc::clone(self);
            tokio::spawn(async move {
                sleep(SEARCH_EVERY).await;
                shared.state.lock().is_making_room = false;
                shared.make_room();
            });
        }
    }
}

impl Permit {
    /// The response is made, and only has to be sent.
    pub fn answered(&self) {
        if let Some((shared, slot)) = self
            .slot
            .as_ref()
            .filter(|(_, slot)| slot.class == Class::List)
        {
            let slots = &mut shared.state.lock().slots;
            slots.list_made(*slot);
            slots.admit_waiting();
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        if let Some((shared, slot)) = &self.slot {
            let slots = &mut shared.state.lock().slots;
            slots.remove(*slot);
            slots.admit_waiting();
        }
    }
}

#[cfg(test)]
mod tests;
