//! `roadstead serve` and `roadstead registry`: a [`Node`] in a process, with its ports, certificates and signals.

use std::process::ExitCode;
use std::sync::Arc;

use anyhow::{Result, bail};
use roadstead_admin::AdminSocket;
use roadstead_config::{Config, DriverKind, Secret};
use roadstead_content::Backend;
use roadstead_gateway::Relay;
use roadstead_http_server::{self as http_server, DrainOutcome};
use roadstead_listen::{ServerTls, SystemdSockets};
use roadstead_metadata_server::MemberMonitor;
use roadstead_objects::ObjectDriver;
use roadstead_telemetry::log::LogHandle;
use roadstead_util::{Problems, Supervisor};
use roadstead_web::CommandRunner;

use crate::debug::{self, DebugSources};
use crate::node::outages;
use crate::open_files::{FileBudget, FileDemand};
use crate::signals::{self, Signals};
use crate::wiring::listeners;
use crate::{
    Environment, Node, NodeStart, ServerRole, ThisMachine, member, memory, read_only_sockets,
    storage,
};

pub(crate) mod certificates;
mod policy_reload;
pub mod relay;
mod startup_report;

pub use startup_report::storage_location;

/// Threads for blocking operations, if the storage driver has no setting for them.
const DISK_THREADS: usize = 100;

/// The threads of a server for files and other blocking operations.
pub(crate) fn blocking_threads(config: &Config) -> usize {
    match config.storage.driver {
        DriverKind::Filesystem { max_threads, .. } => max_threads,
        _ => DISK_THREADS,
    }
}

/// Serves until the drain.
pub fn run(config: Config, process: ServerProcess, log: LogHandle) -> Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .max_blocking_threads(blocking_threads(&config))
        .build()?;
    roadstead_util::BUFFERS.set_limit(config.limits.memory);

    let problems = Problems::default();
    let signals = runtime.block_on(problems.clone().around(async { signals::listen(log) }))?;
    let member = member::Embedded::start(&config, &signals.drain)?;
    let monitor = member.as_ref().map(|member| member.monitor.clone());
    let served =
        runtime.block_on(problems.around(Box::pin(serve(config, process, monitor, signals))));
    // The member ends last: the node needs a quorum for its open pushes, and to release its lease.
    member.map_or(Ok(()), member::Embedded::end).and(served)
}

/// Properties of the process.
#[derive(Debug)]
pub struct ServerProcess {
    /// A unique name, which changes with each start.
    pub instance: String,
    /// Sockets that systemd has opened or kept.
    pub inherited: SystemdSockets,
    pub role: ServerRole,
    /// The text of the configuration file at the start.
    pub text: Option<Secret>,
    /// Fails for a configuration with which the process would not start.
    pub accepts: fn(ServerRole, &Config) -> Result<()>,
    /// Starts the trial of a push.
    pub watch_pushes: fn(&Backend, Option<ObjectDriver>, &Supervisor),
    /// Runs a command of `roadstead --server`.
    pub run_command: CommandRunner,
}

async fn serve(
    config: Config,
    process: ServerProcess,
    member: Option<MemberMonitor>,
    signals: Signals,
) -> Result<ExitCode> {
    memory::return_periodically();
    let files = FileDemand::of_registry(&config).allot();
    let tls = listeners::tls(&config.http)?;
    let drain = signals.drain.clone();
    let workers = signals.workers.clone();

    let http = config.http.clone();
    let environment = Environment {
        platform: Arc::new(ThisMachine),
        role: process.role,
        offline: None,
        instance: process.instance,
        listening: Box::pin(async move { listeners::bind_http(&http, process.inherited).await }),
        drain: drain.clone(),
        workers: workers.clone(),
        readiness: signals.readiness(config.http.lame_duck),
    };
    let mut node = match Box::pin(Node::start(&config, environment)).await? {
        NodeStart::Ready(node) => node,
        NodeStart::Offline(_) => bail!("a server was started for a command"),
        NodeStart::Stopped(code) => return Ok(code),
    };

    let opening = Front::open(
        &node,
        process.role,
        process.accepts,
        process.text.as_ref(),
        tls.as_ref(),
        member,
        signals,
    );
    let front = match Box::pin(opening).await {
        Ok(front) => front,
        Err(error) => return node.abandon().await.and(Err(error)),
    };
    let options = server_options(&config, &node, files);
    let listeners = std::mem::take(&mut node.parts.listeners);
    let bucket = node.parts.bucket.take();

    let node = node
        .begin_serving(front.sockets, Some(process.run_command))
        .await?;
    (process.watch_pushes)(node.backend(), bucket, &workers);
    let service = node.service();
    let service = Relay::around(front.relay, move |request, handle| {
        service.respond(request, handle)
    });
    let drained = http_server::serve(listeners, tls, service, options, drain).await;

    let code = Box::pin(node.stop()).await?;
    if drained == DrainOutcome::Complete {
        tracing::info!("{}", crate::STOPPED_CLEANLY);
    }
    Ok(code)
}

