//! The layers and configurations that a repository withholds, because only blocked images have them.
//!
//! A blob of a blocked image is served if an unblocked manifest of the same repository has it, too. A pull shows that by
//! fetching its manifest first. Otherwise the manifests of the repository are searched.

use std::collections::HashMap;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;
use lru::LruCache;
use parking_lot::Mutex;
use roadstead_images::{BlockedContent, ManifestReader, RegistryError};
use roadstead_oci::{Algorithm, Digest, Manifest, Name, References};
use roadstead_repository::list_revisions;
use roadstead_storage_driver::layout::{self, own};
use roadstead_storage_driver::{Put, StoreError, StorePath};
use tokio::sync::OnceCell;
use tokio::time::{Instant, timeout};

use crate::backend::Backend;
use crate::blocklist::{AT_ONCE, Blocklist, refuse};

/// Time that requests wait for the manifests of a new list. The store may be down.
const LIST_WITHIN: Duration = Duration::from_secs(3);

/// A manifest vouches for its blobs this long before its link is read again. So a pull that has begun can finish.
const TRUSTED_FOR: Duration = Duration::from_secs(30);

/// Repositories whose findings are remembered. Most have no blocked image, and take a few hundred bytes.
const REPOSITORIES: NonZeroUsize = NonZeroUsize::new(10_000).expect("more than none");

/// Decides which blobs of blocked images are refused.
#[derive(derive_more::Debug)]
#[debug("WithheldBlobs")]
pub struct WithheldBlobs {
    backend: Backend,
    reader: ManifestReader,
    findings: Mutex<Arc<Findings>>,
}

/// What is known for one revision of the blocklist.
struct Findings {
    revision: u64,
    list_read: OnceCell<()>,
    repositories: Mutex<LruCache<Name, Arc<RepositoryFindings>>>,
}

#[derive(Default)]
struct RepositoryFindings {
    /// Set once the images that a listed layer blocks have been looked for.
    layers_searched: OnceCell<()>,
    /// For blobs of blocked images, an unblocked manifest that has them.
    sharers: Mutex<HashMap<Digest, Sharer>>,
    /// The manifests that searches have read, each with the blobs that it shares. One search runs at a time.
    searched: tokio::sync::Mutex<HashMap<Digest, Vec<Digest>>>,
}

#[derive(Clone)]
struct Sharer {
    manifest: Digest,
    seen: Instant,
}

impl Findings {
    fn new(revision: u64) -> Arc<Self> {
        Arc::new(Self {
            revision,
            list_read: OnceCell::new(),
            repositories: Mutex::new(LruCache::new(REPOSITORIES)),
        })
    }

    fn of(&self, name: &Name) -> Arc<RepositoryFindings> {
        let mut repositories = self.repositories.lock();
        Arc::clone(repositories.get_or_insert(name.clone(), Arc::default))
    }
}

impl RepositoryFindings {
    fn add_sharer(&self, blob: &Digest, manifest: &Digest) {
        let sharer = Sharer {
            manifest: manifest.clone(),
            seen: Instant::now(),
        };
        self.sharers.lock().insert(blob.clone(), sharer);
    }
}

impl WithheldBlobs {
    pub(crate) fn new(backend: Backend, reader: ManifestReader) -> Self {
        Self {
            backend,
            reader,
            findings: Mutex::new(Findings::new(0)),
        }
    }

    fn list(&self) -> &Blocklist {
        &self.backend.rules().blocked
    }

    fn findings(&self) -> Arc<Findings> {
        let mut findings = self.findings.lock();
        let revision = self.list().revision();
        if findings.revision != revision {
            *findings = Findings::new(revision);
        }
        Arc::clone(&findings)
    }

    /// Waits until the platforms and blobs of the listed images are known, which a reload does not.
    pub async fn read_list(&self) {
        if self.list().is_empty() {
            return;
        }

        let read = || async {
            let disk = &self.backend.caches().disk;
            let reading = Box::pin(self.list().read_platforms(&self.reader, disk));
            let _or_later = timeout(LIST_WITHIN, reading).await;
        };
        self.findings().list_read.get_or_init(read).await;
    }

    /// Why the repository withholds this blob, if it does.
    pub async fn find(
        &self,
        name: &Name,
        blob: &Digest,
    ) -> Result<Option<BlockedContent>, RegistryError> {
        if self.list().is_empty() {
            return Ok(None);
        }

        self.read_list().await;
        let repository = self.findings().of(name);
        let search = || Box::pin(self.find_images_of_listed_layers(name));
        repository.layers_searched.get_or_try_init(search).await?;

        let Some(blocked) = self.list().find_image_with(blob) else {
            return Ok(None);
        };
        let is_shared = Box::pin(self.is_shared(name, blob)).await?;
        Ok((!is_shared).then_some(blocked))
    }

    /// Refuses a withheld blob, with an audit line.
    pub async fn check(&self, name: &Name, blob: &Digest) -> Result<(), RegistryError> {
        refuse(name, self.find(name, blob).await?)
    }

    /// Whether the blob may be served during an outage of the store, which allows no search.
    pub fn is_known_as_free(&self, name: &Name, blob: &Digest) -> bool {
        if self.list().is_empty() || self.list().find_image_with(blob).is_none() {
            return true;
        }
        self.findings().of(name).sharers.lock().contains_key(blob)
    }

    /// Learns from a manifest that a client pulls. A mirror or a peer may have sent it before the repository has it.
    pub fn note_manifest(&self, name: &Name, digest: &Digest, bytes: &[u8]) {
        if self.list().is_empty() {
            return;
        }

        let shared = self.shared_blobs(digest, bytes);
        if !shared.is_empty() {
            let repository = self.findings().of(name);
            for blob in &shared {
                repository.add_sharer(blob, digest);
            }
        }
    }

