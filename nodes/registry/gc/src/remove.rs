//! Removes objects from the store.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use roadstead_journal::Journal;
use roadstead_machine::GcObject;
use roadstead_oci::{Digest, Name};
use roadstead_repository::walk::{
    self, below, digest_path, repository_name, revision_link, side_by_side,
};
use roadstead_repository::{CollectError, read_index, read_revisions};
use roadstead_storage_driver::{Driver, RemovalOutcome, StillAllowed, StorePath, layout};

/// Tags read at a time.
const CONCURRENT_READS: usize = 16;

/// Orphaned entries that are checked and removed together.
const ORPHANS_TOGETHER: usize = 256;

/// Removes these objects. Before each step, the store calls `still` to check that the caller may continue. Returns the objects
/// that remain. After an error, any of them may remain.
///
/// Remove links before the blobs that they lead to, so that an interrupted removal leaves no link without its blob. `entries` may
/// have been read for more objects than these: reading them lists all tags of a repository.
pub async fn remove_objects(
    store: &dyn Driver,
    objects: &[GcObject],
    entries: &mut TagIndexEntries,
    still: StillAllowed<'_>,
) -> Result<Vec<GcObject>, CollectError> {
    // An entry that remains does no harm: it only records the tag's history.
    let entries_of_manifests = entries.take(objects.iter().filter_map(manifest));
    store.remove_fenced(&entries_of_manifests, still).await?;

    let directories: Vec<StorePath> = objects.iter().map(directory).collect();
    let removed = store.remove_fenced(&directories, still).await?;

    let remaining = objects
        .iter()
        .zip(removed)
        .filter(|(_, outcome)| *outcome == RemovalOutcome::NotEmpty)
        .map(|(object, _)| object.clone());
    Ok(remaining.collect())
}

/// Records the removed manifests for replication. Call it after removing the blobs: a full storage has no room before that.
pub(crate) async fn tell_replication(store: &dyn Driver, manifests: Vec<(Name, Digest)>) {
    if let Err(error) = Box::pin(Journal::note_collected(store, manifests)).await {
        tracing::warn!(%error, "could not note the removed manifests for replication, which may copy them again from a peer");
    }
}

/// The repository's directory and the digest of a manifest.
fn manifest(object: &GcObject) -> Option<(StorePath, Digest)> {
    match object {
        GcObject::Revision { repository, digest } => {
            Some((layout::repository(repository), digest.clone()))
        }
        GcObject::Layer { .. } | GcObject::Data { .. } => None,
    }
}

fn directory(object: &GcObject) -> StorePath {
    match object {
        GcObject::Revision { repository, digest } => layout::revision(repository, digest),
        GcObject::Layer { repository, digest } => layout::layer(repository, digest),
        GcObject::Data { digest } => layout::blob(digest),
    }
}

/// Digests of manifests, by the directories of their repositories.
pub(crate) type ManifestsByRepository = BTreeMap<StorePath, BTreeSet<Digest>>;

/// Entries of manifests in the indexes of tags (`tags/<tag>/index`), which list the manifests that a tag ever pointed
/// to. An entry goes with its manifest.
#[derive(Debug, Default)]
pub struct TagIndexEntries {
    by_manifest: BTreeMap<(StorePath, Digest), Vec<StorePath>>,
    /// Entries without a manifest: a client has deleted it, or a push was interrupted.
    orphaned: Vec<OrphanedEntry>,
}

#[derive(Debug)]
struct OrphanedEntry {
    path: StorePath,
    manifest_link: StorePath,
}

/// The manifests that one tag ever pointed to.
#[derive(Debug)]
struct TagIndex {
    /// The directory of the tag.
    tag: StorePath,
    listed: Vec<Digest>,
}

impl TagIndexEntries {
    /// Reads the entries of the manifests among these objects, and the orphaned ones of each repository that loses a link.
    pub async fn of_objects(
        store: &dyn Driver,
        objects: impl IntoIterator<Item = &GcObject>,
    ) -> Result<Self, CollectError> {
        let mut manifests = ManifestsByRepository::new();
        for object in objects {
            match object {
                GcObject::Revision { repository, digest } => {
                    manifests
                        .entry(layout::repository(repository))
                        .or_default()
                        .insert(digest.clone());
                }
                GcObject::Layer { repository, .. } => {
                    manifests.entry(layout::repository(repository)).or_default();
                }
                GcObject::Data { .. } => {}
            }
        }
        Self::read(store, &manifests).await
    }

