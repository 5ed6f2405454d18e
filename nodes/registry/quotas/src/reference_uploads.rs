//! The unfinished uploads of the CNCF registry, in `<repository>/_uploads/<id>`. Roadstead cannot continue them.

use std::time::SystemTime;

use futures::TryStreamExt as _;
use roadstead_repository::{CollectError, walk};
use roadstead_storage_driver::{Driver, Intercepted, ListedTree, StorePath, layout};
use roadstead_util::parse_time;

const UPLOADS: &str = "_uploads";

/// `startedat` holds a time in the format of RFC 3339.
const TIME_BYTES: usize = 64;

#[derive(Debug)]
pub struct ReferenceUpload {
    pub directory: StorePath,
    pub bytes: u64,
    /// `None` for a directory without the files of an upload.
    pub written: Option<SystemTime>,
}

pub async fn reference_uploads(store: &dyn Driver) -> Result<Vec<ReferenceUpload>, CollectError> {
    let listed = Intercepted::around(
        store,
        ListedTree::read_if_small(store, &layout::repositories()).await?,
    );
    let mut paths = Vec::new();
    for repository in walk::parents_of(&listed, [layout::repositories()], &[UPLOADS]).await? {
        paths.extend(walk::directories(store, &walk::below(&repository, UPLOADS)?).await?);
    }
    let reads = paths.into_iter().map(|(_, path)| read(store, path));
    walk::side_by_side(reads).try_collect().await
}

async fn read(store: &dyn Driver, directory: StorePath) -> Result<ReferenceUpload, CollectError> {
    let file = |name| walk::below(&directory, name);
    let data = store.stat_optional(&file("data")?).await?;
    let hashed = store.modified(&file("hashstates/sha256/0")?).await?;
    let created = store.modified(&file("startedat")?).await?;
    let started = store.get_lenient(&file("startedat")?, TIME_BYTES).await?;
    let started = started.and_then(|it| parse_time(String::from_utf8_lossy(&it).trim()));
    let last = data.and_then(|it| it.modified).max(hashed).max(created);
    // A copy of the storage renews the times of all files, but not the content of `startedat`.
    let before_copy = || started?.checked_add(last?.duration_since(created?).ok()?);
    Ok(ReferenceUpload {
        bytes: data.map_or(0, |it| it.size),
        written: before_copy().or(last).min(last),
        directory,
    })
}

/// The bytes of the unfinished uploads of both registries.
pub async fn unfinished_bytes(store: &dyn Driver) -> Result<u64, CollectError> {
    let bytes: u64 = reference_uploads(store)
        .await?
        .iter()
        .map(|it| it.bytes)
        .sum();
    Ok(bytes + store.staged_bytes().await?)
}