    /// Records that a client has sent a withheld blob, for a new image whose manifest will follow.
    pub async fn note_push(&self, name: &Name, blob: &Digest) -> Result<(), RegistryError> {
        if self.find(name, blob).await?.is_some() {
            let flag = Put::flag(push_flag(name, blob)?);
            self.backend.store.put(vec![flag]).await?;
        }
        Ok(())
    }

    /// Whether a client has sent the blob while it was withheld.
    pub async fn was_pushed(&self, name: &Name, blob: &Digest) -> Result<bool, RegistryError> {
        self.backend.exists(&push_flag(name, blob)?).await
    }

    /// Refuses a new manifest that names a withheld blob which no client has sent: the manifest would make it readable.
    pub async fn check_new_manifest(&self, name: &Name, bytes: &[u8]) -> Result<(), RegistryError> {
        if self.list().is_empty() {
            return Ok(());
        }

        // The push of a blocked manifest is refused later, with the operator's reason.
        self.read_list().await;
        let digest = Digest::of(Algorithm::CANONICAL, bytes);
        if self.list().find_manifest(&digest, bytes).is_some() {
            return Ok(());
        }

        let references = References::of(bytes);
        for blob in [references.blobs, references.manifests].concat() {
            if self.find(name, &blob).await?.is_some() && !self.was_pushed(name, &blob).await? {
                return Err(RegistryError::ReferencesUnknown(vec![blob]));
            }
        }
        Ok(())
    }

    /// The list names only the layer, so the other blobs of its images have to be looked up.
    async fn find_images_of_listed_layers(&self, name: &Name) -> Result<(), RegistryError> {
        let layers = self.list().layers();
        let links: Vec<StorePath> = layers
            .iter()
            .map(|layer| layout::layer_link(name, layer))
            .collect();
        let store = &*self.backend.store;
        if links.is_empty() || !store.which_exist(&links).await?.contains(&true) {
            return Ok(());
        }

        let manifests = Vec::from_iter(list_revisions(store, name).await?);
        for batch in manifests.chunks(AT_ONCE) {
            try_join_all(batch.iter().map(|manifest| self.read(manifest))).await?;
        }
        Ok(())
    }

    async fn is_shared(&self, name: &Name, blob: &Digest) -> Result<bool, RegistryError> {
        let repository = self.findings().of(name);
        let known = repository.sharers.lock().get(blob).cloned();
        let sharer = match known {
            Some(known) if known.seen.elapsed() < TRUSTED_FOR => return Ok(true),
            Some(known) if self.contains(name, &known.manifest).await? => Some(known.manifest),
            _ => self.search(name, blob, &repository).await?,
        };

        if let Some(manifest) = &sharer {
            repository.add_sharer(blob, manifest);
        } else {
            repository.sharers.lock().remove(blob);
        }
        Ok(sharer.is_some())
    }

    /// An unblocked manifest that has the blob. Each search lists the manifests, since any node may have taken a push.
    async fn search(
        &self,
        name: &Name,
        blob: &Digest,
        repository: &RepositoryFindings,
    ) -> Result<Option<Digest>, RegistryError> {
        let listed = list_revisions(&*self.backend.store, name).await?;
        let manifests = Vec::from_iter(listed);

        let mut searched = repository.searched.lock().await;
        for batch in manifests.chunks(AT_ONCE) {
            let mut unread = batch.to_vec();
            unread.retain(|manifest| !searched.contains_key(manifest));
            let read = try_join_all(unread.iter().map(|manifest| self.read(manifest))).await?;
            for (manifest, shared) in unread.into_iter().zip(read) {
                searched.extend(shared.map(|shared| (manifest, shared)));
            }

            for manifest in batch {
                let shared = searched.get(manifest);
                let has_blob = shared.is_some_and(|shared| shared.contains(blob));
                if has_blob && self.contains(name, manifest).await? {
                    return Ok(Some(manifest.clone()));
                }
            }
        }
        Ok(None)
    }

    async fn contains(&self, name: &Name, manifest: &Digest) -> Result<bool, RegistryError> {
        let linked = self.backend.linked_manifest(name, manifest).await?;
        Ok(linked.is_some())
    }

    /// The [shared blobs](Self::shared_blobs) of a stored manifest. `None` if it is missing or damaged.
    async fn read(&self, manifest: &Digest) -> Result<Option<Vec<Digest>>, RegistryError> {
        let content = self.reader.peek(manifest).await?;
        Ok(content.map(|content| self.shared_blobs(manifest, &content)))
    }

    /// The blobs that an unblocked manifest shares with blocked images. The blobs of a blocked one are added to the list.
    fn shared_blobs(&self, digest: &Digest, bytes: &[u8]) -> Vec<Digest> {
        let list = self.list();
        if let Some(blocked) = list.find_manifest(digest, bytes) {
            if let Ok(manifest) = Manifest::parse(bytes, None) {
                list.add_blobs(&blocked.listed, &manifest);
            }
            return Vec::new();
        }

        // The index of a build cache lists layers as its manifests.
        let references = References::of(bytes);
        let mut blobs = [references.blobs, references.manifests].concat();
        blobs.retain(|blob| list.find_image_with(blob).is_some());
        blobs
    }
}

fn push_flag(name: &Name, blob: &Digest) -> Result<StorePath, StoreError> {
    let key = Digest::of(Algorithm::Sha256, format!("{name}@{blob}").as_bytes());
    Ok(own::WITHHELD_PUSHES.join(key.hex())?)
}
