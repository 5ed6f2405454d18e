//! Finds the images that contain a digest, or lists all images of a repository.
//!
//! It reads every manifest of a repository, since nothing else is complete: a layer's link may be missing while a manifest
//! still names the layer. It reads the storage directly, so that it counts as no pull.

mod summary;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::SystemTime;

use futures::future::{join_all, try_join_all};
use roadstead_oci::{Digest, Name, Tag};
use roadstead_repository::{HoldPeriod, ManifestKey, PullTimes, read_revisions, read_tags};
use roadstead_storage_driver::{Driver, layout};
use roadstead_util::counted;
use serde::Serialize;
use tokio::sync::Semaphore;

use crate::error::RegistryError;
use crate::manifest_reader::ManifestReader;
use summary::{ManifestSummary, platform_of_config};

/// Files that a search reads at a time, in all its repositories.
const READS_AT_ONCE: usize = 64;

/// Reads that are begun together. The more, the fewer wait for the slowest one.
const BATCH: usize = 1024;

/// A whole digest, or the beginning of one, as in `sha256:0123456789ab`.
#[derive(Debug, Clone)]
pub struct SoughtDigest(pub String);

impl SoughtDigest {
    fn matches(&self, digest: &Digest) -> bool {
        digest.as_str().starts_with(&self.0)
    }
}

/// What a digest is to an image.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, derive_more::Display)]
#[serde(rename_all = "snake_case")]
#[display(rename_all = "snake_case")]
pub enum DigestRole {
    Index,
    Image,
    Platform,
    Configuration,
    Layer,
}

/// A manifest that has a tag, or is no part of another one.
#[derive(Debug, Clone)]
pub struct FoundImage {
    pub repository: Name,
    pub digest: Digest,
    pub tags: Vec<Tag>,
    /// As in `linux/arm/v7`. In a search for a digest, only those that contain it.
    pub platforms: BTreeSet<String>,
    /// The digest that was sought, in full. `None` in a list of all images.
    pub found: Option<(DigestRole, Digest)>,
    /// The last saved pull of the image or of one of its platforms.
    pub last_pull: Option<SystemTime>,
}

#[derive(Debug, Default)]
pub struct Findings {
    pub images: Vec<FoundImage>,
    /// A sentence about each part that could not be searched. The result is complete without any.
    pub gaps: Vec<String>,
}

#[derive(Debug)]
pub struct ImageFinder {
    store: Arc<dyn Driver>,
    manifests: ManifestReader,
    /// `None` lists all images.
    sought: Option<SoughtDigest>,
    pulls: PullTimes,
    reads: Semaphore,
}

type Summaries = HashMap<Digest, ManifestSummary>;

impl ImageFinder {
    /// Also returns a gap if the times of pulls cannot be read.
    pub async fn new(
        store: Arc<dyn Driver>,
        manifests: ManifestReader,
        sought: Option<SoughtDigest>,
    ) -> (Self, Option<String>) {
        let loaded = Box::pin(PullTimes::load(&*store, HoldPeriod::Stored)).await;
        let gap = loaded.as_ref().err().map(|error| {
            tracing::warn!(%error, "could not read when images were last pulled");
            "The times of the last pulls could not be read".to_owned()
        });

        let finder = Self {
            store,
            manifests,
            sought,
            pulls: loaded.unwrap_or_default(),
            reads: Semaphore::new(READS_AT_ONCE),
        };
        (finder, gap)
    }

    /// Searches these repositories side by side. One that fails becomes a gap.
    pub async fn search(&self, names: &[Name]) -> Findings {
        let searches: Vec<_> = names.iter().map(|name| self.search_one(name)).collect();

        let mut all = Findings::default();
        for (name, searched) in names.iter().zip(join_all(searches).await) {
            match searched {
                Ok(mut findings) => {
                    all.images.append(&mut findings.images);
                    all.gaps.append(&mut findings.gaps);
                }
                Err(error) => all.gaps.push(format!("{name} was not searched: {error}")),
            }
        }
        all
    }

    async fn search_one(&self, name: &Name) -> Result<Findings, RegistryError> {
        let revisions = read_revisions(&*self.store, name).await?;
        let manifests = revisions.into_iter().map(|(digest, _pushed)| digest);
        let manifests: Vec<Digest> = manifests.collect();
        self.search_among(name, &manifests).await
    }

    /// Searches only these manifests, for a caller that knows all which can lead to the sought digest.
    pub async fn search_among(
        &self,
        name: &Name,
        manifests: &[Digest],
    ) -> Result<Findings, RegistryError> {
        let mut findings = Findings::default();
        let summaries = Box::pin(self.read_manifests(name, manifests, &mut findings.gaps)).await?;
        if self.sought.is_some() && !self.has_sought(&summaries) {
            return Ok(findings);
        }

        let mut tags = Box::pin(self.read_tags(name, &mut findings.gaps)).await?;
        let parts: HashSet<&Digest> = summaries
            .values()
            .flat_map(|summary| summary.children.iter().map(|child| &child.digest))
            .collect();

        let mut without_platform = Vec::new();
        for (digest, summary) in &summaries {
            let tags = tags.remove(digest).unwrap_or_default();
            let is_listed_referrer = summary.is_referrer && self.sought.is_none();
            if tags.is_empty() && (parts.contains(digest) || is_listed_referrer) {
                continue;
            }

            let image = self.describe(name, digest, tags, &summaries);
            if self.sought.is_none() || image.found.is_some() {
                without_platform.push((image, summary.image_config.clone()));
            }
        }

        findings.images = Box::pin(self.with_platforms(without_platform)).await;
        findings.images.sort_by(|one, other| {
            let key = (one.tags.is_empty(), &one.tags, &one.digest);
            key.cmp(&(other.tags.is_empty(), &other.tags, &other.digest))
        });
        Ok(findings)
    }

