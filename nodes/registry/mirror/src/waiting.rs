//! Records of tags that have moved upstream, and wait for the mirror's `delay`. All nodes and later processes read them.
//!
//! ```text
//! /roadstead/mirror/waiting/<SHA-256 of repository:tag>
//!   {"image": "docker.io/library/nginx:1", "served": "sha256:…", "next": "sha256:…", "since": <ms>, "until": <ms>}
//! ```
//! A lost or damaged record starts the wait again.

use futures::TryStreamExt as _;
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Algorithm, Digest, Reference};
use roadstead_repository::walk::side_by_side;
use roadstead_storage_driver::layout::own::MIRROR_WAITING;
use roadstead_storage_driver::{Driver, StoreError, StorePath, layout};
use serde::{Deserialize, Serialize};

use crate::image_name::ImageName;

/// Bytes of a record: far more than the longest name and two digests.
const FILE_LIMIT: usize = 4096;

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct WaitRecord {
    pub(crate) image: ImageName,
    /// The record holds only while the stored tag has this image.
    pub(crate) served: Digest,
    pub(crate) next: Digest,
    /// When the mirror first saw the tag at `next`.
    pub(crate) since: Timestamp,
    /// By the `delay` at the last comparison.
    pub(crate) until: Timestamp,
}

/// The image that a cached tag gets when the mirror's `delay` is over.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WaitingImage {
    pub digest: Digest,
    pub seconds_left: u64,
}

impl WaitRecord {
    pub(crate) fn path(image: &ImageName) -> Result<StorePath, StoreError> {
        let id = Digest::of(Algorithm::Sha256, image.to_string().as_bytes());
        Ok(MIRROR_WAITING.join(id.hex())?)
    }

    pub(crate) async fn read(
        store: &dyn Driver,
        path: &StorePath,
    ) -> Result<Option<Self>, StoreError> {
        let content = match store.get_optional(path, FILE_LIMIT).await {
            Err(StoreError::TooLarge { .. }) => None,
            content => content?,
        };
        Ok(content.and_then(|it| serde_json::from_slice(&it).ok()))
    }

    pub(crate) async fn write(&self, store: &dyn Driver) -> Result<(), StoreError> {
        let content = serde_json::json!(self).to_string();
        store
            .put_one(&Self::path(&self.image)?, content.into())
            .await
    }

    /// The records that hold, and the paths of those whose tags have moved on or were evicted.
    pub(crate) async fn read_all(
        store: &dyn Driver,
    ) -> Result<(Vec<Self>, Vec<StorePath>), StoreError> {
        let paths = store.list_paths(&MIRROR_WAITING).await?;
        let mut reads = side_by_side(paths.into_iter().map(|path| async move {
            let record = Self::read(store, &path).await?;
            let mut holds = false;
            if let Some(Self { image, served, .. }) = &record
                && let Some(Reference::Tag(tag)) = &image.reference
            {
                let link = layout::tag_current(&image.repository, tag);
                let link = store.get_optional(&link, layout::LINK_LIMIT).await?;
                holds = link.and_then(|it| layout::link_target(&it)).as_ref() == Some(served);
            }
            Ok::<_, StoreError>((path, record.filter(|_| holds)))
        }));
        let (mut waiting, mut ended) = (Vec::new(), Vec::new());
        while let Some((path, record)) = reads.try_next().await? {
            match record {
                Some(record) => waiting.push(record),
                None => ended.push(path),
            }
        }
        Ok((waiting, ended))
    }

    pub(crate) fn at(&self, now: Timestamp) -> WaitingImage {
        WaitingImage {
            digest: self.next.clone(),
            seconds_left: self.until.0.saturating_sub(now.0).div_ceil(1000),
        }
    }
}
