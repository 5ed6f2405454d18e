//! Images on their way from the command to the registry: one staged file with their bytes, followed by their list.
//!
//! The formats are frozen: the command and the registry may be of different releases.

use std::collections::HashMap;
use std::ops::Range;

use bytes::Bytes;
use roadstead_oci::Digest;
use roadstead_storage_driver::{Driver, StoreError, UploadWriter};
use serde::{Deserialize, Serialize};

use crate::image::Image;
use crate::report::ImageStatus;

/// A batch ends with the image that reaches one of these. Each batch takes up to 5 s to reach a cluster, and needs its
/// space in the storage until it is stored.
const FULL_BYTES: u64 = 1 << 30;
const FULL_PARTS: usize = 5_000;

/// Bytes of the list: enough for a full batch and the largest image.
pub(super) const LIST_LIMIT: usize = 32 << 20;

/// The command for the registry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportBatch {
    pub(super) staging_key: String,
    /// The place of the list of images in the file.
    pub(super) list: Range<u64>,
    pub(super) overwrite: bool,
}

/// The registry's answer for one image.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageReply {
    /// Its position in the list.
    pub(super) image: usize,
    pub(super) status: ImageStatus,
    /// It failed since the registry lacks a part, or no longer has it.
    pub(super) lacks_part: bool,
}

/// A batch that is being written. Dropping it removes its file.
#[derive(Debug, Default)]
pub(super) struct OpenBatch {
    file: Option<Box<dyn UploadWriter>>,
    pub(super) length: u64,
    /// The parts that matched their digests.
    pub(super) places: HashMap<Digest, Range<u64>>,
    pub(super) images: Vec<Image>,
}

impl OpenBatch {
    pub(super) fn is_full(&self) -> bool {
        let entries = |image: &Image| image.parts.len().max(image.attachments.len());
        let parts: usize = self.images.iter().map(entries).sum();
        self.length >= FULL_BYTES || parts >= FULL_PARTS
    }

    pub(super) async fn write(
        &mut self,
        store: &dyn Driver,
        piece: Bytes,
    ) -> Result<(), StoreError> {
        let mut file = self.take_file(store).await?;
        self.length += piece.len() as u64;
        file.write(vec![piece]).await?;
        self.file = Some(file);
        Ok(())
    }

    async fn take_file(&mut self, store: &dyn Driver) -> Result<Box<dyn UploadWriter>, StoreError> {
        match self.file.take() {
            Some(file) => Ok(file),
            None => store.stage("import").await,
        }
    }

    pub(super) async fn finish(
        mut self,
        store: &dyn Driver,
        overwrite: bool,
    ) -> Result<(ImportBatch, Vec<Image>), StoreError> {
        let (start, list) = (self.length, serde_json::to_vec(&self.images));
        self.write(store, list.expect("images are JSON").into())
            .await?;
        let staged = self.take_file(store).await?.finish().await?;
        let batch = ImportBatch {
            staging_key: staged.staging_key,
            list: start..self.length,
            overwrite,
        };
        Ok((batch, self.images))
    }
}
