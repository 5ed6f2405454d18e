//! Restores removed tags: their images are pushed again, from the store.

use std::collections::BTreeMap;
use std::time::Duration;

use roadstead_admin::{RetentionCommand, RetentionReply, TagSelection};
use roadstead_content::{Cause, Origin, RegistryError};
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Name, Tag};
use roadstead_repository::{RemovedTag, removed_tags, store_time};
use roadstead_storage_driver::{StorePath, layout};

use crate::Retention;
use crate::restored::{Restoration, TAGS_IN_RECORD};
use crate::run::RetentionOutput;

/// Restored tags stay for this time where `retention.inuse` names none: long enough to mend the rules.
const STAY: Duration = Duration::from_hours(720);

impl Retention {
    /// Carries out a command, and prints its progress.
    pub async fn carry_out(
        &self,
        command: &RetentionCommand,
        print: RetentionOutput<'_>,
    ) -> Result<(), RegistryError> {
        match command {
            RetentionCommand::Run(settings) => Box::pin(self.run_on_request(settings, print)).await,
            RetentionCommand::List => self.list_restorable(print).await,
            RetentionCommand::Restore(selected) => self.restore(selected, print).await,
            RetentionCommand::Mark(images) => self.mark(images, print).await,
        }
    }

    /// The tags that can be restored, each as it was removed last.
    pub async fn restorable(&self) -> Result<Vec<RemovedTag>, RegistryError> {
        let store = self.store();
        let lists = removed_tags(store).await?;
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
        let now = Timestamp::from(store_time(self.store()).await?);
        for it in &restorable {
            let tag = TagSelection::of(&it.repository, &it.tag);
            let left = Duration::from_millis(it.until.0.saturating_sub(now.0));
            print(RetentionReply::Restorable(tag, it.digest.clone(), left));
        }
        print(RetentionReply::ListEnded(restorable.len()));
        Ok(())
    }

    /// A tag that was pushed meanwhile keeps its new image.
    async fn restore(
        &self,
        selected: &[TagSelection],
        print: RetentionOutput<'_>,
    ) -> Result<(), RegistryError> {
        let mut removed = self.restorable().await?;
        removed.retain(|tag| selected.iter().any(|it| it.has(&tag.repository, &tag.tag)));
        let mut restored = 0;
        for repository in removed.chunk_by(|one, next| one.repository == next.repository) {
            for together in repository.chunks(TAGS_IN_RECORD) {
                restored += self.restore_recorded(together, print).await?;
            }
        }
        let failed = removed.len() - restored;
        if restored + failed == 0 {
            return Err(RegistryError::Unsupported(
                "no removed tag matches, or it exists again; `roadstead retention restore` lists those that can be restored",
            ));
        }
        print(RetentionReply::RestoreEnded(restored, failed));
        if failed > 0 {
            return Err(RegistryError::Unsupported(
                "some tags could not be restored",
            ));
        }
        Ok(())
    }

    /// Restores tags of one repository, and returns their number.
    async fn restore_recorded(
        &self,
        removed: &[RemovedTag],
        print: RetentionOutput<'_>,
    ) -> Result<usize, RegistryError> {
        let (store, repository) = (self.store(), &removed[0].repository);
        let stay = self.settings().map(|it| it.in_use);
        let stay = stay.filter(|it| !it.is_zero()).unwrap_or(STAY);
        let mut record = Restoration::new(removed, store_time(store).await?.into(), stay);
        let file = record.new_file(repository)?;
        file.save(store, &record).await?;
        let mut restored = 0;
        for (at, RemovedTag { tag, digest, .. }) in removed.iter().enumerate() {
            let named = TagSelection::of(repository, tag);
            if let Err(error) = self
                .content
                .manifests
                .tag_again(repository, digest, tag, &Origin::of(Cause::Restore))
                .await
            {
                tracing::warn!(%error, %repository, %tag, "retention: could not restore a tag");
                print(RetentionReply::NotRestored(named, error.to_string()));
                continue;
            }
            restored += 1;
            self.metrics.restored();
            print(RetentionReply::Restored(named, digest.clone()));
            // Without this time, the tag has no rank either.
            let written = store.stat(&layout::tag_current(repository, tag)).await;
            if let Some(written) = written.ok().and_then(|it| it.modified) {
                record.set_written(at, written);
            }
        }
        file.save(store, &record).await?;
        Ok(restored)
    }
}
