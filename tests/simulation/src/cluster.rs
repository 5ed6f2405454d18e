//! The machines of a cluster, or that of a single registry. Like systemd, each starts its process again after it has ended.

mod gateway;
mod member;
mod node;
mod port;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use futures::FutureExt as _;
use roadstead_admin::{AdminClient, Mailbox};
use roadstead_config::Config;
use roadstead_seeded::chance;
use roadstead_seeded::disk::Disk;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::settings::{Feature, NodeSettings, Settings};
use crate::storage::Storage;
use crate::world::trace::{self, Detail};
use crate::world::{Address, host, network, scratch};
pub(crate) use member::Connector;
use node::{NodeMachine, SocketCommand};

const RESTART_EVERY: Duration = Duration::from_secs(1);

/// After this time, Kubernetes kills a process that it has asked to stop.
const STOP_WITHIN: Duration = Duration::from_secs(30);

pub(crate) struct Cluster {
    pub(crate) settings: Settings,
    pub(crate) storage: Storage,
    machines: RefCell<BTreeMap<Address, Machine>>,
}

/// The state that outlasts a process. A change takes effect at the next start.
#[derive(Default)]
pub(crate) struct Machine {
    /// No process starts meanwhile.
    pub(crate) is_down: bool,
    pub(crate) boot_id: [u8; 6],
    /// The log of a member.
    pub(crate) disk: Disk,
    pub(crate) node_settings: NodeSettings,
    /// The storage that a node sees in place of the cluster's, as without its mount.
    pub(crate) wrong_storage: Option<Storage>,
    /// The `metadata.dir` of a single registry, or of a node with webhooks.
    pub(crate) state: Option<PathBuf>,
    /// Stands for the socket of the present process.
    socket: Option<mpsc::UnboundedSender<SocketCommand>>,
    drain: CancellationToken,
}

impl Cluster {
    pub(crate) fn new(settings: Settings) -> Self {
        let members = (1..=settings.members).map(|id| (Address::Member(id), Machine::default()));
        let cluster = Self {
            machines: RefCell::new(members.collect()),
            storage: Storage::empty(settings.set_up.is_directory()),
            settings,
        };

        for index in 0..cluster.settings.nodes {
            cluster.add_node(NodeSettings {
                is_read_only: index == 1 && cluster.settings.has_read_only_node,
                ..NodeSettings::default()
            });
        }
        if cluster.settings.has(Feature::Gateway) {
            cluster
                .machines
                .borrow_mut()
                .insert(Address::Gateway, Machine::default());
        }
        cluster
    }

    /// Never ends.
    pub(crate) async fn keep_running(&self) {
        loop {
            for (address, machine) in &mut *self.machines.borrow_mut() {
                if !machine.is_down && !host::exists(*address) {
                    self.start(*address, machine);
                }
            }
            sleep(RESTART_EVERY).await;
        }
    }

    fn start(&self, address: Address, machine: &mut Machine) {
        machine.drain = CancellationToken::new();
        let drain = machine.drain.clone();

        let process = if let Address::Member(id) = address {
            member::run(id, self.settings.members, machine.disk.clone(), drain).boxed_local()
        } else {
            let storage = machine.wrong_storage.as_ref().unwrap_or(&self.storage);
            let state = machine.state.as_deref();
            let config = self
                .settings
                .config(address, machine.node_settings, storage, state);
            let platform = NodeMachine {
                address,
                set_up: self.settings.set_up,
                boot_id: machine.boot_id,
                boot_clock: host::boot_clock(),
                storage: storage.clone(),
            };

            if address == Address::Gateway {
                gateway::run(platform, config, drain).boxed_local()
            } else {
                let (socket, commands) = mpsc::unbounded_channel();
                machine.socket = Some(socket);
                node::run(platform, config, commands, drain).boxed_local()
            }
        };

        host::start(address, async move {
            sleep(chance::millis(0..500)).await;
            trace::record(Detail::Logs, format_args!("    {address} starts"));
            if let Err(error) = process.await {
                trace::record(Detail::Clients, format_args!("{address} exits: {error:#}"));
            }
        });
    }

