//! A node's part in the start of other processes without a quorum.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use roadstead_api::Registry;
use roadstead_config::ClusterSettings;
use roadstead_listen::Listener;
use roadstead_metadata_client::{BUDGET, Lease, Metadata, RemoteMetadata};
use roadstead_storage_driver::Driver;
use roadstead_storage_driver::layout::own;
use roadstead_tokens::AccessTokenCache;
use roadstead_util::Supervisor;

use crate::wiring::acme_copies::{KeptCopy, MemberCopies};
use crate::wiring::{acme, listeners, metadata};

/// Gateways ask the members as often.
const ANNOUNCE_EVERY: Duration = Duration::from_secs(1);

/// More than the id of a cluster has.
const ID_BYTES: usize = 64;

/// Until the drain, a node keeps the copy of the ACME state in the storage, and announces itself while it has no lease
/// or no storage. Returns its cluster, for its own certificate.
pub(super) fn start<'a>(
    cluster: Option<(&'a ClusterSettings, Arc<dyn Metadata>)>,
    registry: &Registry,
    listeners: &[Listener],
    workers: &Supervisor,
) -> Result<Option<acme::Cluster<'a>>> {
    let Some((settings, shared)) = cluster else {
        return Ok(None);
    };
    let (backend, config) = (&registry.content.backend, registry.config());
    // Its calls name no cluster: a member that has started without a quorum may not have applied its cluster's id yet.
    let remote = Arc::new(metadata::client(config, BUDGET)?);
    let copy = KeptCopy::Storage(Arc::clone(&backend.store));
    if !config.storage.read_only {
        workers.spawn("ACME copy", copy.clone().follow(Arc::clone(&remote)));
    }
    let advertised = settings.advertise.clone();
    let address = advertised.unwrap_or_else(|| listeners::address(listeners));
    let (store, lease) = (Arc::clone(&backend.store), backend.lease.clone());
    let tokens = registry.logins.access_tokens.clone();
    let announcing = announce(Arc::clone(&remote), store, lease, tokens, address);
    workers.spawn("announcement", announcing);
    Ok(Some(acme::Cluster {
        settings,
        metadata: shared,
        copies: vec![Arc::new(copy), Arc::new(MemberCopies(remote))],
    }))
}

/// A node that has started without a quorum is in no replicated list, so gateways could not find it. In turn it learns
/// the revocations that the members have. A degraded node announces itself for `cluster status`.
async fn announce(
    remote: Arc<RemoteMetadata>,
    store: Arc<dyn Driver>,
    lease: Lease,
    tokens: AccessTokenCache,
    address: String,
) {
    let (mut cluster, mut is_degraded) = (None, false);
    loop {
        let was_degraded = std::mem::replace(&mut is_degraded, store.health().is_degraded());
        if !lease.is_held() && cluster.is_none() {
            cluster = store.get(&own::CLUSTER_ID, ID_BYTES).await.ok();
        }
        if is_degraded || was_degraded || (!lease.is_held() && cluster.is_some()) {
            let id = String::from_utf8_lossy(cluster.as_deref().unwrap_or_default());
            remote.announce(&address, &id, is_degraded).await;
        }
        if !lease.is_held() {
            tokens.refuse(remote.revoked_tokens().await);
        }
        tokio::time::sleep(ANNOUNCE_EVERY).await;
    }
}
