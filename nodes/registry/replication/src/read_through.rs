//! Read-through: a client gets from a peer what has not arrived yet.
//!
//! Manifests are only passed on, so a tag appears here only when the copy of its image is whole. Blobs are stored while the
//! client reads them, and an image that no feed will report is queued for a copy.
//!
//! Callers have checked the client's access, and never call this for a request of a peer: one hop only.

mod known;
mod listed;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use roadstead_content::{Content, FoundBlob, ReferrersQuery, RegistryError, StoredManifest};
use roadstead_images::{MemoryBudget, Page, SMALL};
use roadstead_mirror::merged_referrers;
use roadstead_oci::{Algorithm, Child, Descriptor, Digest, Manifest, Name, Reference, Tag};
use roadstead_storage_driver::layout::{self, own::DELETED_BLOBS};
use roadstead_storage_driver::{StoreError, StorePath};
use roadstead_upstream::{FetchedManifest, PullError, PullIdentity};
use tokio::sync::Semaphore;

use crate::copy::{Copier, CopyError, ImageWalk, Urgency, may_be_manifest};
use crate::deleted::Deletions;
use crate::peer::{InvalidPeer, Peer, PeerRepository};
use crate::record::Key;
use crate::rules::TagChoice;
use crate::status_view::StatusView;
use crate::wanted::{self, WantedDigests};

/// Manifests that are fetched from one peer at a time. Each may be as large as the limit for manifests.
const MANIFESTS_AT_ONCE: usize = 32;

/// KiB of large manifests that are being sent to clients.
const LARGE_MANIFESTS: u32 = 16 * 1024;

/// A push waits this long for its missing layers. Gateways and containerd wait for 30 s.
const COMPLETED_WITHIN: Duration = Duration::from_secs(20);

const LOGIN: PullIdentity = PullIdentity::Configured;

const NOT_ARRIVED: &str =
    "this content has not arrived from another site, which does not supply it now";

/// The reason for which a client asks for a manifest. It decides the answer if a peer fails to supply a known image.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// The client is told to try again.
    Pull,
    /// The image counts as absent: pushes begin with look-ups, and must work without the peer.
    LookUp,
}

/// A peer with its own slots for requests, so that a silent peer holds up no other.
#[derive(Debug)]
struct PeerSlots {
    peer: Arc<Peer>,
    slots: Arc<Semaphore>,
}

/// A peer's repository that may have the content, with that peer's slots.
struct Source {
    from: PeerRepository,
    slots: Arc<Semaphore>,
}

/// Serves content from peers until its copy has arrived. Cheap to clone.
#[derive(Debug, Clone)]
pub struct ReadThrough {
    peers: Arc<[PeerSlots]>,
    copier: Copier,
    deletions: Deletions,
    status: Option<Arc<StatusView>>,
    pub(crate) wanted: WantedDigests,
    large_manifests: MemoryBudget,
}

impl ReadThrough {
    pub(crate) fn new(
        peers: Vec<Arc<Peer>>,
        copier: Copier,
        deletions: Deletions,
        status: Option<StatusView>,
    ) -> Self {
        let with_slots = |peer| PeerSlots {
            peer,
            slots: Arc::new(Semaphore::new(MANIFESTS_AT_ONCE)),
        };
        Self {
            peers: peers.into_iter().map(with_slots).collect(),
            copier,
            deletions,
            status: status.map(Arc::new),
            wanted: WantedDigests::default(),
            large_manifests: MemoryBudget::of_kib(LARGE_MANIFESTS),
        }
    }

    /// For a command that reads the storage beside the registry. Reads the peers' files of CA certificates. Blocks.
    pub fn for_command(content: &Arc<Content>) -> Result<Self, InvalidPeer> {
        let peers = Peer::all(&content.backend.config)?;
        let deletions = Deletions::for_command(&content.backend.store, &content.backend.journal);
        Ok(Self::new(peers, Copier::new(content), deletions, None))
    }