    pub(crate) async fn read(
        store: &dyn Driver,
        manifests: &ManifestsByRepository,
    ) -> Result<Self, CollectError> {
        let mut reads = side_by_side(
            manifests
                .iter()
                .map(|(repository, digests)| Self::read_one(store, repository, digests)),
        );

        let mut all = Self::default();
        while let Some(found) = reads.try_next().await? {
            all.by_manifest.extend(found.by_manifest);
            all.orphaned.extend(found.orphaned);
        }
        Ok(all)
    }

    async fn read_one(
        store: &dyn Driver,
        repository: &StorePath,
        digests: &BTreeSet<Digest>,
    ) -> Result<Self, CollectError> {
        let indexes = match read_indexes(store, repository).await {
            // One damaged directory among the tags must not keep the garbage of all repositories.
            Err(CollectError::Refused { .. }) if digests.is_empty() => return Ok(Self::default()),
            read => read?,
        };

        let mut found = Self {
            orphaned: orphaned(store, repository, &indexes).await?,
            ..Self::default()
        };

        for TagIndex { tag, listed } in &indexes {
            for digest in listed.iter().filter(|digest| digests.contains(digest)) {
                let manifest = (repository.clone(), digest.clone());
                found
                    .by_manifest
                    .entry(manifest)
                    .or_default()
                    .push(index_entry(tag, digest)?);
            }
        }
        Ok(found)
    }

    /// The entries of these manifests.
    fn take(&mut self, manifests: impl Iterator<Item = (StorePath, Digest)>) -> Vec<StorePath> {
        manifests
            .filter_map(|manifest| self.by_manifest.remove(&manifest))
            .flatten()
            .collect()
    }

    /// Removes the entries whose manifests are still missing: a client may have pushed one since the listing. A push after
    /// this second check is not fenced. It loses its entry, but neither its tag nor its image.
    pub(crate) async fn remove_orphaned(
        &mut self,
        store: &dyn Driver,
        still: StillAllowed<'_>,
    ) -> Result<(), CollectError> {
        for entries in std::mem::take(&mut self.orphaned).chunks(ORPHANS_TOGETHER) {
            let links: Vec<_> = entries
                .iter()
                .map(|entry| entry.manifest_link.clone())
                .collect();
            let found = store.which_exist(&links).await?;

            let orphaned = entries.iter().zip(found).filter(|(_, exists)| !exists);
            let paths: Vec<_> = orphaned.map(|(entry, _)| entry.path.clone()).collect();
            store.remove_fenced(&paths, still).await?;
        }
        Ok(())
    }

    /// All entries, without a second check of the orphaned ones. Only for a storage to which no client pushes.
    pub(crate) fn into_all(self) -> Vec<StorePath> {
        let mut all: Vec<StorePath> = self.by_manifest.into_values().flatten().collect();
        all.extend(self.orphaned.into_iter().map(|entry| entry.path));
        all
    }
}

/// The indexes of all tags of a repository.
async fn read_indexes(
    store: &dyn Driver,
    repository: &StorePath,
) -> Result<Vec<TagIndex>, CollectError> {
    let tags = below(repository, walk::TAGS)?;
    let Some(files) = store.list_tree(&tags).await? else {
        let directories = walk::tag_directories(store, repository).await?;
        let read = |(_, tag)| async move {
            read_index(store, &tag)
                .await
                .map(|listed| TagIndex { tag, listed })
        };
        let reads: Vec<_> = directories.into_iter().map(read).collect();
        return stream::iter(reads)
            .buffered(CONCURRENT_READS)
            .try_collect()
            .await;
    };

    let files = files.iter().filter_map(|path| path.split_once('/'));
    let mut indexes = BTreeMap::<&str, Vec<Digest>>::new();
    for (tag, file) in files {
        if let [layout::INDEXES, algorithm, hex, "link"] = file.split('/').collect::<Vec<_>>()[..]
            && let Ok(digest) = format!("{algorithm}:{hex}").parse()
        {
            indexes.entry(tag).or_default().push(digest);
        }
    }

    indexes
        .into_iter()
        .map(|(name, listed)| {
            let tag = below(&tags, name)?;
            Ok(TagIndex { tag, listed })
        })
        .collect()
}

