//! `roadstead gateway`.

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use roadstead_acme::CopySource;
use roadstead_config::{CertificateSource, Config, GatewaySettings, Secret};
use roadstead_gateway::{
    ClusterNodes, Gateway, GatewayOptions, GatewayTelemetry, StateFile, UpstreamConnector,
    debug_router,
};
use roadstead_http_server::{self as http_server, DrainOutcome, Readiness, Router, Workers};
use roadstead_listen::Listener;
use roadstead_metadata_client::{BUDGET, RemoteMetadata};
use roadstead_telemetry::log::LogHandle;
use roadstead_telemetry::metrics::GatewayMetrics;
use roadstead_telemetry::program_version;
use roadstead_telemetry::startup;
use roadstead_util::{BUFFERS, Supervisor};
use tokio_util::sync::CancellationToken;

use crate::configuration::{FileWatch, PendingRestart, ProcessKind};
use crate::open_files::{FileBudget, FileDemand};
use crate::serve::certificates::{RELOAD_EVERY, reload_periodically};
use crate::wiring::acme_copies::{KeptCopy, MemberCopies, NodeCopies};
use crate::wiring::{self, acme, listeners, metadata, side_server};
use crate::{Platform, ThisMachine, access_log, host_name, memory, replaced_files, signals};

const ACME: &str = "gateway.tls.letsencrypt";

/// Files in `metadata.dir`, which a node on the same machine may use, too.
const NODES_FILE: &str = "gateway-nodes.json";
const ACME_FILE: &str = "gateway-certificates";

/// By default a fifth more connections than requests, and at least those of the default `limits.requests`: each takes
/// memory, and idle ones are closed at the limit.
const CONNECTIONS: usize = 6500;

/// Serves until the drain. `text` is that of the configuration file.
pub async fn serve(
    config: &Config,
    text: Option<&Secret>,
    settings: &GatewaySettings,
    log: LogHandle,
) -> Result<ExitCode> {
    BUFFERS.set_limit(settings.limits.memory);
    memory::return_periodically();
    let threads = std::thread::available_parallelism()?.get();
    let files = allot_files(settings, threads);
    let mut signals = signals::listen(log)?;
    let (drain, workers) = (signals.drain.clone(), signals.workers.clone());
    if let Some((file, text)) = FileWatch::of(config, &mut signals)?.zip(text) {
        let restart = PendingRestart::new(ProcessKind::Gateway, text)?;
        workers.spawn("configuration", restart.watch(file));
    }
    let tls = listeners::gateway_tls(settings)?;
    let listeners = listeners::bind_setting("gateway.addr", &settings.addr).await?;
    let readiness = signals.readiness(settings.timeouts.lame_duck);
    let name = name(settings, &listeners);
    let AssembledGateway {
        gateway,
        remote,
        telemetry,
    } = assemble(
        &ThisMachine,
        config,
        settings,
        name,
        readiness.clone(),
        &workers,
    )
    .await?;
    let GatewayTelemetry {
        access_log,
        metrics,
    } = telemetry;
    replaced_files::watch_gateway(settings, &workers);
    let cluster = remote.and_then(|remote| acme_cluster(config, remote, &gateway, &workers));
    let identity = settings.tls.as_ref().zip(tls.as_ref());
    let certificates = metrics.certificates.clone();
    let challenges = acme::start(ACME, identity, cluster, certificates, &workers).await?;

    // Scripts use all ports as soon as the log says that the gateway listens.
    start_side_servers(settings, &gateway, &listeners, challenges, &drain).await?;
    for listener in &listeners {
        startup::listening(listener, tls.is_some());
    }
    reload_periodically(tls.as_ref(), signals);
    let options = server_options(config, settings, readiness, files, threads)?;
    let drained = http_server::serve(listeners, tls, gateway.service(), options, drain).await;
    let _or_left = tokio::time::timeout(acme::LEAVE_WITHIN, workers.end()).await;
    access_log::finish(access_log).await;
    if drained == DrainOutcome::Complete {
        tracing::info!("stopped: nothing was cut off");
    }
    Ok(ExitCode::SUCCESS)
}

/// A gateway without its ports and their certificates.
#[derive(Debug)]
pub struct AssembledGateway {
    pub gateway: Arc<Gateway>,
    remote: Option<Arc<RemoteMetadata>>,
    telemetry: GatewayTelemetry,
}

/// The gateway finds new nodes until the `workers` stop.
pub async fn assemble(
    platform: &dyn Platform,
    config: &Config,
    settings: &GatewaySettings,
    name: String,
    readiness: Readiness,
    workers: &Supervisor,
) -> Result<AssembledGateway> {
    let telemetry = GatewayTelemetry {
        metrics: GatewayMetrics::new(program_version(), roadstead_util::system_clock()()),
        access_log: access_log::start(&config.log)?,
    };
    let remote = cluster_client(platform, config).await?;
    let nodes = nodes(config, settings, remote.as_ref());

    let connector = UpstreamConnector::load(config, settings).context("gateway.upstreamtls")?;
    if let Some(client_tls) = connector.tls.clone() {
        workers.spawn("upstream certificates", client_tls.watch(RELOAD_EVERY));
    }

    let options = GatewayOptions {
        name,
        config: config.clone(),
        settings: settings.clone(),
        receipts: wiring::receipts(config),
        readiness,
        node: None,
    };
    Ok(AssembledGateway {
        gateway: Gateway::build(options, connector, nodes, telemetry.clone(), &workers.stop),
        remote,
        telemetry,
    })
}

