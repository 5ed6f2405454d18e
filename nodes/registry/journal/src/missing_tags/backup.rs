//! Finds the tags that a new backup would take from the last one, although no client or rule has removed them.

use std::collections::HashMap;

use futures::TryStreamExt as _;
use roadstead_oci::{Digest, Name, Reference};
use roadstead_repository::walk::side_by_side;
use roadstead_repository::{CollectError, MirrorScope, TagEntry, read_tags};
use roadstead_storage_driver::Driver;

use crate::Journal;
use crate::entry::JournalEntry;
use crate::listing::JournalListing;

struct Backup<'a> {
    store: &'a dyn Driver,
    journals: JournalListing,
}

impl Journal {
    /// The tags of the `last` copy of a storage whose absence from the `new` one its history does not explain, as `repository:tag`.
    pub async fn tags_lost_between(
        last: &dyn Driver,
        new: &dyn Driver,
        mirrors: &MirrorScope,
    ) -> Result<Vec<String>, CollectError> {
        let last = &Backup::open(last).await?;
        let new = &Backup::open(new).await?;

        let mut names = last.journals.all_names(last.store).await?;
        names.retain(|name| !mirrors.contains(name));
        let comparisons = names
            .into_iter()
            .map(|name| async move { new.lost_since(last, &name).await });

        let mut lost: Vec<String> = side_by_side(comparisons).try_concat().await?;
        lost.sort_unstable();
        Ok(lost)
    }
}

impl<'a> Backup<'a> {
    async fn open(store: &'a dyn Driver) -> Result<Self, CollectError> {
        let journals = JournalListing::read(store, None).await?;
        Ok(Self { store, journals })
    }

    async fn lost_since(
        &self,
        last: &Backup<'_>,
        name: &Name,
    ) -> Result<Vec<String>, CollectError> {
        let present = read_tags(self.store, name).await?.into_iter();
        let present: HashMap<_, _> = present.map(|tag| (tag.name, tag.target)).collect();

        let former = read_tags(last.store, name).await?.into_iter();
        let mut changed: Vec<_> = former.filter_map(TagEntry::valid).collect();
        changed.retain(|(tag, digest, _)| {
            present.get(tag.as_str()).and_then(Option::as_ref) != Some(digest)
        });
        if changed.is_empty() {
            return Ok(Vec::new());
        }

        let history = self.journals.history(self.store, name).await?;
        let last_history = last.journals.history(last.store, name).await?;

        let mut lost = Vec::new();
        for (tag, digest, _) in changed {
            let reference = Reference::Tag(tag.clone());
            let entries = history.of(&reference);

            let is_lost = if present.contains_key(tag.as_str()) {
                is_created_anew(entries, &digest)
            } else {
                lacks_removal(entries, last_history.of(&reference))
            };
            if is_lost {
                lost.push(format!("{name}:{tag}"));
            }
        }
        Ok(lost)
    }
}

/// Whether a tag's history is empty, or older than in the last backup. If it is current and ends with a push, the verification of the
/// new backup decides: that push may have come during the copy.
fn lacks_removal(entries: &[JournalEntry], in_last: &[JournalEntry]) -> bool {
    let end = |entries: &[JournalEntry]| entries.last().map(|entry| entry.at);
    entries.is_empty() || end(entries) < end(in_last)
}

/// Whether the next push after that of this image found no tag, so that the image was neither overwritten nor deleted.
fn is_created_anew(entries: &[JournalEntry], image: &Digest) -> bool {
    let pushed = entries
        .iter()
        .rposition(|entry| entry.new.as_ref() == Some(image));
    let later = &entries[pushed.map_or(0, |at| at + 1)..];

    later
        .first()
        .is_some_and(|next| next.old.is_none() && next.new.is_some())
        && later.iter().all(|entry| entry.old.as_ref() != Some(image))
}
