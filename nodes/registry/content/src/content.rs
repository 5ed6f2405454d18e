//! The services that find, store and delete content.

use std::sync::Arc;

use roadstead_cache::{Cache, CacheOptions};
use roadstead_config::Config;
use roadstead_images::{Catalog, ImageReader, ManifestReader};
use roadstead_metadata_client::{Metadata, Unavailable};
use roadstead_pulls::PullRecorder;
use roadstead_quotas::Quotas;
use roadstead_storage_driver::Driver;

use crate::backend::Backend;
use crate::backend::open::{BackendParts, BackendRole};
use crate::blobs::Blobs;
use crate::interrupted_changes::{CompletionState, InterruptedChanges};
use crate::maintenance::Maintenance;
use crate::manifests::Manifests;
use crate::referrers::{Referrers, SubjectIndex};
use crate::tags::Tags;
use crate::uploads::Uploads;
use crate::withheld::WithheldBlobs;

/// One of each service, over one backend.
#[derive(Debug)]
pub struct Content {
    pub backend: Backend,
    pub blobs: Blobs,
    pub withheld: WithheldBlobs,
    pub uploads: Uploads,
    pub manifests: Manifests,
    pub tags: Tags,
    pub referrers: Referrers,
    pub catalog: Catalog,
    pub quotas: Arc<Quotas>,
    pub pulls: Arc<PullRecorder>,
    pub maintenance: Maintenance,
    completion: CompletionState,
}

impl Content {
    pub fn image_reader(&self) -> ImageReader {
        let backend = &self.backend;
        let mut new = ImageReader::new(
            &backend.store,
            &self.manifests.reader,
            &backend.policy.get(),
        );
        new.index = Some(Arc::<SubjectIndex>::clone(&self.referrers.0));
        new.journal = Arc::clone(&backend.journal);
        new.pulls = Some(Arc::clone(&self.pulls));
        new
    }

    pub fn interrupted_changes(&self) -> InterruptedChanges<'_> {
        InterruptedChanges {
            backend: &self.backend,
            tags: &self.tags,
            manifests: &self.manifests,
            state: &self.completion,
        }
    }

    pub fn new(backend: Backend) -> Arc<Self> {
        let store = &backend.store;
        let reader = ManifestReader::new(Arc::clone(store), backend.caches.lookups.clone());
        let tags = Tags::new(backend.clone());
        let subjects = SubjectIndex::new(backend.clone(), reader.clone());
        let quotas = Quotas::new(&backend.storage, &backend.policy, reader.clone());
        backend.add_listener(&quotas);
        let pulls = Arc::new(PullRecorder::for_retention(
            Arc::clone(store),
            &backend.policy,
        ));
        backend.add_listener(&pulls);

        Arc::new(Self {
            blobs: Blobs::new(backend.clone()),
            withheld: WithheldBlobs::new(backend.clone(), reader.clone()),
            uploads: Uploads::new(backend.clone(), Arc::clone(&quotas)),
            manifests: Manifests::new(
                backend.clone(),
                reader,
                tags.clone(),
                Arc::clone(&subjects),
                Arc::clone(&quotas),
            ),
            tags,
            referrers: Referrers(subjects),
            catalog: Catalog {
                store: Arc::clone(store),
                slots: Arc::clone(&backend.slots),
            },
            quotas,
            pulls,
            maintenance: Maintenance::new(backend.clone()),
            completion: CompletionState::default(),
            backend,
        })
    }

    /// For a process that is alone on its store, and caches only the bytes of manifests.
    pub async fn open(
        store: Arc<dyn Driver>,
        metadata: Arc<dyn Metadata>,
        config: Config,
    ) -> Result<Arc<Self>, Unavailable> {
        let cache = Cache::of_manifests(CacheOptions::default().manifest_bytes);
        let parts = BackendParts {
            store,
            metadata,
            config,
            cache,
        };

        let content = Self::new(Backend::open(parts, BackendRole::SingleRegistry).await?);
        content.read_blocked_platforms().await;
        Ok(content)
    }

    /// Blocks the platforms of the blocked indexes that are stored.
    pub async fn read_blocked_platforms(&self) {
        let blocked = &self.backend.rules.blocked;
        let disk = &self.backend.caches.disk;
        Box::pin(blocked.read_platforms(&self.manifests.reader, disk)).await;
    }
}
