//! Links: small files that assign content to a repository, or a manifest to a tag.

use std::sync::Arc;

use bytes::Bytes;
use roadstead_cache::{CacheKey, ReadGeneration};
use roadstead_images::RegistryError;
use roadstead_metadata_client::{Timestamp, Unavailable};
use roadstead_oci::{Digest, Name, Tag};
use roadstead_repository::FetchRecord;
use roadstead_storage_driver::{
    Driver, Existing, FencedPut, FencingToken, Optional as _, Put, StoreError, StorePath, layout,
};

use crate::backend::Backend;
use crate::backend::gc_guard::GcGuard;
use crate::backend::read_ahead::{LinkTarget, read_ahead};
use crate::changes::ContentChange;

impl Backend {
    /// The digest that a link contains, which need not match its name. A link without a digest counts as absent, and the
    /// next push repairs it: a registry that writes in place leaves such links in a crash.
    pub async fn read_link(&self, link: &StorePath) -> Result<Option<Digest>, RegistryError> {
        let content = self.store.get(link, layout::LINK_LIMIT).await;
        link_digest(link, content)
    }

    /// The digest that the store has in a tag.
    pub async fn read_tag(&self, name: &Name, tag: &Tag) -> Result<Option<Digest>, RegistryError> {
        self.read_link(&layout::tag_current(name, tag)).await
    }

    /// As [`read_link`](Self::read_link), for a pull of this content. In a bucket, a recent answer is good enough.
    pub(crate) async fn pull_link(
        &self,
        link: &StorePath,
        key: &CacheKey,
        generation: ReadGeneration,
    ) -> Result<Option<Digest>, RegistryError> {
        if self.caches.lookups.is_leased(key) {
            return Ok(Some(key.digest.clone()));
        }
        let found = self
            .shared_link(link, self.sharing_generation(generation, key))
            .await?;
        if found.as_ref() == Some(&key.digest) {
            self.caches.lookups.lease_link(generation, key, None);
        }
        Ok(found)
    }

    pub(crate) async fn shared_link(
        &self,
        link: &StorePath,
        generation: Option<u64>,
    ) -> Result<Option<Digest>, RegistryError> {
        match self.store.link_at_hand(link) {
            None => link_digest(link, self.caches.reads.link(link, generation).await),
            found => Ok(found),
        }
    }

    /// The digest in a tag, for a pull. In a bucket, a frequently pulled (*hot*) tag comes from memory.
    pub async fn pull_tag(&self, name: &Name, tag: &Tag) -> Result<Option<Digest>, RegistryError> {
        let link = layout::tag_current(name, tag);
        if let Some(digest) = self.store.link_at_hand(&link) {
            return Ok(Some(digest));
        }
        let read = || {
            let reads = self.caches.reads.clone();
            async move { link_digest(&link, reads.link(&link, None).await) }
        };
        self.caches.lookups.tag(name, tag, read).await
    }

    /// The digest in the repository's link to this blob, under which the bytes are stored.
    pub async fn linked_blob(
        &self,
        name: &Name,
        digest: &Digest,
    ) -> Result<Option<Digest>, RegistryError> {
        self.read_link(&layout::layer_link(name, digest)).await
    }

    /// The digest in the repository's link to this manifest, under which the bytes are stored.
    pub async fn linked_manifest(
        &self,
        name: &Name,
        digest: &Digest,
    ) -> Result<Option<Digest>, RegistryError> {
        self.read_link(&layout::revision_link(name, digest)).await
    }

    /// The manifest of a tag, if the repository still contains it.
    pub async fn tagged(&self, name: &Name, tag: &Tag) -> Result<Option<Digest>, RegistryError> {
        match self.read_tag(name, tag).await? {
            Some(digest) => self.linked_manifest(name, &digest).await,
            None => Ok(None),
        }
    }

    /// Links a stored, durable blob to the repository, unless the epoch has ended. The link is durable afterwards.
    pub async fn link_blob(
        &self,
        name: &Name,
        digest: &Digest,
        guard: &GcGuard,
    ) -> Result<(), RegistryError> {
        self.rules.blocked.check(name, digest)?;
        // Clients cannot push to a mirror, so each new layer there is recorded as fetched from the upstream.
        if self.is_mirrored(name) {
            let record = FetchRecord::Layer(digest.clone());
            record_fetched(&*self.store, name, vec![record], None).await?;
        }
        let link = FencedPut {
            put: link_to(layout::layer_link(name, digest), digest),
            existing: Existing::KeepEqual,
        };
        self.write_links(guard, vec![link]).await?;
        let change = ContentChange::BlobLinked(name, digest);
        self.listeners.notify(change).await;
        Ok(())
    }

    /// Links a manifest to the repository, unless the epoch has ended.
    pub async fn link_manifest(
        &self,
        name: &Name,
        digest: &Digest,
        guard: &GcGuard,
    ) -> Result<(), RegistryError> {
        let link = link_to(layout::revision_link(name, digest), digest);
        self.write_links(guard, vec![link.into()]).await
    }

    /// Writes one of Roadstead's own files, unless it exists or the lease has ended.
    pub async fn create_record(&self, put: Put) -> Result<(), RegistryError> {
        let (mut guard, existing) = (self.register_write(Vec::new()), Existing::Keep);
        self.admit(&mut guard).await?;
        let write = FencedPut { put, existing };
        self.write_links(&guard, vec![write]).await
    }

