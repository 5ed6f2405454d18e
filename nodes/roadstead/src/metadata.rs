//! `roadstead metadata`: a member of the metadata service.

use std::net::Ipv6Addr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result};
use roadstead_config::{ClusterCredentials, ClusterSettings, Config, HostPort, MetadataMember};
use roadstead_metadata_client::transport::{ClusterIdentity, IdentityFiles};
use roadstead_metadata_client::{RemoteMetadata, RemoteOptions, boot_clock, read_state};
use roadstead_metadata_server::{MemberOptions, Server};
use roadstead_telemetry::log::LogHandle;
use roadstead_util::system_clock;
use tokio::net::TcpListener;

use crate::{configuration, debug, process, signals};

pub(crate) fn run(import: Option<PathBuf>, path: Option<PathBuf>) -> Result<ExitCode> {
    process::run_server(configuration::load(path)?, |config, _instance, log| {
        let identity = identity(config.cluster.as_ref())?;
        let member = config.metadata.context(
            "metadata is missing from the configuration; write id, dir and peers (see docs/configuration.md)",
        )?;
        let import = import.map(|path| read_state(&path)).transpose()?;
        process::block_on(run_member(member, identity, import, log))
    })
}

async fn run_member(
    member: MetadataMember,
    identity: ClusterIdentity,
    import: Option<Vec<u8>>,
    log: LogHandle,
) -> Result<ExitCode> {
    let signals = signals::listen(log)?;
    let drain = signals.drain.clone();
    signals.ignore_hangups("a metadata member has nothing to reload");
    let (id, addr) = (member.id, member.addr);
    let options = MemberOptions {
        id,
        dir: member.dir,
        peers: member.peers,
        identity,
        clock: system_clock(),
        import,
    };
    let server = Server::build(options).await?;
    let listener = bind(&addr)
        .await
        .with_context(|| format!("metadata.addr: {addr}"))?;
    if let Some(addr) = member.debug {
        debug::serve_member(&addr, server.monitor(), drain.clone()).await?;
    }
    tracing::info!(id, "member listening on {}", listener.local_addr()?);
    server.run(listener, drain).await?;
    tracing::info!("stopped");
    Ok(ExitCode::SUCCESS)
}

async fn bind(addr: &HostPort) -> std::io::Result<TcpListener> {
    match &addr.host {
        Some(host) => TcpListener::bind((host.as_str(), addr.port)).await,
        None => match TcpListener::bind((Ipv6Addr::UNSPECIFIED, addr.port)).await {
            Ok(listener) => Ok(listener),
            // A machine without IPv6.
            Err(_unsupported) => TcpListener::bind(("0.0.0.0", addr.port)).await,
        },
    }
}

/// Whether the configuration names a metadata service.
pub(crate) fn is_cluster(config: &Config) -> bool {
    let cluster = config.cluster.as_ref();
    cluster.is_some_and(|cluster| !cluster.metadata.is_empty())
}

/// A client of the metadata service, which retries a call for the time `budget`.
pub(crate) fn client(config: &Config, budget: Duration) -> Result<RemoteMetadata> {
    let options = RemoteOptions {
        members: members(config)?,
        identity: identity(config.cluster.as_ref())?,
        budget,
    };
    Ok(RemoteMetadata::build(options, boot_clock())?)
}

/// The credentials of a process of the cluster. They are mandatory.
fn identity(cluster: Option<&ClusterSettings>) -> Result<ClusterIdentity> {
    let credentials = cluster.and_then(|cluster| cluster.credentials.as_ref()).context(
        "cluster.secret is missing from the configuration; write the same for all processes (openssl rand -base64 32), or cluster.tls",
    )?;
    match credentials {
        ClusterCredentials::Secret(secret) => {
            let previous = cluster.and_then(|cluster| cluster.previous_secret.as_ref());
            let previous = previous.map(|previous| previous.expose().as_bytes());
            ClusterIdentity::from_secrets(secret.expose().as_bytes(), previous)
                .context("cluster.secret")
        }
        ClusterCredentials::Tls(tls) => ClusterIdentity::from_files(&IdentityFiles {
            certificate: tls.certificate.clone(),
            key: tls.key.clone(),
            ca: tls.ca.clone(),
        })
        .context("cluster.tls"),
    }
}

/// The members of the metadata service: `cluster.metadata`, else the peers of the configured member.
fn members(config: &Config) -> Result<Vec<String>> {
    let named = config
        .cluster
        .as_ref()
        .map(|cluster| cluster.metadata.clone());
    let named = named.filter(|members| !members.is_empty());
    let peers = || {
        let member = config.metadata.as_ref()?;
        Some(member.peers.values().cloned().collect::<Vec<_>>())
    };
    named.or_else(peers).context(
        "cluster.metadata is missing from the configuration; write the members, as in [meta-1:7000, meta-2:7000, meta-3:7000]",
    )
}
