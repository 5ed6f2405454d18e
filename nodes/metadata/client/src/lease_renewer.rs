//! Joins the cluster, renews the node's lease, and releases it at the end.

mod changes;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use roadstead_machine::{
    ClusterCommand, ClusterOutcome, Command, ConfigFingerprint, NodeId, Outcome, Timestamp,
    is_weaker_auth,
};
use roadstead_util::FailureStreak;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::address::{HasEnded, wait_for_address};
use crate::boot_clock::BootClock;
use crate::lease::Lease;
use crate::secrets::SigningSecrets;
use crate::setting_change::ChangeHooks;
use crate::{Metadata, Unavailable};
use changes::{differs, is_rolling_change};

/// Duration of a lease, counted from the moment at which the node sends the request.
pub const LEASE: Duration = Duration::from_secs(8);

/// The leader ends a lease this much later than the node does, since clocks run at slightly different speeds.
pub const LEASE_MARGIN: Duration = Duration::from_secs(2);

/// A lease has room for several renewals and an election.
const RENEW_EVERY: Duration = Duration::from_millis(1500);

/// While a node waits to enforce its `auth`: gateways use it as soon as it serves, and the cluster must not forget that.
const ENFORCE_EVERY: Duration = Duration::from_millis(100);

/// After this time without an answer, the next renewal may go to another member.
pub(crate) const RENEW_WITHIN: Duration = Duration::from_secs(3);

/// A node's address, release and configuration.
#[derive(Debug, Clone)]
pub struct NodeDescription {
    /// Address for gateways.
    pub address: String,
    pub version: String,
    pub fingerprint: ConfigFingerprint,
}

/// The answer to a renewal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Renewal {
    /// The lease lasts another [`LEASE`] from the request on.
    Held {
        is_draining: bool,
        /// See [`SigningSecrets::since`].
        secret_since: Timestamp,
        /// The node has to sign with `http.previoussecret`.
        signs_with_previous: bool,
        /// The cluster enforces another kind of `auth` than the node's.
        is_superseded: bool,
    },
    /// The lease has ended: the node has to join again.
    Lost,
}

/// Receives new signing secrets before the lease is renewed.
pub type SecretsHook = Arc<dyn Fn(&SigningSecrets) + Send + Sync>;

/// Receives each epoch before its lease is used. It must load the cluster state before it returns.
#[async_trait]
pub trait EpochHook: Send + Sync {
    async fn begin(&self, epoch: u64) -> Result<(), Unavailable>;
}

/// Callbacks of a node, run before it uses a lease.
#[derive(Clone, Default, derive_more::Debug)]
#[debug("LeaseHooks")]
pub struct LeaseHooks {
    /// Whether the previous node at the address has ended; absent where addresses are never shared.
    pub has_ended: Option<HasEnded>,
    /// Absent if the secret is configured.
    pub secrets: Option<SecretsHook>,
    pub changes: ChangeHooks,
    pub epochs: Option<Arc<dyn EpochHook>>,
}

/// Why a node cannot join.
#[derive(Debug, Clone, thiserror::Error)]
pub enum JoinError {
    #[error(
        "this node's configuration differs from the cluster: {} must be the same on all nodes. {steps}",
        settings.join(", ")
    )]
    Differs {
        settings: Vec<String>,
        steps: String,
    },
    #[error("the cluster has reached its limit of nodes")]
    Full,
    #[error(
        "cluster.advertise: {address} belongs to node {node} (version {version}), which still serves: give each node an \
         address of its own (by cluster.advertise, or by the name of its machine or container)"
    )]
    Taken {
        address: String,
        node: NodeId,
        version: String,
    },
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
}

/// Holds the lease of a joined node.
#[derive(Debug)]
pub struct LeaseRenewer {
    node: NodeId,
    description: NodeDescription,
    metadata: Arc<dyn Metadata>,
    lease: Lease,
    epoch: u64,
    hooks: LeaseHooks,
    secret_since: Option<Timestamp>,
    /// As last told by the cluster.
    signs_with_previous: Option<bool>,
    /// The cluster had another kind of `auth` when this node joined.
    brings_auth: bool,
}

impl LeaseRenewer {
    /// Joins with a unique node id.
    pub async fn join(
        metadata: Arc<dyn Metadata>,
        node: NodeId,
        description: NodeDescription,
        elapsed: BootClock,
        hooks: LeaseHooks,
    ) -> Result<Self, JoinError> {
        Self::join_for(&Lease::none(elapsed), metadata, node, description, hooks).await
    }

    /// As [`Self::join`], and renews a [pending](Lease::pending) lease.
    pub async fn join_for(
        lease: &Lease,
        metadata: Arc<dyn Metadata>,
        node: NodeId,
        description: NodeDescription,
        hooks: LeaseHooks,
    ) -> Result<Self, JoinError> {
        let mut renewer = Self {
            node,
            description,
            metadata,
            lease: lease.for_renewer(),
            epoch: 0,
            hooks,
            secret_since: None,
            signs_with_previous: None,
            brings_auth: false,
        };
        for setting in renewer.join_cluster().await? {
            tracing::warn!(
                setting,
                "{setting} differs: other nodes of the cluster have another value, so this node shares no cache entries with them"
            );
        }
        Ok(renewer)
    }

    /// The lease, for requests that write.
    pub fn lease(&self) -> Lease {
        self.lease.clone()
    }

