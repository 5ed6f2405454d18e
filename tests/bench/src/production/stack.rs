//! One registry of the production set-up: its three instances, its proxy, and its door to the bucket.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, Result};
use roadstead_mock_http::{free_port, free_ports};
use tokio::time::Instant;

use crate::cluster::{self, NODES};
use crate::content::Image;
use crate::door::Door;
use crate::http::{HTPASSWD, Target};
use crate::measure::Bench;
use crate::mix::{KnownContent, Mix};
use crate::peers::{BucketPlace, Peer};
use crate::process::Process;
use crate::registry::Client;
use crate::server::{self, Server, ServerKind, ServerOptions, answers, home, local};

/// The CNCF registry's image has this cache, too.
pub(crate) const DESCRIPTORS: &str = "  cache: {blobdescriptor: inmemory}\n";
/// Each node runs in a directory of its own. All content of the rows fits.
const ALL_CACHES: &str = "  cache: {blobdescriptor: inmemory, disk: {dir: cache, maxsize: 4GB}}\n";

/// Everything that works in the background. Port 1 is closed, and nothing is pushed or mirrored.
const FEATURES: &str = "health: {storagedriver: {enabled: true}}
gc: {interval: 24h}
verify: {interval: 168h}
retention: {rules: [{repositories: ['**'], tags: ['*'], keep: {newest: 10, pulledwithin: 720h}}]}
quotas: [{prefix: /, limit: 100GB}]
mirrors: {upstream.example: {remoteurl: 'http://127.0.0.1:1', maxsize: 10GB}}
notifications: {endpoints: [{name: hook, url: 'http://127.0.0.1:1/'}]}
";

/// The program and the settings of a registry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum SetUp {
    /// A cluster with the disk cache and the cache of descriptors.
    Production,
    /// A cluster without `storage.cache`.
    WithoutCaches,
    /// A cluster on a shared directory.
    Directory,
    /// The cluster of [`Self::Production`], run by another build.
    Earlier(String),
    /// A cluster that gets no requests.
    AllFeatures,
    /// nginx sends the same bytes from files, with TLS but without store, logins and pushes: the limit of the machine, or behind
    /// haproxy that of a registry with a proxy.
    Files {
        is_proxied: bool,
    },
    Peer(Peer),
}

pub(crate) const PRODUCTION: &str = "roadstead cluster";
pub(crate) const WITHOUT_CACHES: &str = "roadstead, no caches";
pub(crate) const DIRECTORY: &str = "roadstead, directory";
pub(crate) const FILES: &str = "nginx (files)";
pub(crate) const EARLIER: &str = "earlier roadstead";

impl SetUp {
    pub(super) fn name(&self) -> &str {
        match self {
            Self::Production | Self::AllFeatures => PRODUCTION,
            Self::WithoutCaches => WITHOUT_CACHES,
            Self::Directory => DIRECTORY,
            Self::Earlier(_) => EARLIER,
            Self::Files { is_proxied: false } => FILES,
            Self::Files { is_proxied: true } => "nginx (files), haproxy",
            Self::Peer(peer) => &peer.name,
        }
    }
}

#[derive(Debug)]
pub(super) struct Stack {
    pub(super) set_up: SetUp,
    /// The proxy, then the instances, then any others. Its target is the proxy.
    pub(super) server: Server,
    /// The instances, without TLS.
    pub(super) nodes: Vec<Target>,
    pub(super) door: Door,
    root: PathBuf,
    pub(super) started: Instant,
    /// Set when its content has been pushed.
    pub(super) mix: Option<Mix>,
    /// The path of the large layer, when it has been pushed.
    pub(super) layer: String,
}

impl Stack {
    /// Its keys in the bucket begin with `prefix`.
    pub(super) fn start(
        bench: &Bench,
        set_up: SetUp,
        store: SocketAddr,
        prefix: &str,
    ) -> Result<Self> {
        let door = Door::before(store)?;
        let root = bench.directory.join(prefix);
        fs::create_dir(&root)?;
        let users = root.with_extension("htpasswd");
        fs::write(&users, HTPASSWD)?;
        let mut setting = bench.setting(&root, "/readyz");
        setting.bucket = (set_up != SetUp::Directory).then_some(door.addr);
        setting.prefix = prefix;
        setting.tls = Some(&bench.certificate);
        let mut more = format!(
            "auth: {{htpasswd: {{realm: bench, path: {}}}}}\n",
            users.display()
        );
        match &set_up {
            SetUp::Production => setting.caches = ALL_CACHES,
            SetUp::Directory => setting.caches = DESCRIPTORS,
            SetUp::Earlier(program) => (setting.roadstead, setting.caches) = (program, ALL_CACHES),
            SetUp::AllFeatures => {
                setting.caches = ALL_CACHES;
                more += FEATURES;
            }
            SetUp::WithoutCaches | SetUp::Files { .. } | SetUp::Peer(_) => {}
        }
        let place = BucketPlace {
            store: door.addr,
            prefix,
            users: &users,
        };
        let (server, nodes) = servers(&set_up, setting, &place, &more)?;
        Ok(Self {
            set_up,
            server,
            nodes,
            door,
            root,
            started: Instant::now(),
            mix: None,
            layer: String::new(),
        })
    }

