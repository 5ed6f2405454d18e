//! A node's part in the start of other processes without a quorum.

use std::sync::Arc;

use anyhow::Result;
use roadstead_api::{Announcer, ApiService, Registry};
use roadstead_config::Config;
use roadstead_metadata_client::{BUDGET, RemoteMetadata};
use roadstead_util::Supervisor;

use super::membership::ClusterMembership;
use crate::Platform;
use crate::wiring::acme_copies::{KeptCopy, MemberCopies};
use crate::wiring::{acme, metadata};

/// Until the drain, a node keeps the copy of the ACME state in the storage. Returns its cluster, for its own certificate.
pub(crate) fn start<'a>(
    membership: &ClusterMembership,
    registry: &'a Registry,
    workers: &Supervisor,
) -> Result<Option<acme::Cluster<'a>>> {
    let (backend, config) = (&registry.content.backend, registry.config());
    let Some((settings, node)) = config.cluster.as_ref().zip(membership.node.as_ref()) else {
        return Ok(None);
    };
    // Its calls name no cluster: a member that has started without a quorum may not have applied its cluster's id yet.
    let remote = Arc::new(metadata::client(config, BUDGET)?);
    let copy = KeptCopy::Storage(Arc::clone(&backend.store));
    if !config.storage.read_only {
        workers.spawn("ACME copy", copy.clone().follow(Arc::clone(&remote)));
    }
    Ok(Some(acme::Cluster {
        settings,
        metadata: Arc::<RemoteMetadata>::clone(&node.remote),
        copies: vec![Arc::new(copy), Arc::new(MemberCopies(remote))],
    }))
}

/// Until the drain, a node announces itself to the members: one that has started without a quorum is in no replicated list.
pub(crate) fn announce(
    membership: &ClusterMembership,
    service: &ApiService,
    config: &Config,
    platform: &dyn Platform,
    workers: &Supervisor,
) -> Result<()> {
    if let Some(node) = &membership.node {
        let announcer = Announcer {
            service: service.clone(),
            remote: Arc::new(metadata::client_on(platform, config, BUDGET)?),
            store: Arc::clone(&node.store),
            address: node.identity.address().to_owned(),
        };
        workers.spawn_graceful("announcement", announcer.run(workers.stop.clone()));
    }
    Ok(())
}

/// Without this, Status would know only that the node is missing.
pub(crate) async fn announce_failed_start(
    config: &Config,
    platform: &dyn Platform,
    error: &anyhow::Error,
) {
    let advertised = config
        .cluster
        .as_ref()
        .and_then(|cluster| cluster.advertise.as_deref());
    let name = config
        .machine()
        .or(advertised)
        .map_or_else(crate::host_name, str::to_owned);

    if let Ok(remote) = metadata::client_on(platform, config, BUDGET) {
        Announcer::announce_failed_start(&remote, name, format!("{error:#}")).await;
    }
}
