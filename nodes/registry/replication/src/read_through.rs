//! Read-through: a client gets from a peer what has not arrived yet.
//!
//! Manifests are only passed on, so a tag appears here only when the copy of its image is whole. Blobs are stored while the
//! client reads them, and an image that is read by digest is queued for a copy.
//!
//! Callers have checked the client's access, and never call this for a request of a peer: one hop only.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use roadstead_content::{
    Content, FoundBlob, MemoryBudget, Page, ReferrersQuery, RegistryError, SMALL, StoredManifest,
};
use roadstead_mirror::merged_referrers;
use roadstead_oci::{Algorithm, Child, Descriptor, Digest, Manifest, Name, Reference, Tag};
use roadstead_storage_driver::layout::{self, own::DELETED_BLOBS};
use roadstead_storage_driver::{StoreError, StorePath};
use roadstead_upstream::{FetchedManifest, PullError, PullIdentity};
use tokio::sync::Semaphore;

use crate::copy::{Copier, CopyError, ImageWalk, Urgency, may_be_manifest};
use crate::deleted::Deletions;
use crate::peer::{InvalidPeer, Peer, PeerRepository};
use crate::rules::TagChoice;
use crate::wanted::{self, WantedDigests};

/// Manifests that are fetched from one peer at a time. Each may be as large as the limit for manifests.
const MANIFESTS_AT_ONCE: usize = 32;

/// KiB of large manifests that are being sent to clients.
const LARGE_MANIFESTS: u32 = 16 * 1024;

/// A push waits this long for its missing layers. Gateways and containerd wait for 30 s.
const COMPLETED_WITHIN: Duration = Duration::from_secs(20);

const LOGIN: PullIdentity = PullIdentity::Configured;

/// Cheap to clone.
#[derive(Debug, Clone)]
pub struct ReadThrough {
    /// Each with its slots for manifests, so that a silent peer holds up no other.
    peers: Arc<[(Arc<Peer>, Arc<Semaphore>)]>,
    copier: Copier,
    deletions: Deletions,
    pub(crate) wanted: WantedDigests,
    large_manifests: MemoryBudget,
}

impl ReadThrough {
    pub(crate) fn new(peers: Vec<Arc<Peer>>, copier: Copier, deletions: Deletions) -> Self {
        let with_slots = |peer| (peer, Arc::new(Semaphore::new(MANIFESTS_AT_ONCE)));
        Self {
            peers: peers.into_iter().map(with_slots).collect(),
            copier,
            deletions,
            wanted: WantedDigests::default(),
            large_manifests: MemoryBudget::of_kib(LARGE_MANIFESTS),
        }
    }

    /// For a command that reads the storage beside the registry. Reads the peers' files of CA certificates. Blocks.
    pub fn for_command(content: &Arc<Content>) -> Result<Self, InvalidPeer> {
        let peers = Peer::all(&content.backend.config)?;
        let deletions = Deletions::for_command(&content.backend);
        Ok(Self::new(peers, Copier::new(content), deletions))
    }

    /// The peers whose rules select this repository, and this tag if one is named. In the order of the configuration.
    fn sources(
        &self,
        name: &Name,
        reference: Option<&Reference>,
    ) -> Vec<(PeerRepository, Arc<Semaphore>)> {
        let sources = self.peers.iter().filter_map(|(peer, slots)| {
            let selection = peer.rules.of_local(name)?;
            if matches!(reference, Some(Reference::Tag(tag)) if selection.tag(tag) == TagChoice::Skip)
            {
                return None;
            }
            let from = peer.repository(selection.remote, selection.local);
            Some((from, Arc::clone(slots)))
        });
        sources.collect()
    }

    /// A manifest that the repository lacks. `None` if no peer that works has it, or if it was deleted here.
    pub async fn manifest(
        &self,
        name: &Name,
        reference: &Reference,
    ) -> Result<Option<StoredManifest>, RegistryError> {
        let backend = &self.copier.content.backend;
        let limit = backend.config.limits.manifest_size;
        for (from, slots) in self.sources(name, Some(reference)) {
            let (at, wanted) = (from.clone(), reference.clone());
            let fetching = async move {
                let _slot = slots.acquire().await;
                let registry = &at.peer.registry;
                registry.manifest(LOGIN, &at.remote, &wanted, limit).await
            };
            let Some(FetchedManifest { bytes, digest, .. }) = ask(&from, fetching).await else {
                continue;
            };
            let names = [reference.clone(), Reference::Digest(digest.clone())];
            if self.are_deleted(name, &names).await.contains(&true) {
                return Ok(None);
            }
            let bytes = self.for_slow_client(bytes)?;
            if matches!(reference, Reference::Digest(_)) && !backend.config.storage.read_only {
                let file = wanted::file(&from.peer.name, name, &digest)?;
                self.wanted.add(backend, file).await;
            }
            return Ok(Some(StoredManifest::fetched(digest, bytes, false)));
        }
        Ok(None)
    }

