//! Reading the store's directories for a collection. Serving skips entries that it cannot read; a collection would make
//! their loss final, so it refuses them.
//!
//! A repository is any directory with a repository's content. Its name may be invalid here, as `MyCompany.com/app`,
//! which other registries accepted: its images stay.

use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use roadstead_oci::Digest;
use roadstead_storage_driver::{
    DirectoryEntry, Driver, Optional as _, StoreError, StorePath, layout,
};

use crate::refusal::{CollectError, CollectRefusal};

/// The directory that `fsck` makes at the root of a file system. No repository has this name.
const LOST_AND_FOUND: &str = "lost+found";

/// Directories listed at a time.
const CONCURRENT_LISTINGS: usize = 16;

/// The directories of all repositories, sorted.
pub async fn repositories(store: &dyn Driver) -> Result<Vec<StorePath>, CollectError> {
    parents_of(store, [layout::repositories()], CONTENT).await
}

/// The directories of the repositories at or below `roots` that have one of these directories, sorted.
pub async fn parents_of(
    store: &dyn Driver,
    roots: impl IntoIterator<Item = StorePath>,
    wanted: &[&str],
) -> Result<Vec<StorePath>, CollectError> {
    let (mut found, mut pending) = (Vec::new(), Vec::from_iter(roots));
    while !pending.is_empty() {
        let listings = std::mem::take(&mut pending).into_iter();
        let listings = listings.map(|directory| async move {
            let children = directories(store, &directory).await?;
            Ok::<_, CollectError>((directory, children))
        });
        let mut listings = stream::iter(listings).buffer_unordered(CONCURRENT_LISTINGS);
        while let Some((directory, children)) = listings.try_next().await? {
            if children.iter().any(|it| wanted.contains(&it.0.as_str())) {
                found.push(directory);
            }
            let nested = children
                .into_iter()
                .filter(|(name, _)| !name.starts_with('_'));
            pending.extend(nested.map(|(_, path)| path));
        }
    }
    found.sort_unstable();
    found.dedup();
    Ok(found)
}

/// The directories in `parent`, with their names. Empty when `parent` does not exist. Files are ignored.
pub async fn directories(
    store: &dyn Driver,
    parent: &StorePath,
) -> Result<Vec<(String, StorePath)>, CollectError> {
    let mut found = Vec::new();
    for DirectoryEntry { name, is_directory } in entries(store, parent).await? {
        if let Some(path) = directory(store, parent, &name, is_directory).await? {
            found.push((name, path));
        }
    }
    Ok(found)
}

/// The directories of a repository's tags, with or without their links.
pub async fn tag_directories(
    store: &dyn Driver,
    repository: &StorePath,
) -> Result<Vec<(String, StorePath)>, CollectError> {
    directories(store, &below(repository, TAGS)?).await
}

/// The path of an entry, if it is a directory.
pub async fn directory(
    store: &dyn Driver,
    parent: &StorePath,
    name: &str,
    is_directory: bool,
) -> Result<Option<StorePath>, CollectError> {
    match (parent.join(name), is_directory) {
        (Ok(path), true) => Ok(Some(path)),
        (Ok(path), false) => check_file(store, &path).await.map(|()| None),
        (Err(_), true) if name != LOST_AND_FOUND => {
            let path = format!("{parent}/{}", name.escape_debug());
            Err(CollectRefusal::UnknownName.at(&path))
        }
        (Err(_), _) => Ok(None),
    }
}

/// The digest that a link holds. `None` for a missing link: a registry deletes by removing it.
pub async fn read_link(
    store: &dyn Driver,
    link: &StorePath,
) -> Result<Option<Digest>, CollectError> {
    let target = match store.get(link, layout::LINK_LIMIT).await {
        Ok(content) => layout::link_target(&content),
        Err(StoreError::NotFound(_)) if is_absent(store, link).await? => return Ok(None),
        Err(StoreError::TooLarge { .. } | StoreError::NotFound(_)) => None,
        Err(error) => return Err(error.into()),
    };
    target
        .map(Some)
        .ok_or_else(|| CollectRefusal::TornLink.at(link))
}

