//! The deletion of a repository or of images, which Undo can stop from any node.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::join_all;
use roadstead_admin::RestoreSelection;
use roadstead_api::Api;
use roadstead_content::{Cause, Origin, RegistryError};
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Digest, Name};
use roadstead_retention::RunningDeletion;

use crate::browse::removal::RemovalPlan;
use crate::handlers::restore::Restoration;
use crate::handlers::{Visit, Web};

/// Manifests that are removed at a time. Each removal reads all tags of the repository.
const AT_ONCE: usize = 8;

pub(super) enum DeletionTarget {
    Repository,
    Images(RemovalPlan),
}

pub(super) struct Deletion {
    api: Arc<Api>,
    name: Name,
    target: DeletionTarget,
    origin: Origin,
    began: Timestamp,
    /// `None` if the storage refused the flag. Deleting has to work on a full disk.
    announced: Option<RunningDeletion>,
    is_undone: AtomicBool,
    restoration: Restoration,
}

impl Deletion {
    pub(super) async fn begin(
        visit: &Visit,
        web: &Web,
        name: Name,
        target: DeletionTarget,
    ) -> Result<Self, RegistryError> {
        let origin = visit.request.origin(Cause::WebDeletion);
        let tags = &visit.content().tags;
        tags.admit_deletion(
            &name,
            origin.client.as_ref(),
            visit.request.pending_attempt(),
        )
        .await?;
        let announced = visit.api.registry.retention.begin_deletion(&name).await;

        Ok(Self {
            api: Arc::clone(&visit.api),
            restoration: Restoration::new(visit, web, name.clone()),
            name,
            target,
            origin,
            began: visit.frame.now.into(),
            announced: announced.ok(),
            is_undone: AtomicBool::new(false),
        })
    }

    pub(super) fn can_be_stopped(&self) -> bool {
        self.announced.is_some()
    }

    pub(super) async fn run(mut self) -> Result<(), RegistryError> {
        let Some(announced) = self.announced.take() else {
            return self.remove().await;
        };

        let removed = self.remove_until_stopped(&announced).await;
        if announced.end().await? {
            let now = self.api.registry.content.backend.journal.now();
            let key = self.origin.actor.request.id.clone();
            let own_removals = RestoreSelection::Deletion(self.began..=now, key);
            let restored = self.restoration.run(&own_removals).await;
            self.restoration.report_late(restored);
        }
        removed
    }

    async fn remove_until_stopped(&self, announced: &RunningDeletion) -> Result<(), RegistryError> {
        let mut removing = pin!(self.remove());
        tokio::select! {
            removed = &mut removing => return removed,
            () = announced.stop_requested() => self.is_undone.store(true, Ordering::Relaxed),
        }

        // The removals that have begun must end, so that the history has them.
        let _stopped = removing.await;
        tracing::info!(repository = %self.name, "a restoration has stopped a deletion in the web UI");
        Ok(())
    }

    fn has_to_stop(&self) -> bool {
        self.is_undone.load(Ordering::Relaxed) || self.api.options.readiness.is_stopping()
    }

    async fn remove(&self) -> Result<(), RegistryError> {
        match &self.target {
            DeletionTarget::Repository => {
                let manifests = &self.api.registry.content.manifests;
                let has_to_stop = || self.has_to_stop();
                Box::pin(manifests.delete_repository(&self.name, &self.origin, &has_to_stop)).await
            }
            DeletionTarget::Images(plan) => Box::pin(self.remove_images(plan)).await,
        }
    }

    /// Deletes each manifest as a request to the API would.
    async fn remove_images(&self, plan: &RemovalPlan) -> Result<(), RegistryError> {
        for manifests in plan.stages.iter().flat_map(|stage| stage.chunks(AT_ONCE)) {
            if self.has_to_stop() {
                return Err(RegistryError::Busy("the registry is stopping"));
            }

            // The removals that have begun must end, so that the history has them.
            let removals = manifests
                .iter()
                .map(|digest| self.remove_manifest(plan, digest));
            for removed in join_all(removals).await {
                removed?;
            }
        }
        Ok(())
    }

    async fn remove_manifest(
        &self,
        plan: &RemovalPlan,
        digest: &Digest,
    ) -> Result<(), RegistryError> {
        let manifests = &self.api.registry.content.manifests;
        manifests.check_deletable(&self.name, digest).await?;

        let planned = Some((&*plan.manifests, &*plan.known));
        let removing = manifests.remove(&self.name, digest, &self.origin, planned);
        removing.await.map(drop)
    }
}
