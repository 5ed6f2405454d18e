//! `roadstead restore`: it works from the history of a repository.

mod lost_attachments;
mod previous;
mod selection;

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use futures::FutureExt as _;
use roadstead_admin::{RestoreSelection as Selection, RetentionReply};
use roadstead_content::{Cause, FormerManifests, ImageRestorer, Origin, RegistryError};
use roadstead_images::short_digest;
use roadstead_journal::History;
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Name, Tag};
use roadstead_repository::HoldRecords;
use roadstead_storage_driver::layout;
use roadstead_util::{ITEMS_AT_ONCE, OrderedOutput, run_side_by_side};
use tokio::time::Instant;

use super::losses::{self, Loss};
use crate::Retention;
use crate::run::RetentionOutput;
use previous::{REPEATED, repetition_notice};

pub(super) const NO_MATCH: RegistryError = RegistryError::Unsupported(
    "the history has nothing to undo for this request; `roadstead history` lists the changes",
);

/// The tags and manifests that a repository has lost, and the manifests that its records show it once had.
pub(super) struct RecordedLosses {
    history: History,
    losses: Vec<Loss>,
    pub(super) former: FormerManifests,
}

/// How many images a request has selected, and how many of them were restored.
#[derive(Default)]
struct Outcome {
    selected: usize,
    restored: usize,
}

impl Outcome {
    fn into_result(self) -> Result<(), RegistryError> {
        if self.selected == 0 {
            return Err(NO_MATCH);
        }
        if self.restored != self.selected {
            return Err(RegistryError::Unsupported(
                "some images could not be restored",
            ));
        }
        Ok(())
    }
}

impl Retention {
    /// Restores each selected image whose content still exists. Fails afterwards if any image could not be restored.
    pub async fn undo(
        &self,
        (name, selection): (&Name, &Selection),
        origin: Origin,
        dry_run: bool,
        print: RetentionOutput<'_>,
    ) -> Result<(), RegistryError> {
        if !dry_run {
            Box::pin(self.stop_deletions(name, selection)).await?;
        }

        let recorded = self.read_losses(name, &self.records().await?).await?;
        Box::pin(self.undo_losses(&recorded, selection, origin, dry_run, print))
            .await?
            .into_result()
    }

    /// Like [`undo`](Self::undo), for all repositories that match the patterns, including emptied ones.
    pub(super) async fn undo_in_repositories(
        &self,
        patterns: &[String],
        selection: &Selection,
        dry_run: bool,
        print: RetentionOutput<'_>,
    ) -> Result<(), RegistryError> {
        let reader = self.content.image_reader();
        let records = self.records().await?;
        let began = Instant::now();

        let names = self
            .unless_interrupted(self.matching_repositories(&reader, patterns))
            .await??;

        let output = OrderedOutput::new(print);
        let records = &records;
        let restorations = names.into_iter().map(|name| {
            let section = output.section();
            async move {
                if !dry_run {
                    Box::pin(self.stop_deletions(&name, selection)).await?;
                }

                let recorded = self.read_losses(&name, records).await?;
                let origin = Origin::of(Cause::Restore);

                // The start of the period must not move on while the first repositories are restored.
                let selection = match selection {
                    Selection::Since(age) => &Selection::Since(age.saturating_add(began.elapsed())),
                    other => other,
                };
                let print = &|reply| section.print(reply);
                Box::pin(self.undo_losses(&recorded, selection, origin, dry_run, print)).await
            }
        });

        let mut total = Outcome::default();
        for outcome in run_side_by_side(ITEMS_AT_ONCE, restorations)
            .boxed()
            .await?
        {
            total.selected += outcome.selected;
            total.restored += outcome.restored;
        }
        total.into_result()
    }

    async fn undo_losses(
        &self,
        recorded: &RecordedLosses,
        selection: &Selection,
        origin: Origin,
        dry_run: bool,
        print: RetentionOutput<'_>,
    ) -> Result<Outcome, RegistryError> {
        let RecordedLosses {
            history,
            losses,
            former,
        } = recorded;
        let backend = &self.content.backend;
        if backend.is_mirrored(&history.name) || (backend.is_read_only() && !dry_run) {
            let refusal = "the repository accepts no pushes: it is read-only, or a mirror";
            return Err(RegistryError::Unsupported(refusal));
        }

        let mut restorer = ImageRestorer::new(&self.content.manifests, &history.name, origin);
        restorer.former = Some(former);
        restorer.dry_run = dry_run;
        restorer.overwrites = matches!(
            selection,
            Selection::Tag(..) | Selection::Since(_) | Selection::SinceTime(_)
        );

        // The choice of the previous image, and the test for a repetition, must rest on the same read of the tag.
        let tag_history = match selection {
            Selection::Tag(tag, _) => Some(self.tag_history(history, tag).await?),
            _ => None,
        };
        let is_restored = match &tag_history {
            Some(tag_history) => Box::pin(self.is_restored(tag_history)).await?,
            None => false,
        };

        let selecting = self.select(&restorer, selection, recorded, tag_history.as_ref(), print);
        let mut images = self.unless_interrupted(selecting).await??;

        // If the tag's present image lacks parts, repair that image instead of moving the tag back.
        if let Selection::Tag(tag, None) = selection {
            let previous = images.first();
            if let Some(present) = Box::pin(self.incomplete_image(&restorer, tag, recorded)).await?
            {
                let notice = mending_notice(&history.name, tag, previous);
                print(RetentionReply::Warning(notice));
                images = vec![present];
            } else if let Some(outcome) =
                Box::pin(self.mend_attachments(&restorer, tag, previous, recorded, print)).await?
            {
                return Ok(outcome);
            } else if is_restored {
                let notice = repetition_notice(&history.name, tag, previous);
                print(RetentionReply::Warning(notice));
                return Err(REPEATED);
            }
        }

        // The tag has the named image from an earlier restoration, so the request has what it asks for.
        if let (Selection::Tag(tag, Some(digest)), [image]) = (selection, &images[..])
            && is_restored
            && tag_history.is_some_and(|tag| tag.present.as_ref() == Some(digest))
            && Box::pin(self.is_whole(&restorer, tag, image, recorded)).await?
        {
            let notice = repetition_notice(&history.name, tag, None);
            print(RetentionReply::Warning(notice));
            return Ok(Outcome {
                selected: 1,
                restored: 1,
            });
        }

        let Some(first) = images.first().cloned() else {
            return Ok(Outcome::default());
        };

        self.fill_push_times(history, &mut images).await?;
        let mut restored = self.restore_images(&restorer, &images, print).await?;

        if restored > 0 && matches!(selection, Selection::Tag(..) | Selection::Digest(_)) {
            restorer.overwrites = false;
            let attached = self.attachments(&history.name, &first, losses).await?;
            let mut attached = self.still_lost(&restorer, attached).await?;
            self.fill_push_times(history, &mut attached).await?;

            // Restore the signatures even after an interruption: a repeated command would find the tag restored, and stop.
            let mut uninterruptible = self.clone();
            uninterruptible.interrupted = tokio_util::sync::CancellationToken::new();
            restored += uninterruptible
                .restore_images(&restorer, &attached, print)
                .await?;
            images.extend(attached);
        }

        Ok(Outcome {
            selected: images.len(),
            restored,
        })
    }

