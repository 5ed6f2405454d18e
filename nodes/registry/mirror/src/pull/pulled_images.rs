//! Finds the images that clients are pulling. A request for a blob names no image, and only one for a layer shows a pull: update
//! checkers read the manifests and configs of thousands of images.

use std::collections::{HashMap, HashSet, VecDeque};
use std::time::Duration;

use roadstead_oci::{Digest, Name, References};
use roadstead_repository::read_revisions;
use tokio::time::Instant;

use super::MirroredRepository;
use super::expiring_map::ExpiringMap;
use crate::error::OperatorError;

/// A layer's image is sought among so many manifests that this node has served, and so many of the newest in the storage.
const SERVED_MANIFESTS: usize = 8;
const STORED_MANIFESTS: usize = 64;

/// For this time, further pulls of a cached blob cost nothing here.
const REMEMBERED_FOR: Duration = Duration::from_hours(1);

/// The requests that clients have lately sent to one mirror at this node.
#[derive(Default)]
pub(super) struct RecentPulls {
    /// The last one first.
    served_manifests: ExpiringMap<Name, VecDeque<Digest>>,
    /// When a manifest last came from the upstream. Its image may consist of cached layers.
    fetched_manifests: ExpiringMap<Name, Instant>,
    served_blobs: ExpiringMap<(Name, Digest), Instant>,
    /// Blobs that came from the upstream, until their image is complete.
    fetched_blobs: ExpiringMap<(Name, Digest), ()>,
}

/// A platform that a client is pulling.
pub(super) struct PulledImage {
    pub(super) manifest: Digest,
    pub(super) index: Option<Digest>,
    /// Those of its blobs that clients have just got from the upstream.
    pub(super) fetched: Vec<Digest>,
}

/// A platform that a client may be pulling.
struct Candidate {
    manifest: Digest,
    index: Option<Digest>,
    references: References,
}

impl RecentPulls {
    pub(super) fn record_manifest(&self, repository: &Name, digest: &Digest, is_hit: bool) {
        if !is_hit {
            self.fetched_manifests
                .insert(repository.clone(), Instant::now(), REMEMBERED_FOR);
        }

        let mut served = self.served_manifests.get(repository).unwrap_or_default();
        if served.front() != Some(digest) {
            served.retain(|other| other != digest);
            served.push_front(digest.clone());
            served.truncate(SERVED_MANIFESTS);
            self.served_manifests
                .insert(repository.clone(), served, REMEMBERED_FOR);
        }
    }

    /// Returns whether the request may belong to an image that has not been completed.
    pub(super) fn record_blob(&self, repository: &Name, digest: &Digest, is_hit: bool) -> bool {
        let key = (repository.clone(), digest.clone());
        if is_hit && self.served_blobs.get(&key) > self.fetched_manifests.get(repository) {
            return false;
        }

        if !is_hit {
            self.fetched_blobs.insert(key.clone(), (), REMEMBERED_FOR);
        }
        self.served_blobs
            .insert(key, Instant::now(), REMEMBERED_FOR);
        true
    }

    /// The next request for this blob tries to complete its image again.
    pub(super) fn forget_blob(&self, repository: &Name, digest: Digest) {
        self.served_blobs.remove(&(repository.clone(), digest));
    }

    pub(super) fn record_completion(&self, repository: &Name, image: &PulledImage) {
        for blob in &image.fetched {
            self.fetched_blobs
                .remove(&(repository.clone(), blob.clone()));
        }
    }
}

