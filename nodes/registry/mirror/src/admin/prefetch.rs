//! Downloads images before clients ask for them.

use futures::FutureExt as _;
use futures::future::try_join;
use roadstead_commands::{ImageName, ImageOutcome, ImageResult, MirrorReply, WantedPlatform};
use roadstead_oci::Reference;
use roadstead_util::format_size;

use super::{MirrorAdmin, OperatorError, Replies, done};
use crate::pull::{ImageWalk, Platforms};

/// The tag that docker assumes.
const LATEST: &str = "latest";

impl MirrorAdmin {
    pub(super) async fn prefetch(
        &self,
        image: &ImageName,
        platforms: &[WantedPlatform],
        replies: Replies<'_>,
    ) -> Result<ImageResult, OperatorError> {
        let (repository, mut image) = self.fetched(image)?;
        if image.reference.is_none() {
            image.reference = LATEST.parse().ok().map(Reference::Tag);
        }
        let digest = match &image.reference {
            Some(Reference::Digest(digest)) => digest.clone(),
            Some(Reference::Tag(tag)) => self.compare(&repository, tag, false).await?.1,
            None => return Err(OperatorError::NotCached),
        };

        let own = [WantedPlatform::own()];
        let walk = ImageWalk {
            repository: &repository,
            root: &digest,
            platforms: Platforms::Wanted(if platforms.is_empty() {
                &own
            } else {
                platforms
            }),
        };
        let blobs = walk.store_manifests().await?;
        let bytes = blobs.values().copied().fold(0, u64::saturating_add);

        let report = |text| {
            replies(MirrorReply::Progress {
                image: image.clone(),
                text,
            });
        };
        report(format!("fetching {} blobs", blobs.len()));
        let mut count = 0;
        let mut fetched = 0_u64;
        let report_blob = |size| {
            count += 1;
            fetched = fetched.saturating_add(size);
            report(format!(
                "{count} of {} blobs, {} of {}",
                blobs.len(),
                format_size(fetched),
                format_size(bytes)
            ));
        };

        // Some registries always fail the requests for attachments, and scripts rely on the exit code for the image.
        let attachments = Box::pin(walk.store_attachments()).map(Ok);
        let ((), attachments) =
            try_join(walk.store_blobs(&blobs, report_blob), attachments).await?;
        let text = match attachments {
            Ok(()) => "cached".to_owned(),
            Err(error) => OperatorError::Attachments(Box::new(error)).to_string(),
        };

        Ok(ImageResult {
            digest: Some(digest),
            bytes: Some(bytes),
            ..done(image, ImageOutcome::Prefetched, &text)
        })
    }
}
