//! Completes an image in the background once a client has pulled one of its layers. That client skips the layers that it has, and
//! may ignore the attestation; the next one may need them during an outage.

use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::time::Duration;

use futures::FutureExt as _;
use parking_lot::Mutex;
use roadstead_oci::{Digest, Name};
use roadstead_repository::read_tags;
use tokio::sync::Semaphore;

use super::MirroredRepository;
use super::answers::{LastAnswer, Question};
use super::expiring_map::ExpiringMap;
use super::image_walk::{ImageWalk, Platforms};
use super::pulled_images::PulledImage;
use crate::error::OperatorError;

/// Repositories of one mirror whose images are completed at a time.
const AT_ONCE: usize = 4;

/// Repositories that may wait, and blobs in each. Beyond that, a later pull completes the image.
const MAX_WAITING: usize = 256;

/// The layers of one pull share the requests for attachments.
const ONE_PULL: Duration = Duration::from_mins(1);

/// After the search for attachments has failed, pulls start no other for this time.
const AFTER_FAILED_SEARCH: Duration = Duration::from_secs(10);

/// Attempts at an image that meets a rate limit. Each waits for the end of the pause, and keeps what it has fetched.
const ATTEMPTS_AT_LIMIT: usize = 8;

/// The state of one mirror.
pub(super) struct Completions {
    /// Whether the last search for attachments has succeeded, by repository, index and platform.
    with_attachments: ExpiringMap<(Name, Digest, Digest), bool>,
    /// The blobs that clients have asked for. Each repository in it has a task.
    waiting: Mutex<HashMap<Name, HashSet<Digest>>>,
    slots: Semaphore,
}

impl Default for Completions {
    fn default() -> Self {
        Self {
            with_attachments: ExpiringMap::default(),
            waiting: Mutex::default(),
            slots: Semaphore::new(AT_ONCE),
        }
    }
}

impl Completions {
    /// Returns whether the repository needs a task, or `None` if too much waits.
    fn add(&self, repository: &Name, blob: &Digest) -> Option<bool> {
        let mut waiting = self.waiting.lock();
        let is_full = waiting.len() >= MAX_WAITING;
        let (blobs, is_new) = match waiting.entry(repository.clone()) {
            Entry::Occupied(entry) if entry.get().len() >= MAX_WAITING => return None,
            Entry::Occupied(entry) => (entry.into_mut(), false),
            Entry::Vacant(_) if is_full => return None,
            Entry::Vacant(entry) => (entry.insert(HashSet::new()), true),
        };
        blobs.insert(blob.clone());
        Some(is_new)
    }

    /// After `None`, the repository's task has to end.
    fn take(&self, repository: &Name) -> Option<HashSet<Digest>> {
        let mut waiting = self.waiting.lock();
        let blobs = std::mem::take(waiting.get_mut(repository)?);
        if blobs.is_empty() {
            waiting.remove(repository);
            return None;
        }
        Some(blobs)
    }
}

impl MirroredRepository {
    pub(super) fn complete_image_of(&self, blob: &Digest, is_hit: bool) {
        let recent = &self.mirror.recent_pulls;
        if !self.blobs().may_store() || !recent.record_blob(&self.name, blob, is_hit) {
            return;
        }

        match self.mirror.completions.add(&self.name, blob) {
            Some(true) => {
                let tasks = &self.mirror.shared.downloads.tasks;
                tasks.spawn("mirrored image", self.clone().complete_waiting().boxed());
            }
            Some(false) => {}
            None => recent.forget_blob(&self.name, blob.clone()),
        }
    }

    async fn complete_waiting(self) {
        let completions = &self.mirror.completions;
        loop {
            let _slot = completions.slots.acquire().await;
            self.mirror.background_pause.wait().await;
            let Some(blobs) = completions.take(&self.name) else {
                return;
            };

            if let Err(error) = self.complete(&blobs).await {
                tracing::info!(repository = %self.name, %error, "could not cache the rest of a pulled image; its next pull tries again");
                for blob in blobs {
                    self.mirror.recent_pulls.forget_blob(&self.name, blob);
                }
            }
        }
    }

    async fn complete(&self, blobs: &HashSet<Digest>) -> Result<(), OperatorError> {
        let mut result = Ok(());
        for image in self.pulled_images(blobs).boxed().await? {
            let completed = self.complete_despite_limit(&image, blobs).boxed().await;
            result = result.and(completed);

            if !image.fetched.is_empty()
                && let Some(index) = &image.index
                && let Err(error) = self.complete_former_platforms(index).boxed().await
            {
                tracing::info!(repository = %self.name, digest = %index, %error, "could not cache the other platforms of a moved tag; they are fetched when a client asks");
            }
            self.mirror
                .recent_pulls
                .record_completion(&self.name, &image);
        }
        result
    }

    async fn complete_despite_limit(
        &self,
        image: &PulledImage,
        under_way: &HashSet<Digest>,
    ) -> Result<(), OperatorError> {
        for _ in 1..ATTEMPTS_AT_LIMIT {
            match self.complete_image(image, under_way).boxed().await {
                Err(error) if error.is_rate_limit() => self.mirror.background_pause.wait().await,
                completed => return completed,
            }
        }
        self.complete_image(image, under_way).boxed().await
    }

