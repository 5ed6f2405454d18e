//! Counts the space by the reason for which it is kept. Unlike the count for quotas, this reads all tags each time.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::Duration;

use futures::TryStreamExt as _;
use futures::future::try_join_all;
use roadstead_config::Config;
use roadstead_oci::{Digest, Name};
use roadstead_repository::{BlobDirectory, Hold, walk};

use super::UsageCounter;
use crate::catalog::RepositoryNames;
use crate::error::RegistryError;
use crate::images::{ImageReader, RepositoryImages, UntaggedImage};
use crate::reference_uploads::unfinished_bytes;
use crate::usage_report::ContentId;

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

#[derive(Debug, Default)]
pub struct SpaceReport {
    /// The bytes of the images in all repositories.
    pub total: HeldBytes,
    pub repositories: BTreeMap<Name, HeldBytes>,
    /// The bytes of the whole storage: also deleted images, other blobs and uploads.
    pub storage: HeldBytes,
    pub blobs: usize,
    /// Why `storage` lacks some of these.
    pub failure: Option<String>,
}

#[derive(Default)]
pub(super) struct KeptContent(HashMap<ContentId, (Hold, u64)>);

impl KeptContent {
    pub(super) fn add(&mut self, content: &[(ContentId, u64)], kept: Hold) {
        for (id, bytes) in content {
            let (strongest, _) = self.0.entry(*id).or_insert((kept, *bytes));
            *strongest = kept.max(*strongest);
        }
    }

    pub(super) fn sum(&self) -> HeldBytes {
        let mut sum = HeldBytes::default();
        for (kept, bytes) in self.0.values() {
            match kept {
                Hold::Tagged | Hold::Attached => sum.tagged += bytes,
                Hold::Released => sum.garbage += bytes,
                Hold::Restorable(_) => sum.restorable += bytes,
                Hold::InUse(_) => sum.in_use += bytes,
                _ => sum.untagged += bytes,
            }
        }
        sum
    }
}

impl UsageCounter {
    /// Counts the space by the reason for which it is kept. Call [`count`](Self::count) first, which reads the sizes.
    pub async fn count_untagged(&self, config: &Config) -> Result<SpaceReport, RegistryError> {
        let reader = ImageReader::new(&self.store, &self.reader, config);
        let mut unlinked = Vec::new();
        let (mut report, mut total) = (SpaceReport::default(), KeptContent::default());
        let mut names = RepositoryNames::new(None, "");
        while let Some(batch) = names.next_batch(&*self.store, self).await? {
            let read = try_join_all(batch.iter().map(|name| reader.report(name))).await?;
            for (name, images) in batch.into_iter().zip(read) {
                let own = self.add_holds(&images, &mut total).await?;
                report.repositories.insert(name, own);
                for id in &images.view.implied.all {
                    unlinked.push((images.inventory.digest(*id), Hold::Damage));
                }
            }
        }
        report.total = total.sum();
        let uploads = Box::pin(self.count_rest(&reader, unlinked, &mut total)).await;
        (report.storage, report.blobs) = (total.sum(), total.0.len());
        match uploads {
            Ok(bytes) => report.storage.uploads = bytes,
            Err(error) => {
                report.failure = Some(format!("Not all garbage and uploads are counted: {error}"));
            }
        }
        Ok(report)
    }

    /// Adds deleted images and the blobs that no manifest has, and returns the bytes of uploads.
    async fn count_rest(
        &self,
        reader: &ImageReader,
        mut unlinked: Vec<(Digest, Hold)>,
        total: &mut KeptContent,
    ) -> Result<u64, RegistryError> {
        // Each image once, however many tags it has lost.
        let removed = reader.records().await?.undoable.values().flatten();
        let losses = removed.filter(|it| !it.is_push());
        let images: HashSet<Digest> = losses.map(|it| it.digest.clone()).collect();
        let trees: Vec<_> = images.iter().map(|it| self.reader.tree(it)).collect();
        let parts: Vec<Digest> = walk::side_by_side(trees.into_iter()).try_concat().await?;
        let restorable = Hold::Restorable(Duration::ZERO);
        unlinked.extend(parts.into_iter().map(|it| (it, restorable)));
        let contents = unlinked.into_iter().map(|(digest, kept)| async move {
            Ok::<_, RegistryError>((self.content_of(&digest, &HashMap::new()).await?, kept))
        });
        let mut contents = walk::side_by_side(contents);
        while let Some((content, kept)) = contents.try_next().await? {
            total.add(&content, kept);
        }
        let store = &*self.store;
        let directories = BlobDirectory::all(store).await?.into_iter();
        let listings = directories.map(|it| async move { it.blobs(store).await });
        let mut listings = walk::side_by_side(listings);
        while let Some(blobs) = listings.try_next().await? {
            for (digest, bytes) in blobs {
                total.add(&[(ContentId::of(&digest), bytes)], Hold::Released);
            }
        }
        Ok(unfinished_bytes(store).await?)
    }

    /// Adds the content of a repository to `total`, and returns the repository's own bytes.
    async fn add_holds(
        &self,
        images: &RepositoryImages,
        total: &mut KeptContent,
    ) -> Result<HeldBytes, RegistryError> {
        let mut own = KeptContent::default();
        for (revision, kept) in images.view.revisions.iter().zip(&images.holds) {
            let digest = &images.inventory.digest(revision.name);
            let content = self.content_of(digest, &HashMap::new()).await?;
            own.add(&content, *kept);
            total.add(&content, *kept);
        }
        Ok(own.sum())
    }

    /// The untagged images without their sizes, for which no count is needed.
    pub async fn list_untagged(
        &self,
        config: &Config,
    ) -> Result<Vec<(Name, UntaggedImage)>, RegistryError> {
        let reader = ImageReader::new(&self.store, &self.reader, config);
        let (mut names, mut all) = (RepositoryNames::new(None, ""), Vec::new());
        while let Some(batch) = names.next_batch(&*self.store, self).await? {
            let read = try_join_all(batch.iter().map(|name| reader.report(name))).await?;
            for (name, images) in batch.into_iter().zip(read) {
                all.extend(images.untagged().into_iter().map(|it| (name.clone(), it)));
            }
        }
        Ok(all)
    }
}
