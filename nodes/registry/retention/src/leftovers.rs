//! Decides about content that the rules for tags do not cover: attachments without their image, and untagged images.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use roadstead_config::Config;
use roadstead_content::RegistryError;
use roadstead_images::{ImageReader, UntaggedImage};
use roadstead_journal::JournalListing;
use roadstead_oci::{Digest, Name, Tag};
use roadstead_repository::{Hold, ImageNote, ManifestKey, NoteKind};
use roadstead_storage_driver::{StorePath, layout};
use roadstead_tag_rules::{
    Decision, ImmutableTags, KeepReason, LeftoverRules, RemoveReason, TaggedImage,
    cosign_subject_of, subject_of,
};
use tokio::sync::OnceCell;

/// Whether an image is anywhere in the registry: its signatures may be in a repository of their own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Presence {
    Present,
    /// It was in the registry: its content is still stored, or it was pulled, or retention released it.
    Gone,
    /// It is not in the registry, and perhaps never was.
    Unknown,
}

/// The settings for attachments and untagged images, which all walks share.
#[derive(Debug)]
pub(crate) struct LeftoverSettings {
    rules: LeftoverRules,
    immutable: ImmutableTags,
    /// `gc.window`: the longest time of a push.
    window: Duration,
}

/// Decides about attachments and untagged images during one walk over the repositories.
#[derive(Debug)]
pub(crate) struct Leftovers {
    reader: ImageReader,
    settings: Arc<LeftoverSettings>,
    /// The beginning of the walk.
    now: SystemTime,
    traces: OnceCell<Traces>,
}

/// What the notes of all repositories say about images that may be gone.
#[derive(Debug, Default)]
struct Traces {
    /// Deleted, but within their undo.
    restorable: HashSet<Digest>,
    released: HashSet<Digest>,
    /// For each deleted index that was not forgotten, the platforms that it had in each repository.
    deleted_indexes: HashMap<Digest, HashMap<Name, Vec<Digest>>>,
}

/// The tag of an attachment whose subject has no tag in the same repository.
struct Attachment<'a> {
    subject: Digest,
    image: &'a TaggedImage,
    decision: &'a mut Decision,
}

/// The decision about an image without a tag.
#[derive(Debug)]
pub struct UntaggedDecision {
    pub image: UntaggedImage,
    /// Why the next run removes it. `None` if it stays.
    pub removal: Option<String>,
    /// The manifests that go with it, its own included.
    pub(crate) manifests: Vec<Digest>,
}

impl UntaggedDecision {
    /// The tag under which the image can be restored.
    pub fn tag(&self) -> Tag {
        ImageNote::name_of_untagged(&self.image.digest)
    }
}

impl LeftoverSettings {
    pub(crate) fn new(config: &Config) -> Self {
        let retention = config.retention.as_ref();
        let rules = retention.map_or(&[][..], |settings| &settings.rules);

        Self {
            rules: LeftoverRules::new(rules),
            immutable: ImmutableTags::widened(&config.immutable),
            window: config.gc.window,
        }
    }
}

impl Leftovers {
    pub(crate) fn new(
        reader: ImageReader,
        settings: &Arc<LeftoverSettings>,
        now: SystemTime,
    ) -> Self {
        Self {
            reader,
            settings: Arc::clone(settings),
            now,
            traces: OnceCell::new(),
        }
    }

    async fn read_traces(&self) -> Result<Traces, RegistryError> {
        let store = &*self.reader.store;
        let records = self.reader.records().await?;

        let is_restorable =
            |note: &ImageNote| records.now < note.until && note.kind == NoteKind::MissingTag;
        let is_trace = |note: &ImageNote| {
            is_restorable(note)
                || !note.released().is_empty()
                || matches!(note.kind, NoteKind::DeletedIndex | NoteKind::Forgotten)
        };

        let listing = JournalListing::read(store, None).await?;
        let notes = listing.all_notes(store, records, &is_trace).await?;

        // No collection may have noted these yet.
        let mut traces = Traces::default();
        traces
            .restorable
            .extend(self.reader.missing_images().await?);

        let deleted = Box::pin(listing.deleted_within_undo(store, records)).await?;
        traces.restorable.extend(deleted);

        for note in notes {
            if note.kind == NoteKind::DeletedIndex {
                let repositories = traces
                    .deleted_indexes
                    .entry(note.digest.clone())
                    .or_default();
                repositories.insert(note.repository.clone(), note.parts.clone());
            } else if note.kind.ends_undo()
                && let Some(repositories) = traces.deleted_indexes.get_mut(&note.digest)
            {
                repositories.remove(&note.repository);
            }

            traces.released.extend(note.released().iter().cloned());
            if is_restorable(&note) {
                traces.restorable.insert(note.digest);
            }
        }
        Ok(traces)
    }

