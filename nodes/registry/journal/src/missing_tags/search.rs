//! The missing tags that wait for an operator: the problem `missing tags`.
//!
//! The leader searches all repositories, and stores the result. Status looks again, so that it shows a loss or a return at once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;

use roadstead_oci::Name;
use roadstead_repository::walk::directory_exists;
use roadstead_repository::{
    CollectError, HoldRecords, ImageNote, MirrorScope, NoteKind, RecordedTag,
};
use roadstead_storage_driver::layout::{self, own};
use roadstead_storage_driver::{Driver, JsonRecord, Optional as _};
use roadstead_util::{Problem, counted};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout_at};

use super::{RECHECK_AFTER, missing_in};
use crate::Journal;
use crate::listing::{JournalListing, is_unnamed};

const RECORD: JsonRecord<MissingTags> = JsonRecord::new(own::MISSING_TAGS, 16 << 20);

/// Status reads all journals of a directory if there are no more than this. In a bucket, each would cost several requests.
const FEW_JOURNALS: usize = 100;

/// Status has to answer within seconds, so it waits less for the entry of a running deletion than a search does.
const QUICK_RECHECK_AFTER: Duration = Duration::from_secs(1);

/// The repositories that the sentence names at most.
const NAMED: usize = 3;

/// The number of missing tags in each repository that has any.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissingTags {
    repositories: BTreeMap<Name, usize>,
}

/// The repositories that a search reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SearchExtent {
    All,
    /// Those that had missing tags at the last search.
    Affected,
}

impl MissingTags {
    /// The present state, as far as it can be read by the deadline, and otherwise that of the last search. Writes nothing.
    pub async fn observe(
        store: &dyn Driver,
        own: Option<&Journal>,
        mirrors: &MirrorScope,
        deadline: Instant,
    ) -> Self {
        let reader = Reader {
            store,
            own,
            mirrors,
        };
        let mut known = Self::default();

        let looking = async {
            known = RECORD.load_lenient(store).await?.unwrap_or_default();
            let is_small = is_small_directory(store).await?;

            let found = reader.find((!is_small).then_some(&known)).await?;
            let is_new = found != known;
            known = found;
            if is_new && !known.is_empty() {
                sleep(QUICK_RECHECK_AFTER).await;
                known = reader.find(Some(&known)).await?;
            }
            Ok::<_, CollectError>(())
        };
        // Status names a failing storage by itself, and the search a damaged journal.
        let _or_last_known = timeout_at(deadline, Box::pin(looking)).await;
        known
    }

    pub fn is_empty(&self) -> bool {
        self.repositories.is_empty()
    }

    pub fn problem(&self) -> Option<Problem> {
        if self.is_empty() {
            return None;
        }

        let named: Vec<_> = self
            .repositories
            .keys()
            .take(NAMED)
            .map(Name::as_str)
            .collect();
        let place = match self.repositories.len() - named.len() {
            0 => named.join(", "),
            more => format!("{} and {more} more", named.join(", ")),
        };

        let count = self.repositories.values().sum();
        let sentence = format!(
            "{} missing from the storage without a deletion, in {place}; `roadstead verify` lists all. Mount the disk, or copy \
             the repository from a backup: the images stay for seven days from the first garbage collection that misses them. \
             If the tags were removed on purpose, run `roadstead history forget REPOSITORY`",
            counted(count, "tag is", "tags are"),
        );
        Some(Problem {
            count,
            ..Problem::warning("missing tags", sentence)
        })
    }
}

async fn is_small_directory(store: &dyn Driver) -> Result<bool, CollectError> {
    if !store.kind().is_directory() {
        return Ok(false);
    }
    let journals = store.list(&own::JOURNAL, None, FEW_JOURNALS + 1).await;
    Ok(journals.optional()?.unwrap_or_default().len() <= FEW_JOURNALS)
}

impl Journal {
    /// Makes the leader search soon, since a collection has missed tags.
    pub fn request_search(&self) {
        self.is_search_requested.store(true, Ordering::Relaxed);
    }

    /// Whether a search was requested since the last call.
    pub fn take_search_request(&self) -> bool {
        self.is_search_requested.swap(false, Ordering::Relaxed)
    }

