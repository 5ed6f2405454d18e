//! Restores removed tags: their images are pushed again, from the store.

mod forget;
mod losses;
mod undo;

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use futures::{StreamExt as _, stream};
use roadstead_admin::{RestoredImage, RetentionCommand, RetentionReply, TagSelection};
use roadstead_content::{Cause, FormerManifests, ImageRestorer, Origin, RegistryError};
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Name, Tag};
use roadstead_repository::{ImageNote, NoteKind, store_time};
use roadstead_storage_driver::{StorePath, layout};

use crate::restored::{Restoration, TAGS_IN_RECORD};
use crate::run::{DigestOnly, RetentionOutput};
use crate::{AT_ONCE, INTERRUPTED, Retention};
use losses::Loss;

impl Retention {
    /// Carries out a command, and prints its progress.
    pub async fn carry_out(
        &self,
        command: &RetentionCommand,
        print: RetentionOutput<'_>,
    ) -> Result<(), RegistryError> {
        let ended = match command {
            RetentionCommand::Run(settings) => {
                Box::pin(self.run_on_request(settings, DigestOnly::Skip, print)).await
            }
            RetentionCommand::RunWithDigestOnly(settings) => {
                Box::pin(self.run_on_request(settings, DigestOnly::Clean, print)).await
            }
            RetentionCommand::List => self.list_restorable(print).await,
            RetentionCommand::Restore(selected) => self.restore(selected, print).await,
            RetentionCommand::Mark(images) => self.mark(images, print).await,
            RetentionCommand::Undo(name, selection, dry_run) => {
                let origin = Origin::of(Cause::Restore);
                Box::pin(self.undo((name, selection), origin, *dry_run, print)).await
            }
            RetentionCommand::Forget(name, digest) => {
                Box::pin(self.forget(name, digest, false, print)).await
            }
            RetentionCommand::PreviewForget(name, digest) => {
                Box::pin(self.forget(name, digest, true, print)).await
            }
            RetentionCommand::ForgetRepositories(patterns, dry_run) => {
                Box::pin(self.forget_repositories(patterns, *dry_run, print)).await
            }
            RetentionCommand::UndoInRepositories(patterns, selection, dry_run) => {
                Box::pin(self.undo_in_repositories(patterns, selection, *dry_run, print)).await
            }
        };
        if ended.is_err() && self.interrupted.is_cancelled() {
            tracing::info!("a command was interrupted, and changes no further tags");
        }
        ended
    }

    /// The tags that can be restored, each as it was removed last.
    pub async fn restorable(&self) -> Result<Vec<ImageNote>, RegistryError> {
        let store = self.store();
        let notes = self.running_undos(&self.records().await?).await?;
        let removals = notes
            .into_iter()
            .filter(|note| note.kind == NoteKind::Removal);
        let last: BTreeMap<_, _> = removals
            .map(|note| ((note.repository.clone(), note.listed_tag()), note))
            .collect();

        let removed: Vec<ImageNote> = last.into_values().collect();
        let links = removed.iter().map(|it| {
            if it.is_deletion() {
                return layout::revision_link(&it.repository, &it.digest);
            }
            layout::tag_current(&it.repository, &it.listed_tag())
        });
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
            let tag = TagSelection::of(&it.repository, &it.listed_tag());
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
        let mut removed = self.unless_interrupted(self.restorable()).await??;
        let mut deleted = BTreeMap::<Name, FormerManifests>::new();
        for it in removed.iter().filter(|it| it.is_deletion()) {
            let former = deleted.entry(it.repository.clone()).or_default();
            former.all.insert(it.digest.clone());
        }
        removed.retain(|tag| {
            selected
                .iter()
                .any(|it| it.has(&tag.repository, &tag.listed_tag()))
        });
        let mut count = 0;
        for repository in removed.chunk_by(|one, next| one.repository == next.repository) {
            let (manifests, name) = (&self.content.manifests, &repository[0].repository);
            let mut restorer = ImageRestorer::new(manifests, name, Origin::of(Cause::Restore));
            (restorer.origin.has_own_audit, restorer.former) = (true, deleted.get(name));
            let images: Vec<Loss> = repository.iter().map(Loss::listed).collect();
            let print = &|reply| print(self.report_tag(reply));
            count += self.restore_images(&restorer, &images, print).await?;
        }
        let failed = removed.len() - count;
        if count + failed == 0 {
            return Err(RegistryError::Unsupported(
                "no removed tag matches, or it exists again; `roadstead retention restore` lists those that can be restored",
            ));
        }
        print(RetentionReply::RestoreEnded(count, failed));
        let failure = RegistryError::Unsupported("some tags could not be restored");
        (failed == 0).then_some(()).ok_or(failure)
    }

