//! The table in memory: which links the store has confirmed, and when. Times are seconds since 1970.
//!
//! A link may change after the store has answered, and before the answer is recorded here. So a request takes a
//! [`ReadStamp`] before it reads. If the repository has changed since, the answer may be outdated, and confirms no entry.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use parking_lot::RwLock;
use roadstead_oci::{Digest, Name};
use tokio::sync::watch;

use crate::link::Link;
use crate::work_set::WorkSet;

/// Groups of repositories that share a lock, and the count of their changes.
const SHARDS: usize = 256;

/// The entries of one repository.
pub(crate) type RepositoryTable = HashMap<Link, KnownLink>;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct KnownLink {
    /// The manifest of a tag.
    pub(crate) target: Option<Digest>,
    /// When the store last had the link. 0 if it may have changed since.
    pub(crate) confirmed: u64,
    /// When a client last needed it.
    pub(crate) used: u64,
    /// Only the link's own file can confirm it, and not an image that references it.
    pub(crate) needs_lookup: bool,
    /// The references of a manifest and its subject, once they are read.
    pub(crate) children: Option<Arc<[Link]>>,
    pub(crate) subject: Option<Digest>,
}

/// The moment just before the store is read or written. The default stamp counts as older than every change, so a finding
/// with it never confirms an entry.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ReadStamp {
    /// The number that the table's next change will get.
    changes: u64,
    pub(crate) at: u64,
}

/// A link that the store has.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Finding<'a> {
    pub(crate) name: &'a Name,
    pub(crate) link: &'a Link,
    pub(crate) target: Option<&'a Digest>,
    /// When a client needed it, or 0.
    pub(crate) used: u64,
}

#[derive(Debug, Default)]
struct Shard {
    repositories: HashMap<Name, RepositoryTable>,
    /// The number of the last change that affected only tags.
    tag_changed: u64,
    /// The number of the last change that may have affected any link.
    link_changed: u64,
}

#[derive(Debug)]
pub(crate) struct LinkTable {
    shards: Box<[RwLock<Shard>]>,
    hasher: RandomState,
    changes: AtomicU64,
    count: AtomicUsize,
    /// The maximum number of entries. Further links are not recorded.
    limit: AtomicUsize,
    /// Increases when entries change, unless only their times do.
    pub(crate) revision: watch::Sender<u64>,
    /// Repositories with links to look up.
    pub(crate) unsure: WorkSet,
}

impl Shard {
    /// Whether no change since the stamp can have affected the link. A tag depends on both kinds of change, because other
    /// nodes announce the deletion of a tag as a deletion of its manifest.
    fn is_unchanged(&self, stamp: ReadStamp, link: &Link) -> bool {
        let last_change = if link.digest().is_some() {
            self.link_changed
        } else {
            self.link_changed.max(self.tag_changed)
        };
        stamp.changes > last_change
    }

    fn get(&self, name: &Name, link: &Link) -> Option<&KnownLink> {
        self.repositories.get(name)?.get(link)
    }
}

impl<'a> Finding<'a> {
    pub(crate) fn new(
        name: &'a Name,
        link: &'a Link,
        target: Option<&'a Digest>,
        used: u64,
    ) -> Self {
        Self {
            name,
            link,
            target,
            used,
        }
    }
}

impl KnownLink {
    pub(crate) fn invalidate(&mut self) {
        self.confirmed = 0;
        self.needs_lookup = true;
    }
}

impl LinkTable {
    pub(crate) fn new(limit: usize) -> Self {
        Self {
            shards: (0..SHARDS).map(|_| RwLock::default()).collect(),
            hasher: RandomState::new(),
            changes: AtomicU64::new(1),
            count: AtomicUsize::new(0),
            limit: AtomicUsize::new(limit),
            revision: watch::Sender::new(0),
            unsure: WorkSet::default(),
        }
    }

    fn shard(&self, name: &Name) -> &RwLock<Shard> {
        let index = self.hasher.hash_one(name) % SHARDS as u64;
        &self.shards[usize::try_from(index).unwrap_or(0)]
    }