impl MirroredRepository {
    /// The images that these blobs show to be pulled.
    pub(super) async fn pulled_images(
        &self,
        blobs: &HashSet<Digest>,
    ) -> Result<Vec<PulledImage>, OperatorError> {
        let served_manifests = &self.mirror.recent_pulls.served_manifests;
        let mut latest = served_manifests.get(&self.name).unwrap_or_default();
        let mut candidates = self.candidates(&latest).await?;

        let mut layers: Vec<&Digest> = blobs.iter().collect();
        layers.retain(|blob| !candidates.iter().any(|image| image.has_config(blob)));

        // In a cluster, another node may have served the manifest.
        if layers.iter().any(|layer| self.was_fetched(layer)) {
            let mut stored = read_revisions(self.store(), &self.name).await?;
            stored.retain(|(digest, _linked)| !latest.contains(digest));
            stored.sort_unstable_by_key(|(_, linked)| *linked);
            let newest = stored.into_iter().rev().take(STORED_MANIFESTS);
            latest.extend(newest.map(|(digest, _linked)| digest));
            candidates = self.candidates(&latest).await?;
        }

        let mut pulled = HashSet::new();
        for layer in layers {
            let images = self.images_with(layer, &candidates);
            pulled.extend(images.into_iter().map(|image| image.manifest.clone()));
        }

        candidates.retain(|image| pulled.contains(&image.manifest));
        let images = candidates.into_iter().map(|image| {
            let mut fetched = image.references.blobs;
            fetched.retain(|blob| self.was_fetched(blob));
            PulledImage {
                manifest: image.manifest,
                index: image.index,
                fetched,
            }
        });
        Ok(images.collect())
    }

    /// The platforms among these manifests, each with the latest index that lists it.
    async fn candidates(&self, latest: &VecDeque<Digest>) -> Result<Vec<Candidate>, OperatorError> {
        let mut images = Vec::new();
        let mut indexes = HashMap::new();
        let mut attestations = HashSet::new();
        for digest in latest {
            let Some(references) = self.content().manifests.reader.references(digest).await? else {
                continue;
            };
            if references.manifests.is_empty() {
                images.push((digest, references));
                continue;
            }

            for platform in references.manifests.into_iter().take(STORED_MANIFESTS) {
                indexes.entry(platform).or_insert(digest);
            }
            let listed = references.attestations.into_iter().take(STORED_MANIFESTS);
            attestations.extend(listed.map(|attestation| attestation.manifest));
        }

        // Scanners read attestations without their images.
        images.retain(|(digest, _references)| !attestations.contains(*digest));
        let candidates = images.into_iter().map(|(digest, references)| Candidate {
            manifest: digest.clone(),
            index: indexes.remove(digest).cloned(),
            references,
        });
        Ok(candidates.collect())
    }

    /// A layer that several images share does not show which one the client pulls. So it counts only for an image that adds no
    /// download which one of the others would not need: the latest one, and other such platforms of its index.
    fn images_with<'a>(&self, layer: &Digest, candidates: &'a [Candidate]) -> Vec<&'a Candidate> {
        let mut images: Vec<&Candidate> = candidates.iter().collect();
        images.retain(|image| image.references.layers().contains(layer));

        let mut holders = HashMap::<&Digest, usize>::new();
        for image in images.iter().copied() {
            let mut counted = HashSet::new();
            for layer in image.references.layers() {
                *holders.entry(layer).or_default() += usize::from(counted.insert(layer));
            }
        }

        let all = images.len();
        let is_needed = |layer: &Digest| holders.get(layer) == Some(&all) || self.was_served(layer);
        images.retain(|image| image.references.layers().iter().all(is_needed));

        match images.first().copied().map(|latest| &latest.index) {
            Some(index @ Some(_)) => images.retain(|image| image.index == *index),
            Some(None) | None => images.truncate(1),
        }
        images
    }

    fn was_served(&self, blob: &Digest) -> bool {
        let key = (self.name.clone(), blob.clone());
        self.mirror.recent_pulls.served_blobs.get(&key).is_some()
    }

    fn was_fetched(&self, blob: &Digest) -> bool {
        let key = (self.name.clone(), blob.clone());
        self.mirror.recent_pulls.fetched_blobs.get(&key).is_some()
    }
}

impl Candidate {
    fn has_config(&self, blob: &Digest) -> bool {
        self.references.blobs.first() == Some(blob)
    }
}
