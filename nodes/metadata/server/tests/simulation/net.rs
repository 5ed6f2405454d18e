//! The network: each call is a task that can be delayed, lost, or delivered twice, in both directions.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full};
use parking_lot::{Mutex, MutexGuard};
use roadstead_metadata_client::transport::{Connect, InvalidAddress, MemberConnection, Transport};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tonic::body::Body;
use tonic::service::Routes;
use tower::{BoxError, ServiceExt as _};

use super::{Mutant, chance, is};

/// Time until a silent connection is closed.
const GIVEN_UP: Range<u64> = 1_000..4_000;

/// The longest delay of a message, in milliseconds.
const HELD: u64 = 8_000;

type Answer = Result<Response<Body>, BoxError>;

/// A process: its address, and whether it has crashed.
#[derive(Debug, Clone)]
pub(super) struct Process {
    pub(super) name: String,
    pub(super) crashed: CancellationToken,
}

impl Process {
    pub(super) fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            crashed: CancellationToken::new(),
        }
    }
}

/// The current state of the network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct NetworkFaults {
    pub(super) delay: Range<u64>,
    /// Percentage of messages that are lost, delayed for seconds, or delivered twice.
    pub(super) lost: u64,
    pub(super) held: u64,
    pub(super) twice: u64,
}

impl NetworkFaults {
    pub(super) fn calm() -> Self {
        Self {
            delay: 1..4,
            lost: 0,
            held: 0,
            twice: 0,
        }
    }
}

/// How calls in one direction fail, while calls in the other direction get their answers.
#[derive(Debug, Clone, Copy)]
pub(super) enum Block {
    /// At once, as with a wrong listening address.
    Refuse,
    /// By timeout, as with a firewall or an outdated DNS record.
    Drop,
}

struct State {
    /// Bytes per millisecond of each connection; unlimited if absent.
    rate: Option<u64>,
    listening: BTreeMap<String, (Process, Routes)>,
    /// Pairs of sender and receiver that are cut off.
    cut: BTreeSet<(String, String)>,
    /// Pairs of caller and receiver whose calls fail.
    blocked: BTreeMap<(String, String), Block>,
    faults: NetworkFaults,
    /// Messages of past faults may arrive until then.
    held_until: Instant,
    /// Calls that were sent, by receiver.
    calls: BTreeMap<String, u32>,
}

#[derive(Clone)]
pub(super) struct Net(Arc<Mutex<State>>);

impl Net {
    pub(super) fn new() -> Self {
        Self(Arc::new(Mutex::new(State {
            rate: None,
            listening: BTreeMap::new(),
            cut: BTreeSet::new(),
            blocked: BTreeMap::new(),
            faults: NetworkFaults::calm(),
            held_until: Instant::now(),
            calls: BTreeMap::new(),
        })))
    }

    pub(super) fn listen(&self, process: &Process, routes: Routes) {
        let at = process.name.clone();
        self.state().listening.insert(at, (process.clone(), routes));
    }

    pub(super) fn set_faults(&self, faults: NetworkFaults) {
        self.state().faults = faults;
    }

    /// Limits the bandwidth of each connection.
    pub(super) fn narrow(&self, rate: u64) {
        self.state().rate = Some(rate);
    }

    /// Drops messages from one group of processes to another.
    pub(super) fn cut(&self, from: &[String], to: &[String]) {
        let mut state = self.state();
        for one in from {
            state
                .cut
                .extend(to.iter().map(|other| (one.clone(), other.clone())));
        }
    }

    /// Fails the calls from one group of processes to another.
    pub(super) fn block(&self, from: &[String], to: &[String], block: Block) {
        let mut state = self.state();
        for one in from {
            let pairs = to.iter().map(|other| ((one.clone(), other.clone()), block));
            state.blocked.extend(pairs);
        }
    }

    pub(super) fn mend(&self) {
        let mut state = self.state();
        state.cut.clear();
        state.blocked.clear();
    }

    /// Whether a call arrives and its answer returns.
    pub(super) fn can_call(&self, from: &str, to: &str) -> bool {
        let state = self.state();
        let there = (from.to_owned(), to.to_owned());
        let back = (to.to_owned(), from.to_owned());
        let is_cut = state.cut.contains(&there) || state.cut.contains(&back);
        !is_cut && !state.blocked.contains_key(&there)
    }

    /// Whether no message is lost or late.
    pub(super) fn is_calm(&self) -> bool {
        let state = self.state();
        let is_late = Instant::now() < state.held_until || is(Mutant::IgnoresDeadlines);
        state.faults == NetworkFaults::calm() && !is_late
    }

    pub(super) fn calls_to(&self, address: &str) -> u32 {
        self.state().calls.get(address).copied().unwrap_or(0)
    }

    pub(super) fn from(&self, process: &Process) -> Arc<dyn Connect> {
        Arc::new(Dialer {
            net: self.clone(),
            process: process.clone(),
        })
    }

