//! Blobs: found, sent, mounted from other repositories and deleted.

mod held;
mod mount;

use std::sync::Arc;

use roadstead_cache::{CacheKey, CachedDescriptor, ReadGeneration};
use roadstead_images::{Missing, RegistryError};
use roadstead_oci::{Digest, Name};
use roadstead_redirects::Download;
use roadstead_storage_driver::{FileContent, OpenFile, Optional as _, StoreError, layout};

use crate::backend::Backend;
use crate::backend::gc_guard::{
    GUARD_ATTEMPTS, GcGuard, attempts_exhausted, blob_objects, data, layer,
};
use crate::backend::read_ahead::{LinkTarget, read_ahead};
use crate::backend::removal::end_announced_removal;
use crate::in_flight::InFlightGuard;
use held::held;

/// The blobs of all repositories: `/v2/<name>/blobs/<digest>`.
#[derive(Debug)]
pub struct Blobs {
    backend: Backend,
}

/// A blob of a repository.
#[derive(Debug)]
pub struct FoundBlob {
    /// The digest under which the blob is stored.
    pub digest: Digest,
    /// Length in bytes.
    pub size: u64,
    /// The open content. `None` if the cache has answered the lookup, or a mirror's client wants no body.
    opened: Option<OpenFile>,
    /// Whether the repository has it. A mirror also finds blobs that are about to arrive.
    is_stored: bool,
    /// Set for a download: the garbage collection keeps the blob until the download ends.
    in_flight: Option<Arc<InFlightGuard>>,
}

impl FoundBlob {
    /// A blob that a mirror has not stored yet. `content` is absent if the client wants no body.
    pub fn not_stored(digest: &Digest, size: u64, content: Option<Box<dyn FileContent>>) -> Self {
        let opened = content.map(|object| OpenFile {
            size,
            modified: None,
            object,
        });
        Self {
            digest: digest.clone(),
            size,
            opened,
            is_stored: false,
            in_flight: None,
        }
    }

    /// Whether clients can be redirected to it.
    pub fn is_stored(&self) -> bool {
        self.is_stored
    }
}

/// A blob that was found in the store.
struct StoredBlob {
    /// The digest in the repository's link, which may differ from the requested one.
    digest: Digest,
    opened: OpenFile,
}

impl Blobs {
    pub(crate) fn new(backend: Backend) -> Self {
        Self { backend }
    }

    /// Finds a blob for a download.
    pub async fn find(&self, name: &Name, digest: &Digest) -> Result<FoundBlob, RegistryError> {
        let mut guard = self.backend.register_lookup(blob_objects(name, digest));
        let mut found = self.find_admitted(&mut guard, name, digest).await?;
        found.in_flight = Some(guard.in_flight());
        Ok(found)
    }

    /// Finds a blob for a client that asks whether it exists. The client relies on the answer and does not upload the
    /// blob: so this needs a lease.
    pub async fn confirm(&self, name: &Name, digest: &Digest) -> Result<FoundBlob, RegistryError> {
        let mut guard = self.backend.register_write(blob_objects(name, digest));
        self.find_admitted(&mut guard, name, digest).await
    }

    /// Looks a blob up, and makes sure that no garbage collection was removing it meanwhile.
    async fn find_admitted(
        &self,
        guard: &mut GcGuard,
        name: &Name,
        digest: &Digest,
    ) -> Result<FoundBlob, RegistryError> {
        for _ in 0..GUARD_ATTEMPTS {
            let is_being_collected = !self.backend.admit(guard).await?.is_empty();
            if is_being_collected {
                return Err(RegistryError::blob_unknown(
                    name,
                    digest,
                    Missing::BeingCollected,
                ));
            }

            let found = self.look_up(name, digest, guard).await?;

            // The link may point to another digest. The guard must then be admitted for that content, too.
            let needs_admission =
                found.digest != *digest && guard.add_objects([data(&found.digest)]);
            if !needs_admission && self.backend.is_valid(guard)? {
                return Ok(found);
            }
        }
        Err(attempts_exhausted())
    }

