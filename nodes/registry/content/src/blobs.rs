//! Blobs: found, sent, mounted from other repositories and deleted.

mod held;
mod mount;

use std::net::IpAddr;
use std::sync::Arc;

use roadstead_cache::{CacheKey, CachedDescriptor, ReadGeneration};
use roadstead_oci::{Digest, Name};
use roadstead_storage_driver::{
    FileContent, OpenFile, Optional as _, StoreError, UrlMethod, layout,
};

use crate::backend::Backend;
use crate::backend::gc_guard::{
    GUARD_ATTEMPTS, GcGuard, attempts_exhausted, blob_objects, data, layer,
};
use crate::backend::removal::end_announced_removal;
use crate::error::RegistryError;
use crate::in_flight::InFlightGuard;
use crate::missing::Missing;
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
    /// Set if the store was asked.
    opened: Option<OpenFile>,
    /// Whether the repository has it. A mirror also finds blobs that are about to arrive.
    is_stored: bool,
    /// Set for a download, which keeps the blob until its end.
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

    async fn find_admitted(
        &self,
        guard: &mut GcGuard,
        name: &Name,
        digest: &Digest,
    ) -> Result<FoundBlob, RegistryError> {
        for _ in 0..GUARD_ATTEMPTS {
            if !self.backend.admit(guard).await?.is_empty() {
                return Err(RegistryError::blob_unknown(
                    name,
                    digest,
                    Missing::BeingCollected,
                ));
            }
            let found = self.look_up(name, digest, guard).await?;
            let is_wider = found.digest != *digest && guard.add_objects([data(&found.digest)]);
            if !is_wider && self.backend.is_valid(guard)? {
                return Ok(found);
            }
        }
        Err(attempts_exhausted())
    }

    pub async fn look_up(
        &self,
        name: &Name,
        digest: &Digest,
        guard: &GcGuard,
    ) -> Result<FoundBlob, RegistryError> {
        let (key, generation) = (CacheKey::blob(name, digest), guard.read_generation());
        // The cache knows nothing of damage, and may have the size of bytes that have been replaced.
        let damage = &self.backend.damage;
        damage.catch_up().await;
        let known = self.backend.known_to_exist(&key, layout::layer_link);
        let leased = || {
            self.backend
                .cache
                .leased_size(&key)
                .filter(|_| guard.is_pull())
        };
        if !damage.is_recorded(digest)
            && let Some(size) = known.await?.map(|known| known.size).or_else(leased)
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
        let (digest, opened) = self.stored_blob(&key, generation, guard.is_pull()).await?;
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
        Ok(held(self.open_found(name, found).await?, in_flight))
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
                None => self.backend.reads.open_known(digest, size).await,
            }
        };
        self.backend.disk.serve(digest, size, in_store).await
    }

    async fn open_found(&self, name: &Name, found: FoundBlob) -> Result<OpenFile, RegistryError> {
        let opened = match found.opened {
            Some(arriving) if !found.is_stored => return Ok(arriving),
            opened => opened,
        };
        match self.open_bytes(&found.digest, found.size, opened).await {
            Err(StoreError::NotFound(_)) => {
                let key = CacheKey::blob(name, &found.digest);
                self.backend.forget(&key).await;
                // The request is no longer registered as in flight, so it must not add to the cache.
                let (_, opened) = self
                    .stored_blob(&key, ReadGeneration::default(), true)
                    .await?;
                Ok(opened)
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

    /// Asks the store, and adds the answer to the cache. Returns the digest under which the blob is stored.
    async fn stored_blob(
        &self,
        key: &CacheKey,
        generation: ReadGeneration,
        is_pull: bool,
    ) -> Result<(Digest, OpenFile), RegistryError> {
        let CacheKey { name, digest, .. } = key;
        let unknown = |why| RegistryError::blob_unknown(name, digest, why);
        // The check of a push takes only answers that the store gives after the push was admitted.
        let shared = self
            .backend
            .sharing_generation(generation, key)
            .filter(|_| is_pull);
        let link = layout::layer_link(name, digest);
        let linked = if is_pull {
            self.backend.pull_link(&link, key, generation).await?
        } else {
            self.backend.shared_link(&link, None).await?
        };
        let linked = linked.ok_or_else(|| unknown(Missing::NotInRepository))?;
        let opened = self.backend.reads.open(&linked, shared).await;
        let opened = opened
            .optional()?
            .ok_or_else(|| unknown(Missing::NoBytes))?;
        if self.backend.is_damaged(&linked, opened.size, None).await? {
            return Err(unknown(Missing::Damaged));
        }
        if linked == *digest {
            let cache = &self.backend.cache;
            cache.insert(generation, key, &CachedDescriptor::of_blob(opened.size));
            if is_pull {
                cache.lease_link(generation, key, Some(opened.size));
            }
        }
        Ok((linked, opened))
    }

    /// The URL at which the store or a CDN serves the blob to this client, if there is one and redirects are on.
    pub async fn redirect_url(
        &self,
        FoundBlob { digest, size, .. }: &FoundBlob,
        fetch: UrlMethod,
        client: Option<IpAddr>,
    ) -> Result<Option<String>, RegistryError> {
        let (redirects, store) = (&self.backend.redirects, &*self.backend.store);
        if self.backend.config.storage.redirect_disabled
            || !redirects.may_have_url(store)
            || self.backend.disk.serves(digest, *size)
        {
            return Ok(None);
        }
        let data = layout::blob_data(digest);
        Ok(redirects.url(store, &data, fetch, client).await?)
    }

    /// The size of a blob that exists.
    pub async fn size(&self, name: &Name, digest: &Digest) -> Result<u64, RegistryError> {
        if let Some(known) = self
            .backend
            .cache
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
        let announced = self.backend.announce_removal(layer(name, digest)).await?;
        let (key, directory) = (CacheKey::blob(name, digest), layout::layer(name, digest));
        let removed = self
            .backend
            .remove_cached(&key, &directory, announced.as_ref());
        let removed = removed
            .await
            .inspect_err(|it| self.backend.write_failed(it));
        end_announced_removal(announced, removed).await
    }
}