/// The parts of a server that need the machine's sockets, files or signals.
struct Front {
    relay: Option<Arc<Relay>>,
    sockets: Vec<AdminSocket>,
}

impl Front {
    /// Also starts the debug server, and the workers that keep the policy and certificates current.
    async fn open(
        node: &Node,
        role: ServerRole,
        accepts: fn(ServerRole, &Config) -> Result<()>,
        text: Option<&Secret>,
        tls: Option<&ServerTls>,
        member: Option<MemberMonitor>,
        mut signals: Signals,
    ) -> Result<Self> {
        let parts = &node.parts;
        let config = parts.registry.config();
        let metrics = &node.telemetry.metrics;
        let drain = signals.drain.clone();

        let relay = relay::start(node).await?;
        let rules = parts.api.authenticator.access_rules();
        policy_reload::start(text, rules, &parts.registry, role, accepts, &mut signals)?;
        crate::replaced_files::watch_registry(config, &signals.workers);

        let handles = parts.membership.node.as_ref();
        let has_member_port = config
            .machines()
            .is_some_and(|machines| machines.debug.is_some());
        let has_gateway_port = config
            .gateway
            .as_ref()
            .is_some_and(|gateway| gateway.debug.is_some());
        let of_machine = relay
            .as_ref()
            .filter(|_| config.machine().is_some() && !has_gateway_port);
        let sources = DebugSources {
            registry: Arc::clone(&parts.registry),
            health: parts.health.clone(),
            commands: parts.api.commands.clone(),
            metrics: metrics.clone(),
            events: parts.events.clone(),
            remote: handles.map(|handles| Arc::clone(&handles.remote)),
            member: member.filter(|_| !has_member_port),
            gateway: of_machine.map(|relay| relay.gateway()),
        };
        debug::serve(config.http.debug.as_ref(), sources, drain).await?;

        // Scripts send commands and read metrics as soon as the log says that the registry listens.
        let sockets = open_sockets(config, role);
        startup_report::log(config, role, &parts.listeners);

        let cluster = outages::start(&parts.membership, &parts.registry, &signals.workers)?;
        certificates::keep(config, tls, cluster, metrics, signals).await?;
        Ok(Self { relay, sockets })
    }
}

/// The sockets for commands: those of a single registry, and one for a full storage.
fn open_sockets(config: &Config, role: ServerRole) -> Vec<AdminSocket> {
    let has_log = role == ServerRole::Alone;
    if has_log && config.storage.read_only {
        return Vec::from_iter(read_only_sockets::open(config));
    }

    // The default directory of a registry on a bucket may be unusable, which the start has logged.
    let directory = storage::log_directory(config).filter(|path| has_log && path.is_dir());
    let mut sockets = Vec::from_iter(directory.as_deref().and_then(AdminSocket::open_in));
    let needs_another = match (&config.storage.driver, storage::log_directory(config)) {
        (DriverKind::Filesystem { .. }, _) => has_log && sockets.is_empty(),
        _ if config.storage.read_only => false,
        (_, directory) => config.metadata_dir.is_some() || directory.is_some_and(|it| it.is_dir()),
    };
    let path = storage::full::socket(config).filter(|_| needs_another);
    sockets.extend(path.and_then(AdminSocket::open_for_full_storage));

    let path = storage::local_directory::fixed_socket(config).filter(|_| has_log);
    sockets.extend(path.and_then(AdminSocket::open_at));
    sockets
}

fn server_options(config: &Config, node: &Node, files: FileBudget) -> http_server::ServerOptions {
    http_server::ServerOptions {
        stalled_after: config.limits.body_idle,
        keep_alive: config.http.keep_alive,
        readiness: node.parts.api.readiness.clone(),
        drain_within: config.http.drain_timeout,
        http2: !config.http.http2_disabled,
        connections: files.connections,
        requests: files.requests,
        proxy_protocol: config
            .http
            .proxy_protocol
            .then(|| config.proxies.trusted.clone()),
        metrics: Some(node.telemetry.metrics.clone()),
        node: node.identity(),
        workers: None,
    }
}
