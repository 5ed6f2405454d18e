//! The deadline and the retries of one client's request, for all its calls of a driver.
//!
//! The budget belongs to the task. A task that works for the request takes it along with [`inherit`]; work for several
//! requests has [one of its own](RequestBudget::for_shared_work), and jobs have none.

mod shared_work;

use std::cell::RefCell;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout_at};

use crate::StoreError;

/// The store has this long to answer, even if the request has spent its time waiting for something else.
const LEAST_WAIT: Duration = Duration::from_secs(10);
/// The interval of probes beside long work: a failed probe leaves time for another node.
pub const PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// A retry with less time than this would only be cut off.
const LEAST_RETRY: Duration = Duration::from_secs(1);
/// A timer that fires this late shows that the process was paused, which says nothing about the store.
const PAUSED: Duration = Duration::from_secs(2);

tokio::task_local! {
    static CURRENT: RefCell<TaskBudget>;
}

/// Most pulls from a disk never wait, so a request's budget is made at its first use.
struct TaskBudget {
    unused: Option<BudgetOptions>,
    made: Option<RequestBudget>,
}

/// Runs a request; `None` at its deadline. `budget` is set as soon as the request waits, or has used its budget.
pub async fn run_request<T>(
    options: BudgetOptions,
    budget: &mut Option<RequestBudget>,
    mut work: Pin<&mut impl Future<Output = T>>,
) -> Option<T> {
    let running = async {
        if let Poll::Ready(done) = futures::poll!(&mut work) {
            *budget = CURRENT.with(|it| it.borrow().made.clone());
            return Some(done);
        }
        let budget = budget.insert(RequestBudget::current()?);
        tokio::select! {
            biased;
            done = work => Some(done),
            () = budget.expired() => None,
        }
    };
    let (unused, made) = (Some(options), None);
    CURRENT
        .scope(TaskBudget { unused, made }.into(), running)
        .await
}

/// The limits of a request.
#[derive(Debug, Clone, Default)]
pub struct BudgetOptions {
    /// The longest time without an answer of the store.
    pub limit: Duration,
    /// Whether each request to the store may be repeated once. If not, a gateway makes that retry at another node.
    pub has_retry: bool,
    /// Whether this is the gateway's retry.
    pub is_retry: bool,
    /// Set when the client closes its side of the connection. It may still wait for the response.
    pub has_closed: Arc<AtomicBool>,
}

/// Advice on retries for a request that failed because of the storage.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StoreSetback {
    /// The store should get no retry before this time has passed.
    pub pause: Duration,
    /// The store has had all retries that it may get.
    pub is_final: bool,
}

/// The budget of one request. Cheap to clone.
#[derive(Debug, Clone)]
pub struct RequestBudget(Arc<SharedBudget>);

#[derive(Debug)]
struct SharedBudget {
    options: BudgetOptions,
    state: Mutex<BudgetState>,
    has_left: AtomicBool,
    expiry: Notify,
    /// The requests that wait for shared work.
    waiting: Mutex<Vec<RequestBudget>>,
}

#[derive(Debug, Clone, Copy)]
struct BudgetState {
    /// The arrival of the request, or the last answer of the store.
    progress_at: Instant,
    /// The first wait for the store after that.
    waiting_since: Option<Instant>,
    has_succeeded: bool,
    is_committed: bool,
    is_expired: bool,
    setback: Option<StoreSetback>,
    timed_out_at: Option<Instant>,
}

/// Runs work within the budget of the current task, if that has one.
pub fn inherit<F: Future>(work: F) -> impl Future<Output = F::Output> {
    RequestBudget::scope(RequestBudget::current(), work)
}

/// Lets the current request run to its end without its client.
pub fn commit() {
    if let Some(budget) = RequestBudget::current() {
        budget.0.state.lock().is_committed = true;
    }
}

/// Refuses the first write of a request whose client has left. A request that has begun to write runs to its end.
pub fn begin_write() -> Result<(), StoreError> {
    if RequestBudget::current().is_some_and(|budget| budget.is_abandoned()) {
        let cause = "the client closed the connection";
        return Err(StoreError::other("write not begun".to_owned(), cause));
    }
    commit();
    Ok(())
}

