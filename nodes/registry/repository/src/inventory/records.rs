//! Adds what the records of retention and of mirrors say to the repositories that were read.

use std::time::SystemTime;

use futures::{StreamExt as _, stream};
use roadstead_machine::Timestamp;
use roadstead_oci::Digest;
use roadstead_storage_driver::Driver;

use super::{CONCURRENT_READS, Inventory, revision_link};
use crate::fetched::{FetchRecord, FetchRecords};
use crate::pull_times::{ManifestKey, PullTimes};
use crate::reachable::{Repository, Revision};
use crate::refusal::CollectError;
use crate::removed_tags::{RemovedTag, removed_tags, store_time};
use crate::store_copy::StoreCopy;

impl Inventory {
    /// Adds the removed tags and the manifests in use to their repositories. To be called after the tags were read.
    pub async fn add_removed_tags(
        &mut self,
        store: &dyn Driver,
        repositories: &mut [Repository],
    ) -> Result<(), CollectError> {
        let lists = removed_tags(store).await?;
        let pulls = PullTimes::load(store).await?;
        if lists.is_empty() && pulls.manifests() == 0 {
            return Ok(());
        }
        let now = Timestamp::from(store_time(store).await?);
        let copy = StoreCopy::find(store).await?;
        let mut tags: Vec<&RemovedTag> = lists.iter().flat_map(|list| &list.tags).collect();
        tags.sort_unstable_by(|one, other| one.repository.cmp(&other.repository));
        for repository in repositories {
            let Some(name) = &repository.name else {
                continue;
            };
            let is_in_use =
                |digest: &Digest| pulls.find(ManifestKey::of(name, digest)).is_in_use(now);
            let manifests = repository.revisions.iter().map(|revision| revision.name);
            let in_use = manifests.filter(|id| is_in_use(&self.digests.digest(*id)));
            repository.in_use.extend(in_use);
            let from = tags.partition_point(|tag| tag.repository < *name);
            let listed = tags[from..]
                .iter()
                .take_while(|tag| tag.repository == *name);
            for tag in listed {
                // One platform that runs keeps its index, and so the signatures of the index.
                if now < tag.until || tag.released.iter().any(is_in_use) {
                    repository.tagged.push(self.digests.id(&tag.digest));
                    continue;
                }
                for digest in &tag.released {
                    let removed = SystemTime::from(tag.removed);
                    let released = repository.released.entry(self.digests.id(digest));
                    let last = released.or_insert(removed);
                    *last = removed.max(*last);
                }
            }
            repository.release_copied(copy);
        }
        Ok(())
    }

    /// Marks the manifests that mirrors have fetched. Damage to them does not matter: they can be fetched again.
    pub async fn mark_fetched(
        &self,
        store: &dyn Driver,
        repositories: &mut [Repository],
    ) -> Result<(), CollectError> {
        let mirrors = repositories.iter_mut().filter(|it| it.is_mirror);
        let marks: Vec<_> = mirrors.map(|it| self.mark_fetched_in(store, it)).collect();
        let mut marks = stream::iter(marks).buffer_unordered(CONCURRENT_READS);
        while marks.next().await.transpose()?.is_some() {}
        Ok(())
    }

    async fn mark_fetched_in(
        &self,
        store: &dyn Driver,
        repository: &mut Repository,
    ) -> Result<(), CollectError> {
        let Some(name) = &repository.name else {
            return Ok(());
        };
        let mut records = FetchRecords::read(store, name).await?;
        for revision in &mut repository.revisions {
            let Revision { name, modified, .. } = *revision;
            let digest = self.digests.digest(name);
            let (record, linked) = (
                FetchRecord::Manifest(digest.clone()),
                modified.map(Timestamp::from),
            );
            revision.is_fetched = records.take(store, &record, linked).await?;
            if revision.is_fetched && !repository.unreadable.is_empty() {
                let link = revision_link(&repository.path, &digest)?;
                repository.unreadable.retain(|it| it.path != link.as_str());
            }
        }
        Ok(())
    }
}
