//! Carries whole requests and answers between hosts. Each is delayed, and may be lost or overtaken.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::Collected;
use roadstead_seeded::chance;
use tokio::sync::{mpsc, oneshot};
use tokio::time::sleep;

use super::clock::{self, Time};
use super::{Address, host};

/// The direction of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Route {
    pub(crate) from: Address,
    pub(crate) to: Address,
}

impl Route {
    pub(crate) fn back(self) -> Self {
        Self {
            from: self.to,
            to: self.from,
        }
    }

    /// Whether the other end would answer a ping.
    pub(crate) fn is_alive(self) -> bool {
        !self.is_cut() && !self.back().is_cut() && !host::is_paused(self.to)
    }

    fn is_cut(self) -> bool {
        NETWORK.with_borrow(|network| network.faults.cut.contains(&self))
    }
}

#[derive(Debug, Default)]
pub(crate) struct NetworkFaults {
    pub(crate) cut: BTreeSet<Route>,
    pub(crate) percent_lost: u64,
    /// These messages take up to three seconds.
    pub(crate) percent_slow: u64,
    /// The blobs that the program downloads from this host have other bytes.
    pub(crate) corrupting: Option<Address>,
}

pub(crate) type Answer = Response<Collected<Bytes>>;

/// A request that has arrived at a port.
pub(crate) struct Incoming {
    pub(crate) request: Request<Bytes>,
    pub(crate) reply: Reply<Answer>,
    /// A paused process reads it later.
    pub(crate) arrived: Time,
}

/// The way back to a caller. If it is dropped, the caller's connection breaks after a silence.
pub(crate) struct Reply<T> {
    route: Route,
    caller: oneshot::Sender<io::Result<T>>,
}

impl<T: 'static> Reply<T> {
    pub(crate) fn send(self, answer: io::Result<T>) {
        post(self.route, Box::new(move || drop(self.caller.send(answer))));
    }

    /// Ends when the caller has given up.
    pub(crate) async fn abandoned(&mut self) {
        self.caller.closed().await;
    }
}

type Event = Box<dyn FnOnce()>;

#[derive(Default)]
struct Network {
    /// By time, and then in the order in which they were scheduled.
    events: BTreeMap<(Time, u64), Event>,
    scheduled: u64,
    ports: BTreeMap<Address, mpsc::UnboundedSender<Incoming>>,
    faults: NetworkFaults,
}

thread_local! {
    static NETWORK: RefCell<Network> = RefCell::default();
}

pub(crate) fn with_faults<T>(access: impl FnOnce(&mut NetworkFaults) -> T) -> T {
    NETWORK.with_borrow_mut(|network| access(&mut network.faults))
}

/// Opens the port of a host, until the receiver is dropped.
pub(crate) fn listen(address: Address) -> mpsc::UnboundedReceiver<Incoming> {
    let (port, incoming) = mpsc::unbounded_channel();
    NETWORK.with_borrow_mut(|network| network.ports.insert(address, port));
    incoming
}

pub(crate) fn is_listening(address: Address) -> bool {
    open_port(address).is_some()
}

pub(super) fn any_listening_node() -> Option<Address> {
    let mut nodes: Vec<Address> =
        NETWORK.with_borrow(|network| network.ports.keys().copied().collect());
    nodes.retain(|address| matches!(address, Address::Node(_)) && is_listening(*address));
    chance::pick(&nodes)
}

/// Sends a request to a host's port.
pub(crate) async fn request(route: Route, request: Request<Bytes>) -> io::Result<Answer> {
    call_port(route, move |port, reply| {
        let arrived = clock::now();
        drop(port.send(Incoming {
            request,
            reply,
            arrived,
        }));
    })
    .await
}

/// The kernel accepts a connection also for a paused process.
pub(super) async fn handshake(route: Route) -> io::Result<()> {
    call_port(route, |_port, reply| reply.send(Ok(()))).await
}

async fn call_port<T: 'static>(
    route: Route,
    accept: impl FnOnce(mpsc::UnboundedSender<Incoming>, Reply<T>) + 'static,
) -> io::Result<T> {
    let arrive = move |reply: Reply<T>| match open_port(route.to) {
        Some(port) => accept(port, reply),
        // A machine without power sends no refusal.
        None if !host::exists(route.to) && chance::one_in(4) => {}
        None => reply.send(Err(io::ErrorKind::ConnectionRefused.into())),
    };
    call(route, arrive).await
}

/// Sends a message, at whose arrival `arrive` runs, and waits for the reply. The message outlives a caller that crashes.
pub(crate) async fn call<T: 'static>(
    route: Route,
    arrive: impl FnOnce(Reply<T>) + 'static,
) -> io::Result<T> {
    let (caller, answer) = oneshot::channel();
    let reply = Reply {
        route: route.back(),
        caller,
    };
    post(route, Box::new(move || arrive(reply)));

    if let Ok(answer) = answer.await {
        return answer;
    }
    sleep(chance::millis(0..4_000)).await;
    Err(io::ErrorKind::ConnectionReset.into())
}

/// Runs `event` between two ticks, outside of all hosts.
pub(crate) fn after(delay: Duration, event: impl FnOnce() + 'static) {
    NETWORK.with_borrow_mut(|network| {
        network.scheduled += 1;
        let place = (clock::now() + delay, network.scheduled);
        network.events.insert(place, Box::new(event));
    });
}

pub(super) fn has_event_within(time: Duration) -> bool {
    let first = NETWORK.with_borrow(|network| network.events.keys().next().copied());
    first.is_some_and(|(due, _)| due < clock::now() + time)
}

/// Runs the events that are due.
pub(super) fn deliver() {
    let next_due = |network: &mut Network| {
        let first = network.events.first_entry()?;
        let (due, _) = *first.key();
        (due <= clock::now()).then(|| first.remove())
    };
    while let Some(event) = NETWORK.with_borrow_mut(next_due) {
        event();
    }
}

fn open_port(address: Address) -> Option<mpsc::UnboundedSender<Incoming>> {
    let port = NETWORK.with_borrow(|network| network.ports.get(&address).cloned());
    port.filter(|port| !port.is_closed())
}

fn post(route: Route, arrive: Event) {
    let delay = NETWORK.with_borrow(|network| {
        if chance::percent(network.faults.percent_lost) {
            None
        } else if chance::percent(network.faults.percent_slow) {
            Some(chance::millis(1..3_000))
        } else if chance::one_in(50) {
            Some(chance::millis(1..60))
        } else {
            Some(chance::millis(1..7))
        }
    });
    let Some(delay) = delay else {
        return;
    };

    after(delay, move || {
        if !route.is_cut() {
            arrive();
        } else if !chance::one_in(6) {
            // TCP sends it again, so it may arrive when the partition has ended.
            after(Duration::from_secs(1), move || post(route, arrive));
        }
    });
}
