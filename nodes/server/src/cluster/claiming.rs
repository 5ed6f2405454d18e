//! Identifies the cluster, and claims the storage for it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use bytes::Bytes;
use roadstead_config::{Config, DriverKind};
use roadstead_metadata_client::{
    BUDGET, ClusterCommand, ClusterId, ClusterOutcome, Command, Metadata, NodeId, Outcome,
    RemoteMetadata,
};
use roadstead_storage_driver::claim::{Claim, ClaimLease, Claimant, ClaimedDriver, Liveness};
use roadstead_storage_driver::layout::own;
use roadstead_storage_driver::{Driver, Put, StoreError, StorePath};
use roadstead_telemetry::program_version;
use roadstead_util::FailureStreak;
use tokio::sync::oneshot;
use tokio::time::timeout;
use uuid::Uuid;

use super::start_records::SecretsCopy;
use super::storage_proof::StorageProof;
use super::{CLAIM_PREFIX, JoiningNode, MARK_BYTES, RETRY_INTERVAL, storage_id, storage_marks};
use crate::Platform;
use crate::storage::identity::{self, RememberedStorage};
use crate::storage::{BucketLocation, BucketStart, LastStart, full, store_error};

/// Time for a probe of a bucket that has refused a write.
const PROBED_WITHIN: Duration = Duration::from_secs(2);

const NODES_WRITE: &str = "storage.maintenance.readonly: a node of a cluster writes below roadstead/ also in read-only mode; \
    allow that, or serve pulls with `roadstead serve`, which needs no writes";

/// The steps before a node may write to the storage.
pub(super) struct StorageClaiming {
    pub(super) node: NodeId,
    pub(super) platform: Arc<dyn Platform>,
    pub(super) config: Config,
    pub(super) remote: Arc<RemoteMetadata>,
    pub(super) driver: Arc<dyn Driver>,
    /// The registry's client, which is closed until the storage is claimed.
    pub(super) gate: Arc<RemoteMetadata>,
    pub(super) lease: ClaimLease,
    pub(super) secrets: SecretsCopy,
    pub(super) start: Option<BucketStart>,
}

impl StorageClaiming {
    pub(super) async fn run(self, claimed: oneshot::Sender<Claim>) -> Result<JoiningNode> {
        self.remote
            .check_releases(program_version(), BUDGET)
            .await?;
        let cluster = identify(&*self.remote).await?;
        // The members may have started only now.
        self.remote
            .check_releases(program_version(), BUDGET)
            .await?;
        self.remote.set_cluster(cluster);
        let mut unclaimed = Some(claimed);
        let (store, proof) = match self.store_of_last_start(cluster) {
            Some(store) => (store, self.proof()),
            None => match Box::pin(self.claim(cluster, None, &mut unclaimed)).await {
                // While the storage refuses writes or fails, the node joins first.
                Err(error)
                    if full::is_refusal(&error)
                        || (self.postponed().is_some() && store_error(&error).is_some()) =>
                {
                    tracing::debug!(target: "recovery", "postponing the claim on the storage");
                    if full::is_refusal(&error) {
                        full::log_refusal(&error);
                        if let Some(refusal) = store_error(&error) {
                            self.lease.set_refusal(refusal);
                        }
                    }
                    match self.store_of_last_start(cluster) {
                        Some(store) => (store, self.proof()),
                        None => (self.known_store(cluster).await.ok_or(error)?, self.proof()),
                    }
                }
                outcome => outcome?,
            },
        };
        self.gate.open();
        Ok(JoiningNode {
            claiming: Box::new(self),
            cluster,
            store,
            proof,
            postponed: unclaimed,
        })
    }

    fn postponed(&self) -> Option<&LastStart> {
        self.start.as_ref()?.postponed()
    }

    /// The id of the storage, if the start is postponed and the last one was in this cluster.
    fn store_of_last_start(&self, cluster: ClusterId) -> Option<String> {
        let last = self.postponed()?;
        (last.cluster == cluster.to_string()).then(|| last.store.clone())
    }

    /// The id of the storage, if this cluster has served it.
    async fn known_store(&self, cluster: ClusterId) -> Option<String> {
        // Reads are refused until a probe has shown that only writes fail.
        let _or_refused = timeout(PROBED_WITHIN, self.driver.health().until_working()).await;
        let found = self.driver.get(&own::CLUSTER_ID, MARK_BYTES).await.ok()?;
        let mark = identity::read(&*self.driver).await.ok()??;
        (found == cluster.to_string()).then(|| self.store_id(&mark))
    }

    pub(super) fn metadata(&self) -> Arc<dyn Metadata> {
        Arc::<RemoteMetadata>::clone(&self.remote)
    }

    pub(super) fn claimed_driver(&self) -> Arc<dyn Driver> {
        Arc::new(ClaimedDriver::new(
            Arc::clone(&self.driver),
            self.lease.clone(),
        ))
    }

    fn proof(&self) -> StorageProof {
        StorageProof {
            node: self.node,
            store: Arc::clone(&self.driver),
            metadata: self.metadata(),
            setting: root_setting(&self.config.storage.driver),
            witnesses: BTreeSet::new(),
        }
    }

