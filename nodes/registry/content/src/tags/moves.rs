//! Moving tags: a delayed push does not undo a newer one.
//!
//! A node may be paused at any point of a push, for any time, and a bucket may carry out a write after its connection has
//! broken. The client pushes again meanwhile, and moves the tag. So a push first reads the versions of its tags, and the
//! store moves a tag only if it has no newer version.
//! If it has one, both pushes were in progress at the same time: this push counts as the earlier one, and succeeds as
//! if the newer one had moved the tag right after it.

use std::sync::Arc;

use roadstead_images::RegistryError;
use roadstead_journal::LinkChange;
use roadstead_metadata_client::Unavailable;
use roadstead_oci::{Digest, Name, Tag};
use roadstead_storage_driver::{Existing, FileVersion, StoreError, layout};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::Tags;
use super::editor::{TagEditor, currents};
use super::immutable::Immutability;
use crate::abandoned_requests::refuse_abandoned_before;
use crate::backend::gc_guard::GcGuard;
use crate::changes::Origin;

/// A manifest of a repository, and the tags that a push points to it.
#[derive(Clone, Copy)]
pub(crate) struct TaggedManifest<'a> {
    pub(crate) name: &'a Name,
    pub(crate) digest: &'a Digest,
    pub(crate) tags: &'a [Tag],
}

/// The tags of one push, with their versions at its beginning.
#[derive(Debug, Default)]
pub struct TagMoves {
    /// The task that reads the versions. It runs beside the rest of the push, since a bucket needs a request for it.
    versions: Option<JoinHandle<Result<ReadVersions, StoreError>>>,
    /// The version of each tag, or nothing until they are read.
    seen: Vec<FileVersion>,
    /// When that task read them, until the push has used the time to check whether its client has given up.
    read_at: Option<Instant>,
    /// The digests that the tags had, or nothing until they are read.
    pub(crate) old: Vec<Option<Digest>>,
}

#[derive(Debug)]
struct ReadVersions {
    seen: Vec<FileVersion>,
    at: Instant,
}

/// How a push writes each of its tags. Their changes are recorded.
#[derive(Debug)]
pub(crate) struct PlannedMoves<'a> {
    moves: &'a mut TagMoves,
    /// Immutable and restored tags, which must not replace another image.
    to_create: Vec<LinkChange>,
    to_replace: Vec<(LinkChange, Existing)>,
}

impl TagMoves {
    /// The move of one tag whose version the caller has read. If the tag was written since then, it stays.
    pub fn from_version(seen: FileVersion) -> Self {
        Self {
            seen: vec![seen],
            ..Self::default()
        }
    }

    /// Supplies the present digest of the one tag, which saves the push a read.
    #[must_use]
    pub fn replacing(mut self, old: Option<Digest>) -> Self {
        self.old = vec![old];
        self
    }

    /// Whether the versions have been read, and show that none of the tags existed.
    pub(crate) fn are_new(&self) -> bool {
        !self.seen.is_empty() && !self.seen.iter().any(FileVersion::exists)
    }
}

impl Tags {
    /// Starts to read the versions of the tags. Call it before the push is admitted.
    pub fn begin_moves(&self, name: &Name, tags: &[Tag]) -> TagMoves {
        // In the directory of a single registry, each write has ended before its push does.
        let backend = &self.backend;
        let has_late_writes =
            backend.store.kind().is_bucket() || !backend.lease.is_single_registry();
        if tags.is_empty() || !has_late_writes {
            return TagMoves::default();
        }

        let links = currents(name, tags);
        let store = Arc::clone(&self.backend.store);
        let reading = async move {
            let seen = store.versions(&links).await?;
            Ok(ReadVersions {
                seen,
                at: Instant::now(),
            })
        };
        let task = tokio::spawn(roadstead_storage_driver::budget::inherit(reading));

        TagMoves {
            versions: Some(task),
            ..TagMoves::default()
        }
    }

