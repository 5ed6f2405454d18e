//! `roadstead serve` and `roadstead registry`: from the configuration to a running registry, and its end.

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::{Context as _, Result};
use roadstead_api::{ApiService, Health, Registry};
use roadstead_config::{
    Config, DriverKind, LoadedConfig, UploadPurging, Warning, systemd_variables,
};
use roadstead_content::{Backend, Content, first_purge};
use roadstead_http_server::{self as http_server, DrainOutcome};
use roadstead_listen::{ServerTls, SystemdSockets};
use roadstead_metadata_client::LocalMetadata;
use roadstead_mirror::Upstreams;
use roadstead_storage_driver::claim::Claim;
use roadstead_telemetry::log::LogHandle;
use roadstead_telemetry::metrics::Metrics;
use roadstead_telemetry::startup;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::debug::{self, DebugSources};
use crate::log::Logging;
use crate::signals::{self, Signals};
use crate::wiring::cluster;
use crate::wiring::storage::{self, OpenStorage};
use crate::wiring::{self, listeners, notifications};
use crate::{configuration, log, memory, open_files};
use claim_task::ClaimTask;
use gc_tasks::GcTasks;
use membership::ClusterMembership;
use telemetry::Telemetry;

mod access_reload;
pub(crate) mod certificates;
mod claim_task;
pub(crate) mod collect_socket;
mod gc_tasks;
mod logins;
mod membership;
mod startup_report;
mod telemetry;

pub(crate) use startup_report::place;

/// Threads for blocking operations, if the storage driver has no setting for them.
const DISK_THREADS: usize = 100;

/// The role of the registry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ServerRole {
    /// The only server of its storage.
    Alone,
    /// A node of a cluster, which shares storage and metadata service with others.
    Node,
}

pub(crate) fn run(path: Option<PathBuf>, role: ServerRole) -> Result<ExitCode> {
    // This changes the environment, so it precedes the first thread.
    let inherited = SystemdSockets::take(&systemd_variables())?;
    let (LoadedConfig { config, warnings }, file) = configuration::load_with_path(path)?;
    let process = ServerProcess {
        instance: Uuid::new_v4().to_string(),
        inherited,
        file,
        role,
    };
    let logging = log::start(&config.log, &config.log.hooks, &process.instance)?;
    let ended = run_logged(config, warnings, process, &logging);
    logging.finish(ended.as_ref().err());
    ended
}

fn run_logged(
    config: Config,
    warnings: Vec<Warning>,
    process: ServerProcess,
    logging: &Logging,
) -> Result<ExitCode> {
    for warning in warnings {
        tracing::warn!("{warning}");
    }
    for doubt in config.doubts.all() {
        tracing::error!(section = doubt.section(), "{doubt}");
    }
    open_files::raise();
    let disk_threads = match config.storage.driver {
        DriverKind::Filesystem { max_threads, .. } => max_threads,
        DriverKind::InMemory
        | DriverKind::S3(_)
        | DriverKind::Azure(_)
        | DriverKind::Gcs(_)
        | DriverKind::Unnamed => DISK_THREADS,
    };
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .max_blocking_threads(disk_threads)
        .build()?;
    runtime.spawn(memory::return_periodically());
    runtime.block_on(serve(config, process, logging.lines.clone()))
}

/// Properties of the process.
struct ServerProcess {
    /// A unique name, which changes with each start.
    instance: String,
    /// Sockets that systemd has opened or kept.
    inherited: SystemdSockets,
    /// The path of the configuration file. Without one, the registry serves on a developer's machine.
    file: Option<PathBuf>,
    role: ServerRole,
}

