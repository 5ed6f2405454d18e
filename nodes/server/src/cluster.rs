//! A node of a cluster: opens the shared storage, and joins the metadata service.
//!
//! ```text
//! open ──▶ identify the cluster ──▶ claim the storage ──▶ join ──▶ confirm the storage ──▶ lease: pushes
//!   └──▶ no quorum at any of these steps: cold start ──▶ pulls, while the steps go on
//! ```
//! Until the storage is claimed, the registry can neither write to it nor call the metadata service: either may turn out to
//! be another cluster's. While its bucket fails, a node that has served this cluster before joins first, under the ids of
//! its last start, and claims later: without a lease, gateways would not find it, and it would miss deletions.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, bail};
use roadstead_config::{Config, DriverKind, PreviousHttpSecret, Secret};
use roadstead_content::{Backend, SigningKeys};
use roadstead_metadata_client::transport::ClusterIdentity;
use roadstead_metadata_client::{
    BUDGET, ChangeHooks, ClusterId, ConfigFingerprint, JoinError, LeaseHooks, LeaseRenewer,
    Metadata as _, NodeDescription, PreviousSecret, RemoteMetadata, SecretId, SecretsHook,
};
use roadstead_storage_driver::Driver;
use roadstead_storage_driver::claim::{Claim, ClaimLease, ClaimedDriver};
use roadstead_util::spawn_worker;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::storage::identity::MARK_BYTES;
use super::storage::{self, OpenStorage, Tenure};
use crate::Platform;
use crate::wiring::metadata;
use claiming::StorageClaiming;
pub use cold_start::{ColdNode, ColdStart};
use record_writer::RecordWriter;
use storage_proof::StorageProof;

mod claiming;
mod cold_start;
pub mod name_cache;
pub(crate) mod node_id;
mod record_writer;
pub mod recovery;
mod start_records;
pub mod storage_id;
mod storage_marks;
mod storage_proof;

/// A cluster claims its storage under this word and its id, in place of a host name.
pub const CLAIM_PREFIX: &str = "cluster ";

/// The interval of attempts while the metadata service is not available. It may start after its nodes.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// A node that has opened the storage.
#[derive(derive_more::Debug)]
#[debug("StartingNode")]
pub struct StartingNode {
    pub id: Uuid,
    /// Ends when the storage is claimed.
    pub claiming: Pin<Box<dyn Future<Output = Result<JoiningNode>> + Send>>,
    /// Ends the renewal of the claim, for a [`recovery`].
    pub claim_given_up: CancellationToken,
    pub cold_start: ColdStart,
    /// The metadata service, also before the storage is claimed.
    pub remote: Arc<RemoteMetadata>,
    /// Takes writes without the claim.
    pub driver: Arc<dyn Driver>,
    pub credentials: ClusterIdentity,
}

/// A node before it joins.
#[derive(derive_more::Debug)]
#[debug("JoiningNode")]
pub struct JoiningNode {
    claiming: Box<StorageClaiming>,
    pub cluster: ClusterId,
    /// The storage driver, and the id of the storage.
    store: String,
    proof: StorageProof,
    /// The claim, if it has to wait for the end of an outage, or for room.
    postponed: Option<oneshot::Sender<Claim>>,
}

