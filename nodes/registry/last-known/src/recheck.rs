//! Keeps the entries of recently used images confirmed while the store works, and removes the others.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use roadstead_content::RegistryError;
use roadstead_oci::{Digest, Name};
use roadstead_storage_driver::StoreError;
use tokio::time::{Instant, sleep, sleep_until};

use crate::graph;
use crate::link::Link;
use crate::state::{LastKnownState, WINDOW};
use crate::table::{Finding, KnownLink};

const PASS_INTERVAL: Duration = Duration::from_mins(1);

/// The age in seconds from which a pass rechecks a link. With the interval, half a minute of the window is left for the
/// pass itself.
const DUE: u64 = WINDOW - 90;

/// Collects the changes of a busy registry.
const PAUSE: Duration = Duration::from_millis(50);

/// Requests to the store at a time.
const AT_ONCE: usize = 16;

/// The most recently used tags of pinned repositories that are rechecked. One costs 15 requests an hour.
const PINNED_TAGS: usize = 100;

impl LastKnownState {
    /// Never ends.
    pub(crate) async fn keep_confirmed(&self) {
        let mut next_pass = Instant::now();
        loop {
            tokio::select! {
                biased;
                _outage = self.health.until_failing() => {
                    self.health.until_working().await;
                    next_pass = Instant::now();
                }
                () = self.recheck.notified() => next_pass = Instant::now(),
                () = sleep_until(next_pass) => {
                    next_pass = Instant::now() + PASS_INTERVAL;
                    self.pass().await;
                }
                names = self.table.unsure.next() => {
                    let names: Vec<Name> = names.into_iter().collect();
                    let unsure = self.select(&names, |_, entry| entry.needs_lookup && entry.confirmed == 0);
                    self.look_up_all(unsure).await;
                    sleep(PAUSE).await;
                }
            }
            self.metrics.set_notes(self.table.count());
        }
    }

    async fn pass(&self) {
        let is_all_due = self.is_all_due.swap(false, Ordering::SeqCst);
        let (names, now) = (self.table.names(), self.now());
        self.read_references(&names).await;
        self.renew_pinned(&names);
        let kept = self.kept_images(&names, now);
        let due = self.select(&names, |_, entry| entry.needs_lookup);
        let is_due = |name: &Name, link: &Link| {
            let entry = self
                .table
                .get(name, link)
                .filter(|entry| !entry.needs_lookup);
            // A survey of its repository costs less.
            let is_hurried = is_all_due && !self.pinned.contains(name);
            entry.is_some_and(|entry| is_hurried || now.saturating_sub(entry.confirmed) >= DUE)
        };
        let images = kept.iter().flat_map(|(name, links)| {
            let due = links.iter().filter(|link| is_due(name, link));
            due.map(|link| (name.clone(), link.clone()))
        });
        let due: Vec<_> = images.chain(due).collect();
        self.look_up_all(due).await;
        for name in &names {
            self.tidy(name, kept.get(name).cloned().unwrap_or_default(), now);
        }
    }

    /// Keeps the entries of pinned repositories current without a request, since each change through the registry invalidates
    /// them. The most used tags are left to the pass, which also notices other programs.
    fn renew_pinned(&self, names: &[Name]) {
        let (worked, mut current) = (self.last_worked(), Vec::new());
        let is_current =
            |it: &KnownLink| !it.needs_lookup && worked.saturating_sub(it.confirmed) <= WINDOW;
        for name in names.iter().filter(|it| self.pinned.contains(it)) {
            let roots = self.table.read(name, |it| graph::roots(it, 0)).into_iter();
            let images = roots.filter(|(_, link)| *link != Link::Public);
            current.extend(
                images.map(|(used, link)| (link.digest().is_some(), Reverse(used), name, link)),
            );
        }
        current.sort_unstable();
        let tags = current.partition_point(|(is_untagged, ..)| !is_untagged);
        for (_, _, name, link) in current.into_iter().skip(tags.min(PINNED_TAGS)) {
            self.table.edit(name, |entries| {
                if let Some(entry) = entries.get_mut(&link).filter(|it| is_current(it)) {
                    entry.confirmed = entry.confirmed.max(worked);
                }
            });
        }
    }

    pub(crate) fn select(
        &self,
        names: &[Name],
        is_selected: impl Fn(&Link, &KnownLink) -> bool,
    ) -> Vec<(Name, Link)> {
        let mut selected = Vec::new();
        for name in names {
            self.table.read(name, |entries| {
                let links = entries.iter().filter(|(link, it)| is_selected(link, it));
                selected.extend(links.map(|(link, _)| (name.clone(), link.clone())));
            });
        }
        selected
    }

