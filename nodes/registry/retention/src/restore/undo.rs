//! `roadstead restore`: it works from the history of a repository.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};

use futures::future::try_join_all;
use roadstead_admin::{RestoreSelection as Selection, RetentionReply};
use roadstead_content::{
    Cause, FormerManifests, History, ImageRestorer, Origin, RegistryError, journal_time,
    short_digest,
};
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Digest, Name, Reference, Tag};
use roadstead_repository::HoldRecords;
use roadstead_storage_driver::layout;
use roadstead_tag_rules::subject_of;

use super::losses::{self, Loss, first_of_each, tags_of, with_or_after};
use crate::run::RetentionOutput;
use crate::{AT_ONCE, Retention};

pub(super) const NO_MATCH: RegistryError = RegistryError::Unsupported(
    "the history has nothing to undo for this request; `roadstead history` lists the changes",
);

/// What a repository has lost, and what it provably had.
pub(super) struct RecordedLosses {
    history: History,
    losses: Vec<Loss>,
    pub(super) former: FormerManifests,
}

/// Numbers of images.
#[derive(Default)]
struct Outcome {
    selected: usize,
    restored: usize,
}

impl Outcome {
    fn into_result(self) -> Result<(), RegistryError> {
        match self.selected {
            0 => Err(NO_MATCH),
            all if all == self.restored => Ok(()),
            _ => Err(RegistryError::Unsupported(
                "some images could not be restored",
            )),
        }
    }
}

impl Retention {
    /// Restores each selected image that is whole, and fails if one is not.
    pub async fn undo(
        &self,
        (name, selection): (&Name, &Selection),
        origin: Origin,
        dry_run: bool,
        print: RetentionOutput<'_>,
    ) -> Result<(), RegistryError> {
        let recorded = self.read_losses(name, &self.records().await?).await?;
        Box::pin(self.undo_losses(&recorded, selection, origin, dry_run, print))
            .await?
            .into_result()
    }