async fn cluster_client(
    platform: &dyn Platform,
    config: &Config,
) -> Result<Option<Arc<RemoteMetadata>>> {
    /// Members that hang delay a start without a quorum by this time.
    const ANSWER_WITHIN: Duration = Duration::from_secs(1);
    if !metadata::is_cluster(config) {
        return Ok(None);
    }
    let remote = metadata::client_on(platform, config, BUDGET)?;
    remote
        .check_releases(program_version(), ANSWER_WITHIN)
        .await?;
    Ok(Some(Arc::new(remote)))
}

/// Serves metrics at `gateway.debug.addr`, and redirects to HTTPS at `gateway.redirect.addr`.
async fn start_side_servers(
    settings: &GatewaySettings,
    gateway: &Arc<Gateway>,
    listeners: &[Listener],
    challenges: Option<Router>,
    drain: &CancellationToken,
) -> Result<()> {
    if let Some(address) = &settings.debug {
        let router = debug_router(Arc::clone(gateway));
        side_server::serve("gateway.debug.addr", address, router, drain).await?;
    }
    if let Some(address) = &settings.redirect {
        let port = settings
            .redirect_port
            .or_else(|| listeners::port(listeners));
        let port = port.unwrap_or(settings.addr.port);
        let mut router = roadstead_gateway::redirect_router(Arc::clone(gateway), port);
        if let Some(challenges) = challenges {
            router = router.merge(challenges);
        }
        side_server::serve("gateway.redirect.addr", address, router, drain).await?;
    }
    Ok(())
}

/// The host and the port of this gateway.
fn name(settings: &GatewaySettings, listeners: &[Listener]) -> String {
    match listeners.iter().find_map(Listener::local_addr) {
        Some(bound) if !bound.ip().is_unspecified() => format!("{} ({bound})", host_name()),
        bound => {
            let port = bound.map_or(settings.addr.port, |bound| bound.port());
            format!("{}:{port}", host_name())
        }
    }
}

fn nodes(
    config: &Config,
    settings: &GatewaySettings,
    remote: Option<&Arc<RemoteMetadata>>,
) -> Option<ClusterNodes> {
    let members = config.cluster.as_ref()?.metadata.clone();
    let (remote, file) = (Arc::clone(remote?), state_file(config, NODES_FILE));
    Some(ClusterNodes::new(remote, members, settings, file))
}

/// The cluster of a gateway with ACME. Keeps the copy of its state in `metadata.dir` up to date.
fn acme_cluster<'a>(
    config: &'a Config,
    remote: Arc<RemoteMetadata>,
    gateway: &Arc<Gateway>,
    workers: &Supervisor,
) -> Option<acme::Cluster<'a>> {
    let tls = config.gateway.as_ref()?.tls.as_ref()?;
    if !matches!(tls.identity, CertificateSource::LetsEncrypt(_)) {
        return None;
    }
    let mut copies: Vec<Arc<dyn CopySource>> = vec![
        Arc::new(MemberCopies(Arc::clone(&remote))),
        Arc::new(NodeCopies(Arc::clone(gateway))),
    ];
    if let Some(file) = state_file(config, ACME_FILE).map(KeptCopy::File) {
        workers.spawn("ACME copy", file.clone().follow(Arc::clone(&remote)));
        copies.push(Arc::new(file));
    }
    Some(acme::Cluster {
        settings: config.cluster.as_ref()?,
        metadata: remote,
        copies,
    })
}

fn state_file(config: &Config, name: &str) -> Option<StateFile> {
    Some(StateFile::new(config.metadata_dir.as_ref()?, name))
}

fn allot_files(settings: &GatewaySettings, threads: usize) -> FileBudget {
    let requests = settings.limits.requests;
    let default = CONNECTIONS.max(requests.saturating_add(requests / 5));
    let connections = settings.limits.connections.unwrap_or(default);
    FileDemand::of_gateway(connections, requests, threads).allot()
}

fn server_options(
    config: &Config,
    settings: &GatewaySettings,
    readiness: Readiness,
    files: FileBudget,
    threads: usize,
) -> Result<http_server::ServerOptions> {
    Ok(http_server::ServerOptions {
        stalled_after: config.limits.body_idle,
        keep_alive: settings.timeouts.keep_alive,
        readiness,
        drain_within: settings.timeouts.drain,
        http2: true,
        connections: files.connections,
        requests: files.requests,
        proxy_protocol: settings
            .proxy_protocol
            .accept
            .then(|| config.proxies.trusted.clone()),
        metrics: None,
        node: None,
        workers: Some(Workers::start(threads)?),
    })
}