    /// Makes an image available to clients.
    pub(super) fn add_image(&self, name: &str, tag: &str, image: &Image) -> Result<()> {
        if !matches!(self.set_up, SetUp::Files { .. }) {
            return Client::new(&self.server.target)?.push_image_whole(name, tag, image);
        }
        let blobs = image.blobs.iter().map(|(_, bytes)| bytes);
        let content = [&image.manifest].into_iter().chain(blobs);
        let mut files = KnownContent::of(name, tag, image).into_iter().zip(content);
        files.try_for_each(|(known, bytes)| write_file(&self.root, &known.path, bytes))
    }

    /// The process of an instance.
    pub(super) fn node(&self, number: usize) -> Result<&Process> {
        let process = self.server.processes.get(1 + number);
        process.context("no such node")
    }
}

/// All processes, and the addresses of the instances. `more` are further sections for Roadstead's nodes.
fn servers(
    set_up: &SetUp,
    mut setting: ServerOptions<'_>,
    place: &BucketPlace<'_>,
    more: &str,
) -> Result<(Server, Vec<Target>)> {
    let (mut server, (proxy, entry)) = match set_up {
        SetUp::Files { is_proxied } => {
            write_file(setting.root, "/v2/index.html", b"{}")?;
            setting.ready = "/v2/";
            let tls = setting.tls.filter(|_| !is_proxied);
            let mut server = Server::start(&ServerKind::Files, ServerOptions { tls, ..setting })?;
            if *is_proxied {
                let (proxy, entry) = haproxy(&server, setting)?;
                server.put_behind(proxy, entry);
            }
            return Ok((server, Vec::new()));
        }
        SetUp::Peer(peer) => {
            let server = instances(peer, place)?;
            let proxy = haproxy(&server, setting)?;
            (server, proxy)
        }
        _ => {
            let server = cluster::start(setting, more)?;
            let proxy = cluster::gateway(&server, setting)?;
            (server, proxy)
        }
    };
    let nodes = (0..NODES).map(|node| server.target_of(node).clone().with_login());
    let nodes = nodes.collect();
    server.put_behind(proxy, entry.with_login());
    Ok((server, nodes))
}

fn write_file(root: &Path, path: &str, bytes: &[u8]) -> Result<()> {
    let file = root.join(path.trim_start_matches('/'));
    fs::create_dir_all(file.parent().context("a path without a directory")?)?;
    Ok(fs::write(file, bytes)?)
}

pub(crate) fn instances(peer: &Peer, place: &BucketPlace<'_>) -> Result<Server> {
    let (home, begun) = (home()?, Instant::now());
    let program = peer.command.first().context("a peer without a command")?;
    let targets = free_ports::<NODES>().map(|port| Target::plain(local(port)).with_login());
    let mut processes = Vec::new();
    for target in &targets {
        let port = target.addr.port();
        let own = home.path().join(port.to_string());
        let file = own.join("config.yml");
        fs::create_dir(&own)?;
        fs::write(&file, peer.bucket_configuration(place, &own, port))?;
        let arguments = peer.arguments(&file.display().to_string(), &own, port);
        let mut process = Process::start(program, &arguments, &own)?;
        answers(&mut process, target, "/v2/")?;
        processes.push(process);
    }
    let [target, others @ ..] = targets;
    Ok(Server {
        processes,
        target,
        others: others.into(),
        started_in: begun.elapsed(),
        home,
    })
}

fn haproxy(instances: &Server, setting: ServerOptions<'_>) -> Result<(Process, Target)> {
    let home = instances.home.path();
    let port = free_port();
    let targets = [&instances.target].into_iter().chain(&instances.others);
    let upstreams: Vec<_> = targets.map(|it| it.addr).collect();
    let file = home.join("haproxy.cfg");
    fs::write(&file, server::haproxy(setting, &upstreams, port, home)?)?;
    let arguments = ["-db", "-f", &file.display().to_string()].map(str::to_owned);
    let mut process = Process::start("haproxy", &arguments, home)?;
    let target = Target {
        tls: setting.tls.map(|tls| Arc::clone(&tls.client)),
        ..Target::plain(local(port)).with_login()
    };
    answers(&mut process, &target, "/v2/")?;
    Ok((process, target))
}