    /// The peers whose rules select this repository, and this tag if one is named. In the order of the configuration.
    fn sources(&self, name: &Name, reference: Option<&Reference>) -> Vec<Source> {
        let sources = self.peers.iter().filter_map(|PeerSlots { peer, slots }| {
            let selection = peer.rules.of_local(name)?;
            if let Some(Reference::Tag(tag)) = reference
                && selection.tag(tag) == TagChoice::Skip
            {
                return None;
            }
            Some(Source {
                from: peer.repository(selection.remote, selection.local),
                slots: Arc::clone(slots),
            })
        });
        sources.collect()
    }

    /// A manifest that the repository lacks. `None` if no peer that works has it, or if it was deleted here.
    pub async fn manifest(
        &self,
        name: &Name,
        reference: &Reference,
        purpose: Purpose,
    ) -> Result<Option<StoredManifest>, RegistryError> {
        let backend = &self.copier.content.backend;
        let key = Key::from(reference.clone());
        let mut is_withheld = false;

        for Source { from, slots } in self.sources(name, Some(reference)) {
            let fetched = Box::pin(self.fetch(&from, slots, reference)).await;
            let FetchedManifest { bytes, digest, .. } = match fetched {
                Ok(fetched) => fetched,
                Err(error) => {
                    if purpose == Purpose::Pull {
                        is_withheld |= self.is_withheld(&from, key.tag(), &error).await;
                    }
                    continue;
                }
            };

            // Deletions are checked only now, so that the look-ups of a push cost no further request to the store.
            let names = [reference.clone(), Reference::Digest(digest.clone())];
            if self.are_deleted(name, &names).await.contains(&true) {
                return Ok(None);
            }

            let bytes = self.for_slow_client(bytes)?;
            if matches!(reference, Reference::Digest(_)) && !backend.config.storage.read_only {
                // No listing finds an image without a tag, so its copy is queued here.
                let file = wanted::file(&from.peer.name, name, &digest)?;
                self.wanted.add(backend, file).await;
            }
            if let Reference::Tag(tag) = reference
                && self.is_listed(&from).await
            {
                self.queue_tag(&from, tag).await;
            }
            return Ok(Some(StoredManifest::fetched(digest, bytes, false)));
        }

        let references = std::slice::from_ref(reference);
        if is_withheld && self.deletions.are_deleted(name, references).await? == [false] {
            return Err(RegistryError::Busy(NOT_ARRIVED));
        }
        Ok(None)
    }

    async fn fetch(
        &self,
        from: &PeerRepository,
        slots: Arc<Semaphore>,
        reference: &Reference,
    ) -> Result<FetchedManifest, PullError> {
        let limit = self.copier.content.backend.config.limits.manifest_size;
        let source = from.clone();
        let wanted = reference.clone();
        let fetching = async move {
            let _slot = slots.acquire().await;
            let registry = &source.peer.registry;
            registry
                .manifest(LOGIN, &source.remote, &wanted, limit)
                .await
        };
        ask(from, Box::pin(fetching)).await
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
                    Err(RegistryError::TagImmutable {
                        name: name.clone(),
                        tag: tag.clone(),
                        current,
                    })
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

        let reference = Reference::Tag(tag.clone());
        let link = layout::tag_current(name, tag);
        // If the link exists or cannot be read, the push's own check of immutable tags decides.
        if self.sources(name, Some(&reference)).is_empty()
            || !matches!(content.backend.read_link(&link).await, Ok(None))
        {
            return Ok(None);
        }

        let found = self.manifest(name, &reference, Purpose::LookUp).await?;
        Ok(found.map(|manifest| manifest.digest))
    }

