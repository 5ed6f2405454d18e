//! The lists of removed tags, after their tags can no longer be restored.
//!
//! A list stays until the garbage collection has removed the images in it, since it reads there what it may remove.

use std::time::Duration;

use futures::future::try_join_all;
use futures::{StreamExt as _, stream};
use roadstead_admin::{Job, NextRun, Schedule, Turn};
use roadstead_content::{RegistryError, hold_periods};
use roadstead_metadata_client::Timestamp;
use roadstead_oci::Digest;
use roadstead_repository::{
    ListKind, RemovedTag, RemovedTagList, StoreCopy, removed_tags, store_time,
};
use roadstead_storage_driver::{StorePath, layout};
use tokio::time::timeout;

use crate::{AT_ONCE, Retention};

/// A store that hangs must not delay the start of the process.
const COPY_CHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// Each overwrite and deletion adds a file, which collections and reports read until it is merged.
const MERGE_INTERVAL: Duration = Duration::from_mins(10);
const CLEAN_UP_INTERVAL: Duration = Duration::from_hours(1);

/// Entries from which a list takes no more: a few megabytes.
const MERGED_ENTRIES: usize = 10_000;

/// Shortens the lists that clients and replication write.
#[derive(Debug)]
pub struct UndoListJob(pub Retention);

impl Job for UndoListJob {
    const NAME: &str = "the clean-up of undo lists";

    fn schedule(&self) -> Schedule {
        let config = self.0.config();
        let has_no_runs = config.replication.is_some() && config.retention.is_none();
        let interval = config.history.undo.map(|_| MERGE_INTERVAL);
        Schedule {
            first_delay: Schedule::INTERVAL,
            ..Schedule::every(interval.or_else(|| has_no_runs.then_some(CLEAN_UP_INTERVAL)))
        }
    }

    async fn run(&mut self, _: Turn<'_>) -> NextRun {
        if !self.0.content.backend.is_read_only() {
            let _no_run = self.0.running.lock().await;
            self.0.clean_up(self.0.planner.is_none()).await?;
        }
        Ok(Some(Schedule::INTERVAL))
    }

    fn failed(&mut self) {}
}

impl Retention {
    pub(crate) async fn undo_lists(&self) -> Result<Vec<RemovedTagList>, RegistryError> {
        Ok(removed_tags(self.store(), hold_periods(self.config())).await?)
    }

    /// Moves the entries of these lists into the last one, where a reader finds those of a list that has just gone.
    async fn merge(
        &self,
        mut lists: &mut [RemovedTagList],
        now: Timestamp,
    ) -> Result<(), RegistryError> {
        while let Some((last, earlier)) = std::mem::take(&mut lists).split_last_mut() {
            let (before, mut from) = (last.tags.len(), earlier.len());
            while from > 0 && last.tags.len() + earlier[from - 1].tags.len() <= MERGED_ENTRIES {
                from -= 1;
                last.tags.append(&mut earlier[from].tags);
            }
            last.tags.retain(|it| now < it.until);
            let (rest, emptied) = earlier.split_at_mut(from);
            if !emptied.is_empty() || last.tags.len() < before {
                last.save(self.store()).await?;
            }
            for together in emptied.chunks(AT_ONCE) {
                try_join_all(together.iter().map(|it| it.save(self.store()))).await?;
            }
            lists = rest;
        }
        Ok(())
    }

    /// Merges the undo lists of clients by the hour, and drops expired entries. With `all`, also drops retention's
    /// entries whose images are gone or tagged again. Set that only after a run, which needs them to find orphaned
    /// signatures. Entries of an unreadable repository stay.
    pub(crate) async fn clean_up(&self, all: bool) -> Result<(), RegistryError> {
        let store = self.store();
        let mut lists = self.undo_lists().await?;
        if lists.is_empty() {
            return Ok(());
        }
        let now = Timestamp::from(store_time(store).await?);
        self.save_extended(&lists).await?;

        let mut undo: Vec<_> = lists
            .extract_if(.., |it| it.kind == ListKind::Undo)
            .collect();
        let hour = |it: &RemovedTagList| it.tags.first().map(|it| it.removed.0 / 3_600_000);
        let hours: Vec<_> = undo
            .chunk_by_mut(|one, next| hour(one) == hour(next))
            .collect();
        for lists in hours {
            self.merge(lists, now).await?;
        }
        lists.retain(|it| all && it.kind == ListKind::Retention);
        for mut list in lists {
            let (mut kept, before) = (Vec::new(), list.tags.len());
            for tag in std::mem::take(&mut list.tags) {
                if now < tag.until || !(self.is_tagged(&tag).await || self.is_collected(&tag).await)
                {
                    kept.push(tag);
                }
            }
            list.tags = kept;
            if list.tags.len() < before {
                list.save(store).await?;
            }
        }
        Ok(())
    }