impl RequestBudget {
    /// For a caller that waits for this time, and wants the store's error. Further retries would hide it behind the timeout.
    pub fn for_diagnosis(wait: Duration) -> Self {
        Self::new(BudgetOptions {
            limit: wait * 2,
            has_retry: true,
            ..BudgetOptions::default()
        })
    }

    /// The budget of a request that arrives now.
    pub fn new(options: BudgetOptions) -> Self {
        Self(Arc::new(SharedBudget {
            state: Mutex::new(BudgetState {
                progress_at: Instant::now(),
                waiting_since: None,
                has_succeeded: false,
                is_committed: false,
                is_expired: false,
                setback: None,
                timed_out_at: None,
            }),
            options,
            has_left: AtomicBool::new(false),
            expiry: Notify::new(),
            waiting: Mutex::default(),
        }))
    }

    /// The budget of the current task.
    pub fn current() -> Option<Self> {
        let current = CURRENT.try_with(|task| {
            let mut task = task.borrow_mut();
            if let Some(options) = task.unused.take() {
                task.made = Some(Self::new(options));
            }
            task.made.clone()
        });
        current.ok().flatten()
    }

    /// Runs work within a budget, or without any.
    pub fn scope<F: Future>(made: Option<Self>, work: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(TaskBudget { unused: None, made }.into(), work)
    }

    pub fn options(&self) -> &BudgetOptions {
        &self.0.options
    }

    /// Records that the client will not get a response.
    pub fn leave(&self) {
        self.0.has_left.store(true, Ordering::Relaxed);
    }

    /// Whether the client has left, or may have.
    pub fn has_closed(&self) -> bool {
        self.0.has_left.load(Ordering::Relaxed)
            || self.0.options.has_closed.load(Ordering::Relaxed)
            || self.have_waiting_closed()
    }

    /// Whether the client has left before the request began to write.
    pub fn is_abandoned(&self) -> bool {
        self.0.has_left.load(Ordering::Relaxed) && !self.0.state.lock().is_committed
    }

    /// Starts the time limit again.
    pub fn progress(&self) {
        self.tell_waiting(Self::progress);
        let mut state = self.0.state.lock();
        (state.progress_at, state.waiting_since) = (Instant::now(), None);
    }

    /// Records that the store has carried out a request.
    pub fn succeeded(&self) {
        self.tell_waiting(Self::succeeded);
        self.progress();
        self.0.state.lock().has_succeeded = true;
    }

    pub fn has_succeeded(&self) -> bool {
        self.0.state.lock().has_succeeded
    }

    /// Records that a call of the storage has failed after its retries.
    pub fn failed(&self, setback: StoreSetback) {
        self.tell_waiting(|request| request.failed(setback));
        let mut state = self.0.state.lock();
        let known = state.setback.get_or_insert_default();
        known.pause = known.pause.max(setback.pause);
        known.is_final |= setback.is_final;
    }

    pub fn setback(&self) -> Option<StoreSetback> {
        self.0.state.lock().setback
    }

    /// Records that an attempt at the store has timed out. The client has waited for it, even if a retry succeeds.
    pub fn timed_out(&self) {
        self.tell_waiting(Self::timed_out);
        self.0.state.lock().timed_out_at = Some(Instant::now());
    }

    /// When an attempt at the store last timed out.
    pub fn timed_out_at(&self) -> Option<Instant> {
        self.0.state.lock().timed_out_at
    }

    pub fn has_begun_to_write(&self) -> bool {
        self.0.state.lock().is_committed
    }

    /// Whether a retry after this pause can still help the client.
    pub fn has_time_for(&self, pause: Duration) -> bool {
        !self.has_closed() && pause.saturating_add(LEAST_RETRY) < self.time_left()
    }

    /// How much of the time limit the request has used.
    pub fn waited(&self) -> Duration {
        self.0.options.limit.saturating_sub(self.time_left())
    }

    fn time_left(&self) -> Duration {
        let deadline = self.deadline();
        deadline.map_or(Duration::ZERO, |at| at.duration_since(Instant::now()))
    }

