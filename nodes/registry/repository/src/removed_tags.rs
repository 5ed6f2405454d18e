//! Undo lists: removed tags, whose images stay until they can no longer be restored.
//!
//! ```text
//! /roadstead/retention/removed/[undo-|forget-]<time>-<id>
//!   roadstead removed tags 1
//!   <repository> <tag> <digest> <pushed> <removed> <until> <released>
//! ```
//! Times are milliseconds since 1970, by the clock of the store. `<released>` has digests, separated by commas, or `-`.
//! In a list `undo-`, `<pushed>` after `<removed>` marks the image that a push was about to give the tag.
//!
//! A tag is listed before it is removed, and a collection reads the lists after the tags: so it finds the image in one.

use std::collections::HashMap;
use std::time::{Duration, SystemTime};

use futures::TryStreamExt as _;
use roadstead_machine::Timestamp;
use roadstead_oci::{Digest, Name, Tag};
use roadstead_storage_driver::layout::own;
use roadstead_storage_driver::{Driver, FileVersion, Put, StoreError, StorePath};

use crate::hold_period::{HoldPeriod, HoldPeriods};
use crate::pull_times::has_had_retention;
use crate::refusal::{CollectError, CollectRefusal};
use crate::walk::{files_in, side_by_side};

const HEADER: &str = "roadstead removed tags 1\n";

/// Bytes after which another list begins, and the limit of a list: one line has all manifests of an index.
const LIST_SIZE: usize = 1 << 20;
const LIST_LIMIT: usize = 64 << 20;

/// The kind of an undo list. It is part of the file's name, not its content, so that earlier releases read all lists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ListKind {
    /// Removals of retention and replication. Afterwards their images may go, also where other untagged ones stay.
    Retention,
    /// Pushes, overwrites and deletions of clients. They keep the bytes of deleted manifests, too.
    Undo,
    /// Images whose undo `history forget` ended, unless pushed later. `pushed` is the command's time, in journal time.
    Forgotten,
}

/// A tag that was removed or moved, or is about to be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RemovedTag {
    pub repository: Name,
    pub tag: Tag,
    pub digest: Digest,
    pub pushed: Timestamp,
    pub removed: Timestamp,
    /// Until then, the tag can be restored, and its image stays.
    pub until: Timestamp,
    /// The manifests that may go afterwards: the tag's, those in it, and their referrers. Empty if the image had other tags.
    pub released: Vec<Digest>,
}

impl RemovedTag {
    /// An entry whose undo ends now, and that releases no manifest. The caller adjusts both.
    pub fn new(name: &Name, tag: Option<Tag>, digest: &Digest, now: Timestamp) -> Option<Self> {
        Some(Self {
            repository: name.clone(),
            tag: tag.or_else(|| Self::name_of_untagged(digest))?,
            digest: digest.clone(),
            pushed: now,
            removed: now,
            until: now,
            released: Vec::new(),
        })
    }

    /// Turns the entry into one for the image that a push is about to give the tag.
    #[must_use]
    pub fn into_push(mut self) -> Self {
        self.pushed = self.removed.plus(Duration::from_millis(1));
        self
    }

    /// Whether this entry of an [`Undo`](ListKind::Undo) list names a pushed image, which a concurrent push may overwrite.
    pub fn is_push(&self) -> bool {
        self.pushed > self.removed
    }

    /// Whether this entry of a [`Retention`](ListKind::Retention) list is a peer's deletion of a manifest. It releases
    /// nothing, since the link is gone at once.
    pub fn is_deletion(&self) -> bool {
        self.released.is_empty() && Self::name_of_untagged(&self.digest).as_ref() == Some(&self.tag)
    }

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

/// An undo list: a file with removed tags. It gains entries only when the lists of clients' changes are merged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RemovedTagList {
    path: StorePath,
    pub kind: ListKind,
    pub tags: Vec<RemovedTag>,
    /// The present settings give an entry a longer undo than the file says.
    pub is_extended: bool,
}

impl RemovedTagList {
    /// The paths of all lists.
    pub async fn paths(store: &dyn Driver) -> Result<Vec<StorePath>, StoreError> {
        files_in(store, &own::REMOVED_TAGS).await
    }

