//! Referrers: the manifests of a repository whose subject is a given manifest.
//!
//! The subject index, its entries and the referrers tag name candidates. Each is checked in the store before it is listed.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::{join, try_join_all, try_join3};
use roadstead_images::{Page, RegistryError, SMALL, Slot};
use roadstead_oci::{Descriptor, Digest, Manifest, Name, Shape, Tag};
use roadstead_util::REQUESTS_AT_ONCE;

pub(crate) mod records;
mod subject_index;

pub use subject_index::RepositorySubjects;
pub(crate) use subject_index::SubjectIndex;

/// Manifests that one request reads from a disk at a time.
const AT_ONCE: usize = 8;

/// Candidates that one request reads before it needs a slot.
const CANDIDATES_WITHOUT_SLOT: usize = 1000;

/// Bytes of descriptors in one response, as the specification limits a manifest.
const RESPONSE_BYTES: usize = 4 << 20;

#[derive(Debug, Clone, Copy)]
pub struct ReferrersQuery<'a> {
    pub subject: &'a Digest,
    pub artifact_type: Option<&'a str>,
    /// The last digest of the previous page.
    pub last: Option<&'a str>,
    pub limit: usize,
}

/// The referrers of all manifests: `/v2/<name>/referrers/<digest>`.
#[derive(Debug)]
pub struct Referrers(pub(crate) Arc<SubjectIndex>);

impl Referrers {
    /// The referrers of a digest in the order of their digests; none for an unknown digest.
    pub async fn list(
        &self,
        name: &Name,
        query: ReferrersQuery<'_>,
    ) -> Result<Page<Descriptor>, RegistryError> {
        let slot = self.0.backend.slots.long_referrers();
        let fallback = Box::pin(self.fallback(name, query.subject));
        let pushed = self.pushed(name, query.subject);
        let search = Box::pin(self.0.searched(name, false));
        let (mut candidates, pushed, index) = try_join3(fallback, pushed, search).await?;

        candidates.extend(pushed.iter().cloned());
        if let Some(index) = index {
            candidates.extend(index.referrers(query.subject, query.artifact_type));
        }
        candidates.retain(|it| Some(it.as_str()) > query.last);
        candidates.sort_unstable();
        candidates.dedup();

        let at_once = if self.0.backend.store.kind().is_bucket() {
            REQUESTS_AT_ONCE.min(query.limit.saturating_add(AT_ONCE))
        } else {
            AT_ONCE
        };

        let mut page = Page::default();
        let mut bytes = 0;
        let mut candidates_read = 0;
        for some in candidates.chunks(at_once) {
            let lookups = some
                .iter()
                .map(|it| self.descriptor(name, &query, it, pushed.contains(it), &slot));
            for descriptor in try_join_all(lookups).await?.into_iter().flatten() {
                bytes += serde_json::to_vec(&descriptor).map_or(0, |json| json.len());
                if page.items.len() >= query.limit
                    || (bytes > RESPONSE_BYTES && !page.items.is_empty())
                {
                    page.more = true;
                    return Ok(page);
                }
                page.items.push(descriptor);
            }
            candidates_read += some.len();
            if bytes > SMALL || candidates_read > CANDIDATES_WITHOUT_SLOT {
                slot.acquire().await?;
            }
        }
        Ok(page)
    }

    /// The complete index of a repository, however long its search takes. `None` if it has no manifests.
    pub async fn index_of(
        &self,
        name: &Name,
    ) -> Result<Option<Arc<RepositorySubjects>>, RegistryError> {
        self.0.searched(name, true).await
    }

    /// The referrers that were pushed to a bucket, at any node. They need no search; some may be deleted.
    pub async fn pushed(
        &self,
        name: &Name,
        subject: &Digest,
    ) -> Result<BTreeSet<Digest>, RegistryError> {
        if !self.0.backend.store.kind().is_bucket() {
            return Ok(BTreeSet::new());
        }
        Ok(records::entries(&*self.0.backend.store, name, subject).await?)
    }

    /// The descriptor of a candidate, if it exists, has no other subject and passes the filter. It is read for each
    /// request: the index stays small, however large annotations are.
    async fn descriptor(
        &self,
        name: &Name,
        query: &ReferrersQuery<'_>,
        digest: &Digest,
        has_entry: bool,
        slot: &Slot<'_>,
    ) -> Result<Option<Descriptor>, RegistryError> {
        let backend = &self.0.backend;
        let reading = self.0.reader.bytes_with_slot(digest, Some(slot));
        let (link, bytes) = join(backend.linked_manifest(name, digest), reading).await;
        if link?.is_none() {
            if has_entry && !backend.is_read_only() {
                let removal = records::remove_entry(&*backend.store, name, query.subject, digest);
                let _repeated_by_the_next_request = removal.await;
            }
            return Ok(None);
        }
        Ok(bytes?.filter(|it| it.matches(digest)).and_then(|bytes| {
            let manifest = Manifest::parse(&bytes, None).ok()?;
            let descriptor = manifest.as_referrer(digest.clone(), bytes.len() as u64);
            // A client may list a manifest without a subject under the referrers tag.
            let refers = manifest
                .subject
                .is_none_or(|it| it.digest == *query.subject);
            let kind = descriptor.artifact_type.as_deref();
            let is_wanted = query.artifact_type.is_none_or(|it| kind == Some(it));
            (refers && is_wanted).then_some(descriptor)
        }))
    }

    /// The manifests that clients listed under the referrers tag of the subject.
    async fn fallback(&self, name: &Name, subject: &Digest) -> Result<Vec<Digest>, RegistryError> {
        let tag = Tag::of_referrers(subject);
        if let Some(index) = self.0.backend.tagged(name, &tag).await?
            && let Some(bytes) = self.0.reader.peek(&index).await?
            && let Ok(Shape::Index { manifests }) = Manifest::parse(&bytes, None).map(|it| it.shape)
        {
            return Ok(manifests.into_iter().map(|it| it.digest).collect());
        }
        Ok(Vec::new())
    }
}

#[cfg(test)]
mod tests;
