//! Merges equal concurrent calls into one. By default, no caller gets an answer from before its arrival.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_storage_driver::StoreError;
use roadstead_storage_driver::budget::RequestBudget;
use roadstead_util::LogContext;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};

use crate::observer::{Observer, SharingEvent};

/// The age of a call from which later callers do not wait for it: one connection that hangs must not stop all readers.
pub(crate) const PATIENCE: Duration = Duration::from_secs(2);

/// The time for which callers with the same generation take what a call has found. A lookup reads a link and then a size, and
/// only then fills the caches: a client that arrives in between must not read both again.
pub(crate) const FOUND_LASTS: Duration = Duration::from_secs(1);

/// The number of the next call. Unlike a clock, it orders any two events.
static NEXT_CALL: AtomicU64 = AtomicU64::new(0);

/// An error that each caller of a shared call can get.
pub trait SharedError: From<StoreError> + Send + Sync + 'static {
    /// An error with the same meaning and text.
    #[must_use]
    fn for_caller(&self) -> Self;
}

impl SharedError for StoreError {
    fn for_caller(&self) -> Self {
        self.duplicate()
    }
}

/// How recent a call must be for a caller to use its answer.
#[derive(Debug, Clone, Copy)]
struct Freshness {
    /// Any answer of this call or a later one.
    since: u64,
    earlier: Earlier,
}

/// Whether a caller may use the result of a call that began before it arrived. It never uses a miss or an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Earlier {
    Refused,
    /// If that call has the same generation.
    WithGeneration(u64),
    Accepted,
}

impl Freshness {
    fn now(earlier: Earlier) -> Self {
        let since = NEXT_CALL.load(Ordering::SeqCst);
        Self { since, earlier }
    }

    fn accepts(self, of_call: Earlier) -> bool {
        match self.earlier {
            Earlier::Refused => false,
            Earlier::WithGeneration(_) => self.earlier == of_call,
            Earlier::Accepted => true,
        }
    }
}

/// A key, with the `has_retry` and `is_retry` of the caller's budget: callers share a call only if they retry alike.
type CallKey<K> = (K, Option<(bool, bool)>);
type Running<K, V, E> = Mutex<HashMap<CallKey<K>, Weak<Call<V, E>>>>;
type Answer<V, E> = Option<Result<V, E>>;

/// Calls in progress, by key. A key must hold all that the answer depends on.
#[derive(derive_more::Debug)]
#[debug("SharedCalls")]
pub struct SharedCalls<K, V, E = StoreError> {
    running: Arc<Running<K, V, E>>,
    observer: Observer,
}

/// A running call. It ends when its last caller drops it.
struct Call<V, E> {
    number: u64,
    began: Instant,
    earlier: Earlier,
    budget: Option<RequestBudget>,
    answer: watch::Receiver<Answer<V, E>>,
}

/// The call that a caller finds.
enum Turn<V, E> {
    /// The caller has to run it.
    First(Arc<Call<V, E>>, watch::Sender<Answer<V, E>>),
    Fresh(Arc<Call<V, E>>),
    Earlier(Arc<Call<V, E>>),
}

