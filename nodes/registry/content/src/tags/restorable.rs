//! Pushes and deletions note the images that they displace in the journal. While an immutable tag that retention removed
//! can be restored, pushes cannot give it another image.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Digest, Name, Tag};
use roadstead_repository::{
    CollectError, ImageNote, ListKind, NoteKind, RemovedTagList, UndoPeriods, store_time,
};
use roadstead_storage_driver::{StoreError, StorePath, layout};
use roadstead_util::Age;
use tokio::sync::Mutex;

use super::Tags;
use crate::error::RegistryError;
use crate::mirror_scope::hold_periods;

/// Lists that are read at a time.
const AT_ONCE: usize = 16;

/// The immutable tags in each undo list of release 1.1.0, so that a push reads only new lists, and those with its tag.
#[derive(Debug, Clone, Default)]
pub(super) struct RestorableTags {
    by_list: Arc<Mutex<TagsByList>>,
}

type TagsByList = HashMap<StorePath, HashSet<(Name, Tag)>>;

impl Tags {
    /// `history.undo` for this repository. `None` if it is off, and for a mirror, which can fetch its images again.
    pub(crate) fn undo_period(&self, name: &Name) -> Option<Duration> {
        let period = self.backend.config.history.undo?;
        if period.is_zero() || self.backend.is_mirrored(name) {
            return None;
        }
        Some(period)
    }

    /// Notes that images are about to be lost. Call it before their tags or, for untagged images, their links change.
    pub(crate) async fn keep_undoable(
        &self,
        name: &Name,
        lost: Vec<(Option<Tag>, Digest)>,
    ) -> Result<(), RegistryError> {
        self.note_images(name, lost, Vec::new()).await
    }

    /// Notes the images that a push displaces.
    pub(super) async fn keep_moves_undoable(
        &self,
        (name, digest): (&Name, &Digest),
        moves: Vec<(Tag, Option<Digest>)>,
    ) -> Result<(), RegistryError> {
        let mut lost = Vec::new();
        let mut pushed = Vec::new();
        for (tag, old) in moves {
            if old.as_ref() == Some(digest) {
                continue;
            }

            if let Some(old) = old {
                lost.push((Some(tag.clone()), old));
            }
            pushed.push((tag, digest));
        }

        // A concurrent push may overwrite the new image unseen. Its own push keeps it then, but a node of 1.1.0 has to be told.
        if self.undo_period(name).is_none() || self.backend.do_all_nodes_read_notes().await {
            pushed.clear();
        }

        self.note_images(name, lost, pushed).await
    }

    async fn note_images(
        &self,
        name: &Name,
        lost: Vec<(Option<Tag>, Digest)>,
        pushes: Vec<(Tag, &Digest)>,
    ) -> Result<(), RegistryError> {
        if lost.is_empty() && pushes.is_empty() {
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
        let note =
            |kind, digest: &Digest| ImageNote::new(kind, name, digest, now).with_undo(period);

        let mut notes = Vec::<ImageNote>::new();
        for (tag, digest) in lost {
            let pushed = link_times.get(&digest).map_or(now, |time| now.min(*time));
            notes.push(ImageNote {
                tag,
                pushed,
                ..note(NoteKind::Loss, &digest)
            });
        }
        for (tag, digest) in pushes {
            notes.push(ImageNote {
                tag: Some(tag),
                ..note(NoteKind::Push, digest)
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
        let mut removals = Vec::new();
        for path in self.lists_with(name, tag).await? {
            removals.extend(self.read_list(&path).await?);
        }

        // The tags in a damaged file cannot be restored.
        let notes = Box::pin(self.backend.journal.notes(name))
            .await
            .or_else(|error| error.into_entry().map(|_damaged| Vec::new()))?;
        removals.extend(notes);

        removals.retain(|note| {
            note.kind == NoteKind::Removal
                && note.repository == *name
                && note.tag.as_ref() == Some(tag)
        });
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

    /// The undo lists of retention that name this immutable tag.
    async fn lists_with(&self, name: &Name, tag: &Tag) -> Result<Vec<StorePath>, RegistryError> {
        let listed = RemovedTagList::paths(&*self.backend.store).await?;
        let mut listed: HashSet<StorePath> = listed.into_iter().collect();
        listed.retain(|path| ListKind::of(path) == ListKind::Retention);

        // One pass drops the lists that are gone from `known`, and leaves only the new ones in `listed`.
        let mut known = self.restorable.by_list.lock().await;
        known.retain(|path, _| listed.remove(path));
        let unread: Vec<StorePath> = listed.into_iter().collect();

        for paths in unread.chunks(AT_ONCE) {
            let lists = try_join_all(paths.iter().map(|path| self.read_list(path))).await?;
            for (path, list) in paths.iter().zip(lists) {
                // A list that reads as empty is not cached: it may be damaged, and be repaired later.
                if list.is_empty() {
                    continue;
                }

                let immutable_tags = list
                    .into_iter()
                    .filter_map(|note| Some((note.repository, note.tag?)))
                    .filter(|(name, tag)| self.is_immutable(name, tag));
                known.insert(path.clone(), immutable_tags.collect());
            }
        }

        let wanted = (name.clone(), tag.clone());
        let lists = known.iter().filter(|(_, tags)| tags.contains(&wanted));
        Ok(lists.map(|(path, _)| path.clone()).collect())
    }

    /// Reads an undo list. A damaged one counts as empty, since none of its tags can be restored.
    async fn read_list(&self, path: &StorePath) -> Result<Vec<ImageNote>, RegistryError> {
        match RemovedTagList::read(&*self.backend.store, path.clone()).await {
            Ok(Some(list)) => Ok(list.notes()),
            Ok(None) | Err(CollectError::Refused { .. }) => Ok(Vec::new()),
            Err(CollectError::Store(error)) => Err(error.into()),
        }
    }
}
