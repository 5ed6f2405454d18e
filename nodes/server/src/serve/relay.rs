//! The gateway inside a node, which relays requests that the node cannot serve.
//!
//! ```text
//! /roadstead/nodes/<epoch>-<host>_<port>      empty; written by each node when it gets a lease
//! ```
//! By these files, a node that reaches no member finds the others. They are hints: health checks decide.

use std::net::Ipv6Addr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use roadstead_api::Health;
use roadstead_config::{AuthSettings, Config, ExpectedStatus, GatewaySettings};
use roadstead_content::{Backend, may_be_abandoned};
use roadstead_gateway::{
    ClusterNodes, Gateway, GatewayOptions, GatewayTelemetry, LocalNode, NodeInfo, PushAbility,
    Relay, UpstreamConnector, debug_router,
};
use roadstead_listen::Listener;
use roadstead_metadata_client::BUDGET;
use roadstead_storage_driver::layout::own::NODE_ADDRESSES;
use roadstead_storage_driver::{Driver, Put};
use roadstead_storage_state::Writes;
use roadstead_telemetry::metrics::GatewayMetrics;
use roadstead_util::system_clock;

use crate::Node;
use crate::wiring::{self, metadata, side_server};

/// A check reads only memory.
const CHECK_EVERY: Duration = Duration::from_millis(200);
const FAILURE_PAUSE: Duration = Duration::from_secs(10);

/// `None` for a single registry.
pub async fn start(node: &Node) -> Result<Option<Arc<Relay>>> {
    let Node {
        parts, telemetry, ..
    } = node;
    let workers = &parts.workers;
    let Some(node) = &parts.membership.node else {
        return Ok(None);
    };

    let backend = &parts.registry.content.backend;
    let config = &*backend.config;
    let address = node.identity.address().to_owned();
    let settings = settings(config);
    let is_machine = config.machine().is_some();

    let mut connector = UpstreamConnector::load(config, &settings)?;
    connector.as_node = Some((node.credentials.clone(), Arc::clone(&node.identity)));
    connector.own_socket = parts.listeners.iter().find_map(Listener::local_addr);

    let remote = Arc::new(metadata::client_on(&*parts.platform, config, BUDGET)?);
    let members = metadata::members(config)?;

    // Only a machine keeps its gateway running. A separate node starts it on demand.
    let debug_address = if is_machine {
        settings.debug.clone()
    } else {
        None
    };

    let options = GatewayOptions {
        name: config.machine().unwrap_or_default().to_owned(),
        config: config.clone(),
        settings,
        receipts: wiring::receipts(config),
        readiness: parts.api.readiness.clone(),
        node: Some(Arc::clone(&node.identity)),
    };
    let telemetry = GatewayTelemetry {
        metrics: GatewayMetrics::new(roadstead_telemetry::program_version(), system_clock()()),
        access_log: telemetry.access_log.clone(),
    };

    let local = local_node(backend, &parts.health, is_machine);

    let drain = workers.stop.clone();
    let store = Arc::clone(&backend.store);
    let build = move || {
        let mut nodes = ClusterNodes::new(
            Arc::clone(&remote),
            members.clone(),
            &options.settings,
            None,
        );
        let store = Arc::clone(&store);
        nodes.stored = Some(Box::new(move || Box::pin(stored_nodes(Arc::clone(&store)))));

        Gateway::build(
            options.clone(),
            connector.clone(),
            Some(nodes),
            telemetry.clone(),
            &drain,
        )
    };

    let relay = Relay::new(local, build);
    workers.spawn("relay", Arc::clone(&relay).watch());
    workers.spawn("node address", keep_address(backend.clone(), address));

    if let Some(address) = &debug_address {
        let router = debug_router(relay.gateway());
        side_server::serve("gateway.debug.addr", address, router, &workers.stop).await?;
    }
    Ok(Some(relay))
}

/// The node in this process, as the relay sees it.
fn local_node(backend: &Backend, health: &Health, is_machine: bool) -> LocalNode {
    let for_ability = backend.clone();
    let health = health.clone();
    let for_requests = backend.clone();

    LocalNode {
        may_be_abandoned: Box::new(move |request, until| {
            may_be_abandoned(&for_requests, request, until)
        }),
        prefix: backend.config.http.prefix.clone(),
        is_machine,
        ability: Box::new(move || ability(&for_ability, &health)),
    }
}

