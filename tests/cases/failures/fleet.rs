//! A whole cluster of processes: three members of the metadata service, three nodes and Redis, behind nginx or behind
//! two gateways and haproxy. Each process has its own address, and the connections between them can be cut.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use roadstead_tests::process::Process;
use roadstead_tests::proxy::Proxy;
use roadstead_tests::registry::built;
use roadstead_tests::{
    Azurite, Client, Google, Network, NetworkHost, ObjectStore, Redis, Run, Seaweed, TcpProxy,
    scratch, wait_for, wait_until,
};
use serde_json::Value;
use tempfile::TempDir;

use super::machine::Home;
pub(super) use super::machine::Machine;

/// The longest wait of any case. A lease alone takes ten seconds.
pub(super) const DEADLINE: Duration = Duration::from_mins(2);

const SECRET: &str = "hunter2hunter2hunter2";
pub(super) const METADATA_PORT: u16 = 7000;
const NODE_PORT: u16 = 5000;
pub(super) const MEMBERS: [u64; 3] = [1, 2, 3];
pub(super) const NODES: usize = 3;
const GATEWAYS: usize = 2;

/// The storage of the nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Store {
    Filesystem,
    Bucket,
    Azure,
    Google,
}

impl Store {
    fn emulator(self) -> Option<Box<dyn ObjectStore>> {
        match self {
            Self::Filesystem | Self::Bucket => None,
            Self::Azure => Some(Box::new(Azurite::start())),
            Self::Google => Some(Box::new(Google::start())),
        }
    }
}

/// The entry point for clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum EntryPoint {
    /// nginx balances over the nodes. It gives up a node that sends no data for this many seconds.
    Nginx(u32),
    /// haproxy forwards connections to gateways that report themselves as ready.
    Gateways,
}

pub(super) struct Fleet {
    pub(super) members: BTreeMap<u64, Machine>,
    pub(super) nodes: Vec<Machine>,
    pub(super) gateways: Vec<Machine>,
    pub(super) redis: Redis,
    pub(super) seaweed: Option<Seaweed>,
    _emulator: Option<Box<dyn ObjectStore>>,
    /// The proxy between each node and the store.
    pub(super) store_proxies: Vec<TcpProxy>,
    proxy: Proxy,
    _network: Network,
    home: TempDir,
}

impl Fleet {
    /// A complete, serving cluster.
    #[track_caller]
    pub(super) fn start(store: Store, front: EntryPoint) -> Self {
        Self::start_as(&built("roadstead"), store, front)
    }

    /// The same, with all processes running this program.
    #[track_caller]
    pub(super) fn start_as(program: &Path, store: Store, front: EntryPoint) -> Self {
        let scratch = scratch();
        let path = scratch.path();
        let home = &Home { program, path };
        let network = Network::start();
        let hosts: BTreeMap<u64, NetworkHost> = MEMBERS.map(|id| (id, network.join())).into();
        let at = |host: &NetworkHost| format!("{}:{METADATA_PORT}", host.addr());
        let peers: BTreeMap<_, _> = hosts.iter().map(|(id, host)| (*id, at(host))).collect();
        let mut members = BTreeMap::new();
        for (id, host) in hosts {
            let config = home.path.join(format!("member-{id}.yml"));
            std::fs::write(&config, member(id, &peers, home.path)).expect("a configuration");
            let name = format!("member-{id}");
            let mut machine = Machine::new(host, &name, "metadata", &config, home);
            machine.launch();
            members.insert(id, machine);
        }
        let redis = Redis::start();
        let seaweed = (store == Store::Bucket).then(Seaweed::dedicated);
        let own = IpAddr::from(network.addr());
        let proxies = |to: SocketAddr| [(); NODES].map(|()| TcpProxy::new(own, to));
        let redis_proxies = proxies(redis.addr().parse().expect("an address"));
        let emulator = store.emulator();
        let bucket = emulator.as_deref().or_else(|| Some(seaweed.as_ref()?));
        let store_proxies = bucket.map_or_else(Vec::new, |store| proxies(store.addr()).into());
        let mut nodes = Vec::new();
        for (n, redis) in redis_proxies.iter().enumerate() {
            let host = network.join();
            let (storage, variables) = match bucket {
                Some(bucket) => through(&store_proxies[n], bucket),
                None => (directory(&home.path.join("root")), Vec::new()),
            };
            let addr = SocketAddr::new(host.addr().into(), NODE_PORT);
            let text = node(&storage, &peers, redis.addr(), addr);
            let config = home.path.join(format!("node-{n}.yml"));
            std::fs::write(&config, text).expect("a configuration");
            let name = format!("node-{n}");
            let mut machine = Machine::new(host, &name, "registry", &config, home);
            machine.variables = variables;
            machine.launch();
            nodes.push(machine);
        }
        let upstreams: Vec<SocketAddr> = nodes.iter().map(node_addr).collect();
        let (gateways, proxy) = match front {
            EntryPoint::Nginx(timeout) => (Vec::new(), Proxy::round_robin(&upstreams, timeout)),
            EntryPoint::Gateways => gateways(&network, &peers, home),
        };
        let mut fleet = Self {
            members,
            nodes,
            gateways,
            redis,
            seaweed,
            _emulator: emulator,
            store_proxies,
            proxy,
            _network: network,
            home: scratch,
        };
        fleet.serves("the start");
        fleet
    }