    pub(crate) fn add_node(&self, node_settings: NodeSettings) -> Address {
        let address = match self.nodes().last() {
            Some(Address::Node(newest)) => Address::Node(newest + 1),
            _ if self.settings.is_remote => Address::Remote,
            _ => Address::Node(1),
        };
        let has_state = self.settings.set_up.is_single() || self.settings.has(Feature::Webhooks);
        let machine = Machine {
            boot_id: chance::bytes(),
            node_settings,
            state: has_state.then(scratch::new_directory),
            ..Machine::default()
        };
        self.machines.borrow_mut().insert(address, machine);
        address
    }

    pub(crate) async fn remove(&self, address: Address) {
        self.stop(address).await;
        self.machines.borrow_mut().remove(&address);
    }

    /// Does nothing if the machine has been removed.
    pub(crate) fn change(&self, address: Address, change: impl FnOnce(&mut Machine)) {
        if let Some(machine) = self.machines.borrow_mut().get_mut(&address) {
            change(machine);
        }
    }

    /// Kills the process, and leaves the machine down.
    pub(crate) fn crash(&self, address: Address) {
        host::kill(address);
        self.change(address, |machine| {
            machine.is_down = true;
            machine.disk.crash();
        });
    }

    /// Asks the process to stop, and leaves the machine down.
    pub(crate) async fn stop(&self, address: Address) {
        self.change(address, |machine| {
            machine.is_down = true;
            machine.drain.cancel();
        });
        wait_until(STOP_WITHIN, || !host::exists(address)).await;
        self.crash(address);
    }

    pub(crate) fn boot(&self, address: Address) {
        self.change(address, |machine| machine.is_down = false);
    }

    pub(crate) fn addresses(&self) -> Vec<Address> {
        self.machines.borrow().keys().copied().collect()
    }

    /// The oldest comes first.
    pub(crate) fn nodes(&self) -> Vec<Address> {
        let mut nodes = self.addresses();
        nodes.retain(|address| address.is_node());
        nodes
    }

    pub(crate) fn node_settings(&self, node: Address) -> NodeSettings {
        let machines = self.machines.borrow();
        machines
            .get(&node)
            .map_or_default(|machine| machine.node_settings)
    }

    /// The configuration with which the operator runs commands.
    pub(crate) fn config(&self) -> Config {
        self.settings.config(
            Address::Client,
            NodeSettings::default(),
            &self.storage,
            None,
        )
    }

    /// Like the command line, reaches a single registry at its socket, and the leader of a cluster through the storage.
    pub(crate) fn admin_client(&self) -> AdminClient {
        if !self.settings.set_up.is_single() {
            return AdminClient::Mailbox(Mailbox::in_store(self.storage.connect()));
        }

        let machines = self.machines.borrow();
        let socket = machines.values().find_map(|machine| machine.socket.clone());
        AdminClient::Node(Box::new(move |envelope| {
            let (output, replies) = mpsc::unbounded_channel();
            if let Some(socket) = &socket {
                let _or_disconnected = socket.send(SocketCommand { envelope, output });
            }
            replies
        }))
    }

    /// The choice of a balancer that only checks ports. It turns to the nodes if there is no gateway.
    pub(crate) fn pick_server(&self, writes: bool) -> Option<Address> {
        if self.settings.has(Feature::Gateway) && network::is_listening(Address::Gateway) {
            Some(Address::Gateway)
        } else {
            self.pick_node(writes)
        }
    }

    /// A push goes to no read-only node.
    pub(crate) fn pick_node(&self, writes: bool) -> Option<Address> {
        let mut nodes = self.nodes();
        nodes.retain(|node| network::is_listening(*node));
        if writes {
            nodes.retain(|node| !self.node_settings(*node).is_read_only);
        }
        chance::pick(&nodes)
    }
}

/// Returns whether the condition has come true in time.
pub(crate) async fn wait_until(limit: Duration, condition: impl Fn() -> bool) -> bool {
    let waiting = async {
        while !condition() {
            sleep(Duration::from_millis(100)).await;
        }
    };
    timeout(limit, waiting).await.is_ok()
}
