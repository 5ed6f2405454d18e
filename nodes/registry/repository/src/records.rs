//! What the records of retention say about manifests without a tag.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, SystemTime};

use roadstead_machine::Timestamp;
use roadstead_oci::{Digest, Name};
use roadstead_storage_driver::Driver;

use crate::digest_ids::DigestIds;
use crate::hold_period::HoldPeriods;
use crate::pull_times::{ManifestKey, ManifestUse, PullTimes};
use crate::refusal::CollectError;
use crate::removed_tags::{ListKind, RemovedTag, removed_tags, store_time};
use crate::store_copy::StoreCopy;
use crate::view::{Hold, RepositoryView};

/// The records that keep or release images without a tag, at one moment.
#[derive(Debug, Default)]
pub struct HoldRecords {
    pub removed: HashMap<Name, Vec<RemovedTag>>,
    /// The overwrites and deletions of clients, here or at a peer, while they can be undone.
    pub undoable: HashMap<Name, Vec<RemovedTag>>,
    /// The manifests of `history forget`. Their use counts no more, since a leaked image has usually been pulled.
    forgotten: HashMap<Name, Vec<RemovedTag>>,
    pub pulls: PullTimes,
    copy: StoreCopy,
    now: Timestamp,
}

impl HoldRecords {
    pub async fn read(store: &dyn Driver, periods: HoldPeriods) -> Result<Self, CollectError> {
        let (mut records, lists) = (Self::default(), removed_tags(store, periods).await?);
        records.pulls = PullTimes::load(store, periods.in_use).await?;
        if !lists.is_empty() || records.pulls.manifests() > 0 {
            records.now = store_time(store).await?.into();
        }
        for list in lists {
            for tag in list.tags {
                let listed = match list.kind {
                    ListKind::Retention if !tag.is_deletion() => &mut records.removed,
                    ListKind::Forgotten => &mut records.forgotten,
                    _ if records.now < tag.until => &mut records.undoable,
                    ListKind::Retention | ListKind::Undo => continue,
                };
                listed.entry(tag.repository.clone()).or_default().push(tag);
            }
        }
        if records.removed.keys().any(|it| records.may_release(it)) {
            records.copy = StoreCopy::find(store).await?;
        }
        Ok(records)
    }

    /// Counts these manifests as pulled by digest just now. Without a period, they are kept for a day.
    pub fn add_unsaved_uses(&mut self, keys: &[ManifestKey], periods: HoldPeriods) {
        let period = periods
            .in_use
            .duration()
            .unwrap_or(Duration::from_hours(24));
        let used = ManifestUse {
            pinned_until: Some(self.now.plus(period)),
            ..ManifestUse::default()
        };
        self.pulls.add(keys.iter().map(|key| (*key, used)));
    }

    /// Whether the undo of any removed tag of this repository has ended, so that its image may be garbage.
    pub fn may_release(&self, name: &Name) -> bool {
        let mut removed = self.removed.get(name).into_iter().flatten();
        removed.any(|tag| tag.until <= self.now)
    }

    /// The manifests whose undo `history forget` has ended, except those with a newer link: they were pushed again.
    fn forgotten_in(&self, view: &RepositoryView, digests: &DigestIds) -> HashSet<Digest> {
        let Some(listed) = view.name.as_ref().and_then(|it| self.forgotten.get(it)) else {
            return HashSet::new();
        };
        let mut times: HashMap<_, _> = listed.iter().map(|it| (&it.digest, it.removed)).collect();
        for revision in &view.revisions {
            let (digest, written) = (digests.digest(revision.name), revision.modified);
            if written.is_none_or(|it| times.get(&digest) < Some(&it.into())) {
                times.remove(&digest);
            }
        }
        times.into_keys().cloned().collect()
    }

    pub fn add_to(&self, view: &mut RepositoryView, digests: &mut DigestIds) {
        let Some(name) = &view.name else { return };
        let left = |until: Timestamp| {
            (until > self.now).then(|| Duration::from_millis(until.0 - self.now.0))
        };
        let forgotten = self.forgotten_in(view, digests);
        let in_use = |digest: &Digest| {
            let used = self.pulls.find(ManifestKey::of(name, digest));
            let until = used.pinned_until.max(used.marked_until);
            left(until.filter(|_| !forgotten.contains(digest))?).map(Hold::InUse)
        };
        let roots = &mut view.roots;
        for tag in self.undoable.get(name).into_iter().flatten() {
            let longest = roots.undoable.entry(digests.id(&tag.digest)).or_default();
            *longest = left(tag.until).unwrap_or_default().max(*longest);
        }
        for tag in self.removed.get(name).into_iter().flatten() {
            // A platform that is in use keeps its index, and so the signatures of the index.
            let used = tag.released.iter().filter_map(in_use).max();
            if let Some(hold) = left(tag.until).map(Hold::Restorable).or(used) {
                roots.held.push((hold, digests.id(&tag.digest)));
                continue;
            }
            let removed = SystemTime::from(tag.removed);
            for digest in &tag.released {
                let last = roots.released.entry(digests.id(digest)).or_insert(removed);
                *last = removed.max(*last);
            }
        }
        for revision in &view.revisions {
            let used = in_use(&digests.digest(revision.name));
            roots.in_use.extend(used.zip(Some(revision.name)));
            // A link whose time stems from a copy of the store was not pushed again, so its manifest stays released.
            if let Some(written) = revision.modified
                && self.copy.contains(written.into())
                && let Some(released) = roots.released.get_mut(&revision.name)
            {
                *released = written.max(*released);
            }
        }
    }
}