    /// `retention restore` has its own audit line, metric and replies.
    fn report_tag(&self, reply: RetentionReply) -> RetentionReply {
        let RetentionReply::Image(image) = reply else {
            return reply;
        };
        let (repository, name, digest) = (image.repository, image.tag.as_deref(), image.digest);
        let tag = name.and_then(|it| it.parse().ok());
        if let Some(error) = image.error {
            tracing::warn!(%error, %repository, tag = name, "retention: could not restore a tag");
            return RetentionReply::NotRestored(TagSelection { repository, tag }, error);
        }
        tracing::info!(audit = "restore", %repository, tag = name, %digest, "retention: restored a tag");
        self.metrics.restored();
        RetentionReply::Restored(TagSelection { repository, tag }, digest)
    }

    /// Returns the number of restored images. Their tags are recorded first, or the next run would remove them again.
    async fn restore_images(
        &self,
        restorer: &ImageRestorer<'_>,
        images: &[Loss],
        print: RetentionOutput<'_>,
    ) -> Result<usize, RegistryError> {
        let (store, name) = (self.store(), restorer.name);
        let stay = roadstead_replication::restoration_stay(self.config());
        let mut count = 0;
        for images in images.chunks(TAGS_IN_RECORD) {
            let mut record = Restoration::new(store_time(store).await?.into(), stay);
            let add = |it: &Loss| Some(record.add(it.tag.as_ref()?, it.digest.clone(), it.pushed));
            let places: Vec<_> = images.iter().map(add).collect();
            let file = record.new_file(name)?;
            if !restorer.dry_run {
                file.save(store, &record).await?;
            }
            let each = images.iter().map(|it| self.restore_image(restorer, it));
            let each: Vec<_> = each.collect();
            let mut ended = stream::iter(each)
                .take_until(Box::pin(self.interrupted.cancelled()))
                .buffered(AT_ONCE);
            let mut places = places.into_iter();
            while let Some((image, written)) = ended.next().await {
                // Without this time, the tag has no rank either.
                if let Some((at, written)) = places.next().flatten().zip(written) {
                    record.set_written(at, written);
                }
                count += usize::from(image.error.is_none());
                print(RetentionReply::Image(image));
            }
            let is_whole = places.len() == 0;
            record.remove_last(places.flatten().count());
            if !restorer.dry_run {
                file.save(store, &record).await?;
            }
            is_whole.then_some(()).ok_or(INTERRUPTED)?;
        }
        Ok(count)
    }

    /// Also returns the time of the restored tag's link.
    async fn restore_image(
        &self,
        restorer: &ImageRestorer<'_>,
        image: &Loss,
    ) -> (RestoredImage, Option<SystemTime>) {
        let (name, tag, mut restorer) = (restorer.name, image.tag.as_ref(), restorer.clone());
        restorer.origin.pushed = image.pushed;
        let replaced = match tag.filter(|_| restorer.overwrites) {
            Some(tag) => self.content.backend.read_tag(name, tag).await.ok(),
            None => None,
        };
        // A new tag needs no second check of its image.
        restorer.overwrites &= replaced != Some(None);
        let result = Box::pin(restorer.restore(&image.digest, tag)).await;
        let restored = tag.filter(|_| result.is_ok() && !restorer.dry_run);
        let written = match restored.map(|tag| layout::tag_current(name, tag)) {
            Some(link) => self.store().modified(&link).await.ok(),
            None => None,
        };
        let restored = RestoredImage {
            repository: name.clone(),
            tag: tag.map(Tag::to_string),
            digest: image.digest.clone(),
            error: result.err().map(|it| it.to_string()),
            replaced: replaced.flatten().filter(|it| *it != image.digest),
        };
        (restored, written.flatten())
    }
}
