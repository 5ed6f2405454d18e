//! `roadstead restore` for a tag whose present image is complete, but has lost signatures or other attachments.

use roadstead_admin::RetentionReply;
use roadstead_content::{Cause, ImageRestorer, RegistryError};
use roadstead_images::short_digest;
use roadstead_journal::History;
use roadstead_oci::{Digest, Name, Reference, Tag};
use roadstead_storage_driver::layout;

use super::{Outcome, RecordedLosses};
use crate::Retention;
use crate::restore::losses::{Loss, PAUSE};
use crate::run::RetentionOutput;

const AMBIGUOUS: RegistryError = RegistryError::Unsupported(
    "nothing was restored: choose between the deleted attachments and the previous image",
);

impl Retention {
    /// Restores the attachments that the tag's present image has lost. `None` if it has lost none.
    ///
    /// Fails if the tag has a `previous` image, too. The journal cannot tell a faulty script from an operator who has revoked
    /// a signature and now wants to go back, and either wrong guess serves a wrong image.
    pub(super) async fn mend_attachments(
        &self,
        restorer: &ImageRestorer<'_>,
        tag: &Tag,
        previous: Option<&Loss>,
        recorded: &RecordedLosses,
        print: RetentionOutput<'_>,
    ) -> Result<Option<Outcome>, RegistryError> {
        let name = restorer.name;
        let mut restorer = restorer.clone();
        restorer.overwrites = false;

        let mut lost = Box::pin(self.lost_attachments(&restorer, tag, recorded)).await?;
        if lost.is_empty() {
            return Ok(None);
        }
        if let Some(previous) = previous {
            print(RetentionReply::Warning(choices(name, tag, &lost, previous)));
            return Err(AMBIGUOUS);
        }

        print(RetentionReply::Warning(format!(
            "the present image of {name}:{tag} has lost signatures or other attachments, so they are to be restored; \
             delete again any that you had revoked"
        )));
        self.fill_push_times(&recorded.history, &mut lost).await?;
        let restored = Box::pin(self.restore_images(&restorer, &lost, print)).await?;
        Ok(Some(Outcome {
            selected: lost.len(),
            restored,
        }))
    }

    /// The attachments of the tag's present image that were deleted since the tag's last move, and can return.
    async fn lost_attachments(
        &self,
        restorer: &ImageRestorer<'_>,
        tag: &Tag,
        recorded: &RecordedLosses,
    ) -> Result<Vec<Loss>, RegistryError> {
        let forgotten = &recorded.former.forgotten;
        let present = self.content.backend.tagged(restorer.name, tag).await?;
        let Some(present) = present.filter(|digest| !forgotten.contains(digest)) else {
            return Ok(Vec::new());
        };

        let entries = recorded.history.of(&Reference::Tag(tag.clone()));
        let last_move = entries.iter().rfind(|entry| !entry.is_repetition());
        let moved = last_move.map_or_default(|entry| entry.at);
        let image = Loss::new(None, &present, moved);

        let mut deleted = self
            .attachments(restorer.name, &image, &recorded.losses)
            .await?;
        deleted.retain(|loss| loss.deleter.is_some() && !forgotten.contains(&loss.digest));

        let reader = &self.content.manifests.reader;
        let mut lost = Vec::new();
        for loss in self.still_lost(restorer, deleted).await? {
            // A collection has taken the bytes of an attachment without references.
            let Some(references) = reader.references(&loss.digest).await? else {
                continue;
            };
            if !self
                .is_replaced(&recorded.history, &loss, &references.subjects)
                .await?
            {
                lost.push(loss);
            }
        }
        Ok(lost)
    }

    /// Whether a subject got another referrer with this deletion or later, and still has it. Signing tools replace theirs that way.
    async fn is_replaced(
        &self,
        history: &History,
        loss: &Loss,
        subjects: &[Digest],
    ) -> Result<bool, RegistryError> {
        if subjects.is_empty() {
            return Ok(false);
        }

        let reader = &self.content.manifests.reader;
        for entry in &history.entries {
            let is_later_push = entry.tag().is_none()
                && entry.cause != Cause::Restore
                && entry.at.plus(PAUSE) >= loss.at;
            let Some(pushed) = entry.new.as_ref().filter(|_| is_later_push) else {
                continue;
            };

            let references = reader.references(pushed).await?.unwrap_or_default();
            if subjects
                .iter()
                .any(|subject| references.subjects.contains(subject))
            {
                let link = [layout::revision_link(&history.name, pushed)];
                if self.store().which_exist(&link).await? == [true] {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }
}

fn choices(name: &Name, tag: &Tag, lost: &[Loss], previous: &Loss) -> String {
    let commands: Vec<_> = lost
        .iter()
        .map(|loss| format!("`roadstead restore {name}@{}`", short_digest(&loss.digest)))
        .collect();
    format!(
        "the present image of {name}:{tag} has lost signatures or other attachments; to get them back, run {}; \
         for the previous image, add --digest {}",
        commands.join(" and "),
        short_digest(&previous.digest)
    )
}