    /// Returns the driver with the id of the storage, which has to be `joined_as` if the node has joined already.
    pub(super) async fn claim(
        &self,
        cluster: ClusterId,
        joined_as: Option<&str>,
        claimed: &mut Option<oneshot::Sender<Claim>>,
    ) -> Result<(String, StorageProof)> {
        let attempt = || Box::pin(self.try_claim(cluster, joined_as));
        let mut outcome = match &self.start {
            Some(start) if start.postponed().is_some() || joined_as.is_none() => {
                start.claim(attempt).await
            }
            _ => attempt().await,
        };
        if joined_as.is_some() && outcome.as_ref().is_err_and(|it| store_error(it).is_some()) {
            outcome = full::until_room(attempt).await;
        }
        let (claim, mark, proof) = match outcome {
            // No push would show the refusal, and retention would never learn of this node's pulls.
            Err(error)
                if self.config.storage.read_only
                    && matches!(store_error(&error), Some(StoreError::ReadOnly(_))) =>
            {
                bail!("{NODES_WRITE}: {error:#}")
            }
            outcome => outcome?,
        };
        let store = self.store_id(&mark);
        let claim = claim.with_lease(self.lease.clone());
        let _node_stops = claimed.take().map(|it| it.send(claim).is_ok());
        RememberedStorage::load(&self.config)?.remember(&mark);
        if matches!(self.config.storage.driver, DriverKind::Filesystem { .. }) {
            storage_marks::keep(self.claimed_driver(), mark, cluster.to_string());
        }
        Ok((store, proof))
    }

    fn store_id(&self, mark: &str) -> String {
        format!("{} {mark}", self.driver.name())
    }

    async fn try_claim(
        &self,
        cluster: ClusterId,
        joined_as: Option<&str>,
    ) -> Result<(Claim, String, StorageProof)> {
        let (driver, kind) = (Arc::clone(&self.driver), &self.config.storage.driver);
        let (name, setting) = (cluster.to_string(), root_setting(kind));
        // All nodes claim the storage under the id of the cluster, and each renews the claim.
        let claimant = Claimant {
            owner: Some(name.clone()),
            instance: name.clone(),
            host: format!("{CLAIM_PREFIX}{cluster}"),
            liveness: liveness(kind),
            is_command: false,
        };

        let view = storage_id::cluster_view(&self.remote).await?;
        let found = identity::read(&*driver).await.context(setting.clone())?;
        storage_id::check(&self.config, &view, found.as_deref())?;

        let mut proof = self.proof();
        match driver.get(&own::CLUSTER_ID, MARK_BYTES).await {
            Ok(found) if found == name => proof.before_joining().await?,
            // The claim stays with that cluster: its nodes need it for a cold start.
            Ok(found) => {
                let free = Claim::wait_until_free(&*driver, &claimant).await;
                free.context(setting)?;
                return Err(other_cluster(&name, &found));
            }
            // A failed read does not show that the proof is needless.
            Err(error @ StoreError::Io { .. }) => return Err(error).context(setting),
            // A new storage, or a restored backup.
            Err(_absent) => {}
        }
        let claim = match joined_as {
            Some(_) => Claim::take_or_resume(Arc::clone(&driver), claimant).await,
            None => Claim::take(Arc::clone(&driver), claimant).await,
        };
        let claim = claim.context(setting.clone())?;
        let marked = async {
            let proposed = storage_id::proposal(kind, cluster);
            let marked = read_or_create(&*driver, &own::STORE_ID, &proposed).await;
            marked
                .map(|id| identity::parse(&id))
                .context("could not write the id of the storage")
        };
        let (mark, ()) = tokio::try_join!(marked, check_cluster(&*driver, &name))?;
        ensure!(
            joined_as.is_none_or(|store| store == self.store_id(&mark)),
            "{setting}: the storage has returned from its outage with another id than at this node's last start; start the node again"
        );
        Ok((claim, mark, proof))
    }
}

/// The setting that names the storage.
pub(super) fn root_setting(driver: &DriverKind) -> String {
    match driver {
        DriverKind::Filesystem { root, .. } => {
            format!("storage.filesystem.rootdirectory: {}", root.display())
        }
        driver => BucketLocation::of(driver).map_or_else(String::new, |it| it.root_setting()),
    }
}

/// The way in which nodes prove that the claim is held.
pub(super) fn liveness(driver: &DriverKind) -> Liveness {
    match driver {
        DriverKind::S3(_) | DriverKind::Azure(_) | DriverKind::Gcs(_) => Liveness::Answers,
        DriverKind::Filesystem { .. } | DriverKind::InMemory | DriverKind::Unnamed => {
            Liveness::Renews
        }
    }
}

/// The id of the cluster. The first process that asks creates it.
async fn identify(metadata: &dyn Metadata) -> Result<ClusterId> {
    let failures = FailureStreak::default();
    loop {
        let id = ClusterId(*Uuid::new_v4().as_bytes());
        let identify = Command::Cluster(ClusterCommand::Identify { id });
        match metadata.propose(identify).await {
            Ok(Outcome::Cluster(ClusterOutcome::Identified { id })) => return Ok(id),
            Ok(other) => bail!("cluster.metadata: unexpected answer {other:?}"),
            Err(error) if failures.begin() => {
                tracing::warn!(%error, "waiting for the metadata service");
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
    Err(other_cluster(name, &found))
}

fn other_cluster(name: &str, found: &[u8]) -> anyhow::Error {
    anyhow!(
        "cluster.metadata: this metadata service has the cluster id {name}, but the storage belongs to cluster {}. If the members of that cluster are lost, run `roadstead cluster recover`, which will remove roadstead/cluster from the storage; uploads in progress are then lost",
        String::from_utf8_lossy(found).escape_debug()
    )
}

/// The content of an object, created with `proposed` if it does not exist.
async fn read_or_create(
    store: &dyn Driver,
    path: &StorePath,
    proposed: &str,
) -> Result<Bytes, StoreError> {
    if let Err(StoreError::NotFound(_)) = store.get(path, MARK_BYTES).await {
        let (path, content) = (path.clone(), Bytes::from(proposed.to_owned()));
        store.put_new(Put { path, content }).await?;
    }
    // Another node may have written it.
    store.get_settled(path, MARK_BYTES).await
}