    /// Reads the references of new manifests, where that needs no request.
    pub(crate) async fn read_references(&self, names: &[Name]) {
        let is_unread = |link: &Link, entry: &KnownLink| {
            matches!(link, Link::Manifest(_)) && entry.children.is_none()
        };
        for (name, link) in self.select(names, is_unread) {
            let Some(digest) = link.digest() else {
                continue;
            };
            let Some(bytes) = self.cached_manifest(digest).await else {
                continue;
            };
            let (children, subject) = Link::references_of(&bytes);
            self.table.edit(&name, |entries| {
                if let Some(entry) = entries.get_mut(&link) {
                    (entry.children, entry.subject) = (Some(children.into()), subject);
                }
            });
            tokio::task::coop::consume_budget().await;
        }
    }

    /// The links from which all entries are reached that stay confirmed.
    fn kept_images(&self, names: &[Name], now: u64) -> HashMap<Name, Vec<Link>> {
        let since = now.saturating_sub(self.limits.unused).max(1);
        let (mut kept, mut used) = (HashMap::<Name, Vec<Link>>::new(), Vec::new());
        for name in names {
            let roots = |since| self.table.read(name, |it| graph::roots(it, since));
            if self.pinned.contains(name) {
                let links = roots(0).into_iter().map(|(_, link)| link);
                kept.insert(name.clone(), links.collect());
            } else {
                used.extend(roots(since).into_iter().map(|(at, link)| (at, name, link)));
            }
        }
        used.retain(
            |(_, _, link)| !matches!(link, Link::Blob(digest) if !self.disk.contains(digest)),
        );
        used.sort_unstable_by_key(|(at, _, _)| Reverse(*at));
        // A fifth stays free: an image that cannot be recorded could never displace an older one.
        let mut room = self.limits.entries / 5 * 4;
        let mut counted = HashMap::<&Name, HashSet<Link>>::new();
        for (_, name, link) in used.into_iter().take(self.limits.images) {
            let top = vec![link.clone()];
            let image = self
                .table
                .read(name, |entries| graph::reachable(entries, top));
            let counted = counted.entry(name).or_default();
            let Some(left) = room.checked_sub(image.difference(counted).count()) else {
                continue;
            };
            room = left;
            counted.extend(image);
            kept.entry(name.clone()).or_default().push(link);
        }
        kept
    }

    /// Passes the confirmations on, and removes the entries that will never be served.
    fn tidy(&self, name: &Name, kept: Vec<Link>, now: u64) {
        // They are served for as long as the outage lasts.
        let is_failing = self.health.is_failing();
        let future = self.now() + WINDOW;
        self.table.edit(name, |entries| {
            // After the clock was set back, these would not be due, and never be too old.
            let ahead = entries.values_mut().filter(|it| it.confirmed > future);
            ahead.for_each(KnownLink::invalidate);
            graph::inherit(entries);
            let reached = graph::reachable(entries, kept);
            entries.retain(|link, entry| {
                is_failing
                    || entry.needs_lookup
                    || now.saturating_sub(entry.confirmed) <= WINDOW
                    || reached.contains(link)
            });
        });
    }

    async fn look_up_all(&self, links: Vec<(Name, Link)>) {
        let lookups = stream::iter(links).for_each_concurrent(AT_ONCE, |(name, link)| async move {
            if !self.health.is_failing()
                && let Err(error) = self.look_up(&name, &link).await
            {
                tracing::debug!(%error, %name, %link, "could not recheck last-known content");
            }
        });
        lookups.await;
    }

    async fn look_up(&self, name: &Name, link: &Link) -> Result<(), RegistryError> {
        let (stamp, backend) = (self.stamp(), self.backend());
        if self.is_condemned(name, link) {
            self.table.deny(stamp, name, link);
            return Ok(());
        }
        let path = link.path(name).map_err(StoreError::from)?;
        let (exists, target): (bool, Option<Digest>) = match link {
            Link::Public => (backend.exists(&path).await?, None),
            Link::Tag(_) => {
                let target = backend.read_link(&path).await?;
                (target.is_some(), target)
            }
            Link::Manifest(digest) | Link::Blob(digest) => (
                backend.read_link(&path).await?.as_ref() == Some(digest),
                None,
            ),
        };
        if exists {
            self.confirm(stamp, Finding::new(name, link, target.as_ref(), 0));
        } else {
            self.deny(stamp, name, link).await;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