/// Of the section `gateway`, only the settings that do not depend on its addresses count.
fn settings(config: &Config) -> GatewaySettings {
    let given = config.gateway.clone().unwrap_or_default();

    let mut health = given.health;
    // No request reaches a node that admits more clients than this one.
    health.expect = Some(match config.auth {
        AuthSettings::None => ExpectedStatus::Ok,
        _ => ExpectedStatus::Unauthorized,
    });

    GatewaySettings {
        health,
        debug: given.debug,
        timeouts: given.timeouts,
        retries: given.retries,
        limits: given.limits,
        ..GatewaySettings::default()
    }
}

fn ability(backend: &Backend, health: &Health) -> PushAbility {
    if backend.health().auth_status.superseded_for().is_some() {
        return PushAbility::SwitchedOff;
    }
    match backend.storage.writes() {
        Writes::SwitchedOff => PushAbility::SwitchedOff,
        Writes::Unclaimed | Writes::NoLease | Writes::Outage => PushAbility::Unable,
        // The configured check of the bucket may fail, too.
        _ if health.is_degraded() => PushAbility::Unable,
        Writes::OnlyRemovals => PushAbility::Doubtful,
        Writes::All => PushAbility::Able,
    }
}

/// Writes the node's address once for each lease.
async fn keep_address(backend: Backend, address: String) {
    let mut written_epoch = None;
    loop {
        if let Some(epoch) = backend.lease.epoch()
            && backend.storage.writes().are_tried()
            && written_epoch != Some(epoch)
        {
            match write_address(&backend, epoch, &address).await {
                Ok(()) => written_epoch = Some(epoch),
                Err(error) => {
                    tracing::debug!(%error, "could not write this node's address to the storage");
                    tokio::time::sleep(FAILURE_PAUSE).await;
                }
            }
        }

        tokio::time::sleep(CHECK_EVERY).await;
    }
}

/// Also removes the files of ended leases. The listing comes first: each file in it is of a lease that the view knows.
async fn write_address(backend: &Backend, epoch: u64, address: &str) -> Result<()> {
    let store = &*backend.store;
    let earlier = store.list_paths(&NODE_ADDRESSES).await?;

    let own = NODE_ADDRESSES.join(&file_name(epoch, address))?;
    store.put(vec![Put::flag(own)]).await?;

    let nodes = backend.metadata.cluster_view().await?.nodes;
    for path in earlier {
        let has_lease = nodes
            .values()
            .any(|node| file_name(node.epoch, &node.address) == path.name());
        if !has_lease {
            store.remove_if_exists(&path).await?;
        }
    }
    Ok(())
}

async fn stored_nodes(store: Arc<dyn Driver>) -> Vec<NodeInfo> {
    let files = store.list_paths(&NODE_ADDRESSES).await.unwrap_or_default();
    files
        .iter()
        .filter_map(|file| node_of(file.name()))
        .collect()
}

fn file_name(epoch: u64, address: &str) -> String {
    let address = address.replace(['[', ']'], "").replace(':', "_");
    format!("{epoch}-{address}")
}

/// The reverse of [`file_name`].
fn node_of(file: &str) -> Option<NodeInfo> {
    let (_epoch, address) = file.split_once('-')?;
    let (host, port) = address.rsplit_once('_')?;

    // Underscores stand for colons only in an IPv6 address. A host name may have underscores of its own.
    let with_colons = host.replace('_', ":");
    let is_ipv6 = with_colons.parse::<Ipv6Addr>().is_ok();
    let host = if is_ipv6 { with_colons.as_str() } else { host };

    Some(NodeInfo::at(host, port.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_names_of_the_files_are_frozen() {
        for (address, file) in [
            ("reg-1:5000", "7-reg-1_5000"),
            ("app_node_1:80", "7-app_node_1_80"),
            ("[fd00::1]:443", "7-fd00__1_443"),
        ] {
            assert_eq!(file_name(7, address), file);
            assert_eq!(node_of(file).unwrap().name, address);
        }
    }
}
