//! Decides about what the rules for tags leave: attachments whose image is gone, and images without a tag.

use std::collections::HashSet;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

use roadstead_config::Config;
use roadstead_content::{
    ImageHolds, ManifestReader, RegistryError, RepositoryGraph, UntaggedImage, UntaggedState,
    references, untagged_images,
};
use roadstead_oci::{Digest, Name, Tag};
use roadstead_storage_driver::{Driver, StorePath, layout};
use roadstead_tag_rules::{
    Decision, ImmutableTags, KeepReason, LeftoverRules, RemoveReason, TaggedImage,
    cosign_subject_of,
};
use tokio::sync::OnceCell;

use super::presence::{ImagePresence, Presence};

/// The settings, for all walks.
#[derive(Debug)]
pub(super) struct LeftoverSettings {
    rules: LeftoverRules,
    immutable: ImmutableTags,
    /// `gc.window`: the longest time of a push.
    window: Duration,
}

/// Decides during one walk over the repositories.
#[derive(Debug)]
pub(super) struct Leftovers {
    store: Arc<dyn Driver>,
    reader: ManifestReader,
    settings: Arc<LeftoverSettings>,
    holds: OnceCell<ImageHolds>,
    presence: OnceLock<ImagePresence>,
}

/// An image without a tag.
#[derive(Debug)]
pub struct UntaggedDecision {
    pub image: UntaggedImage,
    /// Why the next run removes it. `None` if it stays.
    pub removal: Option<String>,
    /// The manifests that go with it, its own included.
    pub(super) manifests: Vec<Digest>,
}

impl UntaggedDecision {
    /// The tag under which the image can be restored.
    pub fn tag(&self) -> Option<Tag> {
        roadstead_garbage::RemovedTag::name_of_untagged(&self.image.digest)
    }
}

impl LeftoverSettings {
    pub(super) fn new(config: &Config) -> Self {
        let rules = config.retention.as_ref().map_or(&[][..], |it| &it.rules);
        Self {
            rules: LeftoverRules::new(rules),
            immutable: ImmutableTags::widened(&config.immutable),
            window: config.gc.window,
        }
    }
}

impl Leftovers {
    pub(super) fn new(store: &Arc<dyn Driver>, settings: &Arc<LeftoverSettings>) -> Self {
        Self {
            store: Arc::clone(store),
            reader: ManifestReader::uncached(Arc::clone(store)),
            settings: Arc::clone(settings),
            holds: OnceCell::new(),
            presence: OnceLock::new(),
        }
    }

    async fn holds(&self) -> Result<&ImageHolds, RegistryError> {
        self.holds
            .get_or_try_init(|| ImageHolds::read(&*self.store))
            .await
    }

    /// Where an image is that this repository lacks.
    async fn locate(&self, name: &Name, image: &Digest) -> Result<Presence, RegistryError> {
        let (store, holds) = (&*self.store, self.holds().await?);
        let presence = self.presence.get_or_init(|| ImagePresence::new(holds));
        Ok(presence.of(store, holds, name, image).await?)
    }

    /// Whether the rest of a push from this time may still come: the image of a signature, the index of a platform.
    async fn is_early(&self, pushed: Option<SystemTime>) -> Result<bool, RegistryError> {
        let now = SystemTime::from(self.holds().await?.now);
        let age = pushed.and_then(|pushed| now.duration_since(pushed).ok());
        Ok(age.is_none_or(|age| age <= self.settings.window))
    }

    /// Corrects the decisions of the rules, for all tags of a repository: immutable tags may stay, and attachments go.
    pub(super) async fn revise(
        &self,
        name: &Name,
        images: &mut [(TaggedImage, Decision)],
    ) -> Result<(), RegistryError> {
        let has_images = images.iter().any(|(image, _)| image.subject().is_none());
        let tagged: HashSet<Digest> = images.iter().map(|(it, _)| it.digest.clone()).collect();
        let mut attachments = Vec::new();
        for (image, decision) in images {
            self.settings.immutable.spare(name, &image.tag, decision);
            if let Some(subject) = image.subject().filter(|it| !tagged.contains(it)) {
                attachments.push((subject, &*image, decision));
            }
        }
        let links = attachments
            .iter()
            .map(|(it, ..)| layout::revision_link(name, it));
        let links: Vec<StorePath> = links.collect();
        let exist = self.store.which_exist(&links).await?;
        for ((subject, image, decision), exists) in attachments.into_iter().zip(exist) {
            if !exists {
                *decision = self
                    .decide_attachment(name, image, subject, has_images)
                    .await?;
            }
        }
        Ok(())
    }