    /// Closes all listeners. They hold the network, and the network holds them.
    pub(super) fn close(&self) {
        let listened = std::mem::take(&mut self.state().listening);
        drop(listened);
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    /// Delays a message. Returns whether it arrives.
    async fn travels(&self, from: &str, to: &str) -> bool {
        let NetworkFaults {
            delay, lost, held, ..
        } = self.state().faults.clone();
        // Late proposals must be frequent for this mutant to be detected.
        let least = if is(Mutant::IgnoresDeadlines) { 5 } else { 0 };
        let held = chance::percent(held.max(least)).then(|| chance::millis(0..HELD));
        if let Some(held) = held {
            let mut state = self.state();
            state.held_until = state.held_until.max(Instant::now() + held);
        }
        sleep(held.unwrap_or_else(|| chance::millis(delay))).await;
        let is_cut = self.state().cut.contains(&(from.to_owned(), to.to_owned()));
        !is_cut && !chance::percent(lost)
    }

    async fn deliver(self, from: Process, to: String, request: Request<Full<Bytes>>) -> Answer {
        let lost = || BoxError::from(Status::unavailable("the connection broke"));
        if from.crashed.is_cancelled() {
            return Err(lost());
        }
        let pair = (from.name.clone(), to.clone());
        let block = self.state().blocked.get(&pair).copied();
        if matches!(block, Some(Block::Drop)) || !self.travels(&from.name, &to).await {
            sleep(chance::millis(GIVEN_UP)).await;
            return Err(lost());
        }
        let listening = self.state().listening.get(&to).cloned();
        let listening = listening.filter(|_| block.is_none());
        let Some((process, routes)) = listening.filter(|(one, _)| !one.crashed.is_cancelled())
        else {
            return Err(BoxError::from(Status::unavailable("connection refused")));
        };
        let answered = async {
            let response = routes.oneshot(request.map(Body::new)).await?;
            let (parts, body) = response.into_parts();
            let body = body.collect().await?;
            Ok(Response::from_parts(parts, Body::new(body)))
        };
        let Some(answer) = process.crashed.run_until_cancelled(answered).await else {
            return Err(lost());
        };
        if !self.travels(&to, &from.name).await || from.crashed.is_cancelled() {
            sleep(chance::millis(GIVEN_UP)).await;
            return Err(lost());
        }
        answer
    }
}

#[derive(Clone)]
struct Dialer {
    net: Net,
    process: Process,
}

impl fmt::Debug for Dialer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Dialer").field(&self.process.name).finish()
    }
}

impl Connect for Dialer {
    fn connect(&self, addr: &str) -> Result<MemberConnection, InvalidAddress> {
        Ok(MemberConnection::over(Arc::new(Wire {
            from: self.clone(),
            to: addr.to_owned(),
            free: Free::default(),
        })))
    }
}

struct Wire {
    from: Dialer,
    to: String,
    free: Free,
}

/// When the connection has sent all earlier messages.
#[derive(Debug, Clone, Default)]
struct Free(Arc<Mutex<Option<Instant>>>);

impl Free {
    async fn carry(&self, bytes: usize, rate: Option<u64>) {
        let Some(rate) = rate else {
            return;
        };
        let carried = {
            let mut free = self.0.lock();
            let begins = free.map_or_else(Instant::now, |free| free.max(Instant::now()));
            *free.insert(begins + Duration::from_millis(bytes as u64 / rate))
        };
        sleep_until(carried).await;
    }
}

impl Transport for Wire {
    fn send(&self, request: Request<Body>) -> BoxFuture<'static, Answer> {
        let (Dialer { net, process }, to) = (self.from.clone(), self.to.clone());
        let free = self.free.clone();
        Box::pin(async move {
            let (parts, body) = request.into_parts();
            let body = body.collect().await?.to_bytes();
            *net.state().calls.entry(to.clone()).or_default() += 1;
            let rate = net.state().rate;
            free.carry(body.len(), rate).await;
            let request = || Request::from_parts(parts.clone(), Full::new(body.clone()));
            let twice = net.state().faults.twice;
            if chance::percent(twice) {
                let again = net.clone().deliver(process.clone(), to.clone(), request());
                tokio::spawn(again);
            }
            let (answer, heard) = oneshot::channel();
            let delivered = net.deliver(process, to, request());
            // A caller that gives up may leave its request running.
            let until = CancellationToken::new();
            let _gives_up = chance::one_in(2).then(|| until.clone().drop_guard());
            tokio::spawn(async move {
                if let Some(delivered) = until.run_until_cancelled(delivered).await {
                    let _gave_up = answer.send(delivered);
                }
            });
            let lost = |_crashed| BoxError::from(Status::unavailable("the connection broke"));
            heard.await.map_err(lost)?
        })
    }
}