    /// Counts a large manifest against the memory budget while it is being sent, which a slow client can prolong.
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
    pub async fn blob(
        &self,
        name: &Name,
        digest: &Digest,
    ) -> Result<Option<FoundBlob>, RegistryError> {
        let digests = std::slice::from_ref(digest);
        let mut is_withheld = false;

        for Source { from, .. } in self.sources(name, None) {
            let size = match blob_size(&from, digest).await {
                Ok(size) => size,
                Err(error) => {
                    is_withheld |= self.is_withheld(&from, None, &error).await;
                    continue;
                }
            };
            if self.is_any_deleted(name, digests).await {
                return Ok(None);
            }

            match Box::pin(self.copier.arriving_blob(&from, digest, size)).await {
                Ok(found) => return Ok(Some(found)),
                Err(error) => {
                    tracing::warn!(peer = %from.peer.name, repository = %name, %digest, %error, "could not get a blob from a peer for a client");
                    // The peer has just said that it has the blob, so a failed download must not become a 404.
                    is_withheld |= !error.is_answer();
                }
            }
        }

        if is_withheld && !self.is_any_deleted(name, digests).await {
            return Err(RegistryError::Busy(NOT_ARRIVED));
        }
        Ok(None)
    }

    /// A page of the stored referrers, and of those that have not arrived.
    pub async fn referrers(
        &self,
        name: &Name,
        query: ReferrersQuery<'_>,
    ) -> Result<Page<Descriptor>, RegistryError> {
        let asked = self.sources(name, None).into_iter().map(|source| {
            let from = source.from;
            let subject = query.subject.clone();
            async move {
                let source = from.clone();
                let listing = async move {
                    let registry = &source.peer.registry;
                    registry.referrers(&source.remote, &subject).await
                };
                ask(&from, listing).await.ok()
            }
        });
        let listed = join_all(asked.collect::<Vec<_>>()).await;
        let mut lacking: Vec<Descriptor> = listed.into_iter().flatten().flatten().collect();

        let stored = self.copier.content.referrers.list(name, query).await?;
        let mut known: HashSet<Digest> = stored
            .items
            .iter()
            .map(|referrer| referrer.digest.clone())
            .collect();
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

        for Source { from, .. } in sources {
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
                // The downloads go on in the background, so the client's retry can succeed.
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
        let path = deleted_blob(name, digest)?;
        let content = format!("{name}@{digest}\n");
        store.put_one(&path, content.into()).await
    }

    /// One answer for each reference. If the records cannot be read, all count as deleted, and are not read through.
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

    /// Whether one of the digests was deleted as a blob, or as a manifest, whose bytes are a blob, too.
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

/// Sends a request to a peer for a client. A failure is logged only for debugging, since the status shows a failing peer.
async fn ask<T: Send + 'static>(
    from: &PeerRepository,
    request: impl Future<Output = Result<T, PullError>> + Send + 'static,
) -> Result<T, PullError> {
    let answer = from.peer.ask_for_client(Box::pin(request)).await;
    if let Err(error) = &answer {
        tracing::debug!(peer = %from.peer.name, repository = %from.local, %error, "a peer did not supply content that has not arrived");
    }
    answer
}

async fn blob_size(from: &PeerRepository, digest: &Digest) -> Result<u64, PullError> {
    let source = from.clone();
    let digest = digest.clone();
    let finding = async move {
        let registry = &source.peer.registry;
        registry.find_blob(LOGIN, &source.remote, &digest).await
    };
    ask(from, finding).await
}

/// Whether the peer has this part of an image, as a manifest or as a blob.
async fn has_child(from: &PeerRepository, child: Option<Child<'_>>) -> bool {
    let Some(child) = child else {
        return false;
    };

    let digest = &child.descriptor().digest;
    if may_be_manifest(child) {
        let source = from.clone();
        let wanted = Reference::Digest(digest.clone());
        let resolving = async move {
            let registry = &source.peer.registry;
            registry.resolve(LOGIN, &source.remote, &wanted).await
        };
        if ask(from, resolving).await.is_ok() {
            return true;
        }
    }
    blob_size(from, digest).await.is_ok()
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
