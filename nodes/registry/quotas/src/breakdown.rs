//! Counts the space by the reason for which it is kept. Unlike the count for quotas, this reads all tags each time.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use futures::TryStreamExt as _;
use futures::future::try_join_all;
use roadstead_config::Config;
use roadstead_images::{
    ContentId, ImageReader, RegistryError, RepositoryFilter as _, RepositoryImages,
    RepositoryNames, UntaggedImage,
};
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Digest, Name};
use roadstead_repository::{BlobDirectory, Hold, walk};

use super::UsageCounter;
use crate::reference_uploads::unfinished_bytes;

const DAY_MS: u64 = 86_400_000;

/// Repositories that are read at a time.
const AT_ONCE: usize = 16;

/// Bytes by the reason for which they are kept. Shared content counts once, for the first field that applies.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize)]
pub struct HeldBytes {
    pub tagged: u64,
    pub restorable: u64,
    #[serde(rename = "inuse")]
    pub in_use: u64,
    pub untagged: u64,
    /// A collection without options removes them.
    pub garbage: u64,
    pub uploads: u64,
}

impl HeldBytes {
    /// The fields, with the names that operators see.
    pub fn parts(&self) -> [(&'static str, u64); 6] {
        [
            ("Tagged", self.tagged),
            ("In use", self.in_use),
            ("Restorable", self.restorable),
            ("Untagged", self.untagged),
            ("Garbage", self.garbage),
            ("Unfinished uploads", self.uploads),
        ]
    }

    pub fn sum(&self) -> u64 {
        self.parts().iter().map(|(_, bytes)| bytes).sum()
    }
}

/// The bytes whose date falls on one day.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct FreedBytes {
    /// The last date of that day.
    pub from: Timestamp,
    /// Any collection frees these.
    pub garbage: u64,
    /// These need a rule or `--delete-untagged`, too.
    pub untagged: u64,
}

#[derive(Debug, Default)]
pub struct SpaceReport {
    /// The bytes of the images in all repositories, with the deleted ones that an undo keeps.
    pub total: HeldBytes,
    pub repositories: BTreeMap<Name, HeldBytes>,
    /// The bytes of the whole storage: also other blobs and uploads.
    pub storage: HeldBytes,
    pub blobs: usize,
    /// When the restorable bytes and those in use become free, the earliest first.
    pub schedule: Vec<FreedBytes>,
    /// Why `storage` lacks some of these.
    pub failure: Option<String>,
}

#[derive(Default)]
pub(super) struct KeptContent(HashMap<ContentId, KeptBlob>);

struct KeptBlob {
    bytes: u64,
    /// The strongest of all its images.
    hold: Hold,
    /// All its images are [released](roadstead_repository::ImageState::is_released).
    is_released: bool,
}

impl KeptContent {
    pub(super) fn add(&mut self, content: &[(ContentId, u64)], hold: Hold, is_released: bool) {
        for &(id, bytes) in content {
            let blob = self.0.entry(id).or_insert(KeptBlob {
                bytes,
                hold,
                is_released,
            });
            blob.hold = hold.max(blob.hold);
            blob.is_released &= is_released;
        }
    }

    pub(super) fn sum(&self) -> HeldBytes {
        let mut sum = HeldBytes::default();
        for KeptBlob { hold, bytes, .. } in self.0.values() {
            match hold {
                Hold::Tagged | Hold::Attached => sum.tagged += bytes,
                Hold::Released => sum.garbage += bytes,
                Hold::Dated(date) if date.is_in_use() => sum.in_use += bytes,
                Hold::Dated(_) => sum.restorable += bytes,
                _ => sum.untagged += bytes,
            }
        }
        sum
    }

    fn schedule(&self) -> Vec<FreedBytes> {
        let mut days = BTreeMap::<u64, FreedBytes>::new();
        for blob in self.0.values() {
            let Hold::Dated(date) = blob.hold else {
                continue;
            };
            let day = days.entry(date.until.0 / DAY_MS).or_default();
            day.from = day.from.max(date.until);
            if blob.is_released {
                day.garbage += blob.bytes;
            } else {
                day.untagged += blob.bytes;
            }
        }
        days.into_values().collect()
    }
}

