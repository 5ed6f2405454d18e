//! The data of an image's view.

use roadstead_content::RegistryError;
use roadstead_images::Missing;
use roadstead_oci::{Digest, Manifest, Reference};
use roadstead_storage_driver::layout;
use roadstead_tag_rules::subject_of;

use super::attachments::Part;
use super::image_summary::old_format;
use super::tag_page::freshness;
use super::{RepositoryReader, WAIT, read_all};
use crate::about::About;
use crate::attachment::chart_signature;
use crate::manifest::{ArtifactKind, PageManifest};
use crate::text::{NAME, shown};
use crate::views::image::{ImageContent, ParentImage, PlatformRow, WHOLE_INDEX};

/// Images of an index that are shown.
const PLATFORMS: usize = 64;

/// Tags that are named.
const TAGS: usize = 100;

/// Indexes of a platform whose attachments are shown with it.
const INDEXES: usize = 16;

impl RepositoryReader {
    /// `index` is the image whose view the visitor came from.
    pub(crate) async fn image(
        &self,

        reference: &Reference,
        index: Option<&Digest>,
        shows_untagged: bool,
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
        if listed.is_none() && matches!(reference, Reference::Digest(_)) {
            let named = tags.and_then(|it| it.subject(&image.digest));
            image.subject = image.subject.take().or_else(|| named.cloned());
        }

        let freshness = freshness(image.is_large, WAIT);
        let sources = self.attachment_sources(tags, freshness).await;
        image.parents = Box::pin(self.parents(&image.digest, &sources, image.is_large)).await?;
        if !shows_untagged {
            image.parents.hide_untagged();
        }
        let indexes = self.read_indexes(&mut image, index).await?;

        let (subjects, candidates) = attachment_places(&image, &indexes);
        let found = self.attachments(&subjects, candidates, (&sources, image.is_large));
        let found = Box::pin(found).await?;
        image.attachments.extend(found.files);
        image.limits.extend(found.limits);
        (image.unlisted, image.is_incomplete) = (found.unlisted, found.is_incomplete);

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
        if manifest.platforms().count() > PLATFORMS {
            let all = manifest.platforms().count();
            let limit = format!("Only the first {PLATFORMS} of {all} platforms are read.");
            image.limits.push(limit);
        }

        // An index has no configuration, so that of its first platform speaks for it.
        let first = match image.platforms.iter().find(|it| it.size.is_some()) {
            Some(first) => self.page_manifest(&first.digest).await?,
            None => None,
        };
        let described = first.as_ref().unwrap_or(&manifest);
        image.config = self.image_config(described).await?;
        image.pulled_as = match &first {
            Some(platform) => platform.kind_of_its_index(),
            None => manifest.pulled_as(image.config.as_ref()),
        };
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

    /// The manifests of the image's parents. `named` is the index whose view the visitor came from: it counts as a parent
    /// also if it is hidden, or not found yet.
    async fn read_indexes(
        &self,
        image: &mut ImageContent,
        named: Option<&Digest>,
    ) -> Result<Vec<(Digest, PageManifest)>, RegistryError> {
        let parents = &mut image.parents.images;
        if let Some(named) = named
            && parents.iter().all(|parent| parent.digest != *named)
            && let Some(index) = self.page_manifest(named).await?
            && index.images.iter().any(|part| part.digest == image.digest)
        {
            parents.push(ParentImage {
                digest: named.clone(),
                tags: Vec::new(),
            });
            image.parents.hidden = image.parents.hidden.saturating_sub(1);
        }

        let parents = &image.parents.images;
        if parents.len() > INDEXES {
            let all = parents.len();
            let limit = format!("Only the attachments of {INDEXES} of its {all} indexes are read.");
            image.limits.push(limit);
        }

        let reads = parents.iter().take(INDEXES).map(|parent| async move {
            let manifest = self.page_manifest(&parent.digest).await?;
            Ok(manifest.map(|manifest| (parent.digest.clone(), manifest)))
        });
        Ok(read_all(reads).await?.into_iter().flatten().collect())
    }
}

/// The manifests whose attachments the view shows, and the attestations of the build.
fn attachment_places(
    image: &ImageContent,
    indexes: &[(Digest, PageManifest)],
) -> (Vec<Part>, Vec<Part>) {
    let mut subjects = vec![(image.digest.clone(), None)];
    let platforms = image.platforms.iter();
    subjects.extend(platforms.map(|it| (it.digest.clone(), Some(it.platform.clone()))));

    let own = image.manifest.as_ref();
    let own = own.filter(|it| it.kind == ArtifactKind::Index);
    let builds: Vec<&PageManifest> = match own {
        Some(own) => vec![own],
        None => indexes.iter().map(|(_, index)| index).collect(),
    };

    let links = builds.iter().flat_map(|index| &index.images);
    let candidates = links.filter(|link| link.is_attestation).filter_map(|link| {
        let mut known = subjects.iter();
        let subject = known.find(|(digest, _)| Some(digest) == link.attested.as_ref());
        let part = subject.and_then(|(_, part)| part.clone());
        (own.is_some() || subject.is_some()).then(|| (link.digest.clone(), part))
    });
    let candidates = candidates.take(PLATFORMS).collect();

    let of_index =
        |(digest, _): &(Digest, PageManifest)| (digest.clone(), Some(WHOLE_INDEX.to_owned()));
    subjects.extend(indexes.iter().map(of_index));
    (subjects, candidates)
}
