//! All tags of a repository, with their images and the times of their pushes.
//!
//! The store lists names in byte order, so the newest tags are found by looking at all of them: 100,000 take a fraction
//! of a second in a directory, and minutes in a bucket. Long lists are therefore kept, and read again in the background.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_content::{Content, RegistryError, revisions};
use roadstead_oci::{Digest, Name};
use roadstead_replication::Records;
use roadstead_storage_driver::{Optional as _, ScanContent, layout};
use roadstead_tag_rules::subject_of;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout};

use super::own_images::OwnImages;
use super::tagged_images::{ListedTag, TaggedImages};

/// Lists up to this length are read again for each view, so that they show every push.
const SMALL: usize = 10_000;

/// A view waits for no longer list of a bucket. One request lists their names.
const SMALL_IN_BUCKET: usize = 900;

/// Longer lists are not sorted: each takes tens of megabytes while it is read.
const LONGEST: usize = 150_000;

/// Lists that are kept, and their tags in all.
const KEPT_LISTS: usize = 64;
const KEPT_TAGS: usize = 2 * LONGEST;

/// For more manifests than these, one listing costs less than a question for each.
const ASKED_SINGLY: usize = 64;

/// Lists that are read at a time for waiting visitors, and as many in the background.
const AT_ONCE: usize = 2;

/// A long list is used for this many times as long as reading it took.
const REUSE: u32 = 20;

/// Up to this age, a long list counts as current while it is read again.
const CURRENT_FOR: Duration = Duration::from_mins(1);

/// Time that a visitor waits for a list. Reading goes on afterwards, for the next visit.
const TIMEOUT: Duration = Duration::from_millis(1500);

/// The tags of a repository at one moment.
#[derive(Debug)]
pub(super) struct TagList {
    pub(super) tags: TaggedImages,
    /// Views do not wait until it is read again.
    pub(super) is_long: bool,
    /// There are too many tags to sort them, and `tags` is empty.
    pub(super) is_too_long: bool,
    pub(super) began: Instant,
    took: Duration,
    /// A visitor has deleted tags since.
    is_outdated: AtomicBool,
}

type Turn = tokio::sync::Mutex<()>;

type TagLists = Vec<(Name, Arc<TagList>)>;

/// Finds the newest tags. Cheap to clone.
#[derive(Clone, derive_more::Debug)]
#[debug("TagTimes")]
pub(super) struct TagTimes {
    content: Arc<Content>,
    records: Records,
    pub(super) own_images: Arc<OwnImages>,
    /// A view waits for the times of up to so many tags.
    pub(super) few: usize,
    /// Short lists are kept, too: the listing of a bucket confirms their links without a request for each.
    is_on_bucket: bool,
    /// The most recently read one last.
    kept: Arc<Mutex<TagLists>>,
    refreshing: Arc<Mutex<HashSet<Name>>>,
    /// The readings of one repository take turns: in a bucket, the second then needs no request for each tag.
    turns: Arc<Mutex<HashMap<Name, Weak<Turn>>>>,
    slots: Arc<Semaphore>,
}

impl TagList {
    pub(super) fn is_fresh(&self) -> bool {
        self.is_long_and_newer_than(self.took.saturating_mul(REUSE))
    }

    fn is_long_and_newer_than(&self, age: Duration) -> bool {
        (self.is_too_long || self.tags.count > SMALL)
            && self.began.elapsed() < self.took.saturating_add(age)
            && !self.is_outdated.load(Ordering::Relaxed)
    }
}

impl TagTimes {
    pub(super) fn new(content: &Arc<Content>, records: &Records) -> Self {
        let backend = &content.backend;
        Self {
            content: Arc::clone(content),
            records: records.clone(),
            own_images: Arc::new(OwnImages::new(content)),
            few: if backend.is_on_bucket() {
                SMALL_IN_BUCKET
            } else {
                SMALL
            },
            is_on_bucket: backend.is_on_bucket(),
            kept: Arc::default(),
            refreshing: Arc::default(),
            turns: Arc::default(),
            slots: Arc::new(Semaphore::new(AT_ONCE)),
        }
    }

