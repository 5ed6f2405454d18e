//! Tags that retention removed. Their images stay until the tags can no longer be restored, and may go afterwards, also
//! where a collection keeps other untagged manifests.
//!
//! ```text
//! /roadstead/retention/removed/<id>
//!   roadstead removed tags 1
//!   <repository> <tag> <digest> <pushed> <removed> <until> <released>
//! ```
//! Times are milliseconds since 1970, by the clock of the store. `<released>` has digests, separated by commas, or `-`.
//!
//! A tag is listed before it is removed, and a mark reads the lists after the tags: so it finds the image in one of them.

use std::time::SystemTime;

use roadstead_machine::Timestamp;
use roadstead_oci::{Digest, Name, Tag};
use roadstead_storage_driver::layout::own;
use roadstead_storage_driver::{Driver, FileVersion, Put, StoreError, StorePath};

use crate::refusal::{CollectError, CollectRefusal};

const HEADER: &str = "roadstead removed tags 1\n";

/// Bytes after which another list begins, and the limit of a list: one line has all manifests of an index.
const LIST_SIZE: usize = 1 << 20;
const LIST_LIMIT: usize = 64 << 20;

/// A tag that retention removed, or is about to remove.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RemovedTag {
    pub repository: Name,
    pub tag: Tag,
    pub digest: Digest,
    pub pushed: Timestamp,
    pub removed: Timestamp,
    /// Until then, the tag can be restored, and its image stays.
    pub until: Timestamp,
    /// The manifests that may go afterwards: that of the tag, those in it, and their referrers. Empty if the image had other tags.
    pub released: Vec<Digest>,
}

impl RemovedTag {
    /// The name under which a manifest without a tag is listed, and restored.
    pub fn name_of_untagged(digest: &Digest) -> Option<Tag> {
        format!("untagged-{}", digest.hex().get(..12)?).parse().ok()
    }

    fn encode(&self) -> String {
        let released: Vec<String> = self.released.iter().map(ToString::to_string).collect();
        let released = match released.as_slice() {
            [] => "-".to_owned(),
            digests => digests.join(","),
        };
        let Self {
            repository,
            tag,
            digest,
            pushed: Timestamp(pushed),
            removed: Timestamp(removed),
            until: Timestamp(until),
            ..
        } = self;
        format!("{repository} {tag} {digest} {pushed} {removed} {until} {released}\n")
    }

    fn decode(line: &str) -> Option<Self> {
        let mut fields = line.split(' ');
        let mut next = || fields.next();
        let time = |text: Option<&str>| text?.parse().ok().map(Timestamp);
        let read = Self {
            repository: next()?.parse().ok()?,
            tag: next()?.parse().ok()?,
            digest: next()?.parse().ok()?,
            pushed: time(next())?,
            removed: time(next())?,
            until: time(next())?,
            released: match next()? {
                "-" => Vec::new(),
                digests => {
                    let digests = digests.split(',').map(str::parse::<Digest>);
                    digests.collect::<Result<Vec<_>, _>>().ok()?
                }
            },
        };
        next().is_none().then_some(read)
    }
}

/// A file with removed tags. It never gains a tag.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RemovedTagList {
    path: StorePath,
    pub tags: Vec<RemovedTag>,
}

impl RemovedTagList {
    /// The paths of all lists.
    pub async fn paths(store: &dyn Driver) -> Result<Vec<StorePath>, StoreError> {
        files_in(store, &own::REMOVED_TAGS).await
    }

    /// `None` if another node has removed it.
    pub async fn read(store: &dyn Driver, path: StorePath) -> Result<Option<Self>, CollectError> {
        let damaged = || CollectRefusal::DamagedList.at(&path);
        let content = match store.get_optional(&path, LIST_LIMIT).await {
            Err(StoreError::TooLarge { .. }) => return Err(damaged()),
            content => content?,
        };
        let Some(content) = content else {
            return Ok(None);
        };
        let lines = std::str::from_utf8(&content).ok();
        let lines = lines.and_then(|text| text.strip_prefix(HEADER));
        let tags = lines.ok_or_else(damaged)?.lines().map(RemovedTag::decode);
        let tags = tags.collect::<Option<_>>().ok_or_else(damaged)?;
        Ok(Some(Self { path, tags }))
    }

    /// Replaces the file by these tags; without any, removes it.
    pub async fn save(&self, store: &dyn Driver) -> Result<(), StoreError> {
        if self.tags.is_empty() {
            return store.remove_if_exists(&self.path).await;
        }
        let mut content = HEADER.to_owned();
        content.extend(self.tags.iter().map(RemovedTag::encode));
        store.put_one(&self.path, content.into()).await
    }
}

/// Lists tags durably, before they are removed.
pub async fn record_removed_tags(
    store: &dyn Driver,
    tags: &[RemovedTag],
) -> Result<(), StoreError> {
    let (mut tags, mut puts) = (tags.iter().peekable(), Vec::new());
    while tags.peek().is_some() {
        let mut list = HEADER.to_owned();
        while let Some(tag) = tags.next_if(|_| list.len() <= LIST_SIZE) {
            list.push_str(&tag.encode());
        }
        let (path, content) = (new_file_in(&own::REMOVED_TAGS)?, list.into());
        puts.push(Put { path, content });
    }
    if puts.is_empty() {
        return Ok(());
    }
    store.put(puts).await
}

/// All tags that retention removed, as far as they are still listed.
pub async fn removed_tags(store: &dyn Driver) -> Result<Vec<RemovedTagList>, CollectError> {
    let mut lists = Vec::new();
    for path in RemovedTagList::paths(store).await? {
        lists.extend(RemovedTagList::read(store, path).await?);
    }
    Ok(lists)
}

/// A name that no path can hold is an error: its file may keep images.
pub(crate) async fn files_in(
    store: &dyn Driver,
    directory: &StorePath,
) -> Result<Vec<StorePath>, StoreError> {
    let entries = store.list_or_empty(directory).await?;
    let paths = entries.iter().map(|entry| directory.join(&entry.name));
    Ok(paths.collect::<Result<_, _>>()?)
}

/// A name that no other writer chooses.
pub(crate) fn new_file_in(directory: &StorePath) -> Result<StorePath, StoreError> {
    Ok(directory.join(&uuid::Uuid::new_v4().simple().to_string())?)
}

/// The present time, by the clock of the store.
pub async fn store_time(store: &dyn Driver) -> Result<SystemTime, StoreError> {
    let seen = store.versions(&[own::REMOVED_TAGS.join("time")?]).await?;
    let no_time = || StoreError::other("reading the storage's clock".to_owned(), "no answer");
    seen.first().map(FileVersion::at).ok_or_else(no_time)
}