    /// `None` once it has passed during a wait.
    fn deadline(&self) -> Option<Instant> {
        let of_waiting = self
            .0
            .waiting
            .lock()
            .iter()
            .filter_map(Self::deadline)
            .max();
        let (state, limit) = (self.0.state.lock(), self.0.options.limit);
        let least = state.waiting_since.map(|at| at + limit.min(LEAST_WAIT));
        let deadline = least.max(Some(state.progress_at + limit)).max(of_waiting);
        deadline.filter(|_| !state.is_expired)
    }

    /// Returns when the deadline passes while the request waits for the store. Only one task may call it.
    pub async fn expired(&self) {
        self.0.expiry.notified().await;
    }

    /// Waits for the store. `None` at the deadline; after it, the work is not begun.
    pub async fn wait<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut work = pin!(work);
        // A deadline that has passed outside of any wait was not the store's fault.
        if self.deadline().is_some_and(|at| at <= Instant::now()) {
            self.0.state.lock().waiting_since = None;
        }
        loop {
            let now = Instant::now();
            self.0.state.lock().waiting_since.get_or_insert(now);
            let Some(deadline) = self.deadline().filter(|deadline| *deadline > now) else {
                self.failed(StoreSetback::default());
                self.0.state.lock().is_expired = true;
                self.0.expiry.notify_one();
                return None;
            };
            match timeout_at(deadline, &mut work).await {
                Ok(done) => return Some(done),
                Err(_elapsed) if deadline.elapsed() > PAUSED => self.progress(),
                Err(_elapsed) => {}
            }
        }
    }

    /// Waits for work that may take any time, for as long as the store answers probes. Without a client, the work is left to
    /// its own timeouts.
    pub async fn wait_long<T, F: Future<Output = bool>>(
        &self,
        work: impl Future<Output = T>,
        probe: impl Fn() -> F,
    ) -> Option<T> {
        let probing = async {
            loop {
                sleep(PROBE_INTERVAL.min(self.0.options.limit / 3)).await;
                if self.has_closed() || probe().await {
                    self.progress();
                }
            }
        };
        tokio::select! {
            biased;
            done = self.wait(work) => done,
            never = probing => never,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    const LIMIT: Duration = Duration::from_secs(25);

    fn budget() -> RequestBudget {
        RequestBudget::new(BudgetOptions {
            limit: LIMIT,
            ..BudgetOptions::default()
        })
    }

    #[tokio::test(start_paused = true)]
    async fn time_in_a_queue_counts_but_the_store_always_gets_its_least_time() {
        for (before, waits) in [(0, 25), (10, 15), (60, 10)] {
            let budget = budget();
            if before > 25 {
                budget.wait(ready(())).await.unwrap();
            }
            sleep(Duration::from_secs(before)).await;
            let began = Instant::now();
            assert_eq!(budget.wait(pending::<()>()).await, None);
            assert_eq!(began.elapsed().as_secs(), waits);
            budget.expired().await;
            assert_eq!(budget.wait(ready(())).await, None, "the end is final");
            assert_eq!(budget.waited(), LIMIT);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn long_work_has_no_limit_while_the_store_answers_probes() {
        let hour = || sleep(Duration::from_hours(1));
        assert_eq!(budget().wait_long(hour(), || ready(true)).await, Some(()));
        let began = Instant::now();
        assert_eq!(budget().wait_long(hour(), pending).await, None);
        assert_eq!(began.elapsed(), LIMIT);
    }

    #[tokio::test(start_paused = true)]
    async fn a_pause_of_the_process_is_not_taken_for_a_hanging_store() {
        let budget = budget();
        let work = async {
            tokio::time::advance(LIMIT * 2).await;
            sleep(Duration::from_secs(1)).await;
        };
        assert_eq!(budget.wait(work).await, Some(()));
    }

    #[tokio::test]
    async fn only_a_request_that_has_begun_to_write_continues_without_its_client() {
        for has_begun in [false, true] {
            let budget = budget();
            let writes = async {
                if has_begun {
                    begin_write().unwrap();
                }
                budget.leave();
                tokio::spawn(inherit(async { begin_write().is_ok() })).await
            };
            let continues = RequestBudget::scope(Some(budget.clone()), writes).await;
            assert_eq!(continues.unwrap(), has_begun);
        }
    }
}
