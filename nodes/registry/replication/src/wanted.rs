//! The digests that clients have read through, and the tags of listed peers, until their images are stored. No listing or feed
//! need show such a digest, and the next listing may come too late for such a tag.
//!
//! ```text
//! /roadstead/replication/wanted/<peer>/<SHA-256 of the content>      <repository at this site>@<digest>, or :<tag>
//! ```

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;
use roadstead_content::Backend;
use roadstead_oci::{Algorithm, Digest, Name, Tag};
use roadstead_storage_driver::layout::own::REPLICATION_WANTED;
use roadstead_storage_driver::{Driver, Put, StoreError, StorePath};
use roadstead_util::Supervisor;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::record::Key;

/// Bytes of a file: more than the longest name and digest.
const LIMIT: usize = 4096;

/// Files that are read at a time.
const AT_ONCE: usize = 16;

/// A pull works while the storage takes no writes: its client waits this long, and so many digests wait in memory.
const SAVED_WITHIN: Duration = Duration::from_secs(5);
const MOST_UNSAVED: usize = 10_000;
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// Saves wanted digests. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct WantedDigests {
    unsaved: Arc<Mutex<HashSet<StorePath>>>,
    /// Changes when this node has saved one.
    pub(crate) added: watch::Sender<()>,
    /// Changes when a client of this node waits for one.
    pub(crate) awaited: watch::Sender<()>,
}

impl WantedDigests {
    pub(crate) async fn add(&self, backend: &Backend, file: Put) {
        if let Ok(Ok(())) = timeout(SAVED_WITHIN, save(backend, &file)).await {
            self.added.send_replace(());
            return;
        }
        let image = String::from_utf8_lossy(file.content.trim_ascii());
        tracing::warn!(%image, "replication: could not queue the copy of an image that was read through; pull it again when the storage takes writes");
        let mut unsaved = self.unsaved.lock();
        if unsaved.len() < MOST_UNSAVED && unsaved.insert(file.path.clone()) {
            let (unsaved, backend) = (Arc::clone(&self.unsaved), backend.clone());
            let workers = backend
                .health()
                .problems
                .clone()
                .in_scope(Supervisor::default);
            workers.spawn("wanted images", async move {
                while save(&backend, &file).await.is_err() {
                    sleep(RETRY_PAUSE).await;
                }
                unsaved.lock().remove(&file.path);
            });
        }
    }
}

/// Many clients pull one image at a time, and some buckets limit the writes to one object.
async fn save(backend: &Backend, file: &Put) -> Result<(), StoreError> {
    let store = &*backend.store;
    if store.stat_optional(&file.path).await?.is_none() {
        store.put_one(&file.path, file.content.clone()).await?;
    }
    backend.journal.activity.announce(store).await;
    Ok(())
}

pub(crate) fn file(peer: &str, name: &Name, digest: &Digest) -> Result<Put, StoreError> {
    file_of(peer, name, &Key::Manifest(digest.clone()))
}

pub(crate) fn tag_file(peer: &str, name: &Name, tag: &Tag) -> Result<Put, StoreError> {
    file_of(peer, name, &Key::Tag(tag.clone()))
}

fn file_of(peer: &str, name: &Name, key: &Key) -> Result<Put, StoreError> {
    let content = format!("{}\n", key.in_repository(name));
    let hash = Digest::of(Algorithm::Sha256, content.as_bytes());
    Ok(Put {
        path: REPLICATION_WANTED.join(peer)?.join(hash.hex())?,
        content: content.into(),
    })
}

pub(crate) async fn paths(store: &dyn Driver, peer: &str) -> Result<Vec<StorePath>, StoreError> {
    store.list_paths(&REPLICATION_WANTED.join(peer)?).await
}

/// The digests and tags in these files, by repository. Files that are gone or damaged are left out.
pub(crate) async fn read(
    store: &dyn Driver,
    paths: Vec<StorePath>,
) -> Result<BTreeMap<Name, Vec<(StorePath, Key)>>, StoreError> {
    let files = stream::iter(paths).map(|path| async move {
        let content = store.get_lenient(&path, LIMIT).await?;
        Ok::<_, StoreError>((path, content.unwrap_or_default()))
    });
    let (mut files, mut all) = (files.buffered(AT_ONCE), BTreeMap::<_, Vec<_>>::new());
    while let Some((path, content)) = files.try_next().await? {
        if let Some((name, key)) = String::from_utf8_lossy(&content)
            .trim()
            .split_once(['@', ':'])
            && let (Ok(name), Ok(key)) = (name.parse(), key.parse())
        {
            all.entry(name).or_default().push((path, key));
        }
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_has_a_frozen_format() {
        let digest = Digest::of(Algorithm::Sha256, b"");
        let Put { path, content } = file("old", &"team/app".parse().unwrap(), &digest).unwrap();
        let golden = include_str!("../tests/golden/replication-wanted-1.txt");
        assert_eq!(
            format!("{path}\n{}", String::from_utf8_lossy(&content)),
            golden
        );
    }

    #[test]
    fn the_file_of_a_tag_has_a_frozen_format() {
        let (name, tag) = ("team/app".parse().unwrap(), "latest".parse().unwrap());
        let Put { path, content } = tag_file("old", &name, &tag).unwrap();
        let golden = include_str!("../tests/golden/replication-wanted-tag-1.txt");
        assert_eq!(
            format!("{path}\n{}", String::from_utf8_lossy(&content)),
            golden
        );
    }
}