    /// A list that is worth a short wait. `None` if the store takes longer.
    pub(super) async fn current(&self, name: &Name) -> Result<Option<Arc<TagList>>, RegistryError> {
        let is_current =
            |list: &Arc<TagList>| list.is_fresh() || list.is_long_and_newer_than(CURRENT_FOR);
        if let Some(recent) = self.kept(name).filter(is_current) {
            self.refresh(name);
            return Ok(Some(recent));
        }
        let (times, of) = (self.clone(), name.clone());
        // A task of its own goes on when the visitor leaves, or is answered without it.
        let reading = tokio::spawn(async move {
            let _slot = times.slots.acquire().await;
            times.read(of).await
        });
        match timeout(TIMEOUT, reading).await {
            Ok(Ok(list)) => list.map(Some),
            Ok(Err(_stopping)) => Err(RegistryError::Busy("the registry is stopping")),
            Err(_elapsed) => Ok(None),
        }
    }

    /// The last long list, of any age.
    pub(super) fn kept(&self, name: &Name) -> Option<Arc<TagList>> {
        self.last(name).filter(|list| list.is_long)
    }

    fn last(&self, name: &Name) -> Option<Arc<TagList>> {
        let kept = self.kept.lock();
        let found = kept.iter().find(|(other, _)| other == name);
        found.map(|(_, list)| Arc::clone(list))
    }

    /// Identifies the tags of the last reading, for a short list of a bucket.
    pub(super) fn fingerprint(&self, name: &Name) -> Option<u64> {
        let list = self.last(name).filter(|list| !list.is_long)?;
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        let hashes = list.tags.all().map(|tag| hasher.hash_one(tag));
        Some(hashes.fold(0, u64::wrapping_add))
    }

    /// Reads the list in the background, unless it is fresh. While too many are read, a later visit does that.
    pub(super) fn refresh(&self, name: &Name) {
        let is_fresh = self.kept(name).is_some_and(|list| list.is_fresh());
        let mut refreshing = self.refreshing.lock();
        if is_fresh || refreshing.len() >= AT_ONCE || !refreshing.insert(name.clone()) {
            return;
        }
        let (times, name) = (self.clone(), name.clone());
        tokio::spawn(async move {
            if let Err(error) = times.read(name.clone()).await {
                tracing::warn!(%error, %name, "the web UI could not read when the tags of a repository were pushed; the next visit tries again");
            }
            times.refreshing.lock().remove(&name);
        });
    }

    /// Has the list read again at the next visit.
    pub(super) fn outdate(&self, name: &Name) {
        if let Some(list) = self.kept(name) {
            list.is_outdated.store(true, Ordering::Relaxed);
        }
    }

    /// The push times of replicated tags. If they cannot be read, views show those of the last reading, or of the files.
    pub(super) async fn records(&self) -> &Records {
        if let Err(error) = self.records.refresh().await {
            tracing::warn!(%error, "the web UI could not read when replicated tags were pushed");
        }
        &self.records
    }

    /// All tags as they are now, in no order.
    pub(super) async fn scan(&self, name: &Name) -> Result<Vec<ListedTag>, RegistryError> {
        let last = self.last(name).filter(|_| self.is_on_bucket);
        let earlier = last.iter().flat_map(|list| list.tags.all());
        let earlier: HashMap<&str, &Digest> = earlier
            .map(|(_, tag, digest)| (tag.as_str(), digest))
            .collect();
        let guess = |tag: &str| Some(earlier.get(tag)?.to_string().into());
        let read = ScanContent::Unless(layout::LINK_LIMIT, &guess);
        let directory = layout::tags(name);
        let scanned = self
            .content
            .backend
            .store
            .scan(&directory, layout::CURRENT_LINK, read)
            .await?;
        let records = self.records().await;
        let tags = scanned.into_iter().filter_map(|entry| {
            let file = entry.file?;
            let digest = layout::link_target(&file.content?)?;
            let tag = entry.name.parse().ok()?;
            let pushed = records.push_time((name, &tag, &digest), file.modified);
            Some((pushed, tag, digest))
        });
        Ok(tags.collect())
    }