    /// Three machines with one file, which find their entries by their addresses. They are the `nodes`. Clients reach
    /// the first `entries` of them.
    #[track_caller]
    pub(super) fn of_machines(entries: usize) -> Self {
        let (scratch, network, program) = (scratch(), Network::start(), &built("roadstead"));
        let path = scratch.path();
        let hosts = MEMBERS.map(|id| (id, network.join()));
        let at =
            |(id, host): &(u64, NetworkHost)| (*id, format!("{}:{METADATA_PORT}", host.addr()));
        let text = format!(
            "log: {{accesslog: {{disabled: true}}}}\nstorage:\n{}http: {{lameduck: 2s}}\n\
             cluster:\n  secret: {SECRET}\n  machines: [{}]\n",
            directory(&path.join("root")),
            listed(&hosts.iter().map(at).collect())
        );
        let config = path.join("node-0.yml");
        std::fs::write(&config, text).expect("a configuration");
        let nodes = hosts.map(|(id, host)| {
            let (name, home) = (format!("machine-{id}"), Home { program, path });
            let mut machine = Machine::new(host, &name, "serve", &config, &home);
            machine.variables = vec![("REGISTRY_METADATA_DIR".to_owned(), "log".to_owned())];
            machine.launch();
            machine
        });
        let addrs: Vec<_> = nodes.iter().take(entries).map(node_addr).collect();
        let mut fleet = Self {
            members: BTreeMap::new(),
            nodes: nodes.into(),
            gateways: Vec::new(),
            redis: Redis::start(),
            seaweed: None,
            _emulator: None,
            store_proxies: Vec::new(),
            proxy: Proxy::connections(&addrs),
            _network: network,
            home: scratch,
        };
        fleet.serves("the start");
        fleet.front_uses_all();
        fleet
    }

    /// Waits until every node accepts a push.
    #[track_caller]
    pub(super) fn serves(&mut self, after: &str) {
        for n in 0..NODES {
            let repository = self.node(n).repository("probe");
            // The node may still accept pushes on a lease or claim that is about to expire; it logs the renewal.
            wait_until("the node has renewed its lease and claim", DEADLINE, || {
                let log = self.nodes[n].process().log();
                // The node may log several attempts.
                let is_over = |fault: &str, end: &str| log.rfind(end) >= log.rfind(fault);
                is_over("the lease is not renewed", "the lease is renewed again")
                    && is_over("the lease was lost: joining again", "joined the cluster")
                    && is_over(
                        "claim on the storage cannot be renewed",
                        "claim on the storage is renewed again",
                    )
            });
            let sentence = format!("node {n} takes pushes after {after}");
            let mut at = 0;
            wait_until(&sentence, DEADLINE, || {
                let ended = self.nodes[n].process().ended();
                assert!(ended.is_none(), "node {n} ended: {ended:?}");
                at += 1;
                let bytes = format!("{after} {n} {at}").into_bytes();
                let digest = super::digest(&bytes);
                let path = repository.path(&format!("blobs/uploads/?digest={digest}"));
                let call = repository.client().call("POST", &path).body(bytes);
                // As from a gateway: a node without its lease would relay any other push, and seem to have recovered.
                let call = call.header("roadstead-budget", "deadline=25000, turn=only");
                call.try_send().is_some_and(|answer| answer.status == 201)
            });
        }
        if !self.gateways.is_empty() {
            // While all nodes were down, the gateways were not ready either.
            self.front_uses_all();
        }
    }

