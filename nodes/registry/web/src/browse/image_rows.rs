//! The rows of a page of images: what their manifests say, and what is attached to them.

use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use roadstead_content::{RegistryError, RepositorySubjects, link_digest};
use roadstead_oci::{Digest, Name, Tag};
use roadstead_storage_driver::{StorePath, layout};
use roadstead_util::Freshness;
use tokio::time::{Instant, timeout, timeout_at};

use super::image_list::ListedImage;
use super::image_summary::ImageSummary;
use super::tagged_images::TaggedImages;
use super::{Browser, WAIT};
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

/// A manifest that gives a mark to a row, unless it was deleted.
struct Giver {
    /// The image, or one of its platforms.
    subject: Digest,
    gives: Attached,
    /// `None` for a tag, which goes with its manifest.
    link: Option<StorePath>,
}

impl Browser {
    pub(super) async fn attachment_sources<'a>(
        &self,
        name: &Name,
        tags: Option<&'a TaggedImages>,
        freshness: Freshness,
    ) -> AttachmentSources<'a> {
        let (content, of) = (Arc::clone(&self.content), name.clone());
        let read = async move { content.referrers.index_of(&of).await };
        let (index, is_current) = self.subjects.get(name.clone(), freshness, read).await;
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
        name: &Name,
        images: &[&ListedImage],
        filter: &str,
        within: Option<Duration>,
    ) -> Result<Vec<ImageRow>, RegistryError> {
        self.content.pulls.reload().await;
        let deadline = within.map(|within| Instant::now() + within);
        let rows = images.iter().map(|image| async move {
            let digest = &image.digest;
            let summary = match deadline {
                None => Some(self.summary(name, digest).await?),
                Some(deadline) if deadline <= Instant::now() => self.summaries.known(name, digest),
                Some(deadline) => timeout_at(deadline, self.summary(name, digest))
                    .await
                    .ok()
                    .transpose()?,
            };
            let (is_unread, summary) = (summary.is_none(), summary.unwrap_or_default());
            let label = if is_unread {
                "not read yet"
            } else {
                &summary.label
            };
            Ok::<_, RegistryError>(ImageRow {
                digest: digest.clone(),
                tags: image.shown_tags(filter, TAGS),
                pushed: image.pushed,
                pulled: self.last_pull(&summary),
                is_unread,
                label: label.to_owned(),
                size: summary.size,
                platforms: summary.platforms.clone(),
                attached: summary.carries,
                untagged: image.untagged,
            })
        });
        let rows: Vec<_> = rows.collect();
        stream::iter(rows).buffered(AT_ONCE).try_collect().await
    }

    /// The manifests that these tags have now.
    pub(super) async fn targets(
        &self,
        name: &Name,
        tags: &[&Tag],
    ) -> Result<Vec<Option<Digest>>, RegistryError> {
        let links: Vec<StorePath> = tags
            .iter()
            .map(|tag| layout::tag_current(name, tag))
            .collect();
        let store = &self.backend.store;
        let reads = links
            .chunks(LINKS)
            .map(|some| store.get_each(some, layout::LINK_LIMIT));
        let reads: Vec<_> = reads.collect();
        let contents: Vec<_> = stream::iter(reads).buffered(LINKS).try_concat().await?;
        let each = links.iter().zip(contents);
        each.map(|(link, content)| link_digest(link, content))
            .collect()
    }

    /// Takes the tags out of the rows that were deleted or moved since they were listed, and rows without another tag.
    pub(super) async fn confirm_tags(
        &self,
        name: &Name,
        rows: &mut Vec<ImageRow>,
    ) -> Result<(), RegistryError> {
        let tags: Vec<&Tag> = rows.iter().flat_map(|row| &row.tags.shown).collect();
        let mut targets = self.targets(name, &tags).await?.into_iter();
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
        name: &Name,
        rows: &mut [ImageRow],
        sources: &AttachmentSources<'_>,
    ) -> Result<bool, RegistryError> {
        let each = rows
            .iter()
            .map(|row| self.givers(name, &row.digest, sources));
        let each: Vec<_> = each.collect();
        let reading = stream::iter(each).buffered(AT_ONCE).try_collect::<Vec<_>>();
        let Ok(found) = timeout(WAIT, reading).await else {
            return Ok(false);
        };
        let found = found?;
        let links = found.iter().flat_map(|(_, givers)| givers);
        let links: Vec<StorePath> = links.filter_map(|it| it.link.clone()).collect();
        let mut exist = self.backend.store.which_exist(&links).await?.into_iter();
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
        Ok(Box::pin(self.mark_critical(name, rows, sources)).await? && sources.is_complete)
    }

    async fn givers(
        &self,
        name: &Name,
        image: &Digest,
        sources: &AttachmentSources<'_>,
    ) -> Result<(Arc<ImageSummary>, Vec<Giver>), RegistryError> {
        let summary = self.summary(name, image).await?;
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
                add(self.summary(name, digest).await?.gives, None);
            }
            for some in sources.referrers_of(subject).chunks(REFERRERS_AT_ONCE) {
                let reads: Vec<_> = some.iter().map(|it| self.summary(name, it)).collect();
                for (digest, referrer) in some.iter().zip(try_join_all(reads).await?) {
                    add(referrer.gives, Some(layout::revision_link(name, digest)));
                }
            }
        }
        Ok((summary, givers))
    }
}
