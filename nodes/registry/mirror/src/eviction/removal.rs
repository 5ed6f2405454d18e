//! Removes evicted links, as the API removes them: no node serves one from its cache afterwards.

use std::sync::Arc;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use roadstead_content::{Content, RegistryError, fetched};
use roadstead_garbage::FetchRecord;

use super::{EvictedRepository, Eviction};

/// Links removed at a time. In a cluster, each removal waits for all nodes.
const AT_ONCE: usize = 16;

/// Carries out evictions. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Evictor {
    pub content: Arc<Content>,
    pub eviction: Arc<Eviction>,
}

impl Evictor {
    /// Removes the links of images that expired or were not used for longest.
    pub async fn evict_unused(&self, links: &[EvictedRepository]) -> Result<(), RegistryError> {
        for links in links {
            tracing::info!(
                repository = %links.name,
                manifests = links.manifests.len(),
                layers = links.layers.len(),
                "evicting cached images that expired or were not used for longest"
            );
            self.remove_links(links).await?;
        }
        Ok(())
    }

    /// Removes manifests with their tags, and then the layers. Links that are gone already are no error: another node
    /// may have evicted them.
    pub(crate) async fn remove_links(
        &self,
        links: &EvictedRepository,
    ) -> Result<(), RegistryError> {
        let EvictedRepository {
            name,
            manifests,
            layers,
        } = links;
        let removals = manifests.iter().map(|digest| async move {
            let mut untagged = Vec::new();
            self.content
                .manifests
                .remove(name, digest, &mut untagged)
                .await?;
            fetched::forget_manifest(&self.content.backend, name, digest, untagged).await?;
            Ok::<_, RegistryError>(())
        });
        all(removals.collect()).await?;
        let removals = layers.iter().map(|digest| async move {
            self.content.blobs.remove(name, digest).await?;
            let record = FetchRecord::Layer(digest.clone());
            record.remove(&*self.content.backend.store, name).await?;
            Ok::<_, RegistryError>(())
        });
        all(removals.collect()).await
    }
}

/// Waits for all removals, some at a time.
async fn all(
    removals: Vec<impl Future<Output = Result<(), RegistryError>>>,
) -> Result<(), RegistryError> {
    let mut removals = stream::iter(removals).buffer_unordered(AT_ONCE);
    while removals.try_next().await?.is_some() {}
    Ok(())
}
