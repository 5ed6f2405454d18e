//! The tags of a repository by the time of their push.
//!
//! The store lists names in byte order, so the newest tags are found by looking at all of them: 100,000 take a fraction
//! of a second in a directory, and minutes in a bucket. Long lists are therefore kept, and read again in the background.

use std::collections::HashSet;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use roadstead_content::{Backend, RegistryError};
use roadstead_oci::{Name, Tag};
use roadstead_storage_driver::{Driver, Optional as _, ScanContent, layout};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

/// Lists up to this length are read again for each view, so that they show every push.
const SMALL: usize = 10_000;

/// A view waits for no longer list of a bucket. One request lists their names.
const SMALL_IN_BUCKET: usize = 900;

/// Longer lists are not sorted: each takes tens of megabytes while it is read.
const LONGEST: usize = 150_000;

/// Lists that are kept, and their tags in all.
const KEPT_LISTS: usize = 64;
const KEPT_TAGS: usize = 4 * LONGEST;

/// Lists that are read at a time for waiting visitors, and as many in the background.
const AT_ONCE: usize = 2;

/// A long list is used for this many times as long as reading it took.
const REUSE: u32 = 20;

/// Up to this age, a long list counts as current while it is read again.
const CURRENT_FOR: Duration = Duration::from_mins(1);

/// Time that a visitor waits for a list. Reading goes on afterwards, for the next visit.
const TIMEOUT: Duration = Duration::from_millis(1500);

/// Tags with the times of their links, newest first.
#[derive(Debug)]
pub(super) struct TagList {
    pub(super) tags: Vec<(Option<SystemTime>, Tag)>,
    /// There are too many tags to sort them, and `tags` is empty.
    pub(super) is_too_long: bool,
    pub(super) began: Instant,
    took: Duration,
    /// A visitor has deleted tags since.
    is_outdated: AtomicBool,
}

type TagLists = Vec<(Name, Arc<TagList>)>;

/// Finds the newest tags. Cheap to clone.
#[derive(Clone)]
pub(super) struct TagTimes {
    store: Arc<dyn Driver>,
    /// A view waits for the times of up to so many tags.
    pub(super) few: usize,
    /// The most recently read one last.
    kept: Arc<Mutex<TagLists>>,
    refreshing: Arc<Mutex<HashSet<Name>>>,
    slots: Arc<Semaphore>,
}

impl TagList {
    pub(super) fn is_fresh(&self) -> bool {
        self.is_long_and_newer_than(self.took.saturating_mul(REUSE))
    }

    fn is_long_and_newer_than(&self, age: Duration) -> bool {
        (self.is_too_long || self.tags.len() > SMALL)
            && self.began.elapsed() < self.took.saturating_add(age)
            && !self.is_outdated.load(Ordering::Relaxed)
    }
}

impl TagTimes {
    pub(super) fn new(backend: &Backend) -> Self {
        Self {
            store: Arc::clone(&backend.store),
            few: if backend.is_on_bucket() {
                SMALL_IN_BUCKET
            } else {
                SMALL
            },
            kept: Arc::default(),
            refreshing: Arc::default(),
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
        let kept = self.kept.lock();
        let found = kept.iter().find(|(other, _)| other == name);
        found.map(|(_, list)| Arc::clone(list))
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

    async fn read(&self, name: Name) -> Result<Arc<TagList>, RegistryError> {
        // Another visitor may have read it in the meantime.
        if let Some(fresh) = self.kept(&name).filter(|list| list.is_fresh()) {
            return Ok(fresh);
        }
        let (began, directory) = (Instant::now(), layout::tags(&name));
        let names = self.store.list(&directory, None, LONGEST + 1).await;
        let is_too_long = names.optional()?.is_some_and(|names| names.len() > LONGEST);
        let mut scanned = Vec::new();
        if !is_too_long {
            let nothing = ScanContent::Nothing;
            scanned = self
                .store
                .scan(&directory, layout::CURRENT_LINK, nothing)
                .await?;
        }
        let is_long = is_too_long || scanned.len() > self.few;
        let mut tags: Vec<(Option<SystemTime>, Tag)> = scanned
            .into_iter()
            .filter_map(|entry| Some((entry.file?.modified, entry.name.parse().ok()?)))
            .collect();
        tags.sort_unstable_by(|(time, tag), (other_time, other)| {
            (other_time, other.as_str()).cmp(&(time, tag.as_str()))
        });
        let list = Arc::new(TagList {
            tags,
            is_too_long,
            began,
            took: began.elapsed(),
            is_outdated: AtomicBool::new(false),
        });
        let mut kept = self.kept.lock();
        kept.retain(|(other, _)| *other != name);
        if is_long || list.took > TIMEOUT {
            kept.push((name, Arc::clone(&list)));
        }
        let all_tags = |kept: &TagLists| kept.iter().map(|(_, it)| it.tags.len()).sum::<usize>();
        while kept.len() > KEPT_LISTS || (kept.len() > 1 && all_tags(&kept) > KEPT_TAGS) {
            drop(kept.remove(0));
        }
        Ok(list)
    }
}

impl fmt::Debug for TagTimes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TagTimes").finish_non_exhaustive()
    }
}
