//! A node of a cluster: opens the shared storage, and joins the metadata service.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use bytes::Bytes;
use roadstead_config::{AuthSettings, Config, DriverKind};
use roadstead_content::Backend;
use roadstead_listen::Listener;
use roadstead_metadata_client::{
    BUDGET, ClusterCommand, ClusterId, ClusterOutcome, Command, ConfigFingerprint, JoinError,
    Lease, LeaseHooks, LeaseKeeper, Metadata, NodeDescription, Outcome, RemoteMetadata,
    SecretsHook, boot_clock,
};
use roadstead_storage_driver::claim::{Claim, Claimant, ClaimedDriver, Liveness};
use roadstead_storage_driver::layout::own;
use roadstead_storage_driver::{Driver, Put, StoreError, StorePath};
use roadstead_telemetry::metrics::LeaseStatus;
use uuid::Uuid;

use super::storage::{self, BucketLocation, OpenStorage, SharedStorage};
use crate::debug::LeaseReader;
use crate::metadata;
use storage_proof::StorageProof;
use user_comparison::UserComparison;

mod node_id;
mod storage_marks;
mod storage_proof;
mod user_comparison;

/// The limit for the ids of the storage and of the cluster.
const MARK_BYTES: usize = 64;

/// Of several nodes that write an object at the same time, one succeeds. In a bucket that ignores conditions all do,
/// and the last write stays: after this time, all have written.
const SETTLE: Duration = Duration::from_secs(2);

/// The interval of attempts while the metadata service is not available. It may start after its nodes.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// A node before it joins.
#[derive(Debug)]
pub(crate) struct JoiningNode {
    metadata: Arc<dyn Metadata>,
    /// The same service, for its statistics.
    remote: Arc<RemoteMetadata>,
    cluster: ClusterId,
    /// The storage driver, and the id of the storage.
    store: String,
    driver: Arc<dyn Driver>,
    proof: StorageProof,
}

/// Opens the storage that the nodes share. Waits for the metadata service without a time limit.
pub(crate) async fn open(config: &Config) -> Result<OpenStorage> {
    if matches!(config.storage.driver, DriverKind::Unnamed) {
        bail!(storage::NO_DRIVER);
    }
    let remote = Arc::new(metadata::client(config, BUDGET)?);
    let metadata: Arc<dyn Metadata> = Arc::<RemoteMetadata>::clone(&remote);
    let cluster = identify(&*metadata).await?;
    remote.set_cluster(cluster);
    let SharedStorage {
        driver,
        lock,
        events,
    } = storage::shared(config).await?;
    let name = cluster.to_string();
    // All nodes claim the storage under the id of the cluster, and each renews the claim.
    let claimant = Claimant {
        owner: Some(name.clone()),
        instance: name.clone(),
        host: format!("cluster {cluster}"),
        liveness: liveness(&config.storage.driver),
    };
    let setting = match &config.storage.driver {
        DriverKind::Filesystem { root, .. } => {
            format!("storage.filesystem.rootdirectory: {}", root.display())
        }
        driver => BucketLocation::of(driver).map_or_else(String::new, |it| it.root_setting()),
    };
    let mut proof = StorageProof::new(node_id::new()?, &driver, &metadata, setting.clone());
    // Any other storage is refused at once, for its ids.
    let found = driver.get(&own::CLUSTER_ID, MARK_BYTES).await;
    if found.is_ok_and(|found| found == name) {
        proof.before_joining().await?;
    }
    let claim = Claim::take(Arc::clone(&driver), claimant).await;
    let claim = claim.context(setting)?;
    let marked = async {
        let marked = mark(&*driver).await;
        marked.context("could not write the id of the storage")
    };
    let (mark, ()) = tokio::try_join!(marked, check_cluster(&*driver, &name))?;
    let store = format!("{} {mark}", driver.name());
    let driver: Arc<dyn Driver> = Arc::new(ClaimedDriver::new(driver, claim.lease()));
    if matches!(config.storage.driver, DriverKind::Filesystem { .. }) {
        storage_marks::keep(Arc::clone(&driver), mark, name);
    }
    Ok(OpenStorage {
        driver: Arc::clone(&driver),
        metadata: Arc::clone(&metadata),
        local_log: None,
        claim: Some(claim),
        lock,
        events,
        node: Some(JoiningNode {
            metadata,
            remote,
            cluster,
            store,
            driver,
            proof,
        }),
    })
}

/// The way in which nodes prove that the claim is held.
fn liveness(driver: &DriverKind) -> Liveness {
    match driver {
        DriverKind::S3(_) | DriverKind::Azure(_) | DriverKind::Gcs(_) => Liveness::Answers,
        DriverKind::Filesystem { .. } | DriverKind::InMemory | DriverKind::Unnamed => {
            Liveness::Renews
        }
    }
}