    /// A tag has one image for all clients, so its new index needs the platforms that they have pulled of the former one.
    async fn complete_former_platforms(&self, index: &Digest) -> Result<(), OperatorError> {
        let mut lost = BTreeSet::new();
        for entry in read_tags(self.store(), &self.name).await? {
            if entry.target.as_ref() == Some(index)
                && let Some(tag) = entry.tag()
            {
                let finding = self.stored_images().lost_platforms(&tag, index).boxed();
                let platforms = finding.await?;
                lost.extend(platforms);
            }
        }

        let none = HashSet::new();
        let mut attachments = Ok(());
        for manifest in lost {
            self.learn_pull_limit(index).await?;
            if self.has_pull_limit() {
                break;
            }

            self.manifest_by_digest(&manifest).boxed().await?;
            let image = PulledImage {
                manifest,
                index: Some(index.clone()),
                fetched: Vec::new(),
            };
            // If the layers find no room, the rest is not worth a request.
            self.complete_layers(&image, &none).boxed().await?;
            self.complete_attestations(&image).boxed().await?;
            // An upstream may fail only the search for attachments, and the next platform still needs its layers.
            attachments = attachments.and(self.complete_attachments(&image).boxed().await);
        }
        attachments
    }

    /// A step that fails does not stop the others: the client may be pulling the missing part itself.
    async fn complete_image(
        &self,
        image: &PulledImage,
        under_way: &HashSet<Digest>,
    ) -> Result<(), OperatorError> {
        // The attestation is small, and comes first: the layers may fill the mirror.
        let attestations = self.complete_attestations(image).boxed().await;
        let layers = self.complete_layers(image, under_way).boxed().await;

        // A cached image costs no request to the upstream.
        let is_new = !image.fetched.is_empty()
            || matches!(attestations, Ok(true))
            || matches!(layers, Ok(true));
        let attachments = if is_new {
            self.complete_attachments(image).boxed().await
        } else {
            Ok(())
        };
        layers.and(attestations).and(attachments)
    }

    /// Returns whether a layer or the config was lacking.
    async fn complete_layers(
        &self,
        image: &PulledImage,
        under_way: &HashSet<Digest>,
    ) -> Result<bool, OperatorError> {
        let walk = self.platform_walk(image);
        let blobs = walk.store_manifests().await?;
        walk.store_lacking(blobs, under_way).await
    }

    /// Returns whether a part of them was lacking. That includes the list of their referrers, for which Docker asks at each pull.
    async fn complete_attestations(&self, image: &PulledImage) -> Result<bool, OperatorError> {
        let Some(index) = &image.index else {
            return Ok(false);
        };
        let listed = self.content().manifests.reader.references(index).await?;
        let mut attestations = listed.unwrap_or_default().attestations;
        attestations.retain(|attestation| attestation.image == image.manifest);
        if attestations.is_empty() {
            return Ok(false);
        }

        let walk = self.index_walk(image);
        let mut blobs = walk.store_manifests().await?;
        let of_platform = self.platform_walk(image).store_manifests().await?;
        blobs.retain(|blob, _size| !of_platform.contains_key(blob));
        let mut was_lacking = walk.store_lacking(blobs, &HashSet::new()).await?;

        for attestation in attestations.into_iter().take(MAX_WAITING) {
            let question = Question::Referrers(attestation.manifest);
            was_lacking |= matches!(self.last_answer(&question).await, LastAnswer::Unknown);
        }
        Ok(was_lacking)
    }

    async fn complete_attachments(&self, image: &PulledImage) -> Result<(), OperatorError> {
        let walk = self.index_walk(image);
        let with_attachments = &self.mirror.completions.with_attachments;
        let key = (self.name.clone(), walk.root.clone(), image.manifest.clone());
        match with_attachments.get(&key) {
            Some(true) => return Ok(()),
            Some(false) => return Err(OperatorError::SearchPaused),
            None => {}
        }

        let stored = walk.store_attachments().await;
        match &stored {
            Ok(()) => with_attachments.insert(key, true, ONE_PULL),
            // The background's pause delays the next attempt.
            Err(error) if error.is_rate_limit() => {}
            Err(_) => with_attachments.insert(key, false, AFTER_FAILED_SEARCH),
        }
        stored
    }

    fn platform_walk<'a>(&'a self, image: &'a PulledImage) -> ImageWalk<'a> {
        ImageWalk {
            repository: self,
            root: &image.manifest,
            platforms: Platforms::One(&image.manifest),
        }
    }

    /// The walk from the index, if the image has one, down to the platform.
    fn index_walk<'a>(&'a self, image: &'a PulledImage) -> ImageWalk<'a> {
        ImageWalk {
            root: image.index.as_ref().unwrap_or(&image.manifest),
            ..self.platform_walk(image)
        }
    }
}
