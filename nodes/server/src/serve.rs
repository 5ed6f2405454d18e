//! `roadstead serve` and `roadstead registry`: from the configuration to a running registry, and its end.

use std::process::ExitCode;
use std::sync::Arc;

use anyhow::{Context as _, Result};
use roadstead_admin::AdminSocket;
use roadstead_api::{ApiService, Health, HttpOptions, Registry};
use roadstead_config::{Config, DriverKind};
use roadstead_content::{Backend, Content};
use roadstead_gateway::Relay;
use roadstead_http_server::{self as http_server, DrainOutcome};
use roadstead_listen::{ServerTls, SystemdSockets};
use roadstead_metadata_client::LocalMetadata;
use roadstead_mirror::Upstreams;
use roadstead_objects::ObjectDriver;
use roadstead_redirects::Redirects;
use roadstead_replication::Peer;
use roadstead_storage_driver::claim::Wakeup;
use roadstead_telemetry::log::LogHandle;
use roadstead_telemetry::metrics::Metrics;
use roadstead_telemetry::startup;
use roadstead_util::Supervisor;
use roadstead_web::{CommandRunner, Web};

use crate::debug::{self, DebugSources};
use crate::signals::{self, Signals};
use crate::storage::{self, OpenStorage};
use crate::wiring::{self, acme, listeners, notifications};
use crate::{ServerRole, access_log, cluster, member, memory, open_files};
use membership::ClusterMembership;
use telemetry::Telemetry;

mod access_reload;
pub(crate) mod certificates;
mod claim_task;
mod logins;
mod membership;
mod outages;
mod purging;
mod relay;
mod replication_metrics;
mod startup_report;
mod telemetry;

pub use startup_report::storage_location;

/// Threads for blocking operations, if the storage driver has no setting for them.
const DISK_THREADS: usize = 100;

/// Serves until the drain.
pub fn run(config: Config, process: ServerProcess, log: LogHandle) -> Result<ExitCode> {
    let disk_threads = match config.storage.driver {
        DriverKind::Filesystem { max_threads, .. } => max_threads,
        _ => DISK_THREADS,
    };
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .max_blocking_threads(disk_threads)
        .build()?;
    roadstead_util::BUFFERS.set_limit(config.limits.memory);
    let signals = runtime.block_on(async { signals::listen(log) })?;
    let member = member::Embedded::start(&config, &signals.drain)?;
    let served = runtime.block_on(serve(config, process, signals));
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
    /// Fails for a configuration with which the process would not start.
    pub accepts: fn(ServerRole, &Config) -> Result<()>,
    /// Starts the trial of a push.
    pub watch_pushes: fn(&Backend, Option<ObjectDriver>, &Supervisor),
    /// Runs a command of `roadstead --server`.
    pub run_command: CommandRunner,
}

async fn serve(config: Config, process: ServerProcess, signals: Signals) -> Result<ExitCode> {
    memory::return_periodically();
    let tls = listeners::tls(&config.http)?;
    let redirects = Box::pin(Redirects::start(
        &config.redirects,
        roadstead_util::system_clock(),
    ));
    let redirects = redirects
        .await
        .context("privatekey of the middleware cloudfront")?;
    let telemetry = Telemetry::build(&config)?;
    let drain = signals.drain.clone();
    let role = process.role;
    let opening = Box::pin(async {
        match role {
            ServerRole::Alone => storage::open_to_serve(&config, &process.instance).await,
            ServerRole::Node => cluster::open(&config).await,
        }
    });
    let Some(store) = drain.run_until_cancelled(opening).await else {
        return Ok(ExitCode::SUCCESS);
    };
    let mut store = store?;
    let _lock = store.lock.take();
    let claim = Supervisor::default();
    let keeping = claim_task::keep(&mut store, drain, claim.stop.clone());
    let kept = claim.spawn_graceful("storage claim", keeping);
    let keyed = (tls, redirects);
    let serving = serve_from(store, &config, process, keyed, &telemetry, signals);
    let served = Box::pin(serving).await;
    // The claim is released after a failed start, too, so that the next start need not wait for it.
    claim.end().await;
    let code = kept.await?.unwrap_or(ExitCode::FAILURE);
    access_log::finish(telemetry.access_log).await;
    if served? == DrainOutcome::Complete {
        tracing::info!("stopped: nothing was cut off");
    }
    Ok(code)
}

