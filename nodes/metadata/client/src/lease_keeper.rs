//! Joins the cluster, renews the node's lease, and releases it at the end.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use roadstead_machine::{
    ClusterCommand, ClusterOutcome, Command, ConfigFingerprint, NodeId, Outcome, Timestamp,
};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::address::{AddressHolder, HasEnded, wait_for_address};
use crate::boot_clock::BootClock;
use crate::lease::Lease;
use crate::secrets::SigningSecrets;
use crate::{Metadata, Unavailable};

/// Duration of a lease, counted from the moment at which the node sends the request.
pub const LEASE: Duration = Duration::from_secs(8);

/// The leader ends a lease this much later than the node does, since clocks run at slightly different speeds.
pub const LEASE_MARGIN: Duration = Duration::from_secs(2);

/// A lease has room for several renewals and an election.
const RENEW_EVERY: Duration = Duration::from_millis(1500);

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
#[derive(Clone, Default)]
pub struct LeaseHooks {
    /// Whether the previous node at the address has ended; absent where addresses are never shared.
    pub has_ended: Option<HasEnded>,
    /// Absent if the secret is configured.
    pub secrets: Option<SecretsHook>,
    pub epochs: Option<Arc<dyn EpochHook>>,
}

impl fmt::Debug for LeaseHooks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LeaseHooks").finish_non_exhaustive()
    }
}

/// Why a node cannot join.
#[derive(Debug, Clone, thiserror::Error)]
pub enum JoinError {
    #[error(
        "this node's configuration differs from the cluster: {} must be the same on all nodes (to change it, stop them all)",
        settings.join(", ")
    )]
    Differs { settings: Vec<String> },
    #[error("the cluster has reached its limit of nodes")]
    Full,
    #[error(
        "cluster.advertise: {address} belongs to {holder}, which still serves: give each node an address of its own (by \
         cluster.advertise, or by the name of its machine or container)"
    )]
    Taken {
        address: String,
        holder: AddressHolder,
    },
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
}

/// Holds the lease of a joined node.
#[derive(Debug)]
pub struct LeaseKeeper {
    node: NodeId,
    description: NodeDescription,
    metadata: Arc<dyn Metadata>,
    elapsed: BootClock,
    lease: Lease,
    epoch: u64,
    hooks: LeaseHooks,
    secret_since: Option<Timestamp>,
}

impl LeaseKeeper {
    /// Joins with a unique node id.
    pub async fn join(
        metadata: Arc<dyn Metadata>,
        node: NodeId,
        description: NodeDescription,
        elapsed: BootClock,
        hooks: LeaseHooks,
    ) -> Result<Self, JoinError> {
        let lease = Lease::none(Arc::clone(&elapsed));
        Self::join_for(&lease, metadata, node, description, elapsed, hooks).await
    }

    /// As [`Self::join`], and renews a [pending](Lease::pending) lease.
    pub async fn join_for(
        lease: &Lease,
        metadata: Arc<dyn Metadata>,
        node: NodeId,
        description: NodeDescription,
        elapsed: BootClock,
        hooks: LeaseHooks,
    ) -> Result<Self, JoinError> {
        let mut keeper = Self {
            node,
            description,
            metadata,
            lease: lease.for_keeper(),
            elapsed,
            epoch: 0,
            hooks,
            secret_since: None,
        };
        for setting in keeper.join_cluster().await? {
            tracing::warn!(
                setting,
                "{setting} differs: other nodes of the cluster have another value, so this node shares no cache entries with them"
            );
        }
        Ok(keeper)
    }

    /// The lease, for requests that write.
    pub fn lease(&self) -> Lease {
        self.lease.clone()
    }

    /// Renews the lease until `ended`, then releases it.
    pub async fn keep(mut self, ended: CancellationToken) {
        let mut log = RenewalLog::default();
        loop {
            let pause = tokio::time::sleep(RENEW_EVERY);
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
            tracing::warn!(
                epoch = self.epoch,
                "lease unknown to the storage (was it emptied?): joining again"
            );
            return self.join_cluster().await.map(drop);
        }
        let sent_at = (self.elapsed)();
        let renewal = timeout(RENEW_WITHIN, self.metadata.renew(self.node, self.epoch));
        let renewal = renewal
            .await
            .map_err(|_elapsed| Unavailable::because("no answer"))?;
        match renewal? {
            Renewal::Held {
                is_draining,
                secret_since,
            } => {
                self.update_secrets(secret_since).await?;
                self.lease.renew(self.epoch, sent_at, LEASE);
                self.lease.set_draining(is_draining);
            }
            Renewal::Lost => {
                self.lease.end();
                tracing::warn!(epoch = self.epoch, "the lease was lost: joining again");
                self.join_cluster().await?;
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
        let NodeDescription {
            address,
            version,
            fingerprint,
        } = self.description.clone();
        // A late proposal of this process must not end the lease of the next process at this address.
        let has_ended = self.hooks.has_ended.as_ref();
        let free = wait_for_address(
            &*self.metadata,
            &address,
            self.node,
            has_ended,
            &self.elapsed,
        );
        let over = free.await?;
        let sent_at = (self.elapsed)();
        let join = Command::Cluster(ClusterCommand::JoinOver {
            node: self.node,
            address,
            version,
            fingerprint,
            over,
        });
        match self.metadata.propose(join).await? {
            Outcome::Cluster(ClusterOutcome::Joined { epoch, remarks }) => {
                self.secret_since = None;
                self.update_secrets(Timestamp(0)).await?;
                if let Some(hook) = &self.hooks.epochs {
                    hook.begin(epoch).await?;
                }
                // Set last: an epoch whose hooks failed must not be renewed.
                self.epoch = epoch;
                self.lease.renew(epoch, sent_at, LEASE);
                tracing::info!(epoch, node = %self.node, "joined the cluster");
                Ok(remarks)
            }
            Outcome::Cluster(ClusterOutcome::Refused { settings }) => {
                Err(JoinError::Differs { settings })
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
    is_failing: bool,
    is_expiry_logged: bool,
}

impl RenewalLog {
    fn failed(&mut self, lease: &Lease, error: &JoinError) {
        if !self.is_failing {
            tracing::warn!(%error, "the lease is not renewed");
        }
        self.is_failing = true;
        if !lease.is_held() && !self.is_expiry_logged {
            self.is_expiry_logged = true;
            tracing::error!(%error, "lease expired: this node refuses pushes; pulls continue");
        }
    }

    fn renewed(&mut self, lease: &Lease) {
        if self.is_failing && lease.is_held() {
            tracing::info!("the lease is renewed again");
            *self = Self::default();
        }
    }
}

#[cfg(test)]
mod tests;
