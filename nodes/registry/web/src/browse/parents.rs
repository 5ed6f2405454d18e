//! The images that have a manifest as a part, by the search of `roadstead find`.

use std::sync::Arc;

use roadstead_content::RegistryError;
use roadstead_images::{Findings, ImageFinder, SoughtDigest};
use roadstead_oci::Digest;

use super::image_rows::AttachmentSources;
use super::tag_page::freshness;
use super::{RepositoryReader, WAIT};
use crate::views::image::{ParentImage, Parents};

impl RepositoryReader {
    /// The index of subjects names the few manifests that the search has to read.
    pub(super) async fn parents(
        &self,
        part: &Digest,
        sources: &AttachmentSources<'_>,
        is_large: bool,
    ) -> Result<Parents, RegistryError> {
        let Some(subjects) = &sources.referrers else {
            return Ok(Parents::pending());
        };

        // The index keeps deleted manifests.
        let mut indexes = subjects.indexes_above(part);
        if !indexes.is_empty() {
            let links: Vec<_> = indexes.iter().map(|index| self.link(index)).collect();
            let mut exist = self.store().which_exist(&links).await?.into_iter();
            indexes.retain(|_| exist.next() == Some(true));
        }
        if indexes.is_empty() {
            return Ok(Parents::default());
        }

        let store = Arc::clone(&self.backend().store);
        let manifests = self.content.manifests.reader.clone();
        let (name, sought) = (self.name.clone(), SoughtDigest(part.to_string()));
        let search = Box::pin(async move {
            let (finder, _gap_in_pulls) = ImageFinder::new(store, manifests, Some(sought)).await;
            finder.search_among(&name, &indexes).await
        });

        let key = (self.name.clone(), part.clone());
        let found = self
            .browser
            .parents
            .get(key, freshness(is_large, WAIT), search);
        Ok(match found.await {
            (Some(findings), is_current) => parents_in(&findings, !is_current),
            (None, _) => Parents::pending(),
        })
    }

    /// Whether a tag is known to lead to the manifest, or to an index that contains it.
    pub(crate) async fn is_tagged(&self, digest: &Digest) -> Result<bool, RegistryError> {
        let known = self.known_tags().await?;
        let tags = known.list.as_ref().map(|list| &list.tags);
        if tags.is_some_and(|tags| tags.images.find(digest).is_some()) {
            return Ok(true);
        }

        let is_large = known.note.is_some();
        let sources = self
            .attachment_sources(tags, freshness(is_large, WAIT))
            .await;
        Ok(self.parents(digest, &sources, is_large).await?.has_tag())
    }
}

fn parents_in(findings: &Findings, is_pending: bool) -> Parents {
    let images = findings.images.iter().map(|image| ParentImage {
        digest: image.digest.clone(),
        tags: image.tags.clone(),
    });
    Parents {
        images: images.collect(),
        hidden: 0,
        gaps: findings.gaps.clone(),
        is_pending,
    }
}
