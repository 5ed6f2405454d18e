//! Downloads images before clients ask for them.

use std::collections::BTreeMap;

use futures::{FutureExt as _, StreamExt as _, TryFutureExt as _, TryStreamExt as _, stream};
use roadstead_oci::{Child, Digest, Manifest, Reference, Shape};
use roadstead_util::{format_size, walk_children_first};

use super::platform::{WantedPlatform, images_of};
use super::{
    ImageName, ImageOutcome, ImageResult, MirrorAdmin, MirrorReply, OperatorError, Replies, done,
};
use crate::pull::MirroredRepository;

/// Blobs that are downloaded at a time, as by docker.
const AT_ONCE: usize = 3;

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
        let blobs = repository
            .prefetch_manifests(digest.clone(), platforms)
            .await?;
        let bytes: u64 = blobs.values().sum();
        let progress = |text| MirrorReply::Progress {
            image: image.clone(),
            text,
        };
        let (all, size) = (blobs.len(), format_size(bytes));
        replies(progress(format!("fetching {all} blobs")));
        let downloads = blobs
            .iter()
            .map(|(digest, &size)| repository.prefetch_blob(digest).map_ok(move |()| size));
        let downloads: Vec<_> = downloads.collect();
        let mut downloads = stream::iter(downloads).buffer_unordered(AT_ONCE);
        let (mut count, mut fetched) = (0_usize, 0_u64);
        while let Some(size_of_blob) = downloads.try_next().await? {
            (count, fetched) = (count + 1, fetched + size_of_blob);
            let text = format!("{count} of {all} blobs, {} of {size}", format_size(fetched));
            replies(progress(text));
        }
        Ok(ImageResult {
            digest: Some(digest),
            bytes: Some(bytes),
            ..done(image, ImageOutcome::Prefetched, "cached")
        })
    }
}

impl MirroredRepository {
    /// Stores a manifest, and of an index those for these platforms. Returns their blobs with their sizes.
    async fn prefetch_manifests(
        &self,
        root: Digest,
        platforms: &[WantedPlatform],
    ) -> Result<BTreeMap<Digest, u64>, OperatorError> {
        let own = [WantedPlatform::own()];
        let wanted = if platforms.is_empty() {
            &own[..]
        } else {
            platforms
        };
        let read = |digest: Digest| async move {
            let (found, _) = self.manifest_by_digest(&digest).await?;
            let blocked = &self.content().backend.blocked;
            blocked.check_manifest(&self.name, &digest, &found.content)?;
            self.record_pull(&digest);
            let reference = Reference::Digest(digest);
            if self.cached_manifest(&reference).await.is_none() {
                return Err(OperatorError::NotStored);
            }
            let manifest = Manifest::parse(&found.content, None);
            let manifest = manifest.map_err(roadstead_content::RegistryError::from)?;
            if let Shape::Index { .. } = manifest.shape {
                return Ok((Vec::new(), chosen_images(&found.content, wanted)?));
            }
            let blobs = manifest.children().into_iter().filter_map(|it| match it {
                Child::Blob(blob) => Some((blob.digest.clone(), blob.size)),
                Child::Manifest(_) | Child::Foreign(_) => None,
            });
            Ok((blobs.collect(), Vec::new()))
        };
        let blobs = walk_children_first(&root, |it| read(it).boxed()).await?;
        Ok(blobs.into_iter().flatten().collect())
    }

    /// Downloads a blob, if the mirror does not have it.
    async fn prefetch_blob(&self, digest: &Digest) -> Result<(), OperatorError> {
        self.store_blob(digest).await?;
        self.record_pull(digest);
        if self.blobs().cached_blob(digest).await.is_some() {
            Ok(())
        } else {
            Err(OperatorError::NotStored)
        }
    }
}

/// The images of an index for these platforms. Each platform has to be there.
fn chosen_images(index: &[u8], wanted: &[WantedPlatform]) -> Result<Vec<Digest>, OperatorError> {
    let mut images = images_of(index);
    for wanted in wanted {
        let mut platforms = images.iter().map(|image| image.platform.as_ref());
        if !images.is_empty() && !platforms.any(|platform| wanted.includes(platform)) {
            let present = images.iter().filter_map(|image| image.platform.as_ref());
            let present: Vec<String> = present.map(ToString::to_string).collect();
            return Err(OperatorError::NoPlatform {
                wanted: wanted.to_string(),
                present: present.join(", "),
            });
        }
    }
    images.retain(|image| {
        let mut wanted = wanted.iter();
        wanted.any(|wanted| wanted.includes(image.platform.as_ref()))
    });
    Ok(images.into_iter().map(|image| image.digest).collect())
}
