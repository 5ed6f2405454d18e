//! Images on their way from the command to the registry: one staged file with their manifests, followed by their list.
//! Each blob has a staged file of its own.
//!
//! The formats are frozen: the command and the registry may be of different releases.

use std::collections::HashMap;

use bytes::Bytes;
use roadstead_commands::ImportBatch;
use roadstead_oci::Digest;
use roadstead_storage_driver::{Driver, StoreError, UploadWriter};

use crate::image::{Image, StagedPart};

/// A batch ends with the image that reaches one of these. Each batch takes up to 5 s to reach a cluster, and needs its
/// space in the storage until it is stored.
const FULL_BYTES: u64 = 1 << 30;
const FULL_PARTS: usize = 5_000;

/// Bytes of the list: enough for a full batch and the largest image.
pub(super) const LIST_LIMIT: usize = 32 << 20;

/// A batch that is being written. Dropping it removes its file.
#[derive(Debug, Default)]
pub(super) struct OpenBatch {
    file: Option<Box<dyn UploadWriter>>,
    length: u64,
    /// The parts that matched their digests.
    pub(super) manifests: HashMap<Digest, StagedPart>,
    pub(super) blobs: HashMap<Digest, StagedPart>,
    /// Bytes in the files of blobs.
    pub(super) blob_bytes: u64,
    pub(super) images: Vec<Image>,
}

impl OpenBatch {
    pub(super) fn is_full(&self) -> bool {
        self.is_full_with(0, 0)
    }

    /// Whether it would be full with these further bytes and parts.
    pub(super) fn is_full_with(&self, bytes: u64, parts: usize) -> bool {
        let entries = |image: &Image| image.parts.len().max(image.attachments.len());
        let own_parts: usize = self.images.iter().map(entries).sum();
        let all_bytes = bytes.saturating_add(self.length + self.blob_bytes);
        all_bytes >= FULL_BYTES || own_parts + parts >= FULL_PARTS
    }

    /// Appends the bytes to the file, and returns their place.
    pub(super) async fn write(
        &mut self,
        store: &dyn Driver,
        bytes: Bytes,
    ) -> Result<StagedPart, StoreError> {
        let mut file = self.take_file(store).await?;
        let start = self.length;
        self.length += bytes.len() as u64;
        file.write(vec![bytes]).await?;
        self.file = Some(file);
        Ok(StagedPart::InBatch(start..self.length))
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