    pub(crate) fn count(&self) -> usize {
        self.count.load(Ordering::Relaxed)
    }

    pub(crate) fn set_limit(&self, limit: usize) {
        self.limit.store(limit, Ordering::Relaxed);
    }

    pub(crate) fn stamp(&self, now: u64) -> ReadStamp {
        ReadStamp {
            changes: self.changes.load(Ordering::SeqCst),
            at: now,
        }
    }

    pub(crate) fn get(&self, name: &Name, link: &Link) -> Option<KnownLink> {
        self.shard(name).read().get(name, link).cloned()
    }

    /// Records a link that was read. Returns whether it is new, or has another target.
    pub(crate) fn confirm(&self, stamp: ReadStamp, found: Finding<'_>) -> bool {
        let shard = self.shard(found.name);

        // Times are whole seconds, so repeated pulls of a link need the exclusive lock only once a second.
        let is_up_to_date = |entry: &KnownLink| {
            entry.confirmed >= stamp.at.max(1)
                && entry.used >= found.used
                && !entry.needs_lookup
                && entry.target.as_ref() == found.target
        };
        let is_known = shard
            .read()
            .get(found.name, found.link)
            .is_some_and(is_up_to_date);
        if is_known {
            return false;
        }

        let mut shard = shard.write();
        let confirmed_at = shard.is_unchanged(stamp, found.link).then_some(stamp.at);
        self.record(&mut shard, confirmed_at, found)
    }

    /// Records a tag that a push has written.
    pub(crate) fn confirm_push(&self, stamp: ReadStamp, found: Finding<'_>) {
        let mut shard = self.shard(found.name).write();
        // `tag_changed` is ignored here, because the push was itself a change of a tag.
        let confirmed_at = (stamp.changes > shard.link_changed).then_some(stamp.at);
        let is_move = shard.get(found.name, found.link).is_some();
        self.record(&mut shard, confirmed_at, found);

        shard.tag_changed = self.next_change();

        // A concurrent push of the same tag may have won. A moved tag is served at once, but looked up again later.
        let entries = shard.repositories.get_mut(found.name);
        if let Some(entry) = entries.and_then(|entries| entries.get_mut(found.link)) {
            entry.needs_lookup |= is_move;
        }
    }

    /// Adds or updates an entry. `confirmed_at` is `None` if the finding may be outdated. Returns whether the entry is new,
    /// or has another target.
    fn record(&self, shard: &mut Shard, confirmed_at: Option<u64>, found: Finding<'_>) -> bool {
        let is_new = shard.get(found.name, found.link).is_none();
        if is_new {
            if self.count() >= self.limit.load(Ordering::Relaxed) {
                return false;
            }
            self.count.fetch_add(1, Ordering::Relaxed);
        }

        let entries = shard.repositories.entry(found.name.clone()).or_default();
        let entry = entries.entry(found.link.clone()).or_default();
        let was_confirmed = entry.confirmed > 0;
        let target_differs = entry.target.as_ref() != found.target;
        entry.used = entry.used.max(found.used);
        if target_differs {
            entry.target = found.target.cloned();
        }

        // Reads of a tag can finish out of order. If an older read contradicts the entry, the tag is looked up again.
        if let Some(time) = confirmed_at
            && (!target_differs || time >= entry.confirmed)
        {
            entry.confirmed = entry.confirmed.max(time);
            entry.needs_lookup = false;
        } else if target_differs || !was_confirmed {
            entry.invalidate();
            self.unsure.add(found.name.clone());
        }

        let is_confirmed = entry.confirmed > 0;
        if target_differs || was_confirmed != is_confirmed {
            self.revise();
        }
        is_new || target_differs
    }

    /// Removes the entry of a link that has been removed.
    pub(crate) fn remove(&self, name: &Name, link: &Link) {
        self.change(name, false, |entries| entries.remove(link).is_some());
    }

