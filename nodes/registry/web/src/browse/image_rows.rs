//! The rows of a page of images: what their manifests say, and what is attached to them.

use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use roadstead_content::{RegistryError, RepositorySubjects, link_digest};
use roadstead_oci::{Digest, Tag};
use roadstead_storage_driver::{StorePath, layout};
use roadstead_util::Freshness;
use tokio::time::{Instant, timeout, timeout_at};

use super::image_list::ListedImage;
use super::image_summary::ImageSummary;
use super::tagged_images::TaggedImages;
use super::{RepositoryReader, WAIT, read_all};
use crate::views::marks::Attached;
use crate::views::repository::ImageRow;

/// Manifests that one view reads at a time. Each takes four requests to a bucket.
pub(super) const AT_ONCE: usize = 25;

/// Links in one call of the store, which a bucket reads at a time.
const LINKS: usize = 16;

/// Tags that a row names.
const TAGS: usize = 8;

/// Referrers of one manifest that are looked at: a report each day for some years.
pub(super) const REFERRERS: usize = 1000;
const REFERRERS_AT_ONCE: usize = 4;

/// Where the attachments of a repository's images are found, as far as that is known.
pub(super) struct AttachmentSources<'a> {
    pub(super) tags: Option<&'a TaggedImages>,
    pub(super) referrers: Option<Arc<RepositorySubjects>>,
    pub(super) is_complete: bool,
}

impl AttachmentSources<'_> {
    pub(super) fn referrers_of(&self, subject: &Digest) -> Vec<Digest> {
        let index = self.referrers.iter();
        let all = index.flat_map(|it| it.referrers(subject, None));
        all.take(REFERRERS).collect()
    }
}

/// An attached signature or SBOM. The row of its image gets a badge for it, unless it was deleted.
struct Giver {
    /// The image, or one of its platforms.
    subject: Digest,
    gives: Attached,
    /// `None` for a tag, which goes with its manifest.
    link: Option<StorePath>,
}

impl RepositoryReader {
    pub(super) async fn attachment_sources<'a>(
        &self,

