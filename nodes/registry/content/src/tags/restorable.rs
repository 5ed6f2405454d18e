//! Pushes and deletions note the images that they displace in the journal. While an immutable tag that retention removed
//! can be restored, pushes cannot give it another image.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Digest, Name, Tag};
use roadstead_repository::{ImageNote, NoteKind, UndoPeriods, store_time};
use roadstead_storage_driver::{StoreError, layout};
use roadstead_util::Age;

use super::Tags;
use crate::error::RegistryError;
use crate::mirror_scope::hold_periods;

impl Tags {
    /// `history.undo` for this repository. `None` if it is off, and for a mirror, which can fetch its images again.
    pub(crate) fn undo_period(&self, name: &Name) -> Option<Duration> {
        let period = self.backend.config.history.undo?;
        if period.is_zero() || self.backend.is_mirrored(name) {
            return None;
        }
        Some(period)
    }

    /// Notes the images that a push of `digest` displaces. `moves` has each tag with its present image.
    pub(super) async fn keep_moves_undoable(
        &self,
        name: &Name,
        digest: &Digest,
        moves: Vec<(Tag, Option<Digest>)>,
    ) -> Result<(), RegistryError> {
        let lost = moves
            .into_iter()
            .filter_map(|(tag, old)| Some((Some(tag), old?)))
            .filter(|(_tag, old)| old != digest)
            .collect();
        self.keep_undoable(name, lost).await
    }

    /// Notes that images are about to be lost. Call it before their tags or, for untagged images, their links change.
    pub(crate) async fn keep_undoable(
        &self,
        name: &Name,
        lost: Vec<(Option<Tag>, Digest)>,
    ) -> Result<(), RegistryError> {
        if lost.is_empty() {
            return Ok(());
        }
        let Some(period) = self.undo_period(name) else {
            return Ok(());
        };

        let (now, link_times) = tokio::try_join!(
            store_time(&*self.backend.store),
            self.link_times(name, &lost)
        )?;
        let now = Timestamp::from(now);

        let mut notes = Vec::<ImageNote>::new();
        for (tag, digest) in lost {
            let pushed = link_times.get(&digest).map_or(now, |time| now.min(*time));
            notes.push(ImageNote {
                tag,
                pushed,
                ..ImageNote::new(NoteKind::Loss, name, &digest, now).with_undo(period)
            });
        }

        Ok(self.backend.write_notes(&notes).await?)
    }

    /// When the repository's link to each of these images was written. An image without a link is left out.
    async fn link_times(
        &self,
        name: &Name,
        lost: &[(Option<Tag>, Digest)],
    ) -> Result<HashMap<Digest, Timestamp>, StoreError> {
        let digests: BTreeSet<&Digest> = lost.iter().map(|(_tag, digest)| digest).collect();

        let mut times = HashMap::new();
        for digest in digests {
            let link = layout::revision_link(name, digest);
            if let Some(modified) = self.backend.store.modified(&link).await? {
                times.insert(digest.clone(), Timestamp::from(modified));
            }
        }
        Ok(times)
    }

    /// Fails if this absent tag can be restored with another image.
    pub(super) async fn refuse_restorable(
        &self,
        name: &Name,
        digest: &Digest,
        tag: &Tag,
    ) -> Result<(), RegistryError> {
        // The tags in a damaged file cannot be restored.
        let mut removals = Box::pin(self.backend.journal.notes(name))
            .await
            .or_else(|error| error.into_entry().map(|_damaged| Vec::new()))?;
        removals.retain(|note| note.kind == NoteKind::Removal && note.tag.as_ref() == Some(tag));
        if removals.is_empty() {
            return Ok(());
        }

        let store = &*self.backend.store;
        let now = Timestamp::from(store_time(store).await?);
        Box::pin(UndoPeriods::read(store, hold_periods(&self.backend.config)))
            .await?
            .apply(&mut removals);

        let Some(last) = removals.into_iter().rfind(|note| now < note.until) else {
            return Ok(());
        };
        if last.digest == *digest {
            return Ok(());
        }

        // A client may have deleted the image since.
        let image = layout::revision_link(name, &last.digest);
        if !self.backend.exists(&image).await? {
            return Ok(());
        }

        Err(RegistryError::TagRestorable {
            name: last.repository,
            tag: tag.clone(),
            current: last.digest,
            left: Age(Duration::from_millis(last.until.0 - now.0)),
        })
    }
}
