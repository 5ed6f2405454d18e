//! Restores removed tags: their images are pushed again, from the store.

mod forget;
mod losses;
mod undo;

use std::collections::{BTreeMap, HashSet};
use std::time::{Duration, SystemTime};

use futures::FutureExt as _;
use roadstead_admin::{RestoredImage, RetentionCommand, RetentionReply, TagSelection};
use roadstead_content::{Cause, FormerManifests, ImageRestorer, Origin, RegistryError};
use roadstead_journal::JournalListing;
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Name, Tag};
use roadstead_repository::{HoldRecords, ImageNote, NoteKind, store_time};
use roadstead_storage_driver::{StorePath, layout};
use roadstead_util::{ITEMS_AT_ONCE, OrderedOutput, run_side_by_side};

use crate::restored::{Restoration, TAGS_IN_RECORD};
use crate::run::{DigestOnly, RetentionOutput};
use crate::{INTERRUPTED, Retention};
use losses::Loss;

/// The outcome of an attempt to restore an image.
struct RestoreOutcome {
    image: RestoredImage,
    /// The time of the restored tag's link, if it is known.
    written: Option<SystemTime>,
}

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

    /// The periods of undo. An operator may have restored a backup just before, so this also renews the journal's view.
    async fn records(&self) -> Result<HoldRecords, RegistryError> {
        self.content.backend.journal.migrate_in_memory().await?;

        let periods = &self.content.backend.hold_periods();
        Ok(Box::pin(HoldRecords::without_pulls(self.store(), periods)).await?)
    }

    /// The notes of all repositories whose undo has not ended.
    async fn running_undos(&self) -> Result<Vec<ImageNote>, RegistryError> {
        let records = self.records().await?;
        let own = &*self.content.backend.journal;
        let journals = Box::pin(JournalListing::read(self.store(), Some(own))).await?;

        let is_running = |note: &ImageNote| records.now < note.until;
        Ok(journals
            .all_notes(self.store(), &records, &is_running)
            .await?)
    }

    /// The tags that can be restored, each as it was removed last.
    pub async fn restorable(&self) -> Result<Vec<ImageNote>, RegistryError> {
        let mut removals = self.removals().await?;

        // An image that a client has deleted since returns only by the history, and a collection may have taken it.
        let deleted = removals.iter().filter(|note| note.is_deletion());
        let deleted: HashSet<_> = deleted
            .map(|note| (&note.repository, &note.digest))
            .collect();
        let needed_file = |note: &ImageNote| {
            if deleted.contains(&(&note.repository, &note.digest)) {
                layout::blob_data(&note.digest)
            } else {
                layout::revision_link(&note.repository, &note.digest)
            }
        };

        let manifests: Vec<StorePath> = removals.iter().map(needed_file).collect();
        let mut exist = self.store().which_exist(&manifests).await?.into_iter();
        removals.retain(|_| exist.next() == Some(true));
        Ok(removals)
    }

    /// The removed tags whose undo has not ended, each as it was removed last.
    async fn removals(&self) -> Result<Vec<ImageNote>, RegistryError> {
        let notes = self.running_undos().await?;

        // A later removal of a tag replaces the earlier one in the map.
        let within = self.within.as_ref();
        let last_removals: BTreeMap<_, _> = notes
            .into_iter()
            .filter(|note| note.kind == NoteKind::Removal)
            .filter(|note| within.is_none_or(|within| within.has(&note.repository)))
            .map(|note| ((note.repository.clone(), note.listed_tag()), note))
            .collect();
        let removals: Vec<ImageNote> = last_removals.into_values().collect();

        // The link exists if it was pushed again, or if a crash came between the note and the removal.
        let links: Vec<StorePath> = removals.iter().map(removed_link).collect();
        let exist = self.store().which_exist(&links).await?;

        let absent = removals
            .into_iter()
            .zip(exist)
            .filter(|(_, exists)| !exists)
            .map(|(note, _)| note);
        Ok(absent.collect())
    }

    async fn list_restorable(&self, print: RetentionOutput<'_>) -> Result<(), RegistryError> {
        let restorable = self.restorable().await?;
        let now = Timestamp::from(store_time(self.store()).await?);

        for note in &restorable {
            let tag = TagSelection::of(&note.repository, &note.listed_tag());
            let left = Duration::from_millis(note.until.0.saturating_sub(now.0));
            print(RetentionReply::Restorable(tag, note.digest.clone(), left));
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
        let mut removals = self.unless_interrupted(self.removals()).await??;

        // A deleted manifest returns only with a proof that its repository had it. Notes that are not selected count, too.
        let mut deleted = BTreeMap::<Name, FormerManifests>::new();
        for note in removals.iter().filter(|note| note.is_deletion()) {
            let former = deleted.entry(note.repository.clone()).or_default();
            former.all.insert(note.digest.clone());
        }

        removals.retain(|note| {
            selected
                .iter()
                .any(|selection| selection.has(&note.repository, &note.listed_tag()))
        });
        if removals.is_empty() {
            return Err(RegistryError::Unsupported(
                "no removed tag matches, or it exists again; `roadstead retention restore` lists those that can be restored",
            ));
        }

        let output = OrderedOutput::new(print);
        let repositories = removals.chunk_by(|one, next| one.repository == next.repository);
        let restorations = repositories.map(|notes| {
            let name = &notes[0].repository;
            let mut restorer =
                ImageRestorer::new(&self.content.manifests, name, Origin::of(Cause::Restore));
            restorer.origin.reporting.has_own_audit = true;
            restorer.former = deleted.get(name);

            let images: Vec<Loss> = notes.iter().map(Loss::listed).collect();
            let section = output.section();
            async move {
                let report = &|reply| section.print(self.report_tag(reply));
                self.restore_images(&restorer, &images, report).await
            }
        });
        let counts = run_side_by_side(ITEMS_AT_ONCE, restorations)
            .boxed()
            .await?;
        let restored: usize = counts.into_iter().sum();

        let failed = removals.len() - restored;
        print(RetentionReply::RestoreEnded(restored, failed));
        if failed > 0 {
            return Err(RegistryError::Unsupported(
                "some tags could not be restored",
            ));
        }
        Ok(())
    }

    /// `retention restore` has its own audit line, metric and replies.
    fn report_tag(&self, reply: RetentionReply) -> RetentionReply {
        let RetentionReply::Image(image) = reply else {
            return reply;
        };
        let repository = image.repository;
        let digest = image.digest;
        let tag_name = image.tag.as_deref();
        let tag = tag_name.and_then(|name| name.parse().ok());

        if let Some(error) = image.error {
            tracing::warn!(%error, %repository, tag = tag_name, "retention: could not restore a tag");
            return RetentionReply::NotRestored(TagSelection { repository, tag }, error);
        }

        tracing::info!(audit = "restore", %repository, tag = tag_name, %digest, "retention: restored a tag");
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
        let store = self.store();
        let stay = roadstead_replication::restoration_stay(&self.config());

        let mut restored = 0;
        for batch in images.chunks(TAGS_IN_RECORD) {
            let mut record = Restoration::new(store_time(store).await?.into(), stay);
            let mut positions = add_tags(&mut record, batch).into_iter();
            let file = record.new_file(restorer.name)?;
            if !restorer.dry_run {
                file.save(store, &record).await?;
            }

            // An interruption begins no further image, but those that have begun are completed.
            let output = OrderedOutput::new(print);
            let begun = batch
                .iter()
                .take_while(|_| !self.interrupted.is_cancelled());
            let attempts = begun.map(|image| {
                let section = output.section();
                async move {
                    let outcome = self.restore_image(restorer, image).await;
                    section.print(RetentionReply::Image(outcome.image.clone()));
                    Ok::<_, RegistryError>(outcome)
                }
            });
            let outcomes = run_side_by_side(ITEMS_AT_ONCE, attempts).boxed().await?;

            for RestoreOutcome { image, written } in outcomes {
                // Even if its time stays unknown, the tag takes no place among the newest.
                if let Some(position) = positions.next().flatten()
                    && let Some(written) = written
                {
                    record.set_written(position, written);
                }

                if image.error.is_none() {
                    restored += 1;
                }
            }

            // The remaining positions belong to images that were not begun.
            let is_interrupted = positions.len() > 0;
            record.remove_last(positions.flatten().count());
            if !restorer.dry_run {
                file.save(store, &record).await?;
            }

            if is_interrupted {
                return Err(INTERRUPTED);
            }
        }
        Ok(restored)
    }

    async fn restore_image(&self, restorer: &ImageRestorer<'_>, image: &Loss) -> RestoreOutcome {
        let name = restorer.name;
        let tag = image.tag.as_ref();
        let mut restorer = restorer.clone();
        restorer.origin.pushed = image.pushed;

        let mut replaced = None;
        if restorer.overwrites
            && let Some(tag) = tag
            && let Ok(present) = self.content.backend.read_tag(name, tag).await
        {
            match present {
                Some(digest) => replaced = Some(digest),
                // A new tag needs no second check of its image.
                None => restorer.overwrites = false,
            }
        }

        let result = Box::pin(restorer.restore(&image.digest, tag)).await;

        let mut written = None;
        if result.is_ok()
            && !restorer.dry_run
            && let Some(tag) = tag
        {
            let link = layout::tag_current(name, tag);
            written = self.store().modified(&link).await.ok().flatten();
        }

        RestoreOutcome {
            image: RestoredImage {
                repository: name.clone(),
                tag: tag.map(Tag::to_string),
                digest: image.digest.clone(),
                error: result.err().map(|error| error.to_string()),
                replaced: replaced.filter(|digest| *digest != image.digest),
            },
            written,
        }
    }
}

/// The link whose removal a note records.
fn removed_link(note: &ImageNote) -> StorePath {
    if note.is_deletion() {
        layout::revision_link(&note.repository, &note.digest)
    } else {
        layout::tag_current(&note.repository, &note.listed_tag())
    }
}

/// Adds the tags of these images to the record. Returns each image's position in it, or `None` if the image has no tag.
fn add_tags(record: &mut Restoration, images: &[Loss]) -> Vec<Option<usize>> {
    let mut positions = Vec::with_capacity(images.len());
    for image in images {
        let tag = image.tag.as_ref();
        positions.push(tag.map(|tag| record.add(tag, image.digest.clone(), image.pushed)));
    }
    positions
}