async fn serve(config: Config, process: ServerProcess, log: LogHandle) -> Result<ExitCode> {
    let signals = signals::listen(log)?;
    let tls = listeners::tls(&config.http)?;
    let telemetry = Telemetry::build(&config)?;
    let drain = signals.drain.clone();
    let role = process.role;
    let opening = Box::pin(async {
        match role {
            ServerRole::Alone => storage::open(&config, &process.instance).await,
            ServerRole::Node => cluster::open(&config).await,
        }
    });
    let Some(store) = drain.run_until_cancelled(opening).await else {
        return Ok(ExitCode::SUCCESS);
    };
    let mut store = store?;
    let _lock = store.lock.take();
    let claim = store.claim.clone();
    let claim = claim.map(|claim| ClaimTask::start(claim, signals.drain.clone()));
    let served = serve_from(store, &config, process, tls, &telemetry, signals).await;
    // The claim is released after a failed start, too, so that the next start need not wait for it.
    let code = match (claim, role) {
        (Some(claim), ServerRole::Alone) => claim.release().await,
        (Some(claim), ServerRole::Node) => claim.leave().await,
        (None, _) => ExitCode::SUCCESS,
    };
    telemetry.finish().await;
    if served? == DrainOutcome::Complete {
        tracing::info!("stopped: nothing was cut off");
    }
    Ok(code)
}

async fn serve_from(
    store: OpenStorage,
    config: &Config,
    process: ServerProcess,
    tls: Option<ServerTls>,
    telemetry: &Telemetry,
    signals: Signals,
) -> Result<DrainOutcome> {
    let (drain, role, metrics) = (signals.drain.clone(), process.role, &telemetry.metrics);
    let driver = telemetry.metered_storage(store.driver);
    let lease = store.claim.as_ref().map(Claim::lease);
    let cache = wiring::cache::build(config, metrics.clone(), lease, role).await?;
    let shared = Arc::clone(&store.metadata);
    let metadata = telemetry.metered_metadata(store.metadata);
    let backend = Backend::open(Arc::clone(&driver), metadata, config.clone(), cache).await?;
    let upstreams = upstreams(config, metrics).await?;
    let log = logins::read_only_log(config, role).await?;
    let (deliveries, events) = notifications::build(config, process.file.as_deref(), store.events)?;
    let listeners = listeners::bind_http(&config.http, process.inherited).await?;
    let (backend, mut membership) =
        ClusterMembership::join(store.node, backend, config, &listeners).await?;
    let content = Content::new(backend);
    let registry = Arc::new(Registry::new(content, &upstreams, metrics.retention(), log).await);
    let notifier = notifications::notifier(config, &process.instance, &listeners, events.clone());
    let options = server_options(config, &signals, metrics);
    let (health, requests) = (Health::default(), telemetry.requests());
    let ready = (health.clone(), options.readiness.clone());
    let api = wiring::http_options(config, ready, &registry, requests, notifier.clone()).await?;
    let rules = api.authenticator.access_rules();
    access_reload::start(process.file.as_deref(), config, rules, &drain)?;
    logins::start(config, role, &registry, &api, &drain).await;
    // Scripts send commands as soon as the log says that the registry listens.
    let socket = collect_socket::open(config, &registry);
    startup_report::log(config, role, &listeners, process.file.is_some());
    start_maintenance(config, &registry, metrics, &drain).await;
    certificates::keep(config, tls.as_ref(), metrics, signals);
    let ordered = certificates::order(config, role, tls.as_ref(), shared, metrics, &drain).await?;
    let checks = wiring::health_checks::of(&config.health, driver);
    tokio::spawn(health.clone().watch(checks, drain.clone()));
    let member = membership.as_mut();
    let subject = DebugSources {
        registry: Arc::clone(&registry),
        health,
        metrics: metrics.clone(),
        events,
        place: member.and_then(ClusterMembership::take_lease_reader),
    };
    debug::serve(config.http.debug.as_ref(), subject, drain.clone()).await?;
    let collections = GcTasks::start(config, &registry, metrics, notifier, socket, &drain).await?;
    let collections = collections.after_crash(&registry, store.own.as_deref());
    let delivered = CancellationToken::new();
    let deliveries = tokio::spawn(deliveries.run(delivered.clone()));
    let service = ApiService::new(Arc::clone(&registry), api);
    let drained = http_server::serve(listeners, tls, service, options, drain).await;
    collections.end().await;
    if let Some(ordered) = ordered {
        ordered.leave().await;
    }
    if let Some(membership) = membership {
        membership.leave().await;
    }
    finish(registry, store.own).await;
    delivered.cancel();
    if let Err(error) = deliveries.await {
        tracing::error!(%error, "the delivery of notifications failed");
    }
    Ok(drained)
}

