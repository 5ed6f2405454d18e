//! Selects the losses that a request undoes, and the attachments that return with them.

use std::collections::HashSet;

use futures::FutureExt as _;
use roadstead_admin::{RestoreSelection as Selection, RetentionReply, TagSelection};
use roadstead_content::{ImageRestorer, RegistryError};
use roadstead_oci::{Digest, Name};
use roadstead_tag_rules::subject_of;
use roadstead_util::{ITEMS_AT_ONCE, REQUESTS_AT_ONCE, run_side_by_side};

use super::RecordedLosses;
use super::previous::{TagHistory, is_by_restoration};
use crate::Retention;
use crate::restore::losses::{Loss, first_of_each, tags_of, with_or_after};
use crate::run::RetentionOutput;

/// The reason for which the undo of a deletion skips a tag.
const PUSHED_AGAIN: &str = "it was pushed again, and keeps its new image";

/// Selected losses, compared with the repository as it is now.
struct ComparedLosses {
    lost: Vec<Loss>,
    /// The tags that have another image now, and must keep it.
    taken: Vec<Loss>,
}

impl Retention {
    /// The losses that the selection asks to undo.
    pub(super) async fn select(
        &self,
        restorer: &ImageRestorer<'_>,
        selection: &Selection,
        recorded: &RecordedLosses,
        tag_history: Option<&TagHistory<'_>>,
        print: RetentionOutput<'_>,
    ) -> Result<Vec<Loss>, RegistryError> {
        let RecordedLosses {
            history, losses, ..
        } = recorded;
        let now = self.content.backend.journal.now();
        let last_loss_of = |digest: &Digest| {
            let of_digest = losses.iter().filter(|loss| loss.digest == *digest);
            // If a manifest and its tags were lost at the same time, the manifest's loss counts as the last.
            let last = of_digest
                .max_by_key(|loss| (loss.at, loss.tag.is_none()))
                .cloned();
            last.unwrap_or_else(|| Loss::new(None, digest, now))
        };

        let selected = match selection {
            Selection::Tag(tag, Some(digest)) => {
                let mut image = last_loss_of(digest);
                image.tag = Some(tag.clone());
                return Ok(vec![image]);
            }
            Selection::Tag(_, None) => {
                let previous = tag_history.and_then(|tag| tag.previous_image(losses));
                return Ok(Vec::from_iter(previous));
            }
            Selection::Digest(digest) => {
                let last = last_loss_of(digest);
                let mut tags = tags_of(losses, &last);
                for lost in Box::pin(self.missing_tags_of(restorer.name, digest)).await? {
                    if tags.iter().all(|known| known.tag != lost.tag) {
                        tags.push(lost);
                    }
                }

                let manifest = Loss { tag: None, ..last };
                [tags, vec![manifest]].concat()
            }
            Selection::Since(age) => {
                // When the command is repeated, the period may have left the mistake behind, but not its restoration.
                let recent = losses.iter().filter(|loss| loss.at >= now.minus(*age));
                first_of_each(&mut recent.filter(|loss| !is_by_restoration(history, loss)))
            }
            Selection::SinceTime(time) => {
                first_of_each(&mut losses.iter().filter(|loss| loss.at >= *time))
            }
            Selection::Deletions(times) => {
                // Newest first, so that a tag that was pushed again between two deletions gets its later image.
                let deleted = losses.iter().rev().filter(|loss| loss.deleter.is_some());
                first_of_each(&mut deleted.filter(|loss| times.contains(&loss.at)))
            }
            Selection::Deletion(times, key) => {
                let is_part = |loss: &&Loss| {
                    loss.deletion_key.as_ref() == Some(key) && times.contains(&loss.at)
                };
                let selected = first_of_each(&mut losses.iter().rev().filter(is_part));

                let compared = self.compare(restorer, selected).await?;
                for loss in compared.taken {
                    let tag = TagSelection {
                        repository: restorer.name.clone(),
                        tag: loss.tag,
                    };
                    print(RetentionReply::NotRestored(tag, PUSHED_AGAIN.to_owned()));
                }
                return Ok(compared.lost);
            }
        };
        self.still_lost(restorer, selected).await
    }