    /// Reads the digests that a push replaces, once.
    pub(crate) async fn read_old(
        &self,
        moves: &mut TagMoves,
        name: &Name,
        tags: &[Tag],
    ) -> Result<(), StoreError> {
        if !moves.old.is_empty() || tags.is_empty() {
            return Ok(());
        }

        let store = &self.backend.store;
        let links = currents(name, tags);
        let contents = store.get_each(&links, layout::LINK_LIMIT).await?;

        let mut old = Vec::new();
        for (tag, content) in tags.iter().zip(contents) {
            old.push(match content {
                Ok(link) => layout::link_target(&link),
                Err(StoreError::NotFound(_) | StoreError::TooLarge { .. }) => None,
                Err(error) => Some(Box::pin(self.last_recorded(name, tag, error)).await?),
            });
        }
        moves.old = old;
        Ok(())
    }

    /// The image of a tag whose link cannot be read, so that a push can repair the link. Fails if the history has none.
    async fn last_recorded(
        &self,
        name: &Name,
        tag: &Tag,
        unreadable: StoreError,
    ) -> Result<Digest, StoreError> {
        // A bucket has no damaged links, only failed requests.
        if self.backend.store.kind().is_bucket() {
            return Err(unreadable);
        }

        let mut history = self.backend.journal.read(name, Some(tag)).await?;
        let last = history.entries.pop().and_then(|entry| entry.new);
        last.ok_or(unreadable)
    }

    /// Takes the steps before [`move_to`](Self::move_to) that need no stored manifest, and change no tag. The last one records
    /// `changes`, after it has given them the former images.
    pub(crate) async fn plan_moves<'a>(
        &self,
        editor: &mut TagEditor<'_>,
        immutability: Immutability,
        moves: &'a mut TagMoves,
        target: TaggedManifest<'_>,
        changes: &mut [LinkChange],
    ) -> Result<PlannedMoves<'a>, RegistryError> {
        let TaggedManifest { name, tags, .. } = target;
        self.read_old(moves, name, tags).await?;

        if let Some(versions) = moves.versions.take() {
            let read = versions.await.map_err(Unavailable::because)??;
            moves.seen = read.seen;
            moves.read_at = Some(read.at);
        }

        let mut to_create = Vec::new();
        let mut to_replace = Vec::new();
        for change in &mut *changes {
            let Some(index) = change.tag().and_then(|tag| tags.binary_search(&tag).ok()) else {
                continue;
            };
            change.old = moves.old.get(index).cloned().flatten();

            let is_kept = match immutability {
                Immutability::Ignored => false,
                Immutability::Enforced | Immutability::EnforcedByStore => {
                    self.is_immutable(name, &tags[index])
                }
                Immutability::AllTags => true,
            };
            match moves.seen.get(index) {
                _ if is_kept => to_create.push(change.clone()),
                Some(seen) => to_replace.push((change.clone(), Existing::KeepNewer(seen.clone()))),
                None => to_replace.push((change.clone(), Existing::Replace)),
            }
        }

        if !tags.is_empty() {
            editor.record(changes.to_vec()).await?;
        }
        Ok(PlannedMoves {
            moves,
            to_create,
            to_replace,
        })
    }

    /// Points tags to a manifest. May be repeated: a tag that already points there stays.
    pub(crate) async fn move_to(
        &self,
        editor: &mut TagEditor<'_>,
        guard: &GcGuard,
        origin: &Origin,
        planned: PlannedMoves<'_>,
        target: TaggedManifest<'_>,
    ) -> Result<(), RegistryError> {
        let TaggedManifest { name, digest, tags } = target;

        // A client that gave up before the versions were read may have pushed a newer image to another node, and this push
        // would overwrite it. Any later push changes a version, which the store detects.
        if let Some(read_at) = planned.moves.read_at.take() {
            refuse_abandoned_before(&self.backend, origin.client.as_ref(), read_at).await?;
        }
        editor.are_new = planned.moves.are_new();

        // Creates immutable and restored tags first, so that no tag moves if one of them has another image.
        let creation = self
            .create(editor, guard, name, digest, &planned.to_create)
            .await;
        if let Err(RegistryError::TagImmutable { tag, .. }) = &creation {
            tracing::debug!(target: "recovery", "another image has taken the tag to create");
            // The refused tag is unchanged, so it is not reported.
            editor
                .changes
                .retain(|change| change.tag().as_ref() != Some(tag));
        }
        creation?;

        editor.write(guard, digest, planned.to_replace, tags).await
    }
}