    /// Stores the ends that a longer period has moved, since they apply if the setting is removed later.
    async fn save_extended(&self, lists: &[RemovedTagList]) -> Result<(), RegistryError> {
        for list in lists {
            if list.is_extended && list.kind != ListKind::Forgotten {
                list.save(self.store()).await?;
            }
        }
        Ok(())
    }

    /// Whether the garbage collection has removed all released manifests.
    async fn is_collected(&self, tag: &RemovedTag) -> bool {
        let links = tag.released.iter();
        let links = links.map(|digest| layout::revision_link(&tag.repository, digest));
        let links: Vec<StorePath> = links.collect();
        let exist = self.store().which_exist(&links).await;
        exist.is_ok_and(|it| !it.contains(&true))
    }

    /// Whether the tag has the image again, or still.
    async fn is_tagged(&self, tag: &RemovedTag) -> bool {
        let link = layout::tag_current(&tag.repository, &tag.tag);
        matches!(self.content.backend.read_link(&link).await, Ok(Some(it)) if it == tag.digest)
    }
}

/// Distinguishes images that were pushed again after the removal of their tag from those whose files were copied.
///
/// Both have a link that is younger than the removal. So a copy is noticed before clients can push, and a push is written
/// into the lists, where the next copy cannot lose it.
impl Retention {
    /// Updates the records after a copy of the store or a change of a period. Call it before serving requests.
    pub async fn record_copy(&self) {
        let check = async {
            StoreCopy::record(self.store()).await?;
            Box::pin(self.content.pulls.apply_period()).await?;
            // In a cluster, only the leader rewrites lists.
            if self.content.backend.lease.is_unlimited() {
                let lists = Box::pin(self.undo_lists()).await?;
                Box::pin(self.save_extended(&lists)).await?;
            }
            Ok::<_, RegistryError>(())
        };
        let error = match timeout(COPY_CHECK_TIMEOUT, check).await {
            Ok(Ok(())) => return,
            Ok(Err(error)) => error.to_string(),
            Err(_elapsed) => "the storage does not answer".to_owned(),
        };
        tracing::warn!(%error, "retention: could not check whether the storage was copied, or a period was changed");
    }

    /// Updates the undo lists, so that the garbage collection keeps manifests that were pushed again.
    pub(crate) async fn keep_pushed_again(&self) -> Result<(), RegistryError> {
        let store = self.store();
        let lists = self.undo_lists().await?;
        if lists.is_empty() {
            return Ok(());
        }
        let copy = StoreCopy::find(store).await?;
        for mut list in lists {
            let checks = list.tags.iter().map(|tag| self.still_released(tag, copy));
            let checks: Vec<_> = checks.collect();
            let checks = stream::iter(checks).buffered(AT_ONCE);
            let released: Vec<Vec<Digest>> = checks.collect().await;
            let mut has_changed = false;
            for (tag, released) in list.tags.iter_mut().zip(released) {
                has_changed |= tag.released != released;
                tag.released = released;
            }
            if has_changed {
                list.save(store).await?;
            }
        }
        Ok(())
    }

    async fn still_released(&self, tag: &RemovedTag, copy: StoreCopy) -> Vec<Digest> {
        let mut released = Vec::new();
        for digest in &tag.released {
            let link = layout::revision_link(&tag.repository, digest);
            // An unreadable link changes nothing: the collection compares its time, too.
            let written = self.store().modified(&link).await;
            let written = written.ok().flatten().map(Timestamp::from);
            if written.is_none_or(|it| it <= tag.removed || copy.contains(it)) {
                released.push(digest.clone());
            }
        }
        released
    }
}