    /// Removes the entry of a link that a read has not found. If the link may be newer than the read, the entry is invalidated.
    pub(crate) fn deny(&self, stamp: ReadStamp, name: &Name, link: &Link) {
        if self.shard(name).read().get(name, link).is_none() {
            return;
        }

        let mut shard = self.shard(name).write();
        let is_unchanged = shard.is_unchanged(stamp, link);
        self.edit_in(&mut shard, name, |entries| {
            if is_unchanged {
                entries.remove(link);
            } else if let Some(entry) = entries.get_mut(link) {
                entry.invalidate();
                self.unsure.add(name.clone());
            }
        });
        self.revise();
    }

    /// Invalidates the entries that may have changed, which `is_selected` selects. `only_tags`: no other link has changed.
    pub(crate) fn invalidate(
        &self,
        name: &Name,
        only_tags: bool,
        is_selected: impl Fn(&Link, &KnownLink) -> bool,
    ) {
        self.change(name, only_tags, |entries| {
            let mut has_invalidated = false;
            for (link, entry) in entries {
                if is_selected(link, entry) {
                    entry.invalidate();
                    has_invalidated = true;
                }
            }

            if has_invalidated {
                self.unsure.add(name.clone());
            }
            has_invalidated
        });
    }

    /// Records a change in a repository, which outdates the reads in flight. `edit` returns whether it has changed an entry.
    fn change(
        &self,
        name: &Name,
        only_tags: bool,
        edit: impl FnOnce(&mut RepositoryTable) -> bool,
    ) {
        let mut shard = self.shard(name).write();
        if only_tags {
            shard.tag_changed = self.next_change();
        } else {
            shard.link_changed = self.next_change();
        }

        if self.edit_in(&mut shard, name, edit) == Some(true) {
            self.revise();
        }
    }

    /// Records that any link may have changed, and calls `edit` for each entry.
    pub(crate) fn change_all(&self, edit: impl Fn(&Name, &Link, &mut KnownLink)) {
        for shard in &self.shards {
            let mut shard = shard.write();
            shard.link_changed = self.next_change();
            for (name, entries) in &mut shard.repositories {
                for (link, entry) in entries {
                    edit(name, link, entry);
                }
            }
        }
        self.revise();
    }

    /// Works on the entries of a repository, if it has any. `edit` must not add entries.
    pub(crate) fn edit<T>(
        &self,
        name: &Name,
        edit: impl FnOnce(&mut RepositoryTable) -> T,
    ) -> Option<T> {
        self.edit_in(&mut self.shard(name).write(), name, edit)
    }

    fn edit_in<T>(
        &self,
        shard: &mut Shard,
        name: &Name,
        edit: impl FnOnce(&mut RepositoryTable) -> T,
    ) -> Option<T> {
        let entries = shard.repositories.get_mut(name)?;
        let before = entries.len();
        let result = edit(entries);

        let removed = before.saturating_sub(entries.len());
        self.count.fetch_sub(removed, Ordering::Relaxed);
        if entries.is_empty() {
            shard.repositories.remove(name);
        }
        Some(result)
    }

    /// The result of `read` for the entries of a repository; the default if it has none.
    pub(crate) fn read<T: Default>(
        &self,
        name: &Name,
        read: impl FnOnce(&RepositoryTable) -> T,
    ) -> T {
        let shard = self.shard(name).read();
        shard.repositories.get(name).map_or_default(read)
    }

    pub(crate) fn names(&self) -> Vec<Name> {
        let mut names = Vec::new();
        for shard in &self.shards {
            names.extend(shard.read().repositories.keys().cloned());
        }
        names
    }

    /// Adds the entries of an earlier process, in place of those of the repository.
    pub(crate) fn restore(&self, name: Name, entries: RepositoryTable) {
        self.count.fetch_add(entries.len(), Ordering::Relaxed);
        let mut shard = self.shard(&name).write();
        let replaced = shard.repositories.insert(name, entries).unwrap_or_default();
        self.count.fetch_sub(replaced.len(), Ordering::Relaxed);
    }

    pub(crate) fn revise(&self) {
        self.revision.send_modify(|revision| *revision += 1);
    }

    /// Takes the number for a change. Earlier stamps have at most this number, and later stamps a higher one.
    fn next_change(&self) -> u64 {
        self.changes.fetch_add(1, Ordering::SeqCst)
    }
}

#[cfg(test)]
mod tests;
