//! `roadstead restore` and `roadstead history forget`: they work from the history of a repository.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};

use futures::future::try_join_all;
use roadstead_admin::{RestoreSelection as Selection, RetentionReply};
use roadstead_content::{
    Cause, FormerManifests, History, ImageRestorer, Origin, RegistryError, journal_time,
};
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Digest, Name, Reference};
use roadstead_repository::{ListKind, RemovedTag, store_time};
use roadstead_storage_driver::layout;
use roadstead_tag_rules::subject_of;

use super::losses::{self, Loss, first_of_each, tags_of, with_or_after};
use crate::run::RetentionOutput;
use crate::{AT_ONCE, Retention};

const NO_MATCH: RegistryError = RegistryError::Unsupported(
    "the history has nothing to undo for this request; `roadstead history` lists the changes",
);

impl Retention {
    /// Restores each selected image that is whole, and fails if one is not.
    pub async fn undo(
        &self,
        (name, selection): (&Name, &Selection),
        origin: Origin,
        dry_run: bool,
        print: RetentionOutput<'_>,
    ) -> Result<(), RegistryError> {
        let backend = &self.content.backend;
        if backend.mirrored.contains(name) || (backend.is_read_only() && !dry_run) {
            let refusal = "the repository accepts no pushes: it is read-only, or a mirror";
            return Err(RegistryError::Unsupported(refusal));
        }
        let (history, losses, former) = self.read_losses(name).await?;
        let mut restorer = ImageRestorer::new(&self.content.manifests, name, origin);
        (restorer.former, restorer.dry_run) = (Some(&former), dry_run);
        restorer.overwrites = matches!(
            selection,
            Selection::Tag(..) | Selection::Since(_) | Selection::SinceTime(_)
        );
        let selecting = self.select(&restorer, selection, &history, &losses);
        let mut images = self.unless_interrupted(selecting).await??;
        let first = images.first().ok_or(NO_MATCH)?.clone();
        self.date(&history, &mut images).await?;
        let mut count = self.restore_images(&restorer, &images, print).await?;
        if count > 0 && matches!(selection, Selection::Tag(..) | Selection::Digest(_)) {
            restorer.overwrites = false;
            let attached = self.attachments(&first, &losses).await?;
            let mut attached = self.still_lost(&restorer, attached).await?;
            self.date(&history, &mut attached).await?;
            // The signatures follow despite an interruption: repeating the restoration of a tag would undo it.
            let mut whole = self.clone();
            whole.interrupted = tokio_util::sync::CancellationToken::new();
            count += whole.restore_images(&restorer, &attached, print).await?;
            images.extend(attached);
        }
        let failure = RegistryError::Unsupported("some images could not be restored");
        (count == images.len()).then_some(()).ok_or(failure)
    }

    async fn read_losses(
        &self,
        name: &Name,
    ) -> Result<(History, Vec<Loss>, FormerManifests), RegistryError> {
        let history = self.content.backend.journal.read(name, None).await?;
        let mut listed = Vec::new();
        for list in self.undo_lists().await? {
            let own = list.tags.into_iter().filter(|it| it.repository == *name);
            listed.extend(own.map(|it| (list.kind, it)));
        }
        let (losses, former) = losses::find(&history.entries, &listed);
        Ok((history, losses, former))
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
                let deleted = losses.iter().filter(|it| it.deleter.is_some());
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

    /// Ends the undo period of a manifest, of the indexes that would keep it, and of its platforms and referrers.
    pub(super) async fn forget(
        &self,
        name: &Name,
        digest: &Digest,
        print: RetentionOutput<'_>,
    ) -> Result<(), RegistryError> {
        let (backend, reader) = (&self.content.backend, &self.content.manifests.reader);
        let all = Vec::from_iter(self.read_losses(name).await?.2.all);
        let is_served = backend.linked_manifest(name, digest).await?.is_some();
        if !is_served && !all.contains(digest) {
            return Err(NO_MATCH);
        }
        let mut ended = reader.tree(digest).await?;
        for others in all.chunks(AT_ONCE) {
            let trees = try_join_all(others.iter().map(|it| reader.tree(it))).await?;
            let named = try_join_all(others.iter().map(|it| reader.references(it))).await?;
            for ((other, tree), named) in others.iter().zip(trees).zip(named) {
                if tree.contains(digest) || named.is_some_and(|it| it.subjects.contains(digest)) {
                    ended.push(other.clone());
                }
            }
        }
        let (now, pushed) = (store_time(self.store()).await?.into(), journal_time());
        let entries = ended
            .iter()
            .filter_map(|it| RemovedTag::new(name, None, it, now));
        let entries: Vec<_> = entries.map(|it| RemovedTag { pushed, ..it }).collect();
        ListKind::Forgotten.record(self.store(), &entries).await?;
        tracing::info!(audit = "forget", repository = %name, %digest, "history: ended the undo of an image");
        print(RetentionReply::Forgotten(name.clone(), digest.clone()));
        if is_served {
            let text = "the repository still has the image: delete it, and collect garbage";
            print(RetentionReply::Warning(text.to_owned()));
        }
        Ok(())
    }
}