    /// Fails if one of these tags is immutable, has not arrived, and is read through with another manifest.
    pub async fn refuse_replacement(
        &self,
        name: &Name,
        tags: &[Tag],
        manifest: &[u8],
    ) -> Result<(), RegistryError> {
        let checks = tags.iter().map(|tag| async move {
            match self.immutable_image(name, tag).await? {
                Some(current) if Digest::of(current.algorithm(), manifest) != current => {
                    let (name, tag) = (name.clone(), tag.clone());
                    Err(RegistryError::TagImmutable { name, tag, current })
                }
                _ => Ok(()),
            }
        });
        let checks: Vec<_> = checks.collect();
        join_all(checks).await.into_iter().collect()
    }

    /// The peer's image of a tag that is immutable here, and has not arrived.
    pub async fn immutable_image(
        &self,
        name: &Name,
        tag: &Tag,
    ) -> Result<Option<Digest>, RegistryError> {
        let content = &self.copier.content;
        if !content.tags.is_immutable(name, tag) {
            return Ok(None);
        }
        let (reference, link) = (Reference::Tag(tag.clone()), layout::tag_current(name, tag));
        // The push itself judges a link that exists, or is damaged.
        if self.sources(name, Some(&reference)).is_empty()
            || !matches!(content.backend.read_link(&link).await, Ok(None))
        {
            return Ok(None);
        }
        Ok(self.manifest(name, &reference).await?.map(|it| it.digest))
    }

    fn for_slow_client(&self, manifest: Bytes) -> Result<Bytes, RegistryError> {
        if manifest.len() <= SMALL {
            return Ok(manifest);
        }
        let held = self.large_manifests.hold(manifest.into());
        held.ok_or(RegistryError::Busy(
            "too many large manifests are being sent",
        ))
    }

    /// A blob that the repository lacks, for a download.
    pub async fn blob(&self, name: &Name, digest: &Digest) -> Option<FoundBlob> {
        for (from, _) in self.sources(name, None) {
            let Some(size) = blob_size(&from, digest).await else {
                continue;
            };
            if self
                .is_any_deleted(name, std::slice::from_ref(digest))
                .await
            {
                return None;
            }
            match Box::pin(self.copier.arriving_blob(&from, digest, size)).await {
                Ok(found) => return Some(found),
                Err(error) => {
                    tracing::warn!(peer = %from.peer.name, repository = %name, %digest, %error, "could not get a blob from a peer for a client");
                }
            }
        }
        None
    }

    /// A page of the stored referrers, and of those that have not arrived.
    pub async fn referrers(
        &self,
        name: &Name,
        query: ReferrersQuery<'_>,
    ) -> Result<Page<Descriptor>, RegistryError> {
        let asked = self.sources(name, None).into_iter().map(|(from, _)| {
            let subject = query.subject.clone();
            async move {
                let at = from.clone();
                let listing = async move { at.peer.registry.referrers(&at.remote, &subject).await };
                ask(&from, listing).await
            }
        });
        let listed = join_all(asked.collect::<Vec<_>>()).await;
        let mut lacking: Vec<Descriptor> = listed.into_iter().flatten().flatten().collect();
        let stored = self.copier.content.referrers.list(name, query).await?;
        let mut known: HashSet<Digest> = stored.items.iter().map(|it| it.digest.clone()).collect();
        lacking.retain(|referrer| known.insert(referrer.digest.clone()));
        let by_digest = |referrer: &Descriptor| Reference::Digest(referrer.digest.clone());
        let references: Vec<_> = lacking.iter().map(by_digest).collect();
        let mut are_deleted = self.are_deleted(name, &references).await.into_iter();
        lacking.retain(|_| are_deleted.next() == Some(false));
        Ok(merged_referrers(stored, lacking, query))
    }

