//! The tags of a repository by the time of their push.
//!
//! The store lists names in byte order, so the newest tags are found by looking at all of them: 100,000 take a fraction
//! of a second in a directory, and minutes in a bucket. Long lists are therefore remembered for a while.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use roadstead_content::{Backend, RegistryError};
use roadstead_oci::{Name, Tag};
use roadstead_storage_driver::{Driver, Optional as _, ScanContent, layout};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

/// Lists up to this length are read for each view, so that it shows every push.
const SMALL: usize = 10_000;

/// Longer lists are not sorted: each takes tens of megabytes while it is read.
const LONGEST: usize = 150_000;

/// Long lists that are remembered, and the number of lists that are read at a time.
const REMEMBERED: usize = 4;
const AT_ONCE: usize = 2;

/// A long list is used for this many times as long as reading it took.
const REUSE: u32 = 20;

/// Up to this age, a long list is shown while it is read again.
const SHOWN_FOR: Duration = Duration::from_mins(1);

/// Time that a visitor waits for a list. Reading goes on afterwards, for the next visit.
const TIMEOUT: Duration = Duration::from_millis(1500);

/// Tags with the times of their links, newest first.
#[derive(Debug)]
pub(crate) struct TagList {
    pub(crate) tags: Vec<(Option<SystemTime>, Tag)>,
    read: Instant,
    took: Duration,
}

type TagLists = Vec<(Name, Arc<TagList>)>;

/// Finds the newest tags. Cheap to clone.
#[derive(Clone)]
pub(crate) struct TagTimes {
    store: Arc<dyn Driver>,
    /// The most recently read one last.
    remembered: Arc<Mutex<TagLists>>,
    slots: Arc<Semaphore>,
}

impl TagList {
    fn is_fresh(&self) -> bool {
        self.tags.len() > SMALL && self.read.elapsed() < self.took.saturating_mul(REUSE)
    }
}

impl TagTimes {
    pub(super) fn new(backend: &Backend) -> Self {
        Self {
            store: Arc::clone(&backend.store),
            remembered: Arc::default(),
            slots: Arc::new(Semaphore::new(AT_ONCE)),
        }
    }

    /// `None` if there are too many tags to sort them, or if the store takes too long for the first time.
    pub(super) async fn newest_first(
        &self,
        name: &Name,
    ) -> Result<Option<Arc<TagList>>, RegistryError> {
        if let Some(fresh) = self.find(name).filter(|list| list.is_fresh()) {
            return Ok(Some(fresh));
        }
        let (times, of) = (self.clone(), name.clone());
        // A task of its own goes on when the visitor leaves, or is answered without it.
        let reading = tokio::spawn(async move { times.read(of).await });
        let is_shown =
            |list: &Arc<TagList>| list.tags.len() > SMALL && list.read.elapsed() < SHOWN_FOR;
        if let Some(recent) = self.find(name).filter(is_shown) {
            return Ok(Some(recent));
        }
        match timeout(TIMEOUT, reading).await {
            Ok(Ok(list)) => list,
            Ok(Err(_stopping)) => Err(RegistryError::Busy("the registry is stopping")),
            Err(_elapsed) => Ok(self.find(name)),
        }
    }

    /// Reads the list again at the next visit.
    pub(super) fn forget(&self, name: &Name) {
        self.remembered.lock().retain(|(other, _)| other != name);
    }

    fn find(&self, name: &Name) -> Option<Arc<TagList>> {
        let remembered = self.remembered.lock();
        let found = remembered.iter().find(|(other, _)| other == name);
        found.map(|(_, list)| Arc::clone(list))
    }

    async fn read(&self, name: Name) -> Result<Option<Arc<TagList>>, RegistryError> {
        let Ok(_slot) = self.slots.acquire().await else {
            return Ok(None);
        };
        // Another visitor may have read it in the meantime.
        if let Some(fresh) = self.find(&name).filter(|list| list.is_fresh()) {
            return Ok(Some(fresh));
        }
        let (began, directory) = (Instant::now(), layout::tags(&name));
        let names = self.store.list(&directory, None, LONGEST + 1).await;
        if names.optional()?.is_some_and(|names| names.len() > LONGEST) {
            return Ok(None);
        }
        let scanned = self
            .store
            .scan(&directory, layout::CURRENT_LINK, ScanContent::Nothing)
            .await?;
        let mut tags: Vec<(Option<SystemTime>, Tag)> = scanned
            .into_iter()
            .filter_map(|entry| Some((entry.file?.modified, entry.name.parse().ok()?)))
            .collect();
        tags.sort_unstable_by(|(time, tag), (other_time, other)| {
            (other_time, other.as_str()).cmp(&(time, tag.as_str()))
        });
        let list = Arc::new(TagList {
            tags,
            read: Instant::now(),
            took: began.elapsed(),
        });
        if list.tags.len() > SMALL || list.took > TIMEOUT {
            self.remember(name, Arc::clone(&list));
        }
        Ok(Some(list))
    }

    fn remember(&self, name: Name, list: Arc<TagList>) {
        let mut remembered = self.remembered.lock();
        remembered.retain(|(other, _)| *other != name);
        if remembered.len() >= REMEMBERED {
            drop(remembered.remove(0));
        }
        remembered.push((name, list));
    }
}

impl fmt::Debug for TagTimes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TagTimes").finish_non_exhaustive()
    }
}