        tags: Option<&'a TaggedImages>,
        freshness: Freshness,
    ) -> AttachmentSources<'a> {
        let (content, of) = (Arc::clone(&self.content), self.name.clone());
        let read = async move { content.referrers.index_of(&of).await };
        let indexes = &self.browser.subjects;
        let (index, is_current) = indexes.get(self.name.clone(), freshness, read).await;
        AttachmentSources {
            tags,
            is_complete: tags.is_some()
                && index.is_some()
                && (is_current || freshness != Freshness::Now),
            referrers: index.and_then(|it| Option::clone(&it)),
        }
    }

    /// Rows without marks. Manifests that take longer than `within` stay unread.
    pub(super) async fn image_rows(
        &self,

        images: &[&ListedImage],
        filter: &str,
        within: Option<Duration>,
    ) -> Result<Vec<ImageRow>, RegistryError> {
        self.content.pulls.reload().await;
        let deadline = within.map(|within| Instant::now() + within);
        let rows = images.iter().map(|image| async move {
            let digest = &image.digest;
            let summary = match deadline {
                None => Some(self.summary(digest).await?),
                Some(deadline) if deadline <= Instant::now() => self.known_summary(digest),
                Some(deadline) => timeout_at(deadline, self.summary(digest))
                    .await
                    .ok()
                    .transpose()?,
            };
            let (is_unread, summary) = (summary.is_none(), summary.unwrap_or_default());
            Ok::<_, RegistryError>(ImageRow {
                digest: digest.clone(),
                tags: image.shown_tags(filter, TAGS),
                pushed: image.pushed,
                pulled: self.last_pull(&summary),
                is_unread,
                label: summary.label.clone(),
                size: summary.size,
                platforms: summary.platforms.clone(),
                platform_count: summary.platform_count,
                has_partial_marks: summary.has_more_parts,
                attached: summary.carries,
                untagged: image.untagged,
            })
        });
        read_all(rows).await
    }

    /// The manifests that these tags have now.
    async fn targets(&self, tags: &[&Tag]) -> Result<Vec<Option<Digest>>, RegistryError> {
        let links: Vec<StorePath> = tags
            .iter()
            .map(|tag| layout::tag_current(&self.name, tag))
            .collect();
        let store = self.store();
        let reads = links
            .chunks(LINKS)
            .map(|some| store.get_each(some, layout::LINK_LIMIT));
        let reads: Vec<_> = reads.collect();
        let contents: Vec<_> = stream::iter(reads).buffered(LINKS).try_concat().await?;
        let each = links.iter().zip(contents);
        each.map(|(link, content)| link_digest(link, content))
            .collect()
    }

    /// The tags that still exist, with their manifests.
    pub(super) async fn resolve(
        &self,
        tags: Vec<Tag>,
    ) -> Result<Vec<(Tag, Digest)>, RegistryError> {
        let targets = self.targets(&Vec::from_iter(&tags)).await?;
        let found = tags.into_iter().zip(targets);
        Ok(found.filter_map(|(tag, it)| Some((tag, it?))).collect())
    }

    /// Takes the tags out of the rows that were deleted or moved since they were listed, and rows without another tag.
    pub(super) async fn confirm_tags(&self, rows: &mut Vec<ImageRow>) -> Result<(), RegistryError> {
        let tags: Vec<&Tag> = rows.iter().flat_map(|row| &row.tags.shown).collect();
        let mut targets = self.targets(&tags).await?.into_iter();
        rows.retain_mut(|ImageRow { tags, digest, .. }| {
            let before = tags.shown.len();
            tags.shown
                .retain(|_| targets.next().flatten().as_ref() == Some(&*digest));
            tags.all -= before - tags.shown.len();
            tags.all > 0
        });
        Ok(())
    }

    /// Marks the rows that have a signature, an SBOM or critical findings. Returns whether all attachments were read in time.
    pub(super) async fn mark_rows(
        &self,

        rows: &mut [ImageRow],
        sources: &AttachmentSources<'_>,
    ) -> Result<bool, RegistryError> {
        let each = rows.iter().map(|row| self.givers(&row.digest, sources));
        let Ok(found) = timeout(WAIT, read_all(each)).await else {
            return Ok(false);
        };
        let found = found?;
        let links = found.iter().flat_map(|(_, givers)| givers);
        let links: Vec<StorePath> = links.filter_map(|it| it.link.clone()).collect();
        let mut exist = self.store().which_exist(&links).await?.into_iter();
        for (row, (summary, mut givers)) in rows.iter_mut().zip(found) {
            givers.retain(|it| it.link.is_none() || exist.next() == Some(true));
            let is_signed = |subject: &Digest| {
                givers
                    .iter()
                    .any(|it| it.gives.signature && it.subject == *subject)
            };
            let parts = &summary.parts;
            row.attached.signature |= is_signed(&row.digest)
                || (!parts.is_empty() && !summary.has_more_parts && parts.iter().all(is_signed));
            row.attached.sbom |= givers.iter().any(|it| it.gives.sbom);
        }
        Ok(Box::pin(self.mark_critical(rows, sources)).await? && sources.is_complete)
    }

    async fn givers(
        &self,

        image: &Digest,
        sources: &AttachmentSources<'_>,
    ) -> Result<(Arc<ImageSummary>, Vec<Giver>), RegistryError> {
        let summary = self.summary(image).await?;
        let mut givers = Vec::new();
        let subjects: Vec<&Digest> = summary.parts.iter().chain([image]).collect();
        for subject in subjects {
            let mut add = |gives: Attached, link| {
                if gives.signature || gives.sbom {
                    givers.push(Giver {
                        subject: subject.clone(),
                        gives,
                        link,
                    });
                }
            };
            let tags = sources
                .tags
                .map(|it| it.attached_to(subject).collect::<Vec<_>>());
            for (_, digest) in tags.unwrap_or_default() {
                add(self.summary(digest).await?.gives, None);
            }
            for some in sources.referrers_of(subject).chunks(REFERRERS_AT_ONCE) {
                let reads: Vec<_> = some.iter().map(|it| self.summary(it)).collect();
                for (digest, referrer) in some.iter().zip(try_join_all(reads).await?) {
                    add(referrer.gives, Some(self.link(digest)));
                }
            }
        }
        Ok((summary, givers))
    }
}