impl<K, V, E> SharedCalls<K, V, E>
where
    K: Clone + Eq + Hash + Send + Sync + 'static,
    V: Clone + Send + Sync + 'static,
    E: SharedError,
{
    pub(crate) fn new(observer: &Observer) -> Self {
        Self {
            running: Arc::default(),
            observer: observer.clone(),
        }
    }

    /// Runs `read`, or shares an equal call of another caller that begins no earlier than now.
    pub async fn next<F>(&self, key: K, read: F) -> Result<V, E>
    where
        F: Future<Output = Result<V, E>> + Send + 'static,
    {
        self.read(key, Earlier::Refused, read).await
    }

    pub(crate) async fn read<F>(&self, key: K, earlier: Earlier, read: F) -> Result<V, E>
    where
        F: Future<Output = Result<V, E>> + Send + 'static,
    {
        let (freshness, budget) = (Freshness::now(earlier), RequestBudget::current());
        let options = budget.as_ref().map(RequestBudget::options);
        let key = (key, options.map(|it| (it.has_retry, it.is_retry)));
        let call = loop {
            match self.turn(&key, freshness, budget.as_ref()) {
                Turn::First(call, sender) => {
                    self.spawn(key, &call, sender, read);
                    break call;
                }
                Turn::Fresh(call) => {
                    if let Some((shared, own)) = call.budget.as_ref().zip(budget.as_ref()) {
                        shared.work_for(own);
                    }
                    self.observer.notify(SharingEvent::Read);
                    break call;
                }
                Turn::Earlier(call) => {
                    let answer = timeout_at(call.began + PATIENCE, call.answer());
                    if let Ok(Ok(found)) = within::<_, E>(budget.as_ref(), answer).await?
                        && freshness.accepts(call.earlier)
                    {
                        if let Some(budget) = &budget {
                            budget.succeeded();
                        }
                        self.observer.notify(SharingEvent::Read);
                        return Ok(found);
                    }
                }
            }
        };
        within::<_, E>(budget.as_ref(), call.answer()).await?
    }

    fn turn(
        &self,
        key: &CallKey<K>,
        freshness: Freshness,
        budget: Option<&RequestBudget>,
    ) -> Turn<V, E> {
        let mut running = self.running.lock();
        match running.get(key).and_then(Weak::upgrade) {
            Some(call) if call.number >= freshness.since => return Turn::Fresh(call),
            Some(call) if call.is_worth_waiting_for(freshness.earlier) => {
                return Turn::Earlier(call);
            }
            _ => {}
        }
        let (sender, answer) = watch::channel(None);
        let call = Arc::new(Call {
            number: NEXT_CALL.fetch_add(1, Ordering::SeqCst),
            began: Instant::now(),
            earlier: freshness.earlier,
            budget: budget.map(RequestBudget::for_shared_work),
            answer,
        });
        running.insert(key.clone(), Arc::downgrade(&call));
        Turn::First(call, sender)
    }

    /// Runs the call in a task of its own, so that it outlives its first caller.
    fn spawn(
        &self,
        key: CallKey<K>,
        call: &Arc<Call<V, E>>,
        sender: watch::Sender<Answer<V, E>>,
        read: impl Future<Output = Result<V, E>> + Send + 'static,
    ) {
        let registration = Registration {
            running: Arc::clone(&self.running),
            key,
            call: Arc::downgrade(call),
        };
        let read = RequestBudget::scope(call.budget.clone(), read);
        let run = async move {
            // The read first: at a deadline, the driver has to learn that its store did not answer.
            let answer = tokio::select! {
                biased;
                answer = read => Some(answer),
                () = sender.closed() => None,
            };
            let is_found = matches!(answer, Some(Ok(_)));
            let lasting = registration.call.upgrade();
            let lasting = lasting
                .filter(|call| is_found && matches!(call.earlier, Earlier::WithGeneration(_)));
            let registration = lasting.is_some().then_some(registration);
            sender.send_replace(answer);
            if registration.is_some() {
                sleep(FOUND_LASTS).await;
            }
        };
        tokio::spawn(LogContext::current().around(run));
    }
}

impl<V: Clone, E: SharedError> Call<V, E> {
    /// For a caller that arrived after the call began.
    fn is_worth_waiting_for(&self, earlier: Earlier) -> bool {
        if self.answer.borrow().is_some() {
            // Only calls with a generation are listed after their end.
            return earlier == self.earlier;
        }
        self.began.elapsed() < PATIENCE
    }

    async fn answer(&self) -> Result<V, E> {
        let mut answer = self.answer.clone();
        let answer = answer.wait_for(Option::is_some).await;
        match answer.as_deref() {
            Ok(Some(Ok(found))) => Ok(found.clone()),
            Ok(Some(Err(error))) => Err(error.for_caller()),
            Ok(None) | Err(_) => Err(no_answer("the read ended without an answer")),
        }
    }
}

/// Waits no longer than the caller's deadline, if it has one.
async fn within<T, E: SharedError>(
    budget: Option<&RequestBudget>,
    waiting: impl Future<Output = T>,
) -> Result<T, E> {
    let Some(budget) = budget else {
        return Ok(waiting.await);
    };
    let late = || no_answer("no answer before the deadline of the client's request");
    budget.wait(waiting).await.ok_or_else(late)
}

fn no_answer<E: SharedError>(cause: &'static str) -> E {
    StoreError::other("waiting for the storage".to_owned(), cause).into()
}

/// Removes a call however it ends, unless a later one has taken its place.
struct Registration<K: Eq + Hash, V, E> {
    running: Arc<Running<K, V, E>>,
    key: CallKey<K>,
    call: Weak<Call<V, E>>,
}

impl<K: Eq + Hash, V, E> Drop for Registration<K, V, E> {
    fn drop(&mut self) {
        let mut running = self.running.lock();
        if running
            .get(&self.key)
            .is_some_and(|it| it.ptr_eq(&self.call))
        {
            running.remove(&self.key);
        }
    }
}

impl<K, V, E> Clone for SharedCalls<K, V, E> {
    fn clone(&self) -> Self {
        Self {
            running: Arc::clone(&self.running),
            observer: self.observer.clone(),
        }
    }
}