async fn serve_from(
    store: OpenStorage,
    config: &Config,
    process: ServerProcess,
    (tls, redirects): (Option<ServerTls>, Redirects),
    telemetry: &Telemetry,
    mut signals: Signals,
) -> Result<DrainOutcome> {
    let (drain, role, metrics) = (signals.drain.clone(), process.role, &telemetry.metrics);
    let workers = &signals.workers.clone();
    let accepts = process.accepts;
    let mut backend = open_backend(&store, config, role, telemetry, redirects).await?;
    let (deliveries, events) = notifications::build(config, config.file.as_deref(), &store).await?;
    // The log of a single registry is closed when its last reference is dropped.
    drop(store.metadata);
    let (upstreams, peers) = upstreams(config, metrics).await?;
    let log = logins::read_only_log(config, role).await?;
    let listeners = listeners::bind_http(&config.http, process.inherited).await?;
    let membership = ClusterMembership::start(store.node, &backend, &listeners, &drain).await;
    if membership.has_failed_to_start {
        return membership.leave().await.map(|()| DrainOutcome::Complete);
    }
    backend.notifier = notifications::notifier(config, &process.instance, &listeners, &events);
    let registry = Registry::new(Content::new(backend), &upstreams, metrics.retention(), log).await;
    storage::full::keep_unsaved_pulls(&registry.content)?;
    let registry = registry.with_replication(peers);
    let registry = registry.with_last_known(metrics.last_known()).await;
    let options = server_options(config, &signals, metrics, &membership);
    let health = Health::new(&*registry.content.backend.store);
    let ready = (health.clone(), options.readiness.clone());
    let (content, jobs) = (&registry.content, registry.jobs(metrics, &drain));
    let (requests, commands) = (telemetry.requests(), jobs.dispatcher.clone());
    let relay = relay::start(&membership, &content.backend, &ready, telemetry, workers).await?;
    let api = wiring::http_options(config, ready, &registry, requests, commands).await?;
    let watched = (config.file.as_ref(), api.authenticator.access_rules());
    access_reload::start(watched, content, role, accepts, metrics, &mut signals).await?;
    logins::start(&registry, &api, membership.cold.as_ref(), workers).await;
    // Scripts send commands as soon as the log says that the registry listens.
    let sockets = open_sockets(config, role);
    startup_report::log(config, role, &listeners);
    start_maintenance(content, metrics, workers).await;
    let cluster = outages::start(&membership, &registry, workers)?;
    certificates::keep(config, tls.as_ref(), cluster, metrics, signals).await?;
    (process.watch_pushes)(&content.backend, store.bucket, workers);
    wiring::health_checks::start(&content.backend, &health, workers);
    let sources = DebugSources {
        registry: Arc::clone(&registry),
        health,
        commands: jobs.dispatcher.clone(),
        metrics: metrics.clone(),
        events,
        remote: membership.node.as_ref().map(|it| Arc::clone(&it.remote)),
    };
    debug::serve(config.http.debug.as_ref(), sources, drain.clone()).await?;
    let jobs = jobs.start(sockets).await?;
    end_interrupted_downloads(&registry, store.local_log.as_deref());
    let webhooks = Supervisor::default();
    webhooks.spawn_graceful("notifications", deliveries.run(webhooks.stop.clone()));
    let service = begin_serving(&registry, api, process.run_command, &membership, workers)?;
    let service = Relay::around(relay, move |request, handle| {
        service.respond(request, handle)
    });
    let drained = http_server::serve(listeners, tls, service, options, drain).await;
    jobs.end().await;
    let _or_left = tokio::time::timeout(acme::LEAVE_WITHIN, workers.end()).await;
    let left = membership.leave().await;
    finish(registry, store.local_log).await;
    // After the last event.
    webhooks.end().await;
    left.map(|()| drained)
}

/// Builds the routes, and tells the cluster that this node serves.
fn begin_serving(
    registry: &Arc<Registry>,
    api: HttpOptions,
    runner: CommandRunner,
    membership: &ClusterMembership,
    workers: &Supervisor,
) -> Result<ApiService> {
    let web = Web::new(registry, Some(runner));
    let service = ApiService::new(Arc::clone(registry), api, Some(web));
    outages::announce(membership, &service, registry.config(), workers)?;
    membership.begin_serving(&registry.content.backend);
    Ok(service)
}

async fn open_backend(
    store: &OpenStorage,
    config: &Config,
    role: ServerRole,
    telemetry: &Telemetry,
    redirects: Redirects,
) -> Result<Backend> {
    let lease = store.claim_lease.clone();
    let wakeup = lease.clone().map(Wakeup::of).unwrap_or_default();
    let cache = wiring::cache::build(config, telemetry.metrics.clone(), lease, role).await?;
    let driver = telemetry.metered_storage(Arc::clone(&store.driver));
    let metadata = telemetry.metered_metadata(Arc::clone(&store.metadata));
    let mut backend = match role {
        ServerRole::Alone => Backend::open(driver, metadata, config.clone(), cache).await?,
        ServerRole::Node => Backend::of_node(driver, metadata, config.clone(), cache).await?,
    };
    backend.redirects = redirects;
    backend.wakeup = wakeup;
    backend.disk = wiring::disk_cache::start(&backend, &telemetry.metrics).await;
    telemetry.count_shared_reads(&backend.reads);
    Ok(backend)
}

