//! `roadstead metadata`: a member of the metadata service.

use std::net::Ipv6Addr;
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::Result;
use roadstead_config::{HostPort, ListenAddr, MetadataMember};
use roadstead_listen::BindError;
use roadstead_metadata_client::transport::ClusterIdentity;
use roadstead_metadata_client::{BUDGET, RemoteMetadata, boot_clock};
use roadstead_metadata_server::{MemberOptions, Server};
use roadstead_telemetry::log::LogHandle;
use roadstead_util::system_clock;
use tokio::net::TcpListener;

use crate::{debug, signals};

/// Serves until the drain.
pub async fn serve(
    member: MetadataMember,
    identity: ClusterIdentity,
    import: Option<Vec<u8>>,
    log: LogHandle,
) -> Result<ExitCode> {
    let signals = signals::listen(log)?;
    let drain = signals.drain.clone();
    signals.ignore_hangups("a metadata member has nothing to reload");
    let (id, addr) = (member.id, member.addr);
    let others = member.peers.iter().filter(|(other, _)| **other != id);
    let others = others.map(|(_, addr)| addr.clone()).collect();
    let group = RemoteMetadata::over(Arc::new(identity.clone()), others, BUDGET, boot_clock())?;
    group.check_releases(BUDGET).await?;
    drop(group);
    let options = MemberOptions {
        id,
        dir: member.dir,
        peers: member.peers,
        identity,
        clock: system_clock(),
        import,
    };
    let server = Server::build(options).await?;
    let listener = bind(&addr).await.map_err(|error| bind_error(error, addr))?;
    if let Some(addr) = member.debug {
        debug::serve_member(&addr, server.monitor(), drain.clone()).await?;
    }
    tracing::info!(id, "member listening on {}", listener.local_addr()?);
    server.run(listener, drain).await?;
    tracing::info!("stopped");
    Ok(ExitCode::SUCCESS)
}

/// In the words of the other listeners.
fn bind_error(source: std::io::Error, addr: HostPort) -> BindError {
    let (setting, address) = ("metadata.addr", ListenAddr::Tcp(addr));
    match source.kind() {
        std::io::ErrorKind::AddrInUse => BindError::InUse { setting, address },
        _ => BindError::System {
            setting,
            address,
            source,
        },
    }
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
