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
#[derive(Debug, Clone)]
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

struct State {
    /// Bytes per millisecond of each connection; unlimited if absent.
    rate: Option<u64>,
    listening: BTreeMap<String, (Process, Routes)>,
    /// Pairs of sender and receiver that are cut off.
    cut: BTreeSet<(String, String)>,
    faults: NetworkFaults,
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
            faults: NetworkFaults::calm(),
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

    pub(super) fn mend(&self) {
        self.state().cut.clear();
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
        let held = chance::percent(held.max(least)).then(|| chance::millis(0..8_000));
        sleep(held.unwrap_or_else(|| chance::millis(delay))).await;
        let is_cut = self.state().cut.contains(&(from.to_owned(), to.to_owned()));
        !is_cut && !chance::percent(lost)
    }

    async fn deliver(self, from: Process, to: String, request: Request<Full<Bytes>>) -> Answer {
        let lost = || BoxError::from(Status::unavailable("the connection broke"));
        if from.crashed.is_cancelled() {
            return Err(lost());
        }
        if !self.travels(&from.name, &to).await {
            sleep(chance::millis(GIVEN_UP)).await;
            return Err(lost());
        }
        let listening = self.state().listening.get(&to).cloned();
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