/// Ends the mirrors' downloads that a crash has interrupted. `log` has the upload sessions of a single registry: in a
/// cluster, other nodes continue them.
fn end_interrupted_downloads(registry: &Registry, log: Option<&LocalMetadata>) {
    if let Some(log) = log.filter(|_| !registry.config().storage.read_only) {
        // Before any request begins another download.
        let (mirrors, sessions) = (registry.mirrors.clone(), log.unfinished_sessions());
        let ending = async move { mirrors.end_interrupted_downloads(sessions).await };
        registry.content.backend.background.spawn(ending);
    }
}

/// The sockets for commands: those of a single registry, and one for a full storage.
fn open_sockets(config: &Config, role: ServerRole) -> Vec<AdminSocket> {
    let has_log = role == ServerRole::Alone && !config.storage.read_only;
    // The default directory of a registry on a bucket may be unusable, which the start has logged.
    let directory = storage::log_directory(config).filter(|path| has_log && path.is_dir());
    let mut sockets = directory.map_or_else(Vec::new, |it| AdminSocket::open_all(&it));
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

fn server_options(
    config: &Config,
    signals: &Signals,
    metrics: &Metrics,
    membership: &ClusterMembership,
) -> http_server::ServerOptions {
    http_server::ServerOptions {
        stalled_after: config.limits.body_idle,
        keep_alive: config.http.keep_alive,
        readiness: signals.readiness(config.http.lame_duck),
        drain_within: config.http.drain_timeout,
        http2: !config.http.http2_disabled,
        connections: config.limits.connections.min(open_files::connections()),
        proxy_protocol: None,
        metrics: Some(metrics.clone()),
        node: membership.node.as_ref().map(|it| Arc::clone(&it.identity)),
        workers: None,
    }
}

/// Starts the background tasks of a registry, which run until the drain.
async fn start_maintenance(content: &Arc<Content>, metrics: &Metrics, workers: &Supervisor) {
    let config = &content.backend.config;
    replication_metrics::start(&content.backend, metrics, workers);
    if matches!(config.storage.driver, DriverKind::Filesystem { .. })
        && let Some(directory) = content.maintenance.unserved_directory().await
    {
        tracing::warn!(
            directory,
            "some repositories have names that this registry does not serve; their images are kept, and garbage-collect lists them"
        );
    }
    let measuring = content.maintenance.clone().keep_measuring(metrics.clone());
    workers.spawn("storage metrics", measuring);
    workers.spawn(
        "metadata disk",
        member::watch_space(content.backend.clone()),
    );
    if config.storage.read_only {
        return;
    }
    workers.spawn("log time", content.maintenance.clone().keep_log_time());
    // A postponed start leaves that to the purge: when it ends, pushes begin.
    if content.backend.lease.is_unlimited() && !content.backend.store.health().is_degraded() {
        clean_up(content).await;
    }
    let (settings, maintenance) = (config.storage.upload_purging, &content.maintenance);
    if settings.enabled {
        let first = purging::first_purge(settings.interval, fastrand::f64());
        startup::upload_purge_in(first);
        let purging = maintenance.clone().purge_periodically(settings, first);
        workers.spawn("upload purge", purging);
    }
    let content = Arc::clone(content);
    let resolving = async move { content.uploads.resolve_segments().await };
    workers.spawn("unresolved segments", resolving);
}

/// Reads the files of CA certificates of the mirrored registries and the peers.
async fn upstreams(config: &Config, metrics: &Metrics) -> Result<(Upstreams, Vec<Arc<Peer>>)> {
    let (config, metrics) = (config.clone(), metrics.clone());
    let reading = move || {
        let upstreams = Upstreams::of(&config, &metrics).context("proxy or mirrors")?;
        Ok((upstreams, Peer::all(&config)?))
    };
    tokio::task::spawn_blocking(reading).await?
}

/// Removes unfinished files of earlier runs. Only for a registry that has the storage for itself.
async fn clean_up(content: &Content) {
    match content.maintenance.reclaim_all().await {
        Ok(reclaimed) => tracing::debug!(?reclaimed, "removed unfinished files of earlier runs"),
        Err(error) => tracing::warn!(%error, "could not remove unfinished files of earlier runs"),
    }
}

/// Background work of answered requests ends before the log of upload sessions is closed.
async fn finish(registry: Arc<Registry>, local_log: Option<Arc<LocalMetadata>>) {
    registry.mirrors.stop();
    if let Some(replication) = &registry.replication {
        replication.copier.stop();
    }
    registry.last_known.stop().await;
    registry.content.backend.quiesce().await;
    drop(registry);
    if let Some(metadata) = local_log.and_then(Arc::into_inner) {
        let closed = tokio::task::spawn_blocking(move || metadata.close()).await;
        if let Err(error) = closed {
            tracing::error!(%error, "could not close the log of upload sessions");
        }
    }
}
