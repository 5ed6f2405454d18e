//! Compares tags with the upstream registry when an operator asks for it.

use roadstead_commands::{ImageName, ImageOutcome, ImageResult};
use roadstead_oci::{Digest, Reference, Tag};

use super::{MirrorAdmin, OperatorError, done};
use crate::pull::MirroredRepository;
use crate::waiting::WaitRecord;

impl MirrorAdmin {
    /// A repository stands for its cached tags.
    pub(super) async fn with_tags(
        &self,
        images: Vec<ImageName>,
    ) -> Result<Vec<ImageName>, OperatorError> {
        let mut tagged = Vec::with_capacity(images.len());
        for image in images {
            let tags = match (&image.reference, self.mirrored(&image)) {
                (None, Ok((_, name))) => self.tagged_images(&name.repository).await?,
                _ => Vec::new(),
            };
            if tags.is_empty() {
                tagged.push(image);
                continue;
            }
            tagged.extend(tags.into_iter().map(|(tag, _)| ImageName {
                reference: Some(Reference::Tag(tag)),
                ..image.clone()
            }));
        }
        Ok(tagged)
    }

    pub(super) async fn refresh(&self, image: &ImageName) -> Result<ImageResult, OperatorError> {
        let (repository, image) = self.fetched(image)?;
        let tag = match &image.reference {
            Some(Reference::Tag(tag)) => tag,
            Some(Reference::Digest(_)) => return Err(OperatorError::DigestRefreshed),
            None => return Err(OperatorError::NotCached),
        };
        let (before, now) = self.compare(&repository, tag, true).await?;
        let (outcome, text) = match before {
            Some(before) if before == now => {
                let path = WaitRecord::path(&image)?;
                let text = match WaitRecord::read(&*self.backend().store, &path).await? {
                    Some(wait) => format!("kept: its new image {} is blocked", wait.next),
                    None => "unchanged upstream".to_owned(),
                };
                (ImageOutcome::Unchanged, text)
            }
            Some(before) => {
                let text = format!("updated from {before} to {now}");
                (ImageOutcome::Updated, text)
            }
            None => (ImageOutcome::Updated, format!("new: {now}")),
        };
        Ok(ImageResult {
            digest: Some(now),
            ..done(image, outcome, &text)
        })
    }

    /// Compares a tag with the upstream registry. Returns its digests before and after.
    pub(super) async fn compare(
        &self,
        repository: &MirroredRepository,
        tag: &Tag,
        skips_delay: bool,
    ) -> Result<(Option<Digest>, Digest), OperatorError> {
        let before = self.backend().tagged(&repository.name, tag).await?;
        if let Some(before) = &before
            && repository.is_pushed_tag(tag, before).await?
        {
            return Err(OperatorError::Unmanaged);
        }
        let digest = repository.refresh_tag(tag, skips_delay).await?.digest;
        let now = self.backend().tagged(&repository.name, tag).await?;
        if now.as_ref() == Some(&digest) {
            Ok((before, digest))
        } else {
            Err(OperatorError::NotStored)
        }
    }
}
