//! Removes evicted links, as the API removes them: no node serves one from its cache afterwards.

use futures::{StreamExt as _, TryStreamExt as _, stream};
use roadstead_content::{Cause, LinkChange, Origin, RegistryError, fetched};
use roadstead_repository::{FetchRecord, Inventory};

use super::Evictor;
use super::plan::EvictedLinks;

/// Links removed at a time. In a cluster, each removal waits for all nodes.
const AT_ONCE: usize = 16;

impl Evictor {
    /// Removes manifests with their tags, and then the layers. Links that are gone already are no error: another node
    /// may have evicted them.
    pub(super) async fn remove_links(
        &self,
        links: &EvictedLinks,
        inventory: &Inventory,
    ) -> Result<(), RegistryError> {
        let (content, name) = (&*self.content, &links.repository);
        let removals = links.manifests.iter().map(|id| async move {
            let (digest, origin) = (
                inventory.digest(*id),
                Origin::of(Cause::Eviction).best_effort(),
            );
            let changes = content
                .manifests
                .remove(name, &digest, &origin, None)
                .await?;
            let untagged = changes.iter().filter_map(LinkChange::tag).collect();
            fetched::forget_manifest(&content.backend, name, &digest, untagged).await?;
            Ok::<_, RegistryError>(())
        });
        all(removals.collect()).await?;
        let removals = links.layers.iter().map(|id| async move {
            let digest = inventory.digest(*id);
            content.blobs.remove(name, &digest).await?;
            let record = FetchRecord::Layer(digest);
            record.remove(&*content.backend.store, name).await?;
            Ok::<_, RegistryError>(())
        });
        let removed = all(removals.collect()).await;
        // Else a restart during an outage of the store would bring the images back as last-known content.
        content.backend.notify_removals_ended().await;
        removed
    }
}

/// Waits for all removals, some at a time.
async fn all(
    removals: Vec<impl Future<Output = Result<(), RegistryError>>>,
) -> Result<(), RegistryError> {
    let removals = stream::iter(removals).buffer_unordered(AT_ONCE);
    removals.try_collect().await
}
