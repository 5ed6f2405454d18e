//! The simulated world: time, hosts and the network between them. It knows nothing of registries.
//!
//! Time passes in ticks. In each, the messages that are due arrive, and then one host after the other runs until the tick's end.
//! A message arrives in a later tick than it was sent in, so the order of the hosts within a tick does not matter.

pub(crate) mod clock;
mod connections;
pub(crate) mod host;
pub(crate) mod network;
pub(crate) mod scratch;
pub(crate) mod trace;

use std::cell::Cell;
use std::time::Duration;

/// The length of a tick while messages are under way, and otherwise. Each tick costs every host a few microseconds.
const TICK: Duration = Duration::from_millis(6);
const IDLE_TICK: Duration = Duration::from_millis(40);

/// A machine in the network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display)]
pub(crate) enum Address {
    #[display("member-{_0}")]
    Member(u16),
    #[display("node-{_0}")]
    Node(u16),
    /// A name for all nodes: each connection goes to a node that listens.
    #[display("balancer")]
    Balancer,
    #[display("gateway")]
    Gateway,
    /// A single registry at another place.
    #[display("remote")]
    Remote,
    /// The receiver of webhooks.
    #[display("endpoint")]
    Endpoint,
    #[display("bucket")]
    Bucket,
    /// The machine of the clients and the operator, which never fails.
    #[display("client")]
    Client,
}

impl Address {
    /// Whether it runs a registry.
    pub(crate) fn is_node(self) -> bool {
        matches!(self, Self::Node(_) | Self::Remote)
    }

    fn of_host(name: &str) -> Option<Self> {
        match name.strip_prefix("node-") {
            _ if name == Self::Balancer.to_string() => network::any_listening_node(),
            Some(number) => number.parse().ok().map(Self::Node),
            None => [Self::Remote, Self::Endpoint]
                .into_iter()
                .find(|address| address.to_string() == name),
        }
    }
}

thread_local! {
    static SKIP: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// Runs `main` at [`Address::Client`], and the hosts that it starts, until it ends or a promise is violated.
pub(crate) fn run(main: impl Future<Output = ()> + 'static) {
    roadstead_dialler::simulate_network(connections::open);
    host::start(Address::Client, main);
    while host::exists(Address::Client) && !trace::is_violated() {
        clock::advance(SKIP.take());
        let tick = if network::has_event_within(IDLE_TICK) {
            TICK
        } else {
            IDLE_TICK
        };
        network::deliver();
        host::tick_all(tick);
        clock::advance(tick);
    }
    host::kill_all();
}

/// Moves all clocks forward at once, as if all machines had been suspended. Each timer that becomes due fires once.
pub(crate) async fn skip(time: Duration) {
    SKIP.set(time);
    tokio::time::sleep(time).await;
}