    /// Renews the lease until `ended`, then releases it.
    pub async fn keep(mut self, ended: CancellationToken) {
        let mut log = RenewalLog::default();
        loop {
            let pause = tokio::time::sleep(if self.brings_auth {
                ENFORCE_EVERY
            } else {
                RENEW_EVERY
            });
            if ended.run_until_cancelled(pause).await.is_none() {
                break;
            }
            match ended.run_until_cancelled(self.renew()).await {
                None => break,
                Some(Ok(())) => log.renewed(&self.lease),
                Some(Err(error)) => log.failed(&self.lease, &error),
            }
        }
        self.lease.end();
        let leave = Command::Cluster(ClusterCommand::Leave {
            node: self.node,
            epoch: self.epoch,
        });
        if let Err(error) = self.metadata.propose(leave).await {
            tracing::warn!(%error, "lease not released; it expires in 10 s");
        }
    }

    async fn renew(&mut self) -> Result<(), JoinError> {
        if self.lease.is_renounced() {
            return self.join_cluster().await.map(drop);
        }
        let sent_at = self.lease.now();
        match self.ask_renewal(self.epoch).await? {
            Renewal::Held {
                is_draining,
                secret_since,
                ..
            } => {
                self.update_secrets(secret_since).await?;
                self.lease.renew(self.epoch, sent_at, LEASE);
                self.lease.set_draining(is_draining);
                if self.brings_auth && self.hooks.changes.auth.is_serving() {
                    self.enforce_auth().await?;
                }
            }
            Renewal::Lost => {
                self.lease.end();
                tracing::warn!(epoch = self.epoch, "the lease was lost: joining again");
                self.join_cluster().await?;
                tracing::debug!(target: "recovery", "joined again after the lease expired");
            }
        }
        Ok(())
    }

    /// Reads the secrets again if the newest is another one.
    async fn update_secrets(&mut self, since: Timestamp) -> Result<(), Unavailable> {
        let Some(hook) = &self.hooks.secrets else {
            return Ok(());
        };
        if self.secret_since == Some(since) {
            return Ok(());
        }
        let answer = timeout(RENEW_WITHIN, self.metadata.secrets()).await;
        let secrets = answer.map_err(|_elapsed| Unavailable::because("no answer"))??;
        hook(&secrets);
        if self.secret_since.is_some() {
            tracing::info!(
                "signing secret replaced; signatures of the former one stay valid for a day"
            );
        }
        self.secret_since = Some(secrets.since);
        Ok(())
    }

    /// Begins a lease. Returns the settings that should be shared and differ.
    async fn join_cluster(&mut self) -> Result<Vec<String>, JoinError> {
        // A late proposal of this process must not end the lease of the next process at this address.
        let has_ended = self.hooks.has_ended.as_ref();
        let (metadata, address) = (&*self.metadata, &self.description.address);
        let over = wait_for_address(metadata, address, self.node, has_ended, &self.lease).await?;
        let own = self.description.fingerprint.authentication.clone();
        let view = self.metadata.cluster_view().await?;
        let in_force = view.authentication.unwrap_or_else(|| own.clone());
        self.check_rejoin(&own, &in_force)?;

        // The log compares a node only with those that run. Without any, this join would replace the storage's id.
        let own_storage = self.description.fingerprint.storage_id();
        if view.storage.is_some_and(|id| id != own_storage) {
            return Err(differs(vec!["storage".to_owned()], &own, &in_force));
        }

        let brings_auth = is_rolling_change(&own, &in_force);
        let sent_at = self.lease.now();
        match self
            .metadata
            .propose(self.join_command(over, own != in_force))
            .await?
        {
            Outcome::Cluster(ClusterOutcome::Joined { epoch, remarks }) => {
                self.secret_since = None;
                self.update_secrets(Timestamp(0)).await?;
                if self.hooks.changes.previous_secret.is_some() {
                    self.ask_renewal(epoch).await?;
                }
                if let Some(hook) = &self.hooks.epochs {
                    hook.begin(epoch).await?;
                }
                // Set last: an epoch whose hooks failed must not be renewed.
                (self.epoch, self.brings_auth) = (epoch, brings_auth);
                self.lease.renew(epoch, sent_at, LEASE);
                tracing::info!(epoch, node = %self.node, "joined the cluster");
                if is_weaker_auth(&own, &in_force) {
                    tracing::warn!(
                        before = in_force,
                        now = own,
                        "this node has weakened the cluster's auth, as `roadstead cluster allow-auth` permitted: the registry admits clients that it refused before"
                    );
                }
                Ok(remarks)
            }
            Outcome::Cluster(ClusterOutcome::Refused { settings }) => {
                Err(differs(settings, &own, &in_force))
            }
            Outcome::Cluster(ClusterOutcome::Full) => Err(JoinError::Full),
            Outcome::Cluster(ClusterOutcome::Overtaken) => Err(Unavailable::because(
                "another node joined at this address at the same time",
            )
            .into()),
            other => Err(Unavailable::because(format!("unexpected reply: {other:?}")).into()),
        }
    }
}

/// Logs a series of failed renewals three times: when it begins, when the lease expires, and when it is over.
#[derive(Default)]
struct RenewalLog {
    failures: FailureStreak,
    is_expiry_logged: bool,
}

impl RenewalLog {
    fn failed(&mut self, lease: &Lease, error: &JoinError) {
        if self.failures.begin() {
            tracing::warn!(%error, "the lease is not renewed");
        }
        if !lease.is_held() && !self.is_expiry_logged {
            self.is_expiry_logged = true;
            tracing::error!(%error, "lease expired: this node refuses pushes; pulls continue");
        }
    }

    fn renewed(&mut self, lease: &Lease) {
        if lease.is_held() && self.failures.end() {
            tracing::info!("the lease is renewed again");
            *self = Self::default();
        }
    }
}

#[cfg(test)]
mod tests;