/// Looks for a directory on the path `rest` below `directory` whose name has one wrong byte.
pub(crate) async fn misnamed(
    store: &dyn Driver,
    directory: &StorePath,
    rest: &str,
) -> Result<Option<StorePath>, CollectError> {
    let mut directory = directory.clone();
    for expected in rest.split('/') {
        let entries = store.list_or_empty(&directory).await?;
        if entries.iter().all(|entry| entry.name != expected) {
            let is_similar = |name: &&str| {
                let differing = name.bytes().zip(expected.bytes()).filter(|(a, b)| a != b);
                name.len() == expected.len() && differing.count() == 1
            };
            let similar = entries.iter().map(|it| it.name.as_str()).find(is_similar);
            return similar.map(|name| below(&directory, name)).transpose();
        }
        directory = below(&directory, expected)?;
    }
    Ok(None)
}

pub async fn directory_exists(
    store: &dyn Driver,
    directory: &StorePath,
) -> Result<bool, CollectError> {
    Ok(store.list(directory, None, 1).await.optional()?.is_some())
}

/// A path below a directory, made of digests, of names that this walk found, and of literals.
pub fn below(directory: &StorePath, rest: &str) -> Result<StorePath, CollectError> {
    let path = directory.join(rest);
    path.map_err(|_invalid| {
        CollectRefusal::UnknownName.at(&format!("{directory}/{}", rest.escape_debug()))
    })
}

/// All entries of a directory. Empty when it does not exist.
pub async fn entries(
    store: &dyn Driver,
    directory: &StorePath,
) -> Result<Vec<DirectoryEntry>, CollectError> {
    // Lists all at once: a file system would read the whole directory again for each page.
    match store.list(directory, None, usize::MAX).await.optional()? {
        Some(entries) => Ok(entries),
        None if is_absent(store, directory).await? => Ok(Vec::new()),
        None => Err(CollectRefusal::DanglingPath.at(directory)),
    }
}

/// Whether a path that was not found has no entry in its parent either. With one, it is a symbolic link without a
/// target, or a file in place of a directory, or a directory in place of a file. A directory above it that is listed
/// and has no content does not count: an object store may still list the directory of removed files.
async fn is_absent(store: &dyn Driver, missing: &StorePath) -> Result<bool, CollectError> {
    let mut path = missing.clone();
    while let Some(parent) = path.parent() {
        if let Some(entries) = store.list(&parent, None, usize::MAX).await.optional()? {
            let entry = entries.iter().find(|entry| entry.name == path.name());
            return Ok(entry.is_none_or(|entry| entry.is_directory && path != *missing));
        }
        path = parent;
    }
    Ok(true)
}

/// Refuses a symbolic link without a target: a directory may be mounted there tomorrow.
pub(crate) async fn check_file(store: &dyn Driver, path: &StorePath) -> Result<(), CollectError> {
    let stat = store.stat_optional(path).await?;
    stat.map(drop)
        .ok_or_else(|| CollectRefusal::DanglingPath.at(path))
}

/// Directories of a repository.
pub const LAYERS: &str = "_layers";
pub(crate) const CONTENT: &[&str] = &["_manifests", LAYERS];
pub const REVISIONS: &str = "_manifests/revisions";
pub const TAGS: &str = "_manifests/tags";

/// The name of a repository, also of one with an invalid name.
pub fn repository_name(repository: &StorePath) -> &str {
    let root = layout::repositories();
    let below = repository.as_str().strip_prefix(root.as_str());
    below.map_or(repository.as_str(), |name| name.trim_start_matches('/'))
}

/// The directory of a digest below `parent`: `<parent>/sha256/<hex>`.
pub fn digest_path(parent: &str, digest: &Digest) -> String {
    format!("{parent}/{}/{}", digest.algorithm(), digest.hex())
}

pub fn revision_link(repository: &StorePath, digest: &Digest) -> Result<StorePath, CollectError> {
    let directory = below(repository, &digest_path(REVISIONS, digest))?;
    Ok(layout::link_in(&directory))
}

/// Runs a few reads at a time, and yields their results in order. Each may hold the listing of a large repository.
pub fn side_by_side<'a, F: Future<Output: Send> + Send + 'a>(
    reads: impl Iterator<Item = F> + Send + 'a,
) -> BoxStream<'a, F::Output> {
    stream::iter(reads).buffered(8).boxed()
}

/// The files in a directory of records. An invalid name is an error, since its file may keep images.
pub(crate) async fn files_in(
    store: &dyn Driver,
    directory: &StorePath,
) -> Result<Vec<StorePath>, StoreError> {
    let entries = store.list_or_empty(directory).await?;
    let paths = entries.iter().map(|entry| directory.join(&entry.name));
    Ok(paths.collect::<Result<_, _>>()?)
}