    /// Where an image is that this repository lacks.
    async fn locate(&self, name: &Name, image: &Digest) -> Result<Presence, RegistryError> {
        let store = &*self.reader.store;
        let records = self.reader.records().await?;

        if self.reader.present.contains(store, image).await? {
            return Ok(Presence::Present);
        }

        // An image counts as present while it can be restored, or `roadstead restore` would bring it back unsigned.
        let traces = self
            .traces
            .get_or_try_init(|| Box::pin(self.read_traces()))
            .await?;
        if traces.restorable.contains(image) {
            return Ok(Presence::Present);
        }

        let stored = store.stat_optional(&layout::blob_data(image)).await?;
        if stored.is_some()
            && let Some(repositories) = traces.deleted_indexes.get(image)
            && Box::pin(self.has_all_platforms(repositories)).await?
        {
            return Ok(Presence::Present);
        }

        if let Some(stat) = stored {
            return Ok(match stat.modified {
                Some(written) if written < self.now => Presence::Gone,
                // It may have been pushed since the listing.
                _ => Presence::Present,
            });
        }

        let pulled = records.pulls.find(ManifestKey::of(name, image)).pulled;
        if traces.released.contains(image) || pulled.is_some() {
            return Ok(Presence::Gone);
        }
        Ok(Presence::Unknown)
    }