    async fn decide_attachment(
        &self,
        name: &Name,
        image: &TaggedImage,
        subject: Digest,
        has_images: bool,
    ) -> Result<Decision, RegistryError> {
        let (rules, tag) = (&self.settings.rules, &image.tag);
        let presence = self.locate(name, &subject).await?;
        let now = SystemTime::from(self.holds().await?.now);
        let is_unknown = presence == Presence::Unknown;
        let why = if presence == Presence::Present {
            return Ok(Decision::Keep(KeepReason::Attachment(subject)));
        } else if let Some(Ok(left)) = image.marked_until.map(|it| it.duration_since(now)) {
            return Ok(Decision::Keep(KeepReason::Marked { left }));
        } else if image.pushed.is_none() {
            return Ok(Decision::Keep(KeepReason::UnknownPush));
        } else if rules.keeps_by_name(name, tag)
            || (is_unknown && !has_images && rules.keeps(name, tag))
        {
            "a rule always keeps the tag"
        } else if is_unknown && self.is_early(image.pushed).await? {
            "may still be pushed: the tag is younger than gc.window"
        } else if is_unknown && !self.is_attachment(image, &subject).await? {
            "the tag may hold something else than a signature"
        } else {
            return Ok(Decision::Remove(RemoveReason::Detached(subject)));
        };
        Ok(Decision::Keep(KeepReason::WithoutImage { subject, why }))
    }

    /// Whether the tag is one of cosign's, or holds a list of the subject's referrers.
    async fn is_attachment(
        &self,
        image: &TaggedImage,
        subject: &Digest,
    ) -> Result<bool, RegistryError> {
        if cosign_subject_of(&image.tag).is_some() {
            return Ok(true);
        }
        let list = references(&self.reader, &image.digest).await?;
        let Some(list) = list.filter(|it| it.blobs.is_empty()) else {
            return Ok(false);
        };
        for referrer in &list.manifests {
            let referrer = references(&self.reader, referrer).await?;
            if !referrer.is_some_and(|it| it.subjects.contains(subject)) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The images without a tag. Unless `wants_all`, only those that go, which needs fewer reads.
    pub(super) async fn untagged(
        &self,
        name: &Name,
        wants_all: bool,
    ) -> Result<Vec<UntaggedDecision>, RegistryError> {
        let mut graph = RepositoryGraph::read(&*self.store, &self.reader, name).await?;
        let has_detached = graph
            .subjects
            .values()
            .flatten()
            .any(|it| !graph.contains(it));
        if !wants_all && !has_detached && !self.settings.rules.removes_untagged(name) {
            return Ok(Vec::new());
        }
        graph.read_tagged(&self.reader).await?;
        let mut decided = Vec::new();
        let states = self.holds().await?.states(&*self.store, name, &graph);
        for image in untagged_images(&graph, &states.await?) {
            let removal = self.reason_to_remove(name, &graph, &image).await?;
            if wants_all || removal.is_some() {
                let manifests = graph.below([image.digest.clone()]).into_iter().collect();
                decided.push(UntaggedDecision {
                    image,
                    removal,
                    manifests,
                });
            }
        }
        Ok(decided)
    }

    async fn reason_to_remove(
        &self,
        name: &Name,
        graph: &RepositoryGraph,
        image: &UntaggedImage,
    ) -> Result<Option<String>, RegistryError> {
        if image.state != UntaggedState::Unused || graph.is_damaged || image.pushed.is_none() {
            return Ok(None);
        }
        // A repository without tagged images is used by digest, or holds signatures for another registry.
        let Some(subjects) = graph.subjects.get(&image.digest) else {
            let goes = graph.has_images
                && self.settings.rules.removes_untagged(name)
                && !self.is_early(image.pushed).await?;
            return Ok(goes.then(|| "untagged, and a rule has removeuntagged".to_owned()));
        };
        let mut reason = None;
        for subject in subjects {
            let stays = match self.locate(name, subject).await? {
                Presence::Present => true,
                Presence::Gone => false,
                Presence::Unknown => !graph.has_images || self.is_early(image.pushed).await?,
            };
            if stays {
                return Ok(None);
            }
            reason = Some(RemoveReason::Detached(subject.clone()).to_string());
        }
        Ok(reason)
    }
}
