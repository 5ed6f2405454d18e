//! Removes objects from the store.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use roadstead_content::{Journal, object_digest};
use roadstead_machine::GcObject;
use roadstead_oci::{Digest, Name};
use roadstead_repository::walk::{self, below, digest_path, revision_link, side_by_side};
use roadstead_repository::{CollectError, read_index};
use roadstead_storage_driver::{
    Driver, RemovalOutcome, StillAllowed, StoreError, StorePath, layout,
};

/// Tags whose entries are checked together, and tags read at a time.
const CHUNK: usize = 1000;
const CONCURRENT_READS: usize = 16;

/// Removes these objects. Before each step, the store asks `still` whether the caller may continue. Returns the objects
/// that remain. After an error, any of them may remain.
///
/// Links go before the blobs that they lead to: an interrupted removal leaves no link without its blob. `entries` may
/// have been read for more objects than these: reading them lists all tags of a repository.
pub async fn remove_objects(
    store: &dyn Driver,
    objects: &[GcObject],
    entries: &mut TagIndexEntries,
    still: StillAllowed<'_>,
) -> Result<Vec<GcObject>, CollectError> {
    let (blobs, links): (Vec<&GcObject>, Vec<&GcObject>) = objects
        .iter()
        .partition(|object| matches!(object, GcObject::Data { .. }));
    // An entry that remains does no harm: it only records the tag's history.
    let entries = entries.take(links.iter().filter_map(|object| manifest(object)));
    store.remove_fenced(&entries, still).await?;
    let mut remaining = remove(store, &links, still).await?;
    let linked: BTreeSet<Digest> = remaining
        .iter()
        .map(|object| object_digest(object).clone())
        .collect();
    let (linked, unlinked): (Vec<&GcObject>, Vec<&GcObject>) = blobs
        .into_iter()
        .partition(|object| linked.contains(object_digest(object)));
    remaining.extend(linked.into_iter().cloned());
    remaining.append(&mut remove(store, &unlinked, still).await?);
    let manifests = links.iter().filter_map(|object| match object {
        GcObject::Revision { repository, digest } if !remaining.contains(object) => {
            Some((repository.clone(), digest.clone()))
        }
        _ => None,
    });
    note_collected(store, manifests.collect()).await;
    let repositories = links.iter().filter_map(|object| match object {
        GcObject::Layer { repository, .. } => Some(layout::repository(repository)),
        GcObject::Revision { .. } | GcObject::Data { .. } => None,
    });
    let repositories: BTreeSet<StorePath> = repositories.collect();
    for repository in repositories {
        let _harmless_leftovers = prune_deleted(store, repository).await;
    }
    Ok(remaining)
}

/// Comes after the blobs, since the storage may have been full.
pub(crate) async fn note_collected(store: &dyn Driver, manifests: Vec<(Name, Digest)>) {
    if let Err(error) = Box::pin(Journal::note_collected(store, manifests)).await {
        tracing::warn!(%error, "could not note the removed manifests for replication, which may copy them again from a peer");
    }
}