fn index_entry(tag: &StorePath, digest: &Digest) -> Result<StorePath, CollectError> {
    below(tag, &digest_path(layout::INDEXES, digest))
}

/// The entries whose manifests are missing.
async fn orphaned(
    store: &dyn Driver,
    repository: &StorePath,
    indexes: &[TagIndex],
) -> Result<Vec<OrphanedEntry>, CollectError> {
    let Ok(name) = repository_name(repository).parse::<Name>() else {
        return Ok(Vec::new());
    };
    if indexes.is_empty() {
        return Ok(Vec::new());
    }

    // A push writes the manifest's link before the entry. Reading in the opposite order keeps a new entry from looking orphaned.
    let revisions = read_revisions(store, &name).await?;
    let present: BTreeSet<Digest> = revisions
        .into_iter()
        .map(|(digest, _pushed)| digest)
        .collect();

    let mut entries = Vec::new();
    for TagIndex { tag, listed } in indexes {
        let missing: Vec<_> = listed
            .iter()
            .filter(|digest| !present.contains(digest))
            .collect();
        if missing.is_empty() || is_damaged(store, tag, &present).await? {
            continue;
        }

        for digest in missing {
            entries.push(OrphanedEntry {
                path: index_entry(tag, digest)?,
                manifest_link: revision_link(repository, digest)?,
            });
        }
    }
    Ok(entries)
}

/// Whether the tag exists, but leads to none of these manifests. Its index is then the evidence for a repair.
async fn is_damaged(
    store: &dyn Driver,
    tag: &StorePath,
    manifests: &BTreeSet<Digest>,
) -> Result<bool, CollectError> {
    match walk::read_link(store, &below(tag, layout::CURRENT_LINK)?).await {
        Ok(target) => Ok(target.is_some_and(|digest| !manifests.contains(&digest))),
        Err(CollectError::Refused { .. }) => Ok(true),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use roadstead_oci::{Algorithm, Name};
    use roadstead_storage_driver::{FileStore as _, MemoryDriver, Put};

    use super::*;

    fn digest(of: &str) -> Digest {
        Digest::of(Algorithm::Sha256, of.as_bytes())
    }

    #[tokio::test]
    async fn index_entries_go_with_their_manifest_and_orphaned_ones_go_at_once() {
        let (store, name) = (MemoryDriver::new(), "a/b".parse::<Name>().unwrap());
        let index = |tag: &str, of| layout::tag_index(&name, &tag.parse().unwrap(), &digest(of));
        let paths = [
            layout::revision_link(&name, &digest("kept")),
            layout::revision_link(&name, &digest("goes")),
            layout::tag_current(&name, &"moved".parse().unwrap()),
            index("moved", "kept"),
            index("moved", "goes"),
            // The manifest was deleted, the tag exists.
            index("moved", "gone"),
            // A push in progress, or an interrupted one: the entry goes with the manifest.
            index("begun", "kept"),
            index("late", "gone"),
            index("torn", "gone"),
            index("dangling", "gone"),
        ];
        let put = |path: StorePath| Put {
            path,
            content: digest("kept").to_string().into(),
        };
        store
            .put(paths.into_iter().map(put).collect())
            .await
            .unwrap();
        for (tag, content) in [
            ("torn", String::new()),
            ("dangling", digest("gone").to_string()),
        ] {
            let path = layout::tag_current(&name, &tag.parse().unwrap());
            let content = content.into();
            store.put(vec![Put { path, content }]).await.unwrap();
        }

        let removed = [(layout::repository(&name), [digest("goes")].into())].into();
        let found = TagIndexEntries::read(&store, &removed).await.unwrap();
        let entry = |tag, of| index(tag, of).parent().unwrap();
        assert_eq!(
            found.into_all(),
            [
                entry("moved", "goes"),
                entry("late", "gone"),
                entry("moved", "gone")
            ]
        );
    }
}