fn server_options(
    config: &Config,
    signals: &Signals,
    metrics: &Metrics,
) -> http_server::ServerOptions {
    http_server::ServerOptions {
        stalled_after: config.limits.body_idle,
        keep_alive: config.http.keep_alive,
        readiness: signals.readiness(config.http.lame_duck),
        drain_within: config.http.drain_timeout,
        http2: !config.http.http2_disabled,
        connections: open_files::connections(),
        proxy_protocol: None,
        metrics: Some(metrics.clone()),
        workers: None,
    }
}

/// Starts the background tasks of a registry, which run until the drain.
async fn start_maintenance(
    config: &Config,
    registry: &Arc<Registry>,
    metrics: &Metrics,
    drain: &CancellationToken,
) {
    if matches!(config.storage.driver, DriverKind::Filesystem { .. })
        && let Some(directory) = registry.content.maintenance.unserved_directory().await
    {
        tracing::warn!(
            directory,
            "some repositories have names that this registry does not serve; their images are kept, and garbage-collect lists them"
        );
    }
    if !config.storage.read_only {
        if registry.content.backend.lease.is_unlimited() {
            clean_up(registry).await;
        }
        start_purging(registry, &config.storage.upload_purging, drain);
        let (resolving, until) = (Arc::clone(registry), drain.clone());
        tokio::spawn(async move { resolving.content.uploads.resolve_segments(until).await });
        let (counting, metrics, until) = (Arc::clone(registry), metrics.clone(), drain.clone());
        tokio::spawn(async move {
            counting
                .content
                .maintenance
                .count_uploads(metrics, until)
                .await;
        });
    }
}

/// Reads the files of CA certificates of the mirrored registries.
async fn upstreams(config: &Config, metrics: &Metrics) -> Result<Upstreams> {
    let (config, metrics) = (config.clone(), metrics.clone());
    let reading = move || Upstreams::of(&config, &metrics);
    tokio::task::spawn_blocking(reading)
        .await?
        .context("proxy or mirrors")
}

/// Removes unfinished files of earlier runs. Only for a registry that has the storage for itself.
async fn clean_up(registry: &Registry) {
    match registry.content.maintenance.reclaim_all().await {
        Ok(reclaimed) => tracing::debug!(?reclaimed, "removed unfinished files of earlier runs"),
        Err(error) => tracing::warn!(%error, "could not remove unfinished files of earlier runs"),
    }
}

fn start_purging(registry: &Arc<Registry>, purging: &UploadPurging, drain: &CancellationToken) {
    if !purging.enabled {
        return;
    }
    let first = first_purge(purging.interval, fastrand::f64());
    startup::upload_purge_in(first);
    let (registry, drain, purging) = (Arc::clone(registry), drain.clone(), *purging);
    tokio::spawn(async move {
        registry
            .content
            .maintenance
            .purge_periodically(purging, first, drain)
            .await;
    });
}

/// Background work of answered requests ends before the log of upload sessions is closed.
async fn finish(registry: Arc<Registry>, own: Option<Arc<LocalMetadata>>) {
    registry.mirrors.stop();
    registry.content.backend.quiesce().await;
    drop(registry);
    if let Some(metadata) = own.and_then(Arc::into_inner) {
        let closed = tokio::task::spawn_blocking(move || metadata.close()).await;
        if let Err(error) = closed {
            tracing::error!(%error, "could not close the log of upload sessions");
        }
    }
}