    /// Looks a blob up in the cache, and then in the store.
    pub async fn look_up(
        &self,
        name: &Name,
        digest: &Digest,
        guard: &GcGuard,
    ) -> Result<FoundBlob, RegistryError> {
        let key = CacheKey::blob(name, digest);
        let generation = guard.read_generation();

        // The cache knows nothing of damage, and may have the size of bytes that have been replaced. So the store is asked
        // about a blob with recorded damage or a suspect size.
        let damage = &self.backend.health.damage;
        damage.catch_up().await;

        let cache_lookup = self.backend.known_to_exist(&key, layout::layer_link);
        // Only a pull may rely on the size that a recent pull has found.
        let leased_size = || {
            let size = self.backend.caches.lookups.leased_size(&key);
            if guard.is_pull() { size } else { None }
        };
        if !damage.is_recorded(digest)
            && let Some(size) = cache_lookup
                .await?
                .map(|cached| cached.size)
                .or_else(leased_size)
            && !damage.is_size_suspect(digest, size, None)
        {
            return Ok(FoundBlob {
                digest: digest.clone(),
                size,
                opened: None,
                is_stored: true,
                in_flight: None,
            });
        }

        let StoredBlob { digest, opened } =
            self.stored_blob(&key, generation, guard.is_pull()).await?;
        Ok(FoundBlob {
            digest,
            size: opened.size,
            opened: Some(opened),
            is_stored: true,
            in_flight: None,
        })
    }

    /// Opens the bytes of a blob.
    pub async fn open(&self, name: &Name, mut found: FoundBlob) -> Result<OpenFile, RegistryError> {
        let in_flight = found.in_flight.take();
        let opened = self.open_found(name, found).await?;
        Ok(held(opened, in_flight))
    }

    /// The one place where a pull opens the bytes of a stored blob. `opened` is set if its lookup asked the store.
    async fn open_bytes(
        &self,
        digest: &Digest,
        size: u64,
        opened: Option<OpenFile>,
    ) -> Result<OpenFile, StoreError> {
        let in_store = async {
            match opened {
                Some(opened) => Ok(opened),
                None => self.backend.caches.reads.open_known(digest, size).await,
            }
        };
        self.backend.caches.disk.serve(digest, size, in_store).await
    }

    async fn open_found(&self, name: &Name, found: FoundBlob) -> Result<OpenFile, RegistryError> {
        let opened = match found.opened {
            Some(arriving) if !found.is_stored => return Ok(arriving),
            opened => opened,
        };

        match self.open_bytes(&found.digest, found.size, opened).await {
            // The cache lists a blob whose bytes are gone. Drop the entry, and ask the store.
            Err(StoreError::NotFound(_)) => {
                let key = CacheKey::blob(name, &found.digest);
                self.backend.forget(&key).await;
                // The request is no longer registered as in flight, so it must not add to the cache.
                let stored = self
                    .stored_blob(&key, ReadGeneration::default(), true)
                    .await?;
                Ok(stored.opened)
            }
            Ok(opened) if opened.size != found.size => {
                self.backend
                    .forget(&CacheKey::blob(name, &found.digest))
                    .await;
                let why = self.backend.confirm_damage(&found.digest).await?;
                Err(RegistryError::blob_unknown(name, &found.digest, why))
            }
            opened => Ok(opened?),
        }
    }