    /// The same in all matching repositories, also in emptied ones.
    pub(super) async fn undo_in_repositories(
        &self,
        patterns: &[String],
        selection: &Selection,
        dry_run: bool,
        print: RetentionOutput<'_>,
    ) -> Result<(), RegistryError> {
        let reader = self.content.image_reader();
        let records = self.records().await?;
        // The period must not move on while the first repositories are restored.
        let selection = match selection {
            Selection::Since(age) => &Selection::SinceTime(journal_time().minus(*age)),
            other => other,
        };

        let mut total = Outcome::default();
        for name in self
            .unless_interrupted(self.matching_repositories(&reader, patterns))
            .await??
        {
            let recorded = self.read_losses(&name, &records).await?;
            let outcome = Box::pin(self.undo_losses(
                &recorded,
                selection,
                Origin::of(Cause::Restore),
                dry_run,
                print,
            ))
            .await?;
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
        if backend.mirrored.contains(&history.name) || (backend.is_read_only() && !dry_run) {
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

        let mut images = self
            .unless_interrupted(self.select(&restorer, selection, history, losses))
            .await??;
        if let Selection::Tag(tag, None) = selection
            && let Some(present) = Box::pin(self.incomplete_image(&restorer, tag, recorded)).await?
        {
            print(RetentionReply::Warning(mending_notice(
                &history.name,
                tag,
                images.first(),
            )));
            images = vec![present];
        }
        let Some(first) = images.first().cloned() else {
            return Ok(Outcome::default());
        };

        self.date(history, &mut images).await?;
        let mut restored = self.restore_images(&restorer, &images, print).await?;

        if restored > 0 && matches!(selection, Selection::Tag(..) | Selection::Digest(_)) {
            restorer.overwrites = false;
            let attached = self.attachments(&first, losses).await?;
            let mut attached = self.still_lost(&restorer, attached).await?;
            self.date(history, &mut attached).await?;

            // The signatures follow despite an interruption: repeating the restoration of a tag would undo it.
            let mut whole = self.clone();
            whole.interrupted = tokio_util::sync::CancellationToken::new();
            restored += whole.restore_images(&restorer, &attached, print).await?;
            images.extend(attached);
        }
        Ok(Outcome {
            selected: images.len(),
            restored,
        })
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
        // The operator wants to be rid of this image.
        if recorded.former.forgotten.contains(&present) {
            return Ok(None);
        }

        let parts = match restorer.incomplete_parts(&recorded.former, &present).await {
            Ok(parts) if !parts.is_empty() => parts,
            // The restoration fails with this reason.
            Err(RegistryError::ManifestRefused(_)) => Vec::new(),
            Err(error @ (RegistryError::Store(_) | RegistryError::Metadata(_))) => {
                return Err(error);
            }
            // It is whole, or blocked.
            Ok(_) | Err(_) => return Ok(None),
        };

        // The signatures that went with the first of these parts return, too.
        let first = recorded
            .losses
            .iter()
            .find(|loss| loss.tag.is_none() && parts.contains(&loss.digest));
        let loss = first
            .cloned()
            .unwrap_or_else(|| Loss::new(None, &present, journal_time()));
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
        let history = journal.read(name, None).await?;
        let notes = records.complete(name, journal.notes(name).await?);

        let (losses, former) = losses::find(&history.entries, &notes);
        Ok(RecordedLosses {
            history,
            losses,
            former,
        })
    }

    async fn select(
        &self,
        restorer: &ImageRestorer<'_>,
        selection: &Selection,
        history: &History,
        losses: &[Loss],
    ) -> Result<Vec<Loss>, RegistryError> {
        let now = journal_time();
        let last_of = |digest: &Digest| {
            let own = losses.iter().filter(|it| it.digest == *digest);
            let last = own.max_by_key(|it| (it.at, it.tag.is_none())).cloned();
            last.unwrap_or_else(|| Loss::new(None, digest, now))
        };
        let selected = match selection {
            Selection::Tag(tag, Some(digest)) => {
                let mut image = last_of(digest);
                image.tag = Some(tag.clone());
                return Ok(vec![image]);
            }
            Selection::Tag(tag, None) => {
                let present = self.content.backend.tagged(restorer.name, tag).await?;
                // Another program may have taken the last recorded image from the tag.
                let last = history.of(&Reference::Tag(tag.clone())).last();
                let last = last.and_then(|it| Some((it.new.as_ref()?, it.at)));
                let last = last.map(|(digest, at)| Loss::new(Some(tag.clone()), digest, at));
                let own = losses.iter().filter(|it| it.tag.as_ref() == Some(tag));
                let others = own
                    .chain(&last)
                    .filter(|it| Some(&it.digest) != present.as_ref());
                return Ok(Vec::from_iter(others.max_by_key(|it| it.at).cloned()));
            }
            Selection::Digest(digest) => {
                let last = last_of(digest);
                [tags_of(losses, &last), vec![Loss { tag: None, ..last }]].concat()
            }
            Selection::Since(age) => {
                first_of_each(&mut losses.iter().filter(|it| it.at >= now.minus(*age)))
            }
            Selection::SinceTime(time) => {
                first_of_each(&mut losses.iter().filter(|it| it.at >= *time))
            }
            Selection::Deletions(times) => {
                // A tag that was pushed again between two deletions gets its later image.
                let deleted = losses.iter().rev().filter(|it| it.deleter.is_some());
                first_of_each(&mut deleted.filter(|it| times.contains(&it.at)))
            }
            Selection::WebDeletion(times) => {
                let deleter = Some((Cause::WebDeletion, restorer.origin.actor.user.name.clone()));
                let own = losses.iter().filter(|it| it.deleter == deleter);
                first_of_each(&mut own.filter(|it| times.contains(&it.at)))
            }
        };
        self.still_lost(restorer, selected).await
    }

    /// Leaves out the tags that stay as they are, and the manifests that return only as a part of their image.
    async fn still_lost(
        &self,
        restorer: &ImageRestorer<'_>,
        selected: Vec<Loss>,
    ) -> Result<Vec<Loss>, RegistryError> {
        let read = |loss: Loss| async move {
            if let Some(tag) = &loss.tag
                && let Some(present) = self.content.backend.read_tag(restorer.name, tag).await?
                && (present == loss.digest || !restorer.overwrites)
            {
                return Ok::<_, RegistryError>(None);
            }
            let tree = self.content.manifests.reader.tree(&loss.digest).await?;
            Ok(Some((loss, tree)))
        };
        let (mut lost, mut parts) = (Vec::new(), HashSet::new());
        for losses in selected.chunks(AT_ONCE) {
            let found = try_join_all(losses.iter().cloned().map(read)).await?;
            for (loss, tree) in found.into_iter().flatten() {
                parts.extend(tree.into_iter().skip(usize::from(loss.tag.is_none())));
                lost.push(loss);
            }
        }
        lost.retain(|it| it.tag.is_some() || !parts.contains(&it.digest));
        Ok(lost)
    }

    /// The lost referrers and cosign's tags of an image, of its platforms, and of each other.
    async fn attachments(&self, image: &Loss, losses: &[Loss]) -> Result<Vec<Loss>, RegistryError> {
        let (reader, mut others) = (&self.content.manifests.reader, Vec::new());
        for loss in with_or_after(losses, image) {
            let named = reader.references(&loss.digest).await?.unwrap_or_default();
            let mut subjects = Vec::from_iter(loss.tag.as_ref().and_then(subject_of));
            subjects.extend(named.subjects);
            others.push((loss, subjects));
        }
        let (mut pending, mut found) = (vec![image.digest.clone()], Vec::new());
        while let Some(digest) = pending.pop() {
            let tree = reader.tree(&digest).await?;
            for (loss, _) in others.extract_if(.., |it| it.1.iter().any(|it| tree.contains(it))) {
                pending.push(loss.digest.clone());
                found.push(loss);
            }
        }
        Ok(found)
    }

    /// Finds the push times. An image from before the journal is as old as its manifest's bytes.
    async fn date(&self, history: &History, images: &mut [Loss]) -> Result<(), RegistryError> {
        let mut written = HashMap::new();
        for image in images {
            let (tag, data) = (image.tag.as_ref(), layout::blob_data(&image.digest));
            let recorded = tag.and_then(|it| history.last_push(it, &image.digest));
            image.pushed = recorded.or(image.pushed);
            if image.pushed.is_none() {
                image.pushed = match written.entry(data) {
                    Entry::Occupied(it) => *it.get(),
                    Entry::Vacant(it) => {
                        let time = self.store().modified(it.key()).await?;
                        *it.insert(time.map(Timestamp::from))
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