impl UsageCounter {
    /// Counts the space by the reason for which it is kept. Call [`count`](Self::count) first, which reads the sizes.
    pub async fn count_untagged(&self, config: &Config) -> Result<SpaceReport, RegistryError> {
        let reader = self.image_reader(&self.reader, config);
        let mut report = SpaceReport::default();
        let mut total = KeptContent::default();
        let mut unlinked = Vec::new();

        for batch in self.names_with_images(&reader).await?.chunks(AT_ONCE) {
            let read =
                try_join_all(batch.iter().map(|name| reader.report_with_deleted(name))).await?;
            for (name, images) in batch.iter().zip(read) {
                let own = self.add_holds(&images, &mut total).await?;
                report.repositories.insert(name.clone(), own);

                let implied = images.view.implied.all.iter();
                let damaged = implied.filter(|id| !images.view.roots.undoable.contains_key(id));
                unlinked.extend(damaged.map(|id| images.inventory.digest(*id)));
            }
        }
        report.total = total.sum();

        // Garbage and uploads belong to no repository.
        let uploads = match self.within {
            Some(_) => Ok(0),
            None => Box::pin(self.count_rest(unlinked, &mut total)).await,
        };
        report.storage = total.sum();
        report.blobs = total.0.len();
        report.schedule = total.schedule();
        match uploads {
            Ok(bytes) => report.storage.uploads = bytes,
            Err(error) => {
                report.failure = Some(format!("Not all garbage and uploads are counted: {error}"));
            }
        }
        Ok(report)
    }

    /// The catalog, and the emptied repositories whose journal may keep an image.
    async fn names_with_images(&self, reader: &ImageReader) -> Result<Vec<Name>, RegistryError> {
        let records = reader.records().await?;
        let journals = reader.journals().await?;

        let mut names = BTreeSet::new();
        let mut catalog = RepositoryNames::new(None, "");
        while let Some(batch) = catalog.next_batch(&*self.store, self).await? {
            names.extend(batch);
        }
        let emptied = journals
            .other_names(&*self.store, &names, Some(records))
            .await?;
        let all = names.union(&emptied).filter(|name| self.has(name));
        Ok(all.cloned().collect())
    }

    /// Adds the manifests that have lost their link, and the blobs that no manifest has. Returns the bytes of uploads.
    async fn count_rest(
        &self,
        unlinked: Vec<Digest>,
        total: &mut KeptContent,
    ) -> Result<u64, RegistryError> {
        let contents = unlinked
            .into_iter()
            .map(|digest| async move { self.content_of(&digest, &HashMap::new()).await });
        let mut contents = walk::side_by_side(contents);
        while let Some(content) = contents.try_next().await? {
            total.add(&content, Hold::Damage, false);
        }

        let store = &*self.store;
        let directories = BlobDirectory::all(store).await?.into_iter();
        let listings = directories.map(|directory| async move { directory.blobs(store).await });
        let mut listings = walk::side_by_side(listings);
        while let Some(blobs) = listings.try_next().await? {
            for (digest, bytes) in blobs {
                total.add(&[(ContentId::of(&digest), bytes)], Hold::Released, true);
            }
        }
        Ok(unfinished_bytes(store).await?)
    }

    /// The bytes of one repository, by the reason for which they are kept.
    pub async fn held_in(&self, images: &RepositoryImages) -> Result<HeldBytes, RegistryError> {
        self.add_holds(images, &mut KeptContent::default()).await
    }

    /// Adds the content of a repository to `total`, and returns the repository's own bytes.
    async fn add_holds(
        &self,
        images: &RepositoryImages,
        total: &mut KeptContent,
    ) -> Result<HeldBytes, RegistryError> {
        let contents = images.states().into_iter().map(|(id, state)| async move {
            let content = self
                .content_of(&images.inventory.digest(id), &HashMap::new())
                .await?;
            Ok::<_, RegistryError>((content, state))
        });

        let mut own = KeptContent::default();
        let mut contents = walk::side_by_side(contents);
        while let Some((content, state)) = contents.try_next().await? {
            own.add(&content, state.hold, state.is_released);
            total.add(&content, state.hold, state.is_released);
        }
        Ok(own.sum())
    }

    /// The untagged images, and the deleted ones that an undo keeps. They come without sizes, so no count is needed.
    pub async fn list_untagged(
        &self,
        config: &Config,
    ) -> Result<Vec<(Name, UntaggedImage)>, RegistryError> {
        let reader = self.image_reader(&self.reader, config);
        let mut all = Vec::new();
        for batch in self.names_with_images(&reader).await?.chunks(AT_ONCE) {
            let read =
                try_join_all(batch.iter().map(|name| reader.report_with_deleted(name))).await?;
            for (name, images) in batch.iter().zip(read) {
                let images = images.untagged().into_iter().chain(images.deleted());
                all.extend(images.map(|image| (name.clone(), image)));
            }
        }
        Ok(all)
    }
}