    /// A client of the entry point.
    pub(super) fn client(&self) -> Client {
        if self.gateways.is_empty() && !self.members.is_empty() {
            Client::new(&self.proxy.url())
        } else {
            // A reused connection may end at any time, because processes restart.
            Client::without_keep_alive(&self.proxy.url())
        }
    }

    /// Waits until haproxy forwards connections to every gateway.
    #[track_caller]
    pub(super) fn front_uses_all(&self) {
        wait_until("all gateways are ready", DEADLINE, || {
            self.proxy.all_servers_are_ready()
        });
    }

    /// Waits until every member has the leader's log.
    #[track_caller]
    pub(super) fn members_follow(&self) {
        wait_until("all members have the leader's log", DEADLINE, || {
            let status = self.status();
            let members = status
                .as_ref()
                .and_then(|status| status["group"]["members"].as_array());
            members.is_some_and(|members| {
                members.len() == MEMBERS.len() && members.iter().all(|one| one["behind"] == 0)
            })
        });
    }

    /// A client of one node.
    pub(super) fn node(&self, n: usize) -> Client {
        Client::new(&format!("http://{}", node_addr(&self.nodes[n])))
    }

    pub(super) fn addr(&self, n: usize) -> SocketAddr {
        node_addr(&self.nodes[n])
    }

    /// After its next start, this node ends uploads that were idle for a second, and removes orphaned data.
    pub(super) fn purges_often(&self, n: usize) {
        let config = self.home.path().join(format!("node-{n}.yml"));
        let text = std::fs::read_to_string(&config).expect("a configuration");
        let purging = "storage:\n  maintenance:\n    uploadpurging:\n      enabled: true\n      age: 1s\n      interval: 1s\n";
        let text = text.replacen("storage:\n", purging, 1);
        std::fs::write(&config, text).expect("a configuration");
    }

    /// The directory of [`Store::Filesystem`].
    pub(super) fn root(&self) -> PathBuf {
        self.home.path().join("root")
    }

    /// Runs `garbage-collect` on the nodes, with these additional arguments.
    pub(super) fn collect(&self, arguments: &[&str]) -> Process {
        let mut command = Command::new(built("roadstead"));
        let config = self.home.path().join("node-0.yml");
        command.arg("garbage-collect").args(arguments).arg(config);
        command.current_dir(self.home.path());
        let log = format!("collect{}.log", arguments.concat());
        Process::start(command, &self.home.path().join(log))
    }

    /// The output of `cluster status --json`, if there is a group.
    pub(super) fn status(&self) -> Option<Value> {
        let output = Run::new(built("roadstead"))
            .args(["cluster", "status", "--json", "--config"])
            .arg(self.home.path().join("node-0.yml"))
            .output();
        let status: Value = serde_json::from_slice(&output.stdout).ok()?;
        Some(status).filter(|status| status["group"]["leader"].is_u64())
    }

    /// The index of the group's last log entry.
    #[track_caller]
    pub(super) fn last_log(&self) -> u64 {
        wait_for("the group has a leader", DEADLINE, || {
            self.status()?["group"]["last_log"].as_u64()
        })
    }

    /// Waits for a leader other than `not`.
    #[track_caller]
    pub(super) fn leader(&self, not: Option<u64>) -> u64 {
        wait_for("a member leads", DEADLINE, || {
            let leader = self.status()?["group"]["leader"].as_u64();
            leader.filter(|leader| Some(*leader) != not)
        })
    }

    /// A member that is not the leader.
    #[track_caller]
    pub(super) fn follower(&self) -> u64 {
        let leader = self.leader(None);
        let found = MEMBERS.into_iter().find(|id| *id != leader);
        found.expect("the group has three members")
    }

    /// Waits for all members and all nodes.
    pub(super) fn machines(&mut self) -> impl Iterator<Item = &mut Machine> {
        self.members.values_mut().chain(&mut self.nodes)
    }

    pub(super) fn member(&mut self, id: u64) -> &mut Machine {
        self.members.get_mut(&id).expect("one of the three members")
    }

