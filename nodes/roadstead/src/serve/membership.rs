//! The membership of a node in its cluster.

use anyhow::Result;
use roadstead_config::Config;
use roadstead_content::Backend;
use roadstead_listen::Listener;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::debug::LeaseReader;
use crate::wiring::cluster::JoiningNode;

/// The task that renews the membership.
pub(super) struct ClusterMembership {
    ended: CancellationToken,
    renewing: JoinHandle<()>,
    /// For the metrics of the debug server.
    pub(super) lease_reader: Option<LeaseReader>,
}

impl ClusterMembership {
    /// Joins the cluster, if the registry is a node of one.
    pub(super) async fn join(
        node: Option<JoiningNode>,
        backend: Backend,
        config: &Config,
        listeners: &[Listener],
    ) -> Result<(Backend, Option<Self>)> {
        let Some(node) = node else {
            return Ok((backend, None));
        };
        let member = node.join(&backend, config, listeners).await?;
        let lease_reader = Some(node.lease_reader(member.lease()));
        let backend = backend.with_lease(member.lease());
        let ended = CancellationToken::new();
        let renewing = tokio::spawn(member.keep(ended.clone()));
        let joined = Self {
            ended,
            renewing,
            lease_reader,
        };
        if let Err(refused) = node.confirm_storage().await {
            joined.leave().await;
            return Err(refused);
        }
        Ok((backend, Some(joined)))
    }

    /// To be called when no request is served any more.
    pub(super) async fn leave(self) {
        self.ended.cancel();
        if let Err(error) = self.renewing.await {
            tracing::error!(%error, "could not leave the cluster");
        }
    }
}
