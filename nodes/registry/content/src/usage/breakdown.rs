//! Counts the space of images without a tag. Unlike the count for quotas, this reads all tags each time.

use std::collections::{BTreeMap, HashMap};

use futures::future::try_join_all;
use roadstead_config::Config;
use roadstead_oci::Name;
use roadstead_repository::Hold;

use super::UsageCounter;
use crate::catalog::RepositoryNames;
use crate::error::RegistryError;
use crate::images::{ImageReader, RepositoryImages, UntaggedImage};
use crate::usage_report::ContentId;

/// Bytes that no tagged image needs. Shared content counts for the first of these that has it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct UntaggedBytes {
    pub restorable: u64,
    pub in_use: u64,
    /// Nothing keeps them.
    pub untagged: u64,
}

#[derive(Debug, Default)]
pub struct UntaggedReport {
    pub total: UntaggedBytes,
    pub repositories: BTreeMap<Name, UntaggedBytes>,
}

#[derive(Default)]
pub(super) struct KeptContent(HashMap<ContentId, (Hold, u64)>);

impl KeptContent {
    fn add(&mut self, content: &[(ContentId, u64)], kept: Hold) {
        for (id, bytes) in content {
            let (strongest, _) = self.0.entry(*id).or_insert((kept, *bytes));
            *strongest = kept.max(*strongest);
        }
    }

    fn sum(&self) -> UntaggedBytes {
        let mut sum = UntaggedBytes::default();
        for (kept, bytes) in self.0.values() {
            match kept {
                Hold::Tagged | Hold::Attached => {}
                Hold::Restorable(_) => sum.restorable += bytes,
                Hold::InUse(_) => sum.in_use += bytes,
                _ => sum.untagged += bytes,
            }
        }
        sum
    }
}

impl UsageCounter {
    /// To be called after [`count`](Self::count), which reads the sizes.
    pub async fn count_untagged(&self, config: &Config) -> Result<UntaggedReport, RegistryError> {
        let reader = ImageReader::new(&self.store, &self.reader, config);
        let (mut report, mut total) = (UntaggedReport::default(), KeptContent::default());
        let mut names = RepositoryNames::new(None, "");
        while let Some(batch) = names.next_batch(&*self.store, self).await? {
            let read = try_join_all(batch.iter().map(|name| reader.report(name))).await?;
            for (name, images) in batch.into_iter().zip(read) {
                let own = self.add_holds(&images, &mut total).await?;
                report.repositories.insert(name, own);
            }
        }
        report.total = total.sum();
        Ok(report)
    }

    /// Returns the bytes of this repository.
    pub(super) async fn add_holds(
        &self,
        images: &RepositoryImages,
        total: &mut KeptContent,
    ) -> Result<UntaggedBytes, RegistryError> {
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