    /// Finds the missing tags, stores the result for status, and ends the periods of tags that have returned.
    pub async fn search_missing(
        &self,
        mirrors: &MirrorScope,
        extent: SearchExtent,
    ) -> Result<MissingTags, CollectError> {
        let store = &*self.store;
        let reader = Reader {
            store,
            own: Some(self),
            mirrors,
        };
        let last = RECORD.load_lenient(store).await?.unwrap_or_default();

        let mut found = reader
            .find((extent == SearchExtent::Affected).then_some(&last))
            .await?;
        if found != last && !found.is_empty() {
            sleep(RECHECK_AFTER).await;
            found = reader.find(Some(&found)).await?;
        }

        let noted = match extent {
            SearchExtent::All => reader.noted_repositories().await?,
            SearchExtent::Affected if found == last => BTreeSet::new(),
            SearchExtent::Affected => last.repositories.keys().cloned().collect(),
        };
        for name in &noted {
            match Self::drop_notes_of_returned(store, name).await {
                Err(error) if error.is_write_refused() => break,
                dropped => dropped?,
            }
        }

        if found != last {
            RECORD.save(store, &found).await.unless_refused()?;
        }
        Ok(found)
    }
}

struct Reader<'a> {
    store: &'a dyn Driver,
    /// The journal of this process, which may have unsaved deletions.
    own: Option<&'a Journal>,
    mirrors: &'a MirrorScope,
}

impl Reader<'_> {
    /// Reads the repositories of an earlier result, or else all.
    async fn find(&self, among: Option<&MissingTags>) -> Result<MissingTags, CollectError> {
        let mut found = MissingTags::default();
        if among.is_some_and(MissingTags::is_empty) || *self.mirrors == MirrorScope::All {
            return Ok(found);
        }

        let listing = JournalListing::read(self.store, self.own).await?;
        let names = match among {
            Some(earlier) if !earlier.repositories.keys().any(is_unnamed) => {
                earlier.repositories.keys().cloned().collect()
            }
            _ => Box::pin(listing.journal_names(self.store)).await?,
        };

        let mut by_repository = BTreeMap::<Name, Vec<RecordedTag>>::new();
        for (name, lost) in Box::pin(missing_in(self.store, &listing, names, self.mirrors)).await? {
            by_repository.entry(name).or_default().push(lost);
        }
        for (name, tags) in by_repository {
            let count = self.count_without_trace(&name, &tags).await?;
            if count > 0 {
                found.repositories.insert(name, count);
            }
        }
        Ok(found)
    }

    /// Leaves out the tags whose image another registry has evidently deleted. The CNCF registry leaves the directory of the
    /// manifest's link empty, and its garbage collection removes the manifest's bytes, but not the repository.
    async fn count_without_trace(
        &self,
        name: &Name,
        tags: &[RecordedTag],
    ) -> Result<usize, CollectError> {
        let store = self.store;
        if !directory_exists(store, &layout::manifests(name)).await? {
            return Ok(tags.len());
        }

        let links: Vec<_> = tags
            .iter()
            .map(|lost| layout::revision_link(name, &lost.digest))
            .collect();
        let contents: Vec<_> = tags
            .iter()
            .map(|lost| layout::blob_data(&lost.digest))
            .collect();
        let (linked, stored) =
            tokio::try_join!(store.which_exist(&links), store.which_exist(&contents))?;

        let mut count = 0;
        for ((lost, is_linked), is_stored) in tags.iter().zip(linked).zip(stored) {
            let is_deleted =
                !is_linked && (!is_stored || self.has_left_only_directory(name, lost).await?);
            count += usize::from(!is_deleted);
        }
        Ok(count)
    }

    /// An interrupted copy leaves empty directories, too, but also that of the tag.
    async fn has_left_only_directory(
        &self,
        name: &Name,
        lost: &RecordedTag,
    ) -> Result<bool, CollectError> {
        Ok(
            directory_exists(self.store, &layout::revision(name, &lost.digest)).await?
                && !directory_exists(self.store, &layout::tag(name, &lost.tag)).await?,
        )
    }

    /// The repositories in which a collection has missed a tag.
    async fn noted_repositories(&self) -> Result<BTreeSet<Name>, CollectError> {
        let listing = JournalListing::read(self.store, None).await?;
        let is_wanted = |note: &ImageNote| note.kind == NoteKind::MissingTag;
        let records = HoldRecords::default();

        let notes = listing.all_notes(self.store, &records, &is_wanted).await?;
        Ok(notes.into_iter().map(|note| note.repository).collect())
    }
}