    /// Reads a list. `None` if another node has removed it.
    pub async fn read(
        store: &dyn Driver,
        path: StorePath,
        periods: HoldPeriods,
    ) -> Result<Option<Self>, CollectError> {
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
        let mut tags: Vec<RemovedTag> = tags.collect::<Option<_>>().ok_or_else(damaged)?;
        let kind = ListKind::of(&path);
        let period = if kind == ListKind::Undo {
            periods.history
        } else {
            periods.undo
        };
        let mut is_extended = false;
        for tag in &mut tags {
            let until = period.end(tag.removed, tag.until);
            // 0 marks an entry that another one has ended.
            is_extended |= until > tag.until && tag.until != Timestamp(0);
            tag.until = until;
        }
        Ok(Some(Self {
            path,
            kind,
            tags,
            is_extended,
        }))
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

impl ListKind {
    fn prefix(self) -> &'static str {
        match self {
            Self::Retention => "",
            Self::Undo => "undo-",
            Self::Forgotten => "forget-",
        }
    }

    pub fn of(path: &StorePath) -> Self {
        let mut kinds = [Self::Undo, Self::Forgotten].into_iter();
        let kind = kinds.find(|it| path.name().starts_with(it.prefix()));
        kind.unwrap_or(Self::Retention)
    }

    /// Lists tags durably, before they are removed.
    pub async fn record(self, store: &dyn Driver, tags: &[RemovedTag]) -> Result<(), StoreError> {
        let (mut tags, mut puts) = (tags.iter().peekable(), Vec::new());
        while let Some(time) = tags.peek().map(|it| it.removed.0) {
            let name = format!(
                "{}{time:016}-{}",
                self.prefix(),
                uuid::Uuid::new_v4().simple()
            );
            let mut list = HEADER.to_owned();
            while let Some(tag) = tags.next_if(|_| list.len() <= LIST_SIZE) {
                list.push_str(&tag.encode());
            }
            let (path, content) = (own::REMOVED_TAGS.join(&name)?, list.into());
            puts.push(Put { path, content });
        }
        if puts.is_empty() {
            return Ok(());
        }
        store.put(puts).await
    }
}

/// Reads all lists in the order of their names, and adjusts the end of each undo to the present settings.
pub async fn removed_tags(
    store: &dyn Driver,
    mut periods: HoldPeriods,
) -> Result<Vec<RemovedTagList>, CollectError> {
    let (mut lists, mut before) = (Vec::new(), Vec::new());
    loop {
        let paths = RemovedTagList::paths(store).await?;
        if paths == before {
            break;
        }
        if paths
            .iter()
            .any(|path| ListKind::of(path) == ListKind::Retention)
        {
            periods.undo = Box::pin(period_of_removals(store, periods)).await?;
        }

        let reads = paths.clone().into_iter();
        let reads = side_by_side(reads.map(|it| RemovedTagList::read(store, it, periods)));
        let read: Vec<_> = reads.try_collect().await?;
        (lists, before) = (read.into_iter().flatten().collect(), paths);
        // A list that is gone may have been merged into another one after that was read.
        if lists.len() == before.len() {
            break;
        }
    }
    end_forgotten(&mut lists);
    end_pushes(&mut lists);
    Ok(lists)
}

/// Expires a push's entry once the loss of its image is listed. That entry decides, since `retention.undo` may be shorter.
fn end_pushes(lists: &mut [RemovedTagList]) {
    let key = |it: &RemovedTag| (it.repository.clone(), it.tag.clone(), it.digest.clone());
    let (mut pushes, mut losses) = (HashMap::<_, Vec<_>>::new(), Vec::new());
    for list in lists.iter_mut().filter(|it| it.kind != ListKind::Forgotten) {
        for tag in &mut list.tags {
            if list.kind == ListKind::Undo && tag.is_push() {
                pushes.entry(key(tag)).or_default().push(tag);
            } else {
                losses.push(&*tag);
            }
        }
    }
    for loss in losses {
        let pushes = pushes.get_mut(&key(loss)).into_iter().flatten();
        for push in pushes.filter(|it| it.removed <= loss.removed) {
            push.until = Timestamp(0);
        }
    }
}

fn end_forgotten(lists: &mut [RemovedTagList]) {
    let key = |it: &RemovedTag| (it.repository.clone(), it.digest.clone());
    let ended = lists.iter().filter(|it| it.kind == ListKind::Forgotten);
    let ended = ended.flat_map(|it| &it.tags);
    let ended: HashMap<_, _> = ended.map(|it| (key(it), it.removed)).collect();
    for tag in lists.iter_mut().flat_map(|it| &mut it.tags) {
        if ended.get(&key(tag)) >= Some(&tag.pushed.min(tag.removed)) {
            tag.until = Timestamp(0);
        }
    }
}

/// Without `retention`, a written `history.undo` also decides for the tags that replication has replaced. That is safe
/// only if the storage has never had that section: its entries are in the same lists, and may have a longer period.
async fn period_of_removals(
    store: &dyn Driver,
    periods: HoldPeriods,
) -> Result<HoldPeriod, StoreError> {
    if let (HoldPeriod::AtLeast(_), HoldPeriod::Written(_)) = (periods.undo, periods.history)
        && !has_had_retention(store).await?
    {
        return Ok(periods.history);
    }
    Ok(periods.undo)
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