    /// Those of the manifests that the repository lacks.
    async fn absent(
        &self,
        name: &Name,
        mut manifests: Vec<Digest>,
    ) -> Result<Vec<Digest>, RegistryError> {
        if manifests.len() > ASKED_SINGLY {
            let all: HashMap<_, _> = revisions(&*self.content.backend.store, name)
                .await?
                .into_iter()
                .collect();
            manifests.retain(|it| !all.contains_key(it));
        } else if !manifests.is_empty() {
            let links = manifests.iter().map(|it| layout::revision_link(name, it));
            let links: Vec<_> = links.collect();
            let mut exist = self
                .content
                .backend
                .store
                .which_exist(&links)
                .await?
                .into_iter();
            manifests.retain(|_| exist.next() == Some(false));
        }
        Ok(manifests)
    }

    /// With `sorts_now`, no view has to wait for the other orders.
    async fn group(
        &self,
        name: &Name,
        tags: Vec<ListedTag>,
        sorts_now: bool,
    ) -> Result<TaggedImages, RegistryError> {
        let named = tags
            .iter()
            .filter(|(_, tag, digest)| subject_of(tag).is_some_and(|it| it != *digest));
        let named: Vec<Digest> = named.map(|(_, _, digest)| digest.clone()).collect();
        let own = Box::pin(self.own_images.among(name, &named)).await?;
        let (content, name) = (Arc::clone(&self.content), name.clone());
        let grouping = spawn_blocking(move || {
            let all = TaggedImages::new(tags, &own, |it| content.tags.is_protected(&name, it));
            if sorts_now {
                all.images.prepare_orders();
            }
            all
        });
        grouping
            .await
            .map_err(|_stopping| RegistryError::Busy("the registry is stopping"))
    }

    fn turn(&self, name: &Name) -> Arc<Turn> {
        let mut turns = self.turns.lock();
        turns.retain(|_, turn| turn.strong_count() > 0);
        let turn = turns.get(name).and_then(Weak::upgrade).unwrap_or_default();
        turns.insert(name.clone(), Arc::downgrade(&turn));
        turn
    }

    async fn read(&self, name: Name) -> Result<Arc<TagList>, RegistryError> {
        // A directory is read faster than a visitor would wait for another one's reading.
        let turn = if self.is_on_bucket {
            self.turn(&name)
        } else {
            Arc::default()
        };
        let _turn = turn.lock().await;
        // Another visitor may have read it in the meantime.
        if let Some(fresh) = self.kept(&name).filter(|list| list.is_fresh()) {
            return Ok(fresh);
        }
        let (began, directory) = (Instant::now(), layout::tags(&name));
        let names = self
            .content
            .backend
            .store
            .list(&directory, None, LONGEST + 1)
            .await;
        let is_too_long = names.optional()?.is_some_and(|names| names.len() > LONGEST);
        let mut scanned = Vec::new();
        if !is_too_long {
            scanned = self.scan(&name).await?;
        }
        let is_long = is_too_long || scanned.len() > self.few;
        let mut tags = self.group(&name, scanned, is_long).await?;
        let absent = self.absent(&name, tags.untagged_subjects()).await?;
        tags.detach(&absent);
        let took = began.elapsed();
        let list = Arc::new(TagList {
            tags,
            is_long: is_long || took > TIMEOUT,
            is_too_long,
            began,
            took,
            is_outdated: AtomicBool::new(false),
        });
        let mut kept = self.kept.lock();
        let mut old: TagLists = kept.extract_if(.., |(other, _)| *other == name).collect();
        if list.is_long || self.is_on_bucket {
            kept.push((name, Arc::clone(&list)));
        }
        let all_tags = |kept: &TagLists| kept.iter().map(|(_, it)| it.tags.count).sum::<usize>();
        while kept.len() > KEPT_LISTS || (kept.len() > 1 && all_tags(&kept) > KEPT_TAGS) {
            // Short lists make room first: they are soon read again.
            let short = kept.iter().position(|(_, list)| !list.is_long);
            old.push(kept.remove(short.unwrap_or(0)));
        }
        // Freeing a long list takes as long as a view, which needs the lock.
        drop(kept);
        drop(old);
        Ok(list)
    }
}
