//! `roadstead restore` for a tag: which image is the previous one, and whether the tag has just been restored.
//!
//! Both come from the rows that `roadstead history` prints.

use std::time::Duration;

use roadstead_content::{Cause, RegistryError};
use roadstead_images::short_digest;
use roadstead_journal::{History, JournalEntry};
use roadstead_oci::{Digest, Name, Reference, Tag};
use roadstead_storage_driver::layout;
use roadstead_tag_rules::{PushTime, TaggedImage};

use crate::Retention;
use crate::restore::losses::Loss;
use crate::restored::apply_restorations;

pub(super) const REPEATED: RegistryError = RegistryError::Unsupported(
    "nothing has changed: the tag has already been restored; to choose another image, add --digest",
);

/// A tag with its present image, and its rows in the history.
pub(super) struct TagHistory<'a> {
    history: &'a History,
    tag: &'a Tag,
    pub(super) present: Option<Digest>,
    /// The newest first.
    changes: Vec<JournalEntry>,
}

impl TagHistory<'_> {
    /// The last image that the tag had, other than its present one.
    pub(super) fn previous_image(&self, losses: &[Loss]) -> Option<Loss> {
        let is_other = |digest: &Digest| Some(digest) != self.present.as_ref();
        let mut losses = losses
            .iter()
            .filter(|loss| loss.tag.as_ref() == Some(self.tag) && is_other(&loss.digest));

        let mut shown = self.changes.iter().filter_map(JournalEntry::former);
        let Some(previous) = shown.find(|digest| is_other(digest)) else {
            // A note may know an image from before the history.
            return losses.next_back().cloned();
        };

        // A change without an entry has no time. It came after the image's last push.
        let entries = self.history.of(&Reference::Tag(self.tag.clone()));
        let pushed = entries
            .iter()
            .rfind(|entry| entry.new.as_ref() == Some(previous))
            .map_or_default(|entry| entry.at);
        let recorded = losses.rfind(|loss| loss.digest == *previous && loss.at >= pushed);
        let unrecorded = || Loss::new(Some(self.tag.clone()), previous, pushed);
        Some(recorded.cloned().unwrap_or_else(unrecorded))
    }

    /// Whether a restoration has mended the present image since the tag's last change.
    fn is_mended(&self, present: &Digest) -> bool {
        let mut recorded = self.changes.iter().filter(|change| change.time().is_some());
        let changed = recorded.next().map_or_default(|change| change.at);

        let entries = self.history.of(&Reference::Digest(present.clone()));
        entries
            .iter()
            .any(|entry| entry.cause == Cause::Restore && entry.at > changed)
    }

    /// Whether a replicated change is a peer's restoration: only that gives a tag an image that was pushed before the replaced one.
    fn goes_back(&self, change: &JournalEntry) -> bool {
        let replaced = change.old.as_ref();
        let replaced_push = replaced.and_then(|old| self.history.last_push(self.tag, old));
        matches!((change.pushed, replaced_push), (Some(own), Some(replaced)) if own < replaced)
    }
}

impl Retention {
    pub(super) async fn tag_history<'a>(
        &self,
        history: &'a History,
        tag: &'a Tag,
    ) -> Result<TagHistory<'a>, RegistryError> {
        let present = self.content.backend.tagged(&history.name, tag).await?;
        Ok(TagHistory {
            history,
            tag,
            changes: history.changes_of(tag, present.as_ref()),
            present,
        })
    }

    /// Whether the last change of the tag, or of its image, was a restoration. Going back from there would undo it.
    pub(super) async fn is_restored(&self, tag: &TagHistory<'_>) -> Result<bool, RegistryError> {
        let (Some(present), Some(last)) = (&tag.present, tag.changes.first()) else {
            return Ok(false);
        };

        let is_restored = match last.cause {
            Cause::Restore => true,
            Cause::Replica => tag.goes_back(last),
            Cause::Outside => self.has_restoration_record(tag, present).await?,
            _ => false,
        };
        Ok(is_restored || tag.is_mended(present))
    }

    /// A restoration that is still running, or has crashed, has no entry. But it has saved its record before it moved the tag.
    async fn has_restoration_record(
        &self,
        tag: &TagHistory<'_>,
        present: &Digest,
    ) -> Result<bool, RegistryError> {
        let name = &tag.history.name;
        let link = layout::tag_current(name, tag.tag);
        let written = self.store().modified(&link).await?;

        let mut images = [TaggedImage::new(tag.tag.clone(), present.clone(), written)];
        let time = (self.content.backend.journal.now(), Duration::ZERO);
        apply_restorations(self.store(), name, &mut images, time).await?;
        Ok(images[0].time != PushTime::OfFile)
    }
}

/// Whether a restoration caused this loss.
pub(super) fn is_by_restoration(history: &History, loss: &Loss) -> bool {
    loss.tag.as_ref().is_some_and(|tag| {
        let entries = history.of(&Reference::Tag(tag.clone()));
        entries
            .iter()
            .any(|entry| entry.at == loss.at && entry.cause == Cause::Restore)
    })
}

pub(super) fn repetition_notice(name: &Name, tag: &Tag, other: Option<&Loss>) -> String {
    let notice = format!("{name}:{tag} has already been restored, so it stays as it is");
    match other {
        Some(other) => format!(
            "{notice}; for the image that it had before, add --digest {}",
            short_digest(&other.digest)
        ),
        None => format!("{notice}; for another image, name that with --digest"),
    }
}