/// Opens the storage that the nodes share. Waits without a time limit until it is claimed, or a cold start is possible.
pub(crate) async fn open(config: &Config, platform: &Arc<dyn Platform>) -> Result<OpenStorage> {
    if matches!(config.storage.driver, DriverKind::Unnamed) {
        bail!(storage::NO_DRIVER);
    }

    let remote = Arc::new(metadata::client_on(&**platform, config, BUDGET)?);
    refuse_unused_directory(config, &remote).await?;

    // At once, so that the time to open the storage does not add to the time for the answer.
    let first_check = tokio::spawn(cold_start::has_quorum(Arc::clone(&remote)));
    let (driver, lock, start) = storage::shared(config, platform).await?;
    let events = storage::event_file::of_node(config)?;
    let bucket = start.as_ref().map(|start| start.driver.clone());

    // The lease holds back the registry's writes, and the gate its calls to the metadata service.
    let claim_lease = ClaimLease::pending();
    let (claim_sender, claim_receiver) = oneshot::channel();
    let gate = Arc::new(remote.closed());

    let mut cold_start = ColdStart::watch(config, &remote, &driver, first_check);
    let id = platform.new_node_id()?;
    let claiming = StorageClaiming {
        node: id,
        platform: Arc::clone(platform),
        config: config.clone(),
        remote: Arc::clone(&remote),
        driver: Arc::clone(&driver),
        gate: Arc::clone(&gate),
        lease: claim_lease.clone(),
        secrets: cold_start.secrets.clone(),
        start,
    };
    let mut node_when_claimed: Pin<Box<dyn Future<Output = _> + Send>> =
        Box::pin(claiming.run(claim_sender));

    // No port is open meanwhile, so that load balancers pass this node over.
    let node = tokio::select! {
        biased;
        node = &mut node_when_claimed => Some(node?),
        () = cold_start.is_due() => None,
    };
    // The caller awaits the claim in both cases, and a finished future must not be polled again.
    if let Some(node) = node {
        node_when_claimed = Box::pin(std::future::ready(Ok(node)));
    }

    let claim_given_up = CancellationToken::new();
    Ok(OpenStorage {
        driver: Arc::new(ClaimedDriver::new(Arc::clone(&driver), claim_lease.clone())),
        bucket,
        metadata: gate,
        local_log: None,
        tenure: Tenure::Shared {
            claim: claim_receiver,
            given_up: claim_given_up.clone(),
        },
        claim_lease: Some(claim_lease),
        lock,
        events,
        node: Some(StartingNode {
            id: Uuid::from_bytes(id.0),
            claiming: node_when_claimed,
            claim_given_up,
            cold_start,
            remote,
            driver,
            credentials: metadata::identity(config.cluster.as_ref())?,
        }),
    })
}

/// Opening a directory creates files in it. An unused directory may be a mount point without its disk, so only a
/// new cluster opens it.
async fn refuse_unused_directory(config: &Config, remote: &RemoteMetadata) -> Result<()> {
    if storage::is_unused_directory(config) {
        let view = storage_id::cluster_view(remote).await?;
        // The first node may have begun meanwhile.
        if storage::is_unused_directory(config) {
            storage_id::check(config, &view, None)?;
        }
    }
    Ok(())
}

impl JoiningNode {
    /// Joins the cluster. Waits for the metadata service without a time limit; fails if the configuration differs
    /// from that of the other nodes.
    pub async fn join(&self, backend: &Backend, address: &str) -> Result<LeaseRenewer> {
        let config = &*backend.config;
        backend.collection.set_cluster_id(self.cluster.0);
        let id = self.proof.node;
        let hooks = self.lease_hooks(backend, config);

        loop {
            let mut may_be_left_over = false;
            let joining = async {
                may_be_left_over = self.has_only_unrenewed_leases(address).await?;
                if hooks.secrets.is_some() {
                    // The first node of a cluster creates the secret.
                    SigningKeys::adopt(&*self.claiming.remote).await?;
                }

                let description = self.description(backend, config, address).await;
                let metadata = self.claiming.metadata();
                LeaseRenewer::join_for(&backend.lease, metadata, id, description, hooks.clone())
                    .await
            };

            match joining.await {
                Err(JoinError::Unavailable(error)) => {
                    tracing::warn!(%error, "waiting for the metadata service");
                    tokio::time::sleep(RETRY_INTERVAL).await;
                }
                // A machine that exited now would take its member along, and the leases would never expire.
                // Another `auth` may be a mistake, and gets no such help.
                Err(JoinError::Differs { settings, .. })
                    if may_be_left_over && !settings.iter().any(|setting| setting == "auth") =>
                {
                    tracing::info!(
                        settings = settings.join(", "),
                        "nodes with other settings hold leases, but have not renewed them: waiting until they expire"
                    );
                    tokio::time::sleep(RETRY_INTERVAL).await;
                }
                joined => return Ok(joined?),
            }
        }
    }