    /// Asks the store, and adds the answer to the cache.
    async fn stored_blob(
        &self,
        key: &CacheKey,
        generation: ReadGeneration,
        is_pull: bool,
    ) -> Result<StoredBlob, RegistryError> {
        let CacheKey { name, digest, .. } = key;
        let unknown = |why| RegistryError::blob_unknown(name, digest, why);

        // A pull may share a read that is already running. A push may not: it needs an answer that the store gives after the
        // push was admitted.
        let sharing_generation = self.backend.sharing_generation(generation, key);
        let shared = if is_pull { sharing_generation } else { None };

        let link = layout::layer_link(name, digest);
        let found = if !is_pull {
            // Most lookups of a push find no link, so reading ahead would waste a request.
            let linked = self.backend.shared_link(&link, None).await?;
            linked.map(LinkTarget::unread)
        } else if self.backend.store.kind().is_bucket() {
            let reading = self.backend.pull_link(&link, key, generation);
            Box::pin(read_ahead(
                reading,
                digest,
                self.open_stored(digest, shared),
            ))
            .await?
        } else {
            let linked = self.backend.pull_link(&link, key, generation).await?;
            linked.map(LinkTarget::unread)
        };
        let found = found.ok_or_else(|| unknown(Missing::NotInRepository))?;

        let linked = found.digest;
        let opened = match found.content {
            Some(opened) => Some(opened),
            // Shares no running read, which may have begun before the link existed.
            None => self.open_stored(&linked, None).await?,
        };
        let opened = opened.ok_or_else(|| unknown(Missing::NoBytes))?;
        if self.backend.is_damaged(&linked, opened.size, None).await? {
            return Err(unknown(Missing::Damaged));
        }

        if linked == *digest {
            let cache = &self.backend.caches.lookups;
            cache.insert(generation, key, &CachedDescriptor::of_blob(opened.size));
            if is_pull {
                cache.lease_link(generation, key, Some(opened.size));
            }
        }
        Ok(StoredBlob {
            digest: linked,
            opened,
        })
    }

    async fn open_stored(
        &self,
        digest: &Digest,
        sharing_generation: Option<u64>,
    ) -> Result<Option<OpenFile>, RegistryError> {
        let reads = &self.backend.caches.reads;
        Ok(reads.open(digest, sharing_generation).await.optional()?)
    }

    /// The URL at which the store or a CDN serves the blob to this client, if there is one and redirects are on.
    pub async fn redirect_url(
        &self,
        FoundBlob { digest, size, .. }: &FoundBlob,
        download: Download,
    ) -> Result<Option<String>, RegistryError> {
        let redirects = &self.backend.redirects;
        let store = &*self.backend.store;
        if self.backend.config.storage.redirect_disabled
            || !redirects.may_have_url(store)
            || self.backend.caches.disk.serves(digest, *size)
        {
            return Ok(None);
        }

        let data = layout::blob_data(digest);
        Ok(redirects.url(store, &data, *size, download).await?)
    }

    /// The size of a blob that exists.
    pub async fn size(&self, name: &Name, digest: &Digest) -> Result<u64, RegistryError> {
        if let Some(known) = self
            .backend
            .caches
            .lookups
            .describe(&CacheKey::blob(name, digest))
            .await
        {
            return Ok(known.size);
        }

        let data = layout::blob_data(digest);
        Ok(self.backend.store.stat(&data).await?.size)
    }

    pub async fn delete(&self, name: &Name, digest: &Digest) -> Result<(), RegistryError> {
        self.backend.check_deletion()?;
        let removed = self.remove(name, digest).await?;
        removed.ok_or_else(|| RegistryError::blob_unknown(name, digest, Missing::NotInRepository))
    }

    /// Removes a blob from the repository, whether clients may delete or not. `None` if the repository does not contain
    /// it.
    pub async fn remove(&self, name: &Name, digest: &Digest) -> Result<Option<()>, RegistryError> {
        let announced = self
            .backend
            .announce_removal(vec![layer(name, digest)])
            .await?;

        let key = CacheKey::blob(name, digest);
        let directory = layout::layer(name, digest);
        let removed = self
            .backend
            .remove_cached(&key, &directory, announced.as_ref())
            .await
            .inspect_err(|error| self.backend.write_failed(error));

        end_announced_removal(announced, removed).await
    }
}