    async fn read_manifests(
        &self,
        name: &Name,
        manifests: &[Digest],
        gaps: &mut Vec<String>,
    ) -> Result<Summaries, RegistryError> {
        let mut summaries = Summaries::new();
        let mut unreadable = Vec::new();
        for batch in manifests.chunks(BATCH) {
            let reads: Vec<_> = batch.iter().map(|digest| self.summary(digest)).collect();
            for (digest, summary) in batch.iter().zip(try_join_all(reads).await?) {
                match summary {
                    Some(summary) => drop(summaries.insert(digest.clone(), summary)),
                    None => unreadable.push(layout::revision_link(name, digest)),
                }
            }
        }

        // A manifest that has lost its link, too, was deleted meanwhile.
        let exist = self.store.which_exist(&unreadable).await?;
        let damaged = exist.into_iter().filter(|is_linked| *is_linked).count();
        if damaged > 0 {
            let manifests = counted(damaged, "manifest", "manifests");
            gaps.push(format!(
                "{name} has missing or damaged content ({manifests}), which `roadstead verify` names"
            ));
        }
        Ok(summaries)
    }

    async fn summary(&self, digest: &Digest) -> Result<Option<ManifestSummary>, RegistryError> {
        let _permit = self.reads.acquire().await;
        let content = self.manifests.peek(digest).await?;

        // Cached files are read without a wait, and requests share this thread.
        tokio::task::consume_budget().await;
        Ok(content.map(|bytes| ManifestSummary::of(&bytes, self.sought.as_ref())))
    }

    async fn read_tags(
        &self,
        name: &Name,
        gaps: &mut Vec<String>,
    ) -> Result<BTreeMap<Digest, Vec<Tag>>, RegistryError> {
        let mut entries = read_tags(&*self.store, name).await?;
        entries.sort_unstable_by(|one, other| one.name.cmp(&other.name));

        let mut tags = BTreeMap::<Digest, Vec<Tag>>::new();
        for entry in entries {
            let Some(tag) = entry.tag() else { continue };
            match entry.target {
                Some(digest) => tags.entry(digest).or_default().push(tag),
                None => gaps.push(format!("The link of {name}:{tag} is damaged")),
            }
        }
        Ok(tags)
    }

    fn is_sought(&self, digest: &Digest) -> bool {
        self.sought
            .as_ref()
            .is_some_and(|sought| sought.matches(digest))
    }

    fn has_sought(&self, summaries: &Summaries) -> bool {
        summaries.iter().any(|(digest, summary)| {
            let mut children = summary.children.iter();
            self.is_sought(digest)
                || summary.sought_blob.is_some()
                || children.any(|child| self.is_sought(&child.digest))
        })
    }

    /// Walks through an image and its parts.
    fn describe(
        &self,
        name: &Name,
        top: &Digest,
        tags: Vec<Tag>,
        summaries: &Summaries,
    ) -> FoundImage {
        let mut image = FoundImage {
            repository: name.clone(),
            digest: top.clone(),
            tags,
            platforms: BTreeSet::new(),
            found: None,
            last_pull: None,
        };

        // Each part with its platform, and whether a manifest above it is the sought one.
        let mut pending = vec![(top, None, self.sought.is_none())];
        let mut seen = HashSet::new();
        while let Some((digest, platform, is_below_match)) = pending.pop() {
            let summary = summaries.get(digest);
            let children = summary.map_or(&[][..], |summary| &summary.children);

            let role = match (digest == top, children.is_empty()) {
                (_, false) => DigestRole::Index,
                (true, true) => DigestRole::Image,
                (false, true) => DigestRole::Platform,
            };
            let own = self.is_sought(digest).then(|| (role, digest.clone()));
            let has_all_below = is_below_match || own.is_some();

            let found = own.or_else(|| summary?.sought_blob.clone());
            if has_all_below || found.is_some() {
                image.platforms.extend(Option::<&String>::cloned(platform));
            }
            image.found = image.found.take().or(found);

            let pulled = self.pulls.find(ManifestKey::of(name, digest)).pulled;
            image.last_pull = image.last_pull.max(pulled.map(SystemTime::from));

            if seen.insert(digest) {
                let below = children.iter();
                pending.extend(
                    below.map(|child| (&child.digest, child.platform.as_ref(), has_all_below)),
                );
            }
        }
        image
    }

    /// An image outside an index has its platform only in its configuration.
    async fn with_platforms(&self, images: Vec<(FoundImage, Option<Digest>)>) -> Vec<FoundImage> {
        let configs: BTreeSet<&Digest> = images
            .iter()
            .filter_map(|(_, config)| config.as_ref())
            .collect();
        let configs = Vec::from_iter(configs);

        let mut platforms = HashMap::new();
        for batch in configs.chunks(BATCH) {
            let reads: Vec<_> = batch.iter().map(|config| self.platform(config)).collect();
            for (config, platform) in batch.iter().zip(join_all(reads).await) {
                platforms.extend(platform.map(|platform| (Digest::clone(config), platform)));
            }
        }

        let complete = |(mut image, config): (FoundImage, Option<Digest>)| {
            let platform = config.and_then(|config| platforms.get(&config).cloned());
            image.platforms.extend(platform);
            image
        };
        images.into_iter().map(complete).collect()
    }

    /// `None` also if the configuration cannot be read: a mirror may not have fetched it.
    async fn platform(&self, config: &Digest) -> Option<String> {
        let _permit = self.reads.acquire().await;
        let content = self.manifests.bytes(config).await.ok()??;
        platform_of_config(&content)
    }
}