    /// Whether the tag's present `image` has all its parts, and the attachments that it had lost.
    async fn is_whole(
        &self,
        restorer: &ImageRestorer<'_>,
        tag: &Tag,
        image: &Loss,
        recorded: &RecordedLosses,
    ) -> Result<bool, RegistryError> {
        if self
            .incomplete_image(restorer, tag, recorded)
            .await?
            .is_some()
        {
            return Ok(false);
        }

        let name = restorer.name;
        for attachment in self.attachments(name, image, &recorded.losses).await? {
            let link = match &attachment.tag {
                Some(tag) => layout::tag_current(name, tag),
                None => layout::revision_link(name, &attachment.digest),
            };
            if self.store().which_exist(&[link]).await? != [true] {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The tag's present image, if it lacks a platform or a layer. The loss has no tag, so that the tag stays as it is.
    async fn incomplete_image(
        &self,
        restorer: &ImageRestorer<'_>,
        tag: &Tag,
        recorded: &RecordedLosses,
    ) -> Result<Option<Loss>, RegistryError> {
        let Some(present) = self.content.backend.tagged(restorer.name, tag).await? else {
            return Ok(None);
        };
        // An operator has told the registry to forget this image, so it must not be repaired.
        if recorded.former.forgotten.contains(&present) {
            return Ok(None);
        }

        let parts = match restorer.incomplete_parts(&recorded.former, &present).await {
            Ok(parts) if !parts.is_empty() => parts,
            // Select the image anyway, so that restoring it fails and reports this reason.
            Err(RegistryError::ManifestRefused(_)) => Vec::new(),
            Err(error @ (RegistryError::Store(_) | RegistryError::Metadata(_))) => {
                return Err(error);
            }
            // The image is complete or blocked, so there is nothing to repair.
            Ok(_) | Err(_) => return Ok(None),
        };

        // Date the loss like that of the first missing part, so that the signatures deleted with that part are restored too.
        let first = recorded
            .losses
            .iter()
            .find(|loss| loss.tag.is_none() && parts.contains(&loss.digest));
        let loss = first
            .cloned()
            .unwrap_or_else(|| Loss::new(None, &present, self.content.backend.journal.now()));
        Ok(Some(Loss {
            digest: present,
            ..loss
        }))
    }

    pub(super) async fn read_losses(
        &self,
        name: &Name,
        records: &HoldRecords,
    ) -> Result<RecordedLosses, RegistryError> {
        let journal = &self.content.backend.journal;

        // A stopped registry completes no interrupted change.
        let mut notes = Vec::new();
        if self.is_offline {
            notes = journal.coming_losses(name).await?;
        }
        let history = journal.read(name, None).await?;
        notes.extend(journal.notes(name).await?);
        let notes = records.with_present_ends(notes);

        let (losses, former) = losses::find(&history.entries, &notes);
        Ok(RecordedLosses {
            history,
            losses,
            former,
        })
    }

    /// Sets the push time of each image. An image from before the journal gets the modification time of its manifest's file.
    async fn fill_push_times(
        &self,
        history: &History,
        images: &mut [Loss],
    ) -> Result<(), RegistryError> {
        let mut file_times = HashMap::new();
        for image in images {
            let tag = image.tag.as_ref();
            let recorded = tag.and_then(|tag| history.last_push(tag, &image.digest));
            image.pushed = recorded.or(image.pushed);

            if image.pushed.is_none() {
                let path = layout::blob_data(&image.digest);
                image.pushed = match file_times.entry(path) {
                    Entry::Occupied(known) => *known.get(),
                    Entry::Vacant(unknown) => {
                        let time = self.store().modified(unknown.key()).await?;
                        *unknown.insert(time.map(Timestamp::from))
                    }
                };
            }
        }
        Ok(())
    }
}

fn mending_notice(name: &Name, tag: &Tag, previous: Option<&Loss>) -> String {
    let notice = format!(
        "the present image of {name}:{tag} lacks parts, so the tag stays, and that image is to be mended"
    );
    match previous {
        Some(previous) => format!(
            "{notice}; for the previous image, add --digest {}",
            short_digest(&previous.digest)
        ),
        None => notice,
    }
}