    fn lease_hooks(&self, backend: &Backend, config: &Config) -> LeaseHooks {
        let keys = backend.keys().clone();
        let copy = self.claiming.secrets.clone();
        let update_keys: SecretsHook = Arc::new(move |secrets| copy.update(secrets, &keys));
        let uses_generated_secret = SigningKeys::fixed_secret(&config.http).is_none();

        let platform = Arc::clone(&self.claiming.platform);
        LeaseHooks {
            has_ended: Some(Arc::new(move |node| platform.has_ended(node))),
            secrets: uses_generated_secret.then_some(update_keys),
            changes: ChangeHooks {
                previous_secret: self.previous_secret(backend.keys(), config),
                auth: backend.health().auth_status.clone(),
            },
            epochs: Some(Arc::new(backend.collection.clone())),
        }
    }

    /// Whether other nodes hold leases, and the leader has heard none of them, as after a power cut.
    async fn has_only_unrenewed_leases(&self, own_address: &str) -> Result<bool, JoinError> {
        let view = self.claiming.remote.cluster_view().await?;
        let has_others = view.nodes.values().any(|node| node.address != own_address);
        Ok(has_others && view.last_renewed.is_empty())
    }

    /// Whether the node joins before it has claimed the storage.
    pub fn is_claim_postponed(&self) -> bool {
        self.postponed.is_some()
    }

    /// To be called while the lease is renewed. From then on, the node writes under it, answers joining nodes, and keeps the
    /// records for cold starts.
    pub async fn confirm_storage(mut self, backend: &Backend) -> Result<()> {
        let was_postponed = self.postponed.is_some();
        if was_postponed {
            let joined_as = Some(self.store.as_str());
            let claiming = self
                .claiming
                .claim(self.cluster, joined_as, &mut self.postponed);
            let (_store, proof) = Box::pin(claiming).await?;
            self.proof = proof;
        }

        let has_others = self.proof.after_joining().await?;
        let may_ask = has_others && self.claiming.platform.may_cache_names();
        let proof = self.proof;
        let worker_backend = backend.clone();
        spawn_worker("storage proofs", async move {
            // First, or this node would answer its own question.
            name_cache::report(&worker_backend, may_ask).await;
            proof.answer(worker_backend.wakeup().clone()).await;
        });

        backend.lease.confirm();
        // The directory has refused to begin this epoch, so the first push would fail. A bucket keeps no epochs.
        if was_postponed
            && !backend.store.kind().is_bucket()
            && let Some(epoch) = backend.lease.epoch()
        {
            backend.lease.renounce(epoch);
        }

        if let Some(start) = &self.claiming.start {
            start.complete(&self.cluster.to_string(), &self.store);
        }

        let secrets = &self.claiming.secrets;
        let writer = RecordWriter::new(backend.clone(), self.cluster.to_string(), secrets);
        writer.start().await;
        Ok(())
    }

    /// Identifies a configured secret without revealing it.
    fn secret_fingerprint(&self, secret: &Secret) -> [u8; 32] {
        SigningKeys::key_of(secret, &format!("node of cluster {}", self.cluster))
    }

    fn previous_secret(&self, keys: &SigningKeys, config: &Config) -> Option<PreviousSecret> {
        let id = match config.http.previous_secret.as_ref()? {
            PreviousHttpSecret::Generated => SecretId::Generated,
            PreviousHttpSecret::Configured(secret) => {
                SecretId::Configured(self.secret_fingerprint(secret))
            }
        };

        let keys = keys.clone();
        let signs = Arc::new(move |is_previous| keys.sign_with_previous(is_previous));
        Some(PreviousSecret { id, signs })
    }

    async fn description(
        &self,
        backend: &Backend,
        config: &Config,
        address: &str,
    ) -> NodeDescription {
        let proposed = Uuid::new_v4().simple().to_string();
        let redis = backend.caches().lookups.redis_mark(&proposed).await;
        let secret = config.http.secret.as_ref();

        NodeDescription {
            address: address.to_owned(),
            version: roadstead_telemetry::program_version().to_owned(),
            fingerprint: ConfigFingerprint {
                store: self.store.clone(),
                secret: secret.map(|secret| self.secret_fingerprint(secret)),
                authentication: config.auth.kind().to_owned(),
                redis,
            },
        }
    }
}
