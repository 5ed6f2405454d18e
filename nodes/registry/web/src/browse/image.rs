//! The data of an image's view.

use futures::{StreamExt as _, TryStreamExt as _, stream};
use roadstead_content::RegistryError;
use roadstead_images::Missing;
use roadstead_oci::{Digest, Manifest, Reference};
use roadstead_storage_driver::layout;
use roadstead_tag_rules::subject_of;
use tokio::time::timeout;

use super::attachments::Part;
use super::image_list::ListedImage;
use super::image_rows::AT_ONCE;
use super::image_summary::old_format;
use super::tag_page::freshness;
use super::tagged_images::TaggedImages;
use super::{RepositoryReader, WAIT, read_all};
use crate::about::About;
use crate::attachment::chart_signature;
use crate::manifest::{ArtifactKind, PageManifest};
use crate::text::{NAME, shown};
use crate::views::image::{ImageContent, PlatformRow, WHOLE_INDEX};

/// Images of an index that are shown.
const PLATFORMS: usize = 64;

/// Tags that are named.
const TAGS: usize = 100;

/// The newest images among which the index of a platform is looked for.
const SEARCHED: usize = 200;

impl RepositoryReader {
    /// `index` is the image whose view the visitor came from.
    pub(crate) async fn image(
        &self,

        reference: &Reference,
        index: Option<&Digest>,
    ) -> Result<ImageContent, RegistryError> {
        let (mut image, known) =
            tokio::try_join!(Box::pin(self.own_content(reference)), self.known_tags())?;
        let tags = known.list.as_ref().map(|list| &list.tags);
        image.is_large = known.note.is_some();
        image.are_tags_known = tags.is_some();
        let listed = tags.and_then(|it| it.images.find(&image.digest));
        if let Some(listed) = listed {
            image.tags = listed.shown_tags("", TAGS);
        }
        if let Reference::Tag(tag) = reference
            && !image.tags.shown.contains(tag)
        {
            image.tags.shown.push(tag.clone());
            image.tags.all = image.tags.all.max(image.tags.shown.len());
            // The list has counted the tag, unless it is newer.
            if image.tags.immutable.count == 0 && self.content.tags.is_protected(&self.name, tag) {
                image.tags.immutable.add(tag);
            }
            if !image
                .manifest
                .as_ref()
                .is_some_and(PageManifest::is_product)
            {
                let named = subject_of(tag).filter(|it| *it != image.digest);
                image.subject = image.subject.take().or(named);
            }
        }
        let mut parent = None;
        if listed.is_none() && matches!(reference, Reference::Digest(_)) {
            let named = tags.and_then(|it| it.subject(&image.digest));
            image.subject = image.subject.take().or_else(|| named.cloned());
            parent = self.parent(&image.digest, index, tags).await?;
        }
        let (subjects, candidates) = attachment_places(&image, parent.as_ref());
        let freshness = freshness(image.is_large, WAIT);
        let sources = self.attachment_sources(tags, freshness).await;
        let found = self.attachments(&subjects, candidates, (&sources, image.is_large));
        let found = Box::pin(found).await?;
        image.attachments.extend(found.files);
        (image.unlisted, image.is_incomplete) = (found.unlisted, found.is_incomplete);
        image.parent = parent.map(|(digest, _)| {
            let first = tags.and_then(|it| it.images.find(&digest)?.tags.first());
            first.map_or(Reference::Digest(digest), |it| Reference::Tag(it.1.clone()))
        });
        if image.is_large {
            self.times.refresh(&self.name);
        }
        Ok(image)
    }

    /// What the manifest, its configuration and its platforms say.
    async fn own_content(&self, reference: &Reference) -> Result<ImageContent, RegistryError> {
        let unknown = |why| RegistryError::manifest_unknown(&self.name, reference, why);
        let (digest, link) = match reference {
            Reference::Digest(digest) => (digest.clone(), self.link(digest)),
            Reference::Tag(tag) => {
                let link = layout::tag_current(&self.name, tag);
                let digest = self.backend().read_link(&link).await?;
                (digest.ok_or_else(|| unknown(Missing::TagUnknown))?, link)
            }
        };
        let bytes = self.manifest_bytes(&digest).await?;
        let bytes = bytes.ok_or_else(|| unknown(Missing::NotInRepository))?;
        let media_type = Manifest::content_type(&bytes);
        let format = old_format(&media_type).unwrap_or(&media_type);
        let mut image = ImageContent::new(digest, shown(format, NAME));
        let manifest = PageManifest::parse(&bytes);
        drop(bytes);
        image.pushed = self.store().modified(&link).await?;
        if let Reference::Tag(tag) = reference {
            let history = Box::pin(self.backend().journal.push_times(&self.name, Some(tag)));
            let (records, history) = tokio::join!(self.times.records(), history);
            image.pushed_by = history.pushed_by(tag, &image.digest);
            image.pushed = records.push_time(&history, (tag, &image.digest), image.pushed);
        }
        self.content.pulls.reload().await;
        let summary = self.summary(&image.digest).await?;
        image.pulled = self.last_pull(&summary);
        let Some(manifest) = manifest else {
            return Ok(image);
        };
        image.platforms = self.platform_rows(&manifest).await?;
        // An index has no configuration, so that of its first platform speaks for it.
        let first = match image.platforms.iter().find(|it| it.size.is_some()) {
            Some(first) => self.page_manifest(&first.digest).await?,
            None => None,
        };
        let described = first.as_ref().unwrap_or(&manifest);
        image.config = self.image_config(described).await?;
        image.about = About::new(
            &[&manifest.annotations, &described.annotations],
            image.config.as_ref(),
        );
        image
            .attachments
            .extend(chart_signature(&image.digest, &manifest));
        image.subject.clone_from(&manifest.subject);
        image.manifest = Some(manifest);
        Ok(image)
    }