    /// The tags of an image that are gone without an entry, as after an interrupted deletion.
    async fn missing_tags_of(
        &self,
        name: &Name,
        image: &Digest,
    ) -> Result<Vec<Loss>, RegistryError> {
        let reader = self.content.image_reader();
        let journals = reader.journals().await?;
        let missing = journals.missing_tags(self.store(), name).await?;

        let of_image = missing.into_iter().filter(|lost| lost.digest == *image);
        let losses = of_image
            .map(|lost| Loss::new(Some(lost.tag), image, self.content.backend.journal.now()));
        Ok(losses.collect())
    }

    /// Leaves out the tags that already have their image or must not be overwritten, and the untagged manifests that are
    /// restored anyway as a part of another selected image.
    pub(super) async fn still_lost(
        &self,
        restorer: &ImageRestorer<'_>,
        selected: Vec<Loss>,
    ) -> Result<Vec<Loss>, RegistryError> {
        Ok(self.compare(restorer, selected).await?.lost)
    }

    async fn compare(
        &self,
        restorer: &ImageRestorer<'_>,
        selected: Vec<Loss>,
    ) -> Result<ComparedLosses, RegistryError> {
        enum Found {
            Present,
            Taken,
            /// With the manifests of its image.
            Lost(Vec<Digest>),
        }

        let read = |loss: Loss| async move {
            let present = match &loss.tag {
                Some(tag) => self.content.backend.read_tag(restorer.name, tag).await?,
                None => None,
            };
            let found = match present {
                Some(present) if present == loss.digest => Found::Present,
                Some(_) if !restorer.overwrites => Found::Taken,
                _ => Found::Lost(self.content.manifests.reader.tree(&loss.digest).await?),
            };
            Ok::<_, RegistryError>((loss, found))
        };

        let reads = selected.into_iter().map(read);
        let found = run_side_by_side(ITEMS_AT_ONCE, reads).boxed().await?;

        let mut lost = Vec::new();
        let mut taken = Vec::new();
        let mut parts = HashSet::new();
        for (loss, found) in found {
            let tree = match found {
                Found::Present => continue,
                Found::Taken => {
                    taken.push(loss);
                    continue;
                }
                Found::Lost(tree) => tree,
            };

            // A tree begins with its root. A tag brings the root back, but an untagged manifest is no part of itself.
            if loss.tag.is_some() {
                parts.extend(tree);
            } else {
                parts.extend(tree.into_iter().skip(1));
            }
            lost.push(loss);
        }

        lost.retain(|loss| loss.tag.is_some() || !parts.contains(&loss.digest));
        Ok(ComparedLosses { lost, taken })
    }

    /// The lost referrers and cosign tags that are attached to an image, to its platforms, or to another such attachment.
    pub(super) async fn attachments(
        &self,
        name: &Name,
        image: &Loss,
        losses: &[Loss],
    ) -> Result<Vec<Loss>, RegistryError> {
        struct Candidate {
            loss: Loss,
            /// The manifests that it is attached to, by the name of its tag or by its `subject`.
            subjects: Vec<Digest>,
        }

        let reader = &self.content.manifests.reader;
        let later = Vec::from_iter(with_or_after(losses, image));

        // After a large clean-up, the index of referrers saves reading each manifest. For a few, its search would cost more.
        let mut index = None;
        if later.len() > REQUESTS_AT_ONCE {
            index = self.content.referrers.index_of(name).await?;
        }

        let index = index.as_deref();
        let reads = later.into_iter().map(|loss| async move {
            let references = match index.and_then(|index| index.references(&loss.digest)) {
                Some(known) => known,
                None => reader.references(&loss.digest).await?.unwrap_or_default(),
            };
            let mut subjects = Vec::from_iter(loss.tag.as_ref().and_then(subject_of));
            subjects.extend(references.subjects);
            Ok::<_, RegistryError>(Candidate { loss, subjects })
        });
        let mut candidates = run_side_by_side(REQUESTS_AT_ONCE, reads).boxed().await?;

        let mut pending = vec![image.digest.clone()];
        let mut found = Vec::new();
        while let Some(digest) = pending.pop() {
            let tree = reader.tree(&digest).await?;
            let attached = candidates.extract_if(.., |candidate| {
                candidate
                    .subjects
                    .iter()
                    .any(|subject| tree.contains(subject))
            });
            for Candidate { loss, .. } in attached {
                pending.push(loss.digest.clone());
                found.push(loss);
            }
        }
        Ok(found)
    }
}