    /// Writes links or tags, unless the epoch of the request has ended. The request stays registered as in flight until
    /// the store has answered, even if its client leaves.
    pub(crate) async fn write_links(
        &self,
        guard: &GcGuard,
        writes: Vec<FencedPut>,
    ) -> Result<(), RegistryError> {
        let (epoch, entered) = (guard.epoch()?, guard.in_flight());
        let in_store = self.collection.store_epoch(epoch);
        let (store, lease) = (Arc::clone(&self.store), self.lease.clone());
        let writing = tokio::spawn(roadstead_storage_driver::budget::inherit(async move {
            let is_held = || lease.epoch() == Some(epoch);
            let token = FencingToken {
                epoch: in_store,
                is_held: &is_held,
            };
            let written = match store.put_fenced(token, writes.clone()).await {
                // The storage was emptied, or its disk replaced, under a running process. No other process uses it.
                Err(StoreError::NotBegun) if lease.is_single_registry() => {
                    store.begin_epoch(in_store).await?;
                    store.put_fenced(token, writes).await
                }
                Err(error @ (StoreError::NotBegun | StoreError::Fenced)) if is_held() => {
                    if lease.renounce(epoch) {
                        tracing::warn!(
                            epoch,
                            "lease unknown to the storage (was it emptied?): joining again"
                        );
                    }
                    Err(error)
                }
                Err(StoreError::Fenced) => {
                    tracing::debug!(target: "recovery", "fenced a write of an ended lease");
                    Err(StoreError::Fenced)
                }
                written => written,
            };
            drop(entered);
            written
        }));
        Ok(writing.await.map_err(Unavailable::because)??)
    }

    /// The digest that a link contains. The link is durable afterwards, even if another request has just written it.
    pub(crate) async fn read_settled_link(
        &self,
        link: &StorePath,
    ) -> Result<Option<Digest>, RegistryError> {
        let got = self.store.get_settled(link, layout::LINK_LIMIT).await;
        link_digest(link, got)
    }

    pub async fn exists(&self, path: &StorePath) -> Result<bool, RegistryError> {
        exists(&*self.store, path).await
    }

    pub(crate) async fn settle_blob(
        &self,
        name: &Name,
        digest: &Digest,
    ) -> Result<Option<(Digest, u64)>, RegistryError> {
        self.settle_linked(layout::layer_link(name, digest), digest)
            .await
    }

    /// The digest that a link contains, with the size of its bytes, if they exist. Both are durable afterwards.
    pub(crate) async fn settle_linked(
        &self,
        link: StorePath,
        expected: &Digest,
    ) -> Result<Option<(Digest, u64)>, RegistryError> {
        let found = if self.store.kind().is_bucket() {
            let reading = self.read_settled_link(&link);
            Box::pin(read_ahead(reading, expected, self.settled_size(expected))).await?
        } else {
            self.read_settled_link(&link).await?.map(LinkTarget::unread)
        };
        let Some(LinkTarget { digest, content }) = found else {
            return Ok(None);
        };

        let size = match content {
            Some(size) => Some(size),
            None => self.settled_size(&digest).await?,
        };
        Ok(size.map(|size| (digest, size)))
    }

    /// The size of content, if it exists. It is durable afterwards.
    pub(crate) async fn settled_size(&self, digest: &Digest) -> Result<Option<u64>, RegistryError> {
        let sizes = self.store.settle(&[layout::blob_data(digest)]).await;
        Ok(sizes.optional()?.and_then(|sizes| sizes.first().copied()))
    }
}

/// Records that a mirror has fetched content, with the time of its link if that exists.
pub(crate) async fn record_fetched(
    store: &dyn Driver,
    name: &Name,
    records: Vec<FetchRecord>,
    linked: Option<Timestamp>,
) -> Result<(), StoreError> {
    let records: Vec<_> = records.into_iter().map(|it| (it, linked)).collect();
    match FetchRecord::write(store, name, &records).await {
        // If only the store's `docker` directory is writable, a mirror still caches, without these records.
        Err(StoreError::ReadOnly(_)) if !store.kind().is_bucket() => Ok(()),
        written => written,
    }
}

pub fn link_digest(
    link: &StorePath,
    got: Result<Bytes, StoreError>,
) -> Result<Option<Digest>, RegistryError> {
    match got {
        Ok(content) => {
            let digest = layout::link_target(&content);
            if digest.is_none() {
                tracing::warn!(%link, "a link contains no digest, and is ignored");
            }
            Ok(digest)
        }
        Err(StoreError::NotFound(_)) => Ok(None),
        Err(StoreError::TooLarge { .. }) => {
            tracing::warn!(%link, "a link is too large, and is ignored");
            Ok(None)
        }
        Err(error) => Err(error.into()),
    }
}

pub async fn exists(store: &dyn Driver, path: &StorePath) -> Result<bool, RegistryError> {
    Ok(store.stat(path).await.optional()?.is_some())
}

pub(crate) fn link_to(path: StorePath, digest: &Digest) -> Put {
    Put {
        path,
        content: Bytes::from(digest.to_string()),
    }
}
