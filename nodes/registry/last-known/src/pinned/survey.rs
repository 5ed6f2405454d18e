//! Reads all links of a pinned repository, by a few listings.

use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use roadstead_content::RegistryError;
use roadstead_oci::{Algorithm, Digest, Name};
use roadstead_repository::{TagEntry, read_revisions, read_tags};
use roadstead_storage_driver::{Optional as _, ScanContent, StoreError, layout};

use crate::link::Link;
use crate::state::LastKnownState;
use crate::table::Finding;

/// Manifests that are read at a time.
const AT_ONCE: usize = 8;

/// The content of a pinned repository at its last survey.
#[derive(Debug, Default)]
pub(super) struct Survey {
    /// The size and the references of each manifest.
    pub(super) manifests: HashMap<Digest, (u64, Vec<Link>)>,
    /// The referenced blobs that the repository has, with their sizes.
    pub(super) blobs: HashMap<Digest, u64>,
    pub(super) links: usize,
}

impl Survey {
    fn references(&self) -> impl Iterator<Item = &Link> {
        self.manifests.values().flat_map(|(_, children)| children)
    }
}

impl LastKnownState {
    /// Lists the links of a repository, and records them. `total` counts those of all pinned repositories.
    pub(super) async fn survey(
        &self,
        name: &Name,
        survey: &mut Survey,
        total: &AtomicUsize,
    ) -> Result<(), RegistryError> {
        let stamp = self.stamp();
        let known = self.select(std::slice::from_ref(name), |_, _| true);
        // The tags come first: a push writes them last.
        let tags = read_tags(&*self.backend().store, name).await?;
        let manifests = read_revisions(&*self.backend().store, name).await?;
        let manifests: HashSet<Digest> = manifests.into_iter().map(|(digest, _)| digest).collect();
        survey
            .manifests
            .retain(|digest, _| manifests.contains(digest));
        let unread = manifests
            .iter()
            .filter(|it| !survey.manifests.contains_key(*it));
        let unread: Vec<Digest> = unread.cloned().collect();
        let mut reads = stream::iter(unread)
            .map(|digest| self.read_manifest(digest))
            .buffer_unordered(AT_ONCE);
        while let Some((digest, read)) = reads.try_next().await? {
            if let Some(bytes) = read {
                let found = (bytes.len() as u64, Link::references_of(&bytes).0);
                survey.manifests.insert(digest, found);
            }
        }
        survey.blobs = self.listed_blobs(name, survey).await?;
        let tags = tags.into_iter().filter_map(TagEntry::valid);
        let tags = tags.map(|(tag, target, _)| (Link::Tag(tag), Some(target)));
        let mut links: HashMap<_, _> = tags.collect();
        links.extend(manifests.into_iter().map(|it| (Link::Manifest(it), None)));
        links.extend(survey.blobs.keys().map(|it| (Link::Blob(it.clone()), None)));
        total.fetch_sub(survey.links, Ordering::Relaxed);
        survey.links = links.len();
        let all = total.fetch_add(survey.links, Ordering::Relaxed) + survey.links;
        self.table.set_limit(self.limits.entries + all);
        for (link, target) in &links {
            self.confirm(stamp, Finding::new(name, link, target.as_ref(), 0));
        }
        // Other programs delete without a word.
        let referenced: HashSet<&Link> = survey.references().collect();
        for (_, link) in &known {
            let is_surveyed =
                matches!(link, Link::Tag(_) | Link::Manifest(_)) || referenced.contains(link);
            if is_surveyed && !links.contains_key(link) {
                self.deny(stamp, name, link).await;
            }
        }
        Ok(())
    }

    /// A reference alone grants nothing: the repository must have the link.
    async fn listed_blobs(
        &self,
        name: &Name,
        survey: &Survey,
    ) -> Result<HashMap<Digest, u64>, StoreError> {
        let blobs = survey.references().filter(|it| matches!(it, Link::Blob(_)));
        let referenced: HashSet<&Digest> = blobs.filter_map(Link::digest).collect();
        let mut linked = Vec::new();
        for algorithm in Algorithm::ALL {
            if !referenced.iter().any(|it| it.algorithm() == algorithm) {
                continue;
            }
            let directory = layout::layers(name).join(algorithm.as_str())?;
            let store = &self.backend().store;
            let entries = store.scan(&directory, "link", ScanContent::Nothing).await?;
            linked.extend(entries.into_iter().filter_map(|entry| {
                let digest = Digest::from_parts(algorithm, &entry.name).ok()?;
                (entry.file?.size > 0 && referenced.contains(&digest)).then_some(digest)
            }));
        }
        let sizes = stream::iter(linked).map(|digest| self.with_size(digest, survey));
        let sizes: Vec<_> = sizes.buffer_unordered(AT_ONCE).try_collect().await?;
        Ok(sizes.into_iter().flatten().collect())
    }

    /// `None` if the store lacks the blob. Manifests may state any size.
    async fn with_size(
        &self,
        digest: Digest,
        survey: &Survey,
    ) -> Result<Option<(Digest, u64)>, StoreError> {
        let mut size = self
            .disk
            .size_of(&digest)
            .or_else(|| survey.blobs.get(&digest).copied());
        if size.is_none() {
            let opened = self.backend().store.open(&layout::blob_data(&digest)).await;
            size = opened.optional()?.map(|it| it.size);
        }
        Ok(size.map(|size| (digest, size)))
    }

    /// `None` for a manifest that is missing or damaged.
    async fn read_manifest(
        &self,
        digest: Digest,
    ) -> Result<(Digest, Option<Bytes>), RegistryError> {
        let mut bytes = self.cached_manifest(&digest).await;
        if bytes.is_none() {
            let read = self.content.manifests.reader.peek(&digest).await?;
            bytes = read.map(|content| content.bytes);
        }
        if let Some(bytes) = bytes.clone().filter(|_| !self.disk.contains(&digest)) {
            let _or_fetched_later = self.disk.insert(&digest, bytes).await;
        }
        Ok((digest, bytes))
    }
}
