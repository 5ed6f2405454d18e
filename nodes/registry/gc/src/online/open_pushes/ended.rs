//! Reads from the journal which pushes to a repository have ended.

use std::collections::{BTreeSet, HashMap};

use futures::FutureExt as _;
use roadstead_journal::Journal;
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Digest, Name, Reference, References};
use roadstead_repository::CollectError;
use roadstead_repository::manifests::READ_LIMIT;
use roadstead_storage_driver::{Driver, StoreError, layout};
use roadstead_util::{ITEMS_AT_ONCE, run_side_by_side};

#[derive(Debug, Default)]
pub(super) struct EndedPushes {
    /// For each digest, when the last push that needed it ended.
    ended: HashMap<Digest, Timestamp>,
    /// When each manifest without a tag was last pushed, unless an operator has forgotten it since.
    untagged: HashMap<Digest, Timestamp>,
    /// The last push of a manifest whose bytes are collected. It may have been the index of any earlier one.
    last_unknown: Timestamp,
}

impl EndedPushes {
    pub(super) async fn read(
        store: &dyn Driver,
        journal: &Journal,
        name: &Name,
        since: Timestamp,
    ) -> Result<Self, CollectError> {
        let mut pushed = Vec::new();
        let mut removed = Vec::new();
        let mut untagged = Vec::new();
        for entry in journal.read(name, None).await?.entries {
            match entry.reference {
                _ if entry.at < since => {}
                Reference::Digest(digest) if entry.new.is_some() => {
                    untagged.push((entry.at, digest));
                }
                Reference::Digest(digest) => removed.push((entry.at, digest)),
                Reference::Tag(_) => {
                    pushed.extend(entry.new.map(|digest| (entry.at, digest)));
                    removed.extend(entry.old.map(|digest| (entry.at, digest)));
                }
            }
        }

        let mut named = BTreeSet::from_iter(pushed.iter().map(|(_, digest)| digest));
        if !untagged.is_empty() {
            named.extend(untagged.iter().chain(&removed).map(|(_, digest)| digest));
        }
        let manifests = &StoredManifests::read_ahead(store, named).await?;

        let mut pushes = Self::with_parts(manifests, pushed).await?;
        if untagged.is_empty() {
            return Ok(pushes);
        }

        // A manifest without a tag waits for its index, unless the image that it refers to was removed afterwards.
        let removed = Self::with_parts(manifests, removed).await?.ended;
        for (at, digest) in untagged {
            let mut parts = pushes.references(manifests, &digest, at).await?;
            let is_subject_removed = parts
                .subjects
                .iter()
                .any(|subject| removed.get(subject) > Some(&at));
            if is_subject_removed {
                parts.manifests.push(digest);
            } else if pushes.ended.get(&digest) < Some(&at) {
                pushes.ended.remove(&digest);
                pushes.untagged.insert(digest, at);
            }

            for part in parts.blobs.into_iter().chain(parts.manifests) {
                let last = pushes.ended.entry(part).or_default();
                *last = at.max(*last);
            }
        }

        // `history forget` ends only the wait for an index. The push has not ended: it stays open while it makes progress.
        let notes = Box::pin(journal.notes(name)).await?;
        for note in notes.iter().filter(|note| note.kind.ends_undo()) {
            let last_push = pushes.untagged.get(&note.digest);
            if last_push.is_some_and(|at| *at < note.noted) {
                pushes.untagged.remove(&note.digest);
            }
        }
        Ok(pushes)
    }

    /// Whether a manifest has named this digest after that time.
    pub(super) fn has_ended(&self, digest: &Digest, used_at: Timestamp) -> bool {
        self.ended.get(digest) > Some(&used_at)
    }

    /// Whether this manifest was pushed by digest after `since`, and no index, tag or `history forget` has named it afterwards.
    pub(super) fn awaits_index(&self, digest: &Digest, since: Timestamp) -> bool {
        self.untagged.get(digest).is_some_and(|pushed| {
            *pushed > since.max(self.last_unknown) && self.ended.get(digest) < Some(pushed)
        })
    }

    /// These manifests and all below them, each with the latest time of a manifest above it.
    async fn with_parts(
        manifests: &StoredManifests<'_>,
        mut pending: Vec<(Timestamp, Digest)>,
    ) -> Result<Self, StoreError> {
        let mut pushes = Self::default();
        pending.sort_unstable();
        while let Some((at, digest)) = pending.pop() {
            if pushes.ended.contains_key(&digest) {
                continue;
            }

            let parts = pushes.references(manifests, &digest, at).await?;
            pending.extend(parts.manifests.into_iter().map(|manifest| (at, manifest)));
            for part in parts.blobs.into_iter().chain([digest]) {
                pushes.ended.entry(part).or_insert(at);
            }
        }
        Ok(pushes)
    }

    /// Reads the references of a manifest. If its bytes are gone, it has none, and its push counts for `last_unknown`.
    async fn references(
        &mut self,
        manifests: &StoredManifests<'_>,
        digest: &Digest,
        pushed: Timestamp,
    ) -> Result<References, StoreError> {
        let references = manifests.references(digest).await?;
        if references.is_none() {
            self.last_unknown = self.last_unknown.max(pushed);
        }
        Ok(references.unwrap_or_default())
    }
}

/// Reads manifests; those that the journal names, side by side.
struct StoredManifests<'a> {
    store: &'a dyn Driver,
    known: HashMap<Digest, Option<References>>,
}

impl<'a> StoredManifests<'a> {
    async fn read_ahead(
        store: &'a dyn Driver,
        digests: BTreeSet<&Digest>,
    ) -> Result<Self, StoreError> {
        let reads = digests.iter().map(|digest| read_references(store, digest));
        let read = run_side_by_side(ITEMS_AT_ONCE, reads).boxed().await?;
        let known = digests.into_iter().cloned().zip(read).collect();
        Ok(Self { store, known })
    }

    async fn references(&self, digest: &Digest) -> Result<Option<References>, StoreError> {
        match self.known.get(digest) {
            Some(known) => Ok(known.clone()),
            None => read_references(self.store, digest).await,
        }
    }
}

/// `None` if the bytes of the manifest are gone.
async fn read_references(
    store: &dyn Driver,
    digest: &Digest,
) -> Result<Option<References>, StoreError> {
    let path = layout::blob_data(digest);
    let bytes = store.get_lenient(&path, READ_LIMIT).await?;
    Ok(bytes.map(|bytes| References::of(&bytes)))
}