    /// Copies the `missing` references of a pushed manifest: its client may have pushed them to another site, or seen them
    /// by read-through. Returns whether the push should be repeated.
    pub async fn complete(
        &self,
        name: &Name,
        manifest: &[u8],
        missing: &[Digest],
    ) -> Result<bool, RegistryError> {
        let sources = self.sources(name, None);
        if sources.is_empty() {
            return Ok(false);
        }
        let manifest = Manifest::parse(manifest, None)?;
        let mut children = manifest.children();
        children.retain(|child| missing.contains(&child.descriptor().digest));
        for (from, _) in sources {
            if !has_child(&from, children.first().copied()).await {
                continue;
            }
            if self.is_any_deleted(name, missing).await {
                return Ok(false);
            }
            let walk = ImageWalk::new(&self.copier, &from, Urgency::Awaited);
            let copying = Box::pin(walk.children(children.clone()));
            match tokio::time::timeout(COMPLETED_WITHIN, copying).await {
                Ok(Ok(())) => return Ok(true),
                Ok(Err(CopyError::Registry(error))) => return Err(error),
                Ok(Err(error)) => {
                    tracing::info!(peer = %from.peer.name, repository = %name, %error, "could not get the missing layers of a pushed manifest from a peer");
                }
                // The downloads go on.
                Err(_elapsed) => {
                    return Err(RegistryError::Busy(
                        "the layers of this manifest are still arriving from another site",
                    ));
                }
            }
        }
        Ok(false)
    }

    /// Records that a client has deleted a blob, so that it is not read through again.
    pub async fn record_deleted_blob(
        &self,
        name: &Name,
        digest: &Digest,
    ) -> Result<(), StoreError> {
        if self.sources(name, None).is_empty() {
            return Ok(());
        }
        let store = &self.copier.content.backend.store;
        let (path, content) = (deleted_blob(name, digest)?, format!("{name}@{digest}\n"));
        store.put_one(&path, content.into()).await
    }

    /// In doubt, content counts as deleted.
    async fn are_deleted(&self, name: &Name, references: &[Reference]) -> Vec<bool> {
        if references.is_empty() {
            return Vec::new();
        }
        let are_deleted = self.deletions.are_deleted(name, references).await;
        are_deleted.unwrap_or_else(|error| {
            tracing::warn!(repository = %name, %error, "could not read the records of replication; content that has not arrived is not read through");
            vec![true; references.len()]
        })
    }

    /// Whether one of them was deleted as a blob, or as a manifest: its bytes are a blob, too.
    async fn is_any_deleted(&self, name: &Name, digests: &[Digest]) -> bool {
        let store = &self.copier.content.backend.store;
        for digest in digests {
            let marker = async { store.stat_optional(&deleted_blob(name, digest)?).await };
            if !matches!(marker.await, Ok(None)) {
                return true;
            }
        }
        let references: Vec<_> = digests.iter().cloned().map(Reference::Digest).collect();
        self.are_deleted(name, &references).await.contains(&true)
    }
}

fn deleted_blob(name: &Name, digest: &Digest) -> Result<StorePath, StoreError> {
    let key = Digest::of(Algorithm::Sha256, format!("{name}@{digest}").as_bytes());
    Ok(DELETED_BLOBS.join(key.hex())?)
}

/// `None` also if the peer fails: pushes begin with look-ups, and must work without it. The status shows its failure.
async fn ask<T: Send + 'static>(
    from: &PeerRepository,
    request: impl Future<Output = Result<T, PullError>> + Send + 'static,
) -> Option<T> {
    let answer = from.peer.ask_for_client(Box::pin(request)).await;
    if let Err(error) = &answer {
        tracing::debug!(peer = %from.peer.name, repository = %from.local, %error, "a peer did not supply content that has not arrived");
    }
    answer.ok()
}

async fn blob_size(from: &PeerRepository, digest: &Digest) -> Option<u64> {
    let (at, digest) = (from.clone(), digest.clone());
    let finding = async move { at.peer.registry.find_blob(LOGIN, &at.remote, &digest).await };
    ask(from, finding).await
}

async fn has_child(from: &PeerRepository, child: Option<Child<'_>>) -> bool {
    let Some(child) = child else {
        return false;
    };
    let digest = &child.descriptor().digest;
    if may_be_manifest(child) {
        let (at, wanted) = (from.clone(), Reference::Digest(digest.clone()));
        let resolving = async move { at.peer.registry.resolve(LOGIN, &at.remote, &wanted).await };
        if ask(from, resolving).await.is_some() {
            return true;
        }
    }
    blob_size(from, digest).await.is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Later releases must find the markers of this one.
    #[test]
    fn the_path_of_a_deleted_blob_is_frozen() {
        let digest = Digest::of(Algorithm::Sha256, b"");
        let path = deleted_blob(&"team/app".parse().unwrap(), &digest).unwrap();
        let frozen = "/roadstead/replication/deleted-blobs/4016bb775f6ea714fc195f15451905233bcee0edc26402a4aead8d31056134ec";
        assert_eq!(path.to_string(), frozen);
    }
}