/// The id of the cluster. The first process that asks creates it.
async fn identify(metadata: &dyn Metadata) -> Result<ClusterId> {
    let mut is_logged = false;
    loop {
        let id = ClusterId(*Uuid::new_v4().as_bytes());
        let identify = Command::Cluster(ClusterCommand::Identify { id });
        match metadata.propose(identify).await {
            Ok(Outcome::Cluster(ClusterOutcome::Identified { id })) => return Ok(id),
            Ok(other) => bail!("cluster.metadata: unexpected answer {other:?}"),
            Err(error) if !is_logged => {
                tracing::warn!(%error, "waiting for the metadata service");
                is_logged = true;
            }
            Err(error) => tracing::debug!(%error, "the metadata service is not available yet"),
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Refuses a metadata service with another id than before: it has lost its state, and an operator has to know.
async fn check_cluster(store: &dyn Driver, name: &str) -> Result<()> {
    let found = read_or_create(store, &own::CLUSTER_ID, name).await;
    let found = found.context("could not read the id of the cluster from the storage")?;
    if found == name {
        return Ok(());
    }
    bail!(
        "cluster.metadata: this metadata service has the cluster id {name}, but the storage belongs to cluster {}. If all members of that cluster are lost, remove roadstead/cluster from the storage; uploads in progress are then lost",
        String::from_utf8_lossy(&found).escape_debug()
    )
}

/// The id of the storage. The first node creates it.
async fn mark(store: &dyn Driver) -> Result<String, StoreError> {
    let proposed = Uuid::new_v4().simple().to_string();
    let mark = read_or_create(store, &own::STORE_ID, &proposed).await?;
    Ok(String::from_utf8_lossy(&mark).escape_debug().collect())
}

/// The content of an object, created with `proposed` if it does not exist.
async fn read_or_create(
    store: &dyn Driver,
    path: &StorePath,
    proposed: &str,
) -> Result<Bytes, StoreError> {
    if let Err(StoreError::NotFound(_)) = store.get(path, MARK_BYTES).await {
        let (path, content) = (path.clone(), Bytes::from(proposed.to_owned()));
        if store.put_new(Put { path, content }).await? {
            // For stores that ignore conditions.
            tokio::time::sleep(SETTLE).await;
        }
    }
    // Another node may have written it.
    store.get_settled(path, MARK_BYTES).await
}

impl JoiningNode {
    /// Reads the state of the lease, for metrics.
    pub(crate) fn lease_reader(&self, lease: Lease) -> LeaseReader {
        let remote = Arc::clone(&self.remote);
        Box::new(move || {
            let (stats, last) = (remote.stats(), lease.last_renewal());
            LeaseStatus {
                is_held: lease.is_held(),
                epoch: last.map_or(0, |(epoch, _)| epoch),
                renewed: last.map(|(_, since)| since),
                is_draining: lease.is_draining(),
                retries: stats.retries,
                leader_changes: stats.leader_changes,
            }
        })
    }

    /// Joins the cluster. Waits for the metadata service without a time limit; fails if the configuration differs
    /// from that of the other nodes.
    pub(crate) async fn join(
        &self,
        backend: &Backend,
        config: &Config,
        listeners: &[Listener],
    ) -> Result<LeaseKeeper> {
        backend.collection.set_cluster_id(self.cluster.0);
        let id = self.proof.node;
        let keys = backend.keys.clone();
        let update_keys: SecretsHook = Arc::new(move |secrets| keys.update(secrets));
        let hooks = LeaseHooks {
            has_ended: Some(Arc::new(node_id::has_ended)),
            secrets: config.http.secret.is_none().then_some(update_keys),
            epochs: Some(Arc::new(backend.collection.clone())),
        };
        loop {
            let description = self.description(backend, config, listeners).await;
            let metadata = Arc::clone(&self.metadata);
            let address = description.address.clone();
            match LeaseKeeper::join(metadata, id, description, boot_clock(), hooks.clone()).await {
                Err(JoinError::Unavailable(error)) => {
                    tracing::warn!(%error, "waiting for the metadata service");
                    tokio::time::sleep(RETRY_INTERVAL).await;
                }
                joined => {
                    let member = joined?;
                    self.compare_users(&config.auth, address);
                    return Ok(member);
                }
            }
        }
    }

    /// To be called while the lease is renewed, before the node serves. From then on, it answers joining nodes.
    pub(crate) async fn confirm_storage(self) -> Result<()> {
        self.proof.after_joining().await?;
        tokio::spawn(self.proof.answer());
        Ok(())
    }

    fn compare_users(&self, auth: &AuthSettings, address: String) {
        if let AuthSettings::Htpasswd { path, .. } = auth {
            let users = UserComparison {
                file: path.clone(),
                address,
                cluster: self.cluster.to_string(),
                store: Arc::clone(&self.driver),
                metadata: Arc::clone(&self.metadata),
            };
            tokio::spawn(users.compare());
        }
    }

    /// Identifies the configured secret without revealing it.
    fn secret_fingerprint(&self, backend: &Backend) -> [u8; 32] {
        let label = format!("node of cluster {}", self.cluster);
        let keys = backend.keys.keys_for(&label);
        keys.first().copied().unwrap_or_default()
    }

    async fn description(
        &self,
        backend: &Backend,
        config: &Config,
        listeners: &[Listener],
    ) -> NodeDescription {
        let advertised = config
            .cluster
            .as_ref()
            .and_then(|cluster| cluster.advertise.clone());
        let address = advertised.unwrap_or_else(|| super::listeners::address(listeners));
        let proposed = Uuid::new_v4().simple().to_string();
        let redis = backend.cache.redis_mark(&proposed).await;
        NodeDescription {
            address,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            fingerprint: ConfigFingerprint {
                store: self.store.clone(),
                secret: config
                    .http
                    .secret
                    .is_some()
                    .then(|| self.secret_fingerprint(backend)),
                authentication: kind(&config.auth).to_owned(),
                redis,
            },
        }
    }
}

fn kind(auth: &AuthSettings) -> &'static str {
    match auth {
        AuthSettings::None => "none",
        AuthSettings::Silly { .. } => "silly",
        AuthSettings::Htpasswd { .. } => "htpasswd",
        AuthSettings::Token(_) => "token",
    }
}
