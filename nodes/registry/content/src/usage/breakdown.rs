//! Counts the space of images without a tag. Unlike the count for quotas, this reads all tags each time.

use std::collections::{BTreeMap, HashMap};

use roadstead_oci::Name;

use super::UsageCounter;
use super::untagged::{ImageHolds, UntaggedImage, UntaggedState, untagged_images};
use crate::catalog::RepositoryNames;
use crate::error::RegistryError;
use crate::manifest_graph::RepositoryGraph;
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

/// The strongest first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum KeptAs {
    Tagged,
    Restorable,
    InUse,
    Untagged,
}

#[derive(Default)]
struct KeptContent(HashMap<ContentId, (KeptAs, u64)>);

impl KeptContent {
    fn add(&mut self, content: &[(ContentId, u64)], kept: KeptAs) {
        for (id, bytes) in content {
            let (strongest, _) = self.0.entry(*id).or_insert((kept, *bytes));
            *strongest = kept.min(*strongest);
        }
    }

    fn sum(&self) -> UntaggedBytes {
        let mut sum = UntaggedBytes::default();
        for (kept, bytes) in self.0.values() {
            match kept {
                KeptAs::Tagged => {}
                KeptAs::Restorable => sum.restorable += bytes,
                KeptAs::InUse => sum.in_use += bytes,
                KeptAs::Untagged => sum.untagged += bytes,
            }
        }
        sum
    }
}

impl UsageCounter {
    /// To be called after [`count`](Self::count), which reads the sizes.
    pub async fn count_untagged(&self) -> Result<UntaggedReport, RegistryError> {
        let holds = ImageHolds::read(&*self.store).await?;
        let (mut report, mut total) = (UntaggedReport::default(), KeptContent::default());
        let mut names = RepositoryNames::new(None, "");
        while let Some(name) = names.next(&*self.store, &self.scope).await? {
            let graph = RepositoryGraph::read_whole(&*self.store, &self.reader, &name).await?;
            let states = holds.states(&*self.store, &name, &graph).await?;
            let mut own = KeptContent::default();
            for digest in graph.pushed.keys() {
                let kept = match states.get(digest) {
                    None | Some(UntaggedState::Attached) => KeptAs::Tagged,
                    Some(UntaggedState::Restorable(_)) => KeptAs::Restorable,
                    Some(UntaggedState::InUse(_)) => KeptAs::InUse,
                    Some(UntaggedState::Released | UntaggedState::Unused) => KeptAs::Untagged,
                };
                let content = self.content_of(digest, &HashMap::new()).await?;
                own.add(&content, kept);
                total.add(&content, kept);
            }
            report.repositories.insert(name, own.sum());
        }
        report.total = total.sum();
        Ok(report)
    }

    /// The same images without their sizes, for which no count is needed.
    pub async fn list_untagged(&self) -> Result<Vec<(Name, UntaggedImage)>, RegistryError> {
        let holds = ImageHolds::read(&*self.store).await?;
        let (mut names, mut all) = (RepositoryNames::new(None, ""), Vec::new());
        while let Some(name) = names.next(&*self.store, &self.scope).await? {
            let graph = RepositoryGraph::read_whole(&*self.store, &self.reader, &name).await?;
            let images = untagged_images(&graph, &holds.states(&*self.store, &name, &graph).await?);
            all.extend(images.into_iter().map(|image| (name.clone(), image)));
        }
        Ok(all)
    }
}