/// Removes the empty directories of a repository without `_manifests`, and those above it. A bucket has none.
async fn prune_deleted(store: &dyn Driver, mut directory: StorePath) -> Result<(), StoreError> {
    const LEFTOVERS: [&str; 2] = ["_layers", "_uploads"];
    while store.name() == "filesystem" && directory != layout::repositories() {
        let entries = store.list(&directory, None, LEFTOVERS.len() + 1).await?;
        if !entries
            .iter()
            .all(|it| LEFTOVERS.contains(&it.name.as_str()))
        {
            break;
        }
        store.prune(&directory).await?;
        directory = directory.parent().unwrap_or_else(layout::repositories);
    }
    Ok(())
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

async fn remove(
    store: &dyn Driver,
    objects: &[&GcObject],
    still: StillAllowed<'_>,
) -> Result<Vec<GcObject>, CollectError> {
    let directories: Vec<StorePath> = objects.iter().map(|object| directory(object)).collect();
    let removed = store.remove_fenced(&directories, still).await?;
    let remaining = objects.iter().zip(removed);
    let remaining = remaining.filter(|(_, removed)| *removed == RemovalOutcome::NotEmpty);
    Ok(remaining.map(|(object, _)| (*object).clone()).collect())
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
    /// Entries without a tag and without a manifest, left by an interrupted or late push.
    orphaned: Vec<StorePath>,
}

impl TagIndexEntries {
    /// Reads the entries of the manifests among these objects.
    pub async fn of_objects(
        store: &dyn Driver,
        objects: impl IntoIterator<Item = &GcObject>,
    ) -> Result<Self, CollectError> {
        let mut manifests = ManifestsByRepository::new();
        for (repository, digest) in objects.into_iter().filter_map(manifest) {
            manifests.entry(repository).or_default().insert(digest);
        }
        Self::read(store, &manifests).await
    }

    pub(crate) async fn read(
        store: &dyn Driver,
        manifests: &ManifestsByRepository,
    ) -> Result<Self, CollectError> {
        let mut reads = side_by_side(manifests.iter().map(|it| Self::read_one(store, it.0, it.1)));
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
        let mut found = Self::default();
        for indexes in read_indexes(store, repository, digests)
            .await?
            .chunks(CHUNK)
        {
            let mut others = Vec::new();
            for (tag, listed) in indexes {
                let (removed, staying): (Vec<Digest>, Vec<Digest>) =
                    listed.iter().cloned().partition(|it| digests.contains(it));
                for digest in removed {
                    let entry = index_entry(tag, &digest)?;
                    let manifest = (repository.clone(), digest);
                    found.by_manifest.entry(manifest).or_default().push(entry);
                }
                if !staying.is_empty() {
                    others.push((tag.clone(), staying));
                }
            }
            let mut orphaned = orphaned(store, repository, others).await?;
            found.orphaned.append(&mut orphaned);
        }
        Ok(found)
    }

    /// The entries of these manifests, and, once, the orphaned ones.
    fn take(&mut self, manifests: impl Iterator<Item = (StorePath, Digest)>) -> Vec<StorePath> {
        let mut entries = std::mem::take(&mut self.orphaned);
        entries.extend(
            manifests
                .filter_map(|it| self.by_manifest.remove(&it))
                .flatten(),
        );
        entries
    }

    pub(crate) fn into_all(self) -> Vec<StorePath> {
        let mut all: Vec<StorePath> = self.by_manifest.into_values().flatten().collect();
        all.extend(self.orphaned);
        all
    }
}

/// The directories of a repository's tags with the manifests in their indexes. Those of a tag that is known to exist are
/// left out, unless they are `removed`.
async fn read_indexes(
    store: &dyn Driver,
    repository: &StorePath,
    removed: &BTreeSet<Digest>,
) -> Result<Vec<(StorePath, Vec<Digest>)>, CollectError> {
    let tags = below(repository, walk::TAGS)?;
    let Some(files) = store.list_tree(&tags).await? else {
        let directories = walk::tag_directories(store, repository).await?;
        let read = |(_, tag)| async move { read_index(store, &tag).await.map(|it| (tag, it)) };
        let reads: Vec<_> = directories.into_iter().map(read).collect();
        return stream::iter(reads)
            .buffered(CONCURRENT_READS)
            .try_collect()
            .await;
    };
    let files = files.iter().filter_map(|it| it.split_once('/'));
    let links = files.clone().filter(|it| it.1 == layout::CURRENT_LINK);
    let existing: BTreeSet<&str> = links.map(|it| it.0).collect();
    let mut indexes = BTreeMap::<&str, Vec<Digest>>::new();
    for (tag, file) in files {
        if let [layout::INDEXES, algorithm, hex, "link"] = file.split('/').collect::<Vec<_>>()[..]
            && let Ok(digest) = format!("{algorithm}:{hex}").parse()
            && (removed.contains(&digest) || !existing.contains(tag))
        {
            indexes.entry(tag).or_default().push(digest);
        }
    }
    let indexes = indexes.into_iter();
    indexes
        .map(|(tag, it)| Ok((below(&tags, tag)?, it)))
        .collect()
}

fn index_entry(tag: &StorePath, digest: &Digest) -> Result<StorePath, CollectError> {
    below(tag, &digest_path(layout::INDEXES, digest))
}

/// Of these entries, the ones whose tag and manifest are both missing. A push that is still to write them may lose
/// its entry, which only records the tag's history.
async fn orphaned(
    store: &dyn Driver,
    repository: &StorePath,
    indexes: Vec<(StorePath, Vec<Digest>)>,
) -> Result<Vec<StorePath>, CollectError> {
    let links = indexes.iter();
    let links: Result<Vec<_>, _> = links
        .map(|(tag, _)| below(tag, layout::CURRENT_LINK))
        .collect();
    let tags_exist = store.which_exist(&links?).await?;
    let (mut entries, mut revisions) = (Vec::new(), Vec::new());
    let untagged = indexes.iter().zip(tags_exist).filter(|(_, exists)| !exists);
    for ((tag, digests), _) in untagged {
        for digest in digests {
            entries.push(index_entry(tag, digest)?);
            revisions.push(revision_link(repository, digest)?);
        }
    }
    let manifests_exist = store.which_exist(&revisions).await?;
    let entries = entries.into_iter().zip(manifests_exist);
    Ok(entries
        .filter_map(|(entry, exists)| (!exists).then_some(entry))
        .collect())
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
        ];
        let put = |path: StorePath| Put {
            path,
            content: "x".into(),
        };
        store
            .put(paths.into_iter().map(put).collect())
            .await
            .unwrap();
        let removed = [(layout::repository(&name), [digest("goes")].into())].into();
        let found = TagIndexEntries::read(&store, &removed).await.unwrap();
        let entry = |tag, of| index(tag, of).parent().unwrap();
        assert_eq!(
            found.into_all(),
            [entry("moved", "goes"), entry("late", "gone")]
        );
    }
}
