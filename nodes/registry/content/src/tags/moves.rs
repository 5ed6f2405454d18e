//! Moving tags in a cluster: a delayed push does not undo a newer one.
//!
//! A node may be paused at any point of a push, for any time. Its client pushes to another node meanwhile, and moves
//! the tag. So a push first reads the versions of its tags, and the store moves a tag only if it has no newer version.
//! If it has one, both pushes were in progress at the same time: this push counts as the earlier one, and succeeds as
//! if the newer one had moved the tag right after it.

use std::sync::Arc;

use roadstead_metadata_client::Unavailable;
use roadstead_oci::{Digest, Name, Tag};
use roadstead_storage_driver::{Existing, FileVersion, StoreError, layout};
use tokio::task::JoinHandle;

use super::Tags;
use super::writer::{TagEditor, currents};
use crate::abandoned_requests::refuse_abandoned;
use crate::backend::gc_guard::GcGuard;
use crate::changes::{Cause, Origin};
use crate::error::RegistryError;

/// The tags of one push, with their versions at its beginning.
#[derive(Debug, Default)]
pub struct TagMoves {
    /// The task that reads the versions. It runs beside the rest of the push, since a bucket needs a request for it.
    versions: Option<JoinHandle<Result<Vec<FileVersion>, StoreError>>>,
    seen: Vec<FileVersion>,
    /// The digests that the tags had, or nothing until they are read.
    pub(crate) old: Vec<Option<Digest>>,
    /// The store has the image, and a tag is written only if there is none of its name.
    pub(crate) is_retagging: bool,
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

    pub(crate) fn are_new(&self) -> bool {
        !self.seen.is_empty() && !self.seen.iter().any(FileVersion::exists)
    }

    /// Whether an immutable tag that has another image refuses the push.
    pub(crate) fn respects_immutable(&self, cause: Cause) -> bool {
        cause != Cause::Mirror && (cause != Cause::Replica || self.are_new())
    }
}

impl Tags {
    /// Reads the versions of the tags, which a single registry does not need. Call it before the push is admitted.
    pub fn begin_moves(&self, name: &Name, tags: &[Tag]) -> TagMoves {
        let is_needed = !tags.is_empty() && !self.backend.lease.is_unlimited();
        let versions = is_needed.then(|| {
            let links = currents(name, tags);
            let store = Arc::clone(&self.backend.store);
            let reading = async move { store.versions(&links).await };
            tokio::spawn(roadstead_storage_driver::budget::inherit(reading))
        });
        TagMoves {
            versions,
            ..TagMoves::default()
        }
    }

    /// Reads the digests that a push replaces, once. An unreadable link fails the push only if its image must be kept
    /// for an undo; otherwise the push repairs it.
    pub(crate) async fn read_old(
        &self,
        moves: &mut TagMoves,
        name: &Name,
        tags: &[Tag],
    ) -> Result<(), StoreError> {
        if !moves.old.is_empty() || tags.is_empty() {
            return Ok(());
        }
        let (store, links) = (&self.backend.store, currents(name, tags));
        let contents = store.get_each(&links, layout::LINK_LIMIT).await;
        for content in contents.unwrap_or_else(|error| vec![Err(error)]) {
            moves.old.push(match content {
                Err(StoreError::NotFound(_) | StoreError::TooLarge { .. }) => None,
                Err(error) if self.undo_period(name).is_some() => return Err(error),
                content => content.ok().and_then(|it| layout::link_target(&it)),
            });
        }
        Ok(())
    }

    /// Points tags to a manifest. May be repeated: a tag that already points there stays.
    pub(crate) async fn move_to(
        &self,
        editor: &mut TagEditor<'_>,
        guard: &GcGuard,
        origin: &Origin,
        moves: &mut TagMoves,
        (name, digest, tags): (&Name, &Digest, &[Tag]),
    ) -> Result<(), RegistryError> {
        if let Some(versions) = moves.versions.take() {
            moves.seen = versions.await.map_err(Unavailable::because)??;
            // Checks the client after the versions were read: the store detects what it pushes elsewhere from then on.
            refuse_abandoned(&self.backend, origin.client).await?;
        }
        editor.are_new = moves.are_new();
        let (mut created, mut replaced, mut moved) = (Vec::new(), Vec::new(), Vec::new());
        for (at, tag) in tags.iter().cloned().enumerate() {
            let is_fixed = moves.respects_immutable(origin.cause) && self.is_immutable(name, &tag);
            if is_fixed || moves.is_retagging {
                created.push(tag);
            } else {
                moved.push((tag.clone(), moves.old.get(at).cloned().flatten()));
                let seen = moves.seen.get(at).cloned();
                replaced.push((tag, seen.map_or(Existing::Replace, Existing::KeepNewer)));
            }
        }
        Box::pin(self.keep_moves_undoable((name, digest), moved)).await?;
        // Creates immutable and restored tags first, so that no tag moves if one of them has another image.
        let creation = self.create(editor, guard, (name, digest, &created));
        let creation = creation.await;
        if let Err(RegistryError::TagImmutable { tag, .. }) = &creation {
            editor.changes.retain(|it| it.tag().as_ref() != Some(tag));
        }
        creation?;
        editor.write(guard, digest, replaced, tags).await
    }
}