    /// Waits until the group counts this many nodes with a lease.
    #[track_caller]
    pub(super) fn wait_for_leases(&self, count: usize) {
        wait_until(&format!("{count} nodes hold a lease"), DEADLINE, || {
            let status = self.status().unwrap_or_default();
            let nodes = status["nodes"].as_array().into_iter().flatten();
            nodes.filter(|node| node["lease"].is_u64()).count() == count
        });
    }

    /// The directory for logs that survive a failed case.
    fn keep_logs(&self) {
        let kept = Path::new(env!("CARGO_TARGET_TMPDIR")).join("failures");
        let kept = kept.join(std::process::id().to_string());
        let copied = std::fs::create_dir_all(&kept).and_then(|()| {
            for entry in std::fs::read_dir(self.home.path())? {
                let path = entry?.path();
                if let (Some(name), Some("log")) = (
                    path.file_name(),
                    path.extension().and_then(|end| end.to_str()),
                ) {
                    std::fs::copy(&path, kept.join(name))?;
                }
            }
            Ok(())
        });
        super::report(&format!("logs are kept in {} ({copied:?})", kept.display()));
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.keep_logs();
        }
    }
}

/// Two gateways behind haproxy, which forwards TCP connections without reading them.
fn gateways(
    network: &Network,
    peers: &BTreeMap<u64, String>,
    home: &Home<'_>,
) -> (Vec<Machine>, Proxy) {
    let machines: Vec<Machine> = (0..GATEWAYS)
        .map(|n| {
            let host = network.join();
            let addr = SocketAddr::new(host.addr().into(), NODE_PORT);
            let config = home.path.join(format!("gateway-{n}.yml"));
            let text = format!(
                "version: 0.1\nlog:\n  accesslog:\n    disabled: true\ncluster:\n  secret: {SECRET}\n  metadata: [{}]\n\
                 gateway:\n  addr: '{addr}'\n  health: {{interval: 500ms, slowstart: 1s}}\n",
                listed(peers)
            );
            std::fs::write(&config, text).expect("a configuration");
            let name = format!("gateway-{n}");
            let mut machine = Machine::new(host, &name, "gateway", &config, home);
            machine.start();
            machine
        })
        .collect();
    let addrs: Vec<SocketAddr> = machines.iter().map(node_addr).collect();
    (machines, Proxy::connections(&addrs))
}

fn node_addr(node: &Machine) -> SocketAddr {
    SocketAddr::new(node.host.addr().into(), NODE_PORT)
}

fn listed(peers: &BTreeMap<u64, String>) -> String {
    let listed: Vec<String> = peers.values().map(|addr| format!("'{addr}'")).collect();
    listed.join(", ")
}

fn member(id: u64, peers: &BTreeMap<u64, String>, home: &Path) -> String {
    let all: Vec<String> = peers
        .iter()
        .map(|(id, addr)| format!("{id}: '{addr}'"))
        .collect();
    format!(
        "version: 0.1\nstorage: inmemory\ncluster:\n  secret: {SECRET}\n  metadata: [{}]\n\
         metadata:\n  id: {id}\n  addr: '{}'\n  dir: {}\n  peers: {{{}}}\n",
        listed(peers),
        peers[&id],
        home.join(format!("disk-{id}")).display(),
        all.join(", ")
    )
}

fn directory(root: &Path) -> String {
    format!(
        "  filesystem:\n    rootdirectory: {}\n  delete:\n    enabled: true\n",
        root.display()
    )
}

fn node(
    storage: &str,
    peers: &BTreeMap<u64, String>,
    redis: SocketAddr,
    addr: SocketAddr,
) -> String {
    format!(
        "version: 0.1\nlog:\n  accesslog:\n    disabled: true\nstorage:\n{storage}  cache:\n    \
         blobdescriptor: redis\nredis:\n  addr: {redis}\nhttp:\n  addr: {addr}\n\
         cluster:\n  secret: {SECRET}\n  metadata: [{}]\n  advertise: '{addr}'\n",
        listed(peers)
    )
}

/// The settings and variables of a node that reaches the store through this proxy.
fn through(tcp_proxy: &TcpProxy, store: &dyn ObjectStore) -> (String, Vec<(String, String)>) {
    let rerouted =
        |text: String| text.replace(&store.addr().to_string(), &tcp_proxy.addr().to_string());
    let variables = store
        .variables()
        .into_iter()
        .map(|(name, value)| (name, rerouted(value)));
    (rerouted(store.storage("cluster")), variables.collect())
}