    /// Whether any of the repositories still has all platforms of a deleted index, so that the index can be restored.
    async fn has_all_platforms(
        &self,
        repositories: &HashMap<Name, Vec<Digest>>,
    ) -> Result<bool, RegistryError> {
        for (name, platforms) in repositories {
            let links: Vec<StorePath> = platforms
                .iter()
                .map(|platform| layout::revision_link(name, platform))
                .collect();
            let exist = self.reader.store.which_exist(&links).await?;
            if !exist.contains(&false) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether the rest of a push from this time may still come: the image of a signature, the index of a platform.
    fn is_early(&self, pushed: Option<SystemTime>) -> bool {
        let age = pushed.and_then(|pushed| self.now.duration_since(pushed).ok());
        age.is_none_or(|age| age <= self.settings.window)
    }

    /// Corrects the decisions of the rules, for all tags of a repository: undeletable tags stay, and attachments go.
    pub(crate) async fn revise(
        &self,
        name: &Name,
        images: &mut [(TaggedImage, Decision)],
    ) -> Result<(), RegistryError> {
        let has_images = images.iter().any(|(image, _)| image.subject().is_none());
        let tagged: HashSet<Digest> = images
            .iter()
            .map(|(image, _)| image.digest.clone())
            .collect();

        let mut attachments = Vec::new();
        for (image, decision) in images {
            self.settings.immutable.spare(name, &image.tag, decision);

            if let Some(subject) = image.subject()
                && !tagged.contains(&subject)
            {
                attachments.push(Attachment {
                    subject,
                    image,
                    decision,
                });
            }
        }

        // A subject without a tag may still be in this repository.
        let links: Vec<StorePath> = attachments
            .iter()
            .map(|attachment| layout::revision_link(name, &attachment.subject))
            .collect();
        let exist = self.reader.store.which_exist(&links).await?;

        for (attachment, has_subject) in attachments.into_iter().zip(exist) {
            if !has_subject {
                *attachment.decision = self
                    .decide_attachment(name, attachment.image, attachment.subject, has_images)
                    .await?;
            }
        }
        Ok(())
    }

    /// Decides about the tag of an attachment whose subject this repository lacks.
    async fn decide_attachment(
        &self,
        name: &Name,
        image: &TaggedImage,
        subject: Digest,
        has_images: bool,
    ) -> Result<Decision, RegistryError> {
        let presence = self.locate(name, &subject).await?;
        if presence == Presence::Present {
            return Ok(Decision::Keep(KeepReason::Attachment(subject)));
        }

        if let Some(marked_until) = image.marked_until
            && let Ok(left) = marked_until.duration_since(self.now)
        {
            return Ok(Decision::Keep(KeepReason::Marked { left }));
        }
        if image.pushed.is_none() {
            return Ok(Decision::Keep(KeepReason::UnknownPush));
        }

        let rules = &self.settings.rules;
        let is_unknown = presence == Presence::Unknown;
        // The pattern `*` counts only in a repository without tagged images, which may hold signatures for another registry.
        let is_kept_by_rule = rules.keeps_by_name(name, &image.tag)
            || (is_unknown && !has_images && rules.keeps(name, &image.tag));

        let why = if is_kept_by_rule {
            "a rule always keeps the tag"
        } else if is_unknown && !rules.matches(name, &image.tag) {
            "no rule matches the tag"
        } else if is_unknown && self.is_early(image.pushed) {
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

        let Some(list) = self.reader.manifests.references(&image.digest).await? else {
            return Ok(false);
        };
        if !list.blobs.is_empty() {
            return Ok(false);
        }

        for listed in &list.manifests {
            let references = self.reader.manifests.references(listed).await?;
            if !references.is_some_and(|references| references.subjects.contains(subject)) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The images without a tag. Unless `wants_all`, only those that go, which needs fewer reads.
    pub(crate) async fn untagged(
        &self,
        name: &Name,
        wants_all: bool,
    ) -> Result<Vec<UntaggedDecision>, RegistryError> {
        let mut images;
        if wants_all {
            images = self.reader.report(name).await?;
        } else if self.settings.rules.removes_untagged(name) {
            images = self.reader.read(name).await?;
        } else {
            // Without `removeuntagged`, only referrers whose subject is absent can go.
            images = self.reader.read_untagged(name).await?;
            if images.absent_subjects().is_empty() {
                return Ok(Vec::new());
            }
            self.reader.decide(&mut images).await?;
        }

        // A tag that names its own image is an ordinary tag.
        let has_images = images.view.tags.iter().any(|(tag, digest)| {
            let subject = tag.parse().ok().and_then(|tag| subject_of(&tag));
            subject.is_none_or(|subject| subject == *digest)
        });

        let mut decided = Vec::new();
        for image in images.untagged() {
            let has_lost_tag = images.has_lost_tag(&image.digest);
            let is_removable = is_removable(&image, has_lost_tag);
            let removal = if is_removable && !images.is_damaged && image.pushed.is_some() {
                self.reason_to_remove(name, has_images, &image, has_lost_tag)
                    .await?
            } else {
                None
            };

            if wants_all || removal.is_some() {
                let manifests = images.below(vec![image.digest.clone()]);
                decided.push(UntaggedDecision {
                    image,
                    removal,
                    manifests,
                });
            }
        }
        Ok(decided)
    }

    /// `None` if the image stays. A referrer goes only if none of its subjects keeps it.
    async fn reason_to_remove(
        &self,
        name: &Name,
        has_images: bool,
        image: &UntaggedImage,
        has_lost_tag: bool,
    ) -> Result<Option<String>, RegistryError> {
        if image.subjects.is_empty() {
            // The push of an image that has had a tag is over.
            let is_pushed = has_lost_tag || !self.is_early(image.pushed);
            let goes = self.settings.rules.removes_untagged(name) && is_pushed;
            let reason = match image.state.hold {
                Hold::Dated(date) if date.is_in_use() => {
                    "untagged, and a rule has removeuntagged; it stays while it is in use, but leaves its quota"
                }
                _ => "untagged, and a rule has removeuntagged",
            };
            return Ok(goes.then(|| reason.to_owned()));
        }

        let mut reason = None;
        for subject in &image.subjects {
            let stays = match self.locate(name, subject).await? {
                Presence::Present => true,
                Presence::Gone => false,
                // A repository without tagged images may hold signatures for another registry.
                Presence::Unknown => !has_images || self.is_early(image.pushed),
            };
            if stays {
                return Ok(None);
            }
            reason = Some(RemoveReason::Detached(subject.clone()).to_string());
        }
        Ok(reason)
    }
}

/// Whether the hold of an untagged image lets a run remove it.
fn is_removable(image: &UntaggedImage, has_lost_tag: bool) -> bool {
    match image.state.hold {
        // An undo goes on after the removal, so that the image does not wait for another run when it ends. So does
        // the use of an overwritten image, as after the removal of a tag: otherwise one moving tag would fill a quota.
        Hold::Dated(date) => {
            (!date.is_in_use() || has_lost_tag)
                && !image.state.is_released
                && image.subjects.is_empty()
        }
        hold => hold == Hold::Unused,
    }
}
