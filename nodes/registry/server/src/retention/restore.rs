//! Restores removed tags: their images are pushed again, from the store.

use std::collections::BTreeMap;
use std::time::Duration;

use roadstead_garbage::{RemovedTag, removed_tags, store_time};
use roadstead_metadata::Timestamp;
use roadstead_oci::{Name, Tag};
use roadstead_retention::Age;
use roadstead_storage::{StorePath, layout};

use super::Retention;
use super::command::{RetentionCommand, TagSelection};
use super::noted_tags::unreadable;
use super::run::RetentionOutput;
use crate::error::RegistryError;

impl Retention {
    /// Carries out a command, and prints its progress.
    pub async fn carry_out(
        &self,
        command: &RetentionCommand,
        print: RetentionOutput<'_>,
    ) -> Result<(), RegistryError> {
        if let Some(refusal) = self.config().doubts.retention()
            && matches!(command, RetentionCommand::Run)
        {
            return Err(RegistryError::SwitchedOff(refusal));
        }
        match command {
            RetentionCommand::Run => self.run_on_request(print).await,
            RetentionCommand::List => self.list_restorable(print).await,
            RetentionCommand::Restore(selected) => self.restore(selected, print).await,
            RetentionCommand::Mark(images) => self.mark(images, print).await,
        }
    }

    /// The tags that can be restored, each as it was removed last.
    pub(crate) async fn restorable(&self) -> Result<Vec<RemovedTag>, RegistryError> {
        let store = &*self.backend.store;
        let lists = removed_tags(store).await.map_err(unreadable)?;
        let now = Timestamp::from(store_time(store).await?);
        let mut last: BTreeMap<(Name, Tag), RemovedTag> = BTreeMap::new();
        for tag in lists.into_iter().flat_map(|list| list.tags) {
            let key = (tag.repository.clone(), tag.tag.clone());
            let is_last = last
                .get(&key)
                .is_none_or(|other| other.removed < tag.removed);
            if now < tag.until && is_last {
                last.insert(key, tag);
            }
        }
        let removed: Vec<RemovedTag> = last.into_values().collect();
        let links = removed.iter();
        let links = links.map(|it| layout::tag_current(&it.repository, &it.tag));
        let links: Vec<StorePath> = links.collect();
        let exist = store.which_exist(&links).await?;
        let absent = removed.into_iter().zip(exist);
        Ok(absent
            .filter_map(|(tag, exists)| (!exists).then_some(tag))
            .collect())
    }

    async fn list_restorable(&self, print: RetentionOutput<'_>) -> Result<(), RegistryError> {
        let restorable = self.restorable().await?;
        let now = Timestamp::from(store_time(&*self.backend.store).await?);
        for removed in &restorable {
            let RemovedTag {
                repository,
                tag,
                digest,
                until,
                ..
            } = removed;
            let left = Age(Duration::from_millis(until.0.saturating_sub(now.0)));
            print(format!("{repository}:{tag} {digest}, for another {left}"));
        }
        print(format!("{} tags can be restored", restorable.len()));
        Ok(())
    }

    /// A tag that was pushed meanwhile keeps its new image.
    async fn restore(
        &self,
        selected: &[TagSelection],
        print: RetentionOutput<'_>,
    ) -> Result<(), RegistryError> {
        let (mut restored, mut failed) = (0, 0);
        for removed in self.restorable().await? {
            let RemovedTag {
                repository,
                tag,
                digest,
                ..
            } = &removed;
            if !selected.iter().any(|it| it.has(repository, tag)) {
                continue;
            }
            match self.manifests.tag_again(repository, digest, tag).await {
                Ok(()) => {
                    restored += 1;
                    self.backend.retention_metrics.restored();
                    tracing::info!(audit = "restore", %repository, %tag, %digest, "retention: restored a tag");
                    print(format!("{repository}:{tag} restored: {digest}"));
                }
                Err(error) => {
                    failed += 1;
                    tracing::warn!(%error, %repository, %tag, "retention: could not restore a tag");
                    print(format!("{repository}:{tag} not restored: {error}"));
                }
            }
        }
        if restored + failed == 0 {
            return Err(RegistryError::Unsupported(
                "no removed tag matches; `roadstead retention restore` lists those that can be restored",
            ));
        }
        print(format!("{restored} tags restored, {failed} failed"));
        if failed > 0 {
            return Err(RegistryError::Unsupported(
                "some tags could not be restored",
            ));
        }
        Ok(())
    }
}