    async fn platform_rows(&self, index: &PageManifest) -> Result<Vec<PlatformRow>, RegistryError> {
        let rows = index.platforms().take(PLATFORMS).map(|link| async move {
            let summary = self.summary(&link.digest).await?;
            let platform = link.platform.as_ref().or_else(|| summary.platforms.first());
            let label = Some(&summary.label).filter(|it| summary.kind.is_some() && !it.is_empty());
            Ok::<_, RegistryError>(PlatformRow {
                digest: link.digest.clone(),
                platform: platform
                    .or(label)
                    .map_or("no platform", String::as_str)
                    .to_owned(),
                size: summary.size,
                is_stored: summary.kind.is_some(),
            })
        });
        let mut rows = read_all(rows).await?;
        // Attachments name their platform, and an index may have one twice: with gzip and with zstd.
        let names: Vec<String> = rows.iter().map(|it| it.platform.clone()).collect();
        for row in &mut rows {
            if names.iter().filter(|it| **it == row.platform).count() > 1 {
                row.platform = format!("{} ({})", row.platform, crate::format::short(&row.digest));
            }
        }
        Ok(rows)
    }

    /// Whether a tag is known to lead to the manifest, or to an index that contains it.
    pub(crate) async fn is_tagged(&self, digest: &Digest) -> Result<bool, RegistryError> {
        let Some(list) = self.known_tags().await?.list else {
            return Ok(false);
        };
        if list.tags.images.find(digest).is_some() {
            return Ok(true);
        }
        Ok(self.parent(digest, None, Some(&list.tags)).await?.is_some())
    }

    /// An index that contains the manifest.
    async fn parent(
        &self,

        digest: &Digest,
        named: Option<&Digest>,
        tags: Option<&TaggedImages>,
    ) -> Result<Option<(Digest, PageManifest)>, RegistryError> {
        let mut index = named.cloned();
        if let (None, Some(tags)) = (named, tags) {
            let all = tags.images.all();
            let newest = &all[..all.len().min(SEARCHED)];
            let found = timeout(WAIT, self.find_index(digest, newest)).await;
            index = found.ok().transpose()?.flatten();
        }
        let Some(index) = index else { return Ok(None) };
        let manifest = self.page_manifest(&index).await?;
        let manifest = manifest.filter(|it| it.images.iter().any(|part| part.digest == *digest));
        Ok(manifest.map(|it| (index, it)))
    }

    async fn find_index(
        &self,

        part: &Digest,
        images: &[ListedImage],
    ) -> Result<Option<Digest>, RegistryError> {
        let reads: Vec<_> = images.iter().map(|it| self.summary(&it.digest)).collect();
        let mut summaries = stream::iter(reads).buffered(AT_ONCE);
        for image in images {
            let summary = summaries.try_next().await?;
            if summary.is_some_and(|it| it.parts.contains(part)) {
                return Ok(Some(image.digest.clone()));
            }
        }
        Ok(None)
    }
}

/// The manifests whose attachments the view shows, and the attestations of the build.
fn attachment_places(
    image: &ImageContent,
    parent: Option<&(Digest, PageManifest)>,
) -> (Vec<Part>, Vec<Part>) {
    let mut subjects = vec![(image.digest.clone(), None)];
    subjects.extend(
        image
            .platforms
            .iter()
            .map(|it| (it.digest.clone(), Some(it.platform.clone()))),
    );
    let own = image
        .manifest
        .as_ref()
        .filter(|it| it.kind == ArtifactKind::Index);
    let index = own.or_else(|| parent.map(|(_, it)| it));
    let links = index
        .iter()
        .flat_map(|it| &it.images)
        .filter(|it| it.is_attestation);
    let candidates = links.take(PLATFORMS).filter_map(|link| {
        let subject = subjects
            .iter()
            .find(|(it, _)| Some(it) == link.attested.as_ref());
        (own.is_some() || subject.is_some())
            .then(|| (link.digest.clone(), subject.and_then(|it| it.1.clone())))
    });
    let candidates = candidates.collect();
    subjects.extend(parent.map(|(it, _)| (it.clone(), Some(WHOLE_INDEX.to_owned()))));
    (subjects, candidates)
}
