//! A page of a repository's images.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use roadstead_content::RegistryError;
use roadstead_oci::{Digest, Name, Reference, Tag};
use roadstead_repository::tag_names;
use roadstead_storage_driver::DirectoryEntry;
use roadstead_tag_rules::subject_of;
use roadstead_util::Freshness;

use super::image_list::{ImageList, ListedImage};
use super::image_rows::AT_ONCE;
use super::tag_times::{TagList, is_fresh};
use super::tagged_images::{LATEST, TaggedImages};
use super::{Browser, ROWS, WAIT};
use crate::manifest::ArtifactKind;
use crate::views::marks::{ImageTags, SomeTags};
use crate::views::repository::{
    ImageOrder, ImageSet, OrderNote, PagePosition, Suggestion, TagPage,
};

/// A page that stands in for the order by time waits this long for manifests, unless they are in a bucket.
const MANIFESTS_WITHIN: Duration = Duration::from_millis(15);

/// Names among which a filter searches where tags are listed by name.
const FILTERED: usize = 100_000;

/// The orders by size and by last pull read each manifest, so they are offered for up to so many images.
const READ_FOR_ORDER: usize = 2000;

/// Retention asks a bucket for each tag, so its decisions are used this long while the tags are the same.
const DUE_REUSED_FOR: Duration = Duration::from_mins(1);

/// The first name after all tags of attachments that begin with the same algorithm.
const AFTER_ATTACHMENTS: &str = "sha256-g";

/// The images from which retention removes tags, with these tags.
pub(crate) type DueTags = HashMap<Digest, Vec<Tag>>;

/// The images to show. A visitor gives one of the positions back, depending on the page before.
#[derive(Debug, Default)]
pub(crate) struct TagQuery<'a> {
    pub set: ImageSet,
    pub order: ImageOrder,
    /// Text in one of their tags, or the beginning of their digest.
    pub filter: &'a str,
    /// The number of images to skip.
    pub from: usize,
    /// The tag after which the page begins.
    pub after: Option<&'a str>,
}

/// The tags of a repository, as far as a view waits for them.
pub(super) struct KnownTags {
    pub(super) list: Option<Arc<TagList>>,
    /// The first names, if they were listed.
    first: Option<Vec<DirectoryEntry>>,
    /// Set for a long list.
    pub(super) note: Option<OrderNote>,
}

impl Browser {
    /// It does not wait for many tags: it has those of an earlier visit, or else is ordered by name.
    pub(crate) async fn tag_page(
        &self,
        name: &Name,
        query: &TagQuery<'_>,
    ) -> Result<TagPage, RegistryError> {
        let KnownTags { list, first, note } = self.known_tags(name).await?;
        let tags = list.as_ref().map(|list| &list.tags);
        let set = match (query.set, tags) {
            (ImageSet::Tagged, Some(tags))
                if tags.of_images == 0 && tags.detached.all().is_empty() =>
            {
                ImageSet::Untagged
            }
            (ImageSet::Tagged, Some(tags)) if tags.of_images == 0 => ImageSet::Detached,
            (ImageSet::Detached, None) => ImageSet::Tagged,
            (set, _) => set,
        };
        let mut page = TagPage {
            set,
            note,
            is_large: note.is_some(),
            counts: tags.map(|it| (it.images.all().len(), it.of_images)),
            detached: tags.map_or(0, |it| it.detached.all().len()),
            ..TagPage::default()
        };
        match (set, tags.filter(|_| query.after.is_none())) {
            (ImageSet::Untagged, _) => match self.untagged(name, page.is_large).await {
                (Some(images), is_current) => {
                    page.note = (!is_current).then_some(OrderNote::UntaggedOutdated);
                    self.fill(name, query, (&*images, tags), &mut page).await?;
                }
                (None, _) => page.note = Some(OrderNote::UntaggedPending),
            },
            (ImageSet::Tagged, Some(all)) => {
                self.fill(name, query, (&all.images, tags), &mut page)
                    .await?;
            }
            (ImageSet::Detached, Some(all)) => {
                self.fill(name, query, (&all.detached, tags), &mut page)
                    .await?;
            }
            (_, None) => self.fill_by_name(name, query, first, &mut page).await?,
        }
        if let Some(tags) = tags {
            page.suggestion = self.suggestion(name, tags).await?;
        }
        if page.is_large {
            // After the page, with which it would compete.
            self.times.refresh(name);
        }
        Ok(page)
    }

    pub(super) async fn known_tags(&self, name: &Name) -> Result<KnownTags, RegistryError> {
        let kept = self.times.kept(name);
        let mut first = None;
        // Listing the names of very many tags takes longer than all the rest of a view.
        if !kept.as_ref().is_some_and(|list| {
            is_fresh(list) || list.value.is_too_long || list.value.tags.count > 2 * self.times.few
        }) {
            let names = self.tag_names(name, None, self.times.few + 1).await?;
            if names.len() <= self.times.few
                && let Some(list) = self.times.current(name).await?
            {
                return Ok(KnownTags {
                    list: Some(list),
                    first: None,
                    note: None,
                });
            }
            first = Some(names);
        }
        let note = match &kept {
            None => OrderNote::Pending,
            Some(list) if list.value.is_too_long => OrderNote::TooMany,
            Some(list) => OrderNote::Kept {
                age: list.began.elapsed(),
                is_fresh: is_fresh(list),
            },
        };
        let kept = kept.map(|list| Arc::clone(&list.value));
        Ok(KnownTags {
            list: kept.filter(|list| !list.is_too_long),
            first,
            note: Some(note),
        })
    }

    /// Tags or images were deleted: the next visit reads them again.
    pub(crate) fn tags_changed(&self, name: &Name) {
        self.times.outdate(name);
        self.untagged.forget(name);
    }

    /// Marks the tags that `read` finds. Returns whether they are known. A view of a large repository does not wait for it.
    pub(crate) async fn mark_due(
        &self,
        (name, is_untagged, is_large): (&Name, bool, bool),
        images: Vec<(&Digest, &mut ImageTags)>,
        read: impl Future<Output = Result<DueTags, RegistryError>> + Send + 'static,
    ) -> bool {
        let tags = self.times.fingerprint(name);
        let tags = tags.filter(|_| !is_untagged && !is_large);
        let freshness = match tags {
            Some(_) => Freshness::Within(DUE_REUSED_FOR),
            None => freshness(is_large),
        };
        let key = (name.clone(), is_untagged, tags);
        let (Some(due), _) = self.due.get(key, freshness, read).await else {
            return false;
        };
        for (digest, tags) in images {
            tags.due = due.get(digest).map(|it| SomeTags::of(it));
        }
        true
    }

    async fn untagged(&self, name: &Name, is_large: bool) -> (Option<Arc<ImageList>>, bool) {
        let (content, of) = (Arc::clone(&self.content), name.clone());
        let read = async move {
            let images = content.image_reader().report(&of).await?;
            let images = images.untagged().into_iter().rev();
            let images = images.map(|it| ListedImage {
                digest: it.digest,
                pushed: it.pushed,
                tags: Vec::new(),
                immutable: SomeTags::default(),
                untagged: Some(it.state),
            });
            Ok::<_, RegistryError>(ImageList::new(images.collect()))
        };
        let freshness = if is_large {
            Freshness::Last(WAIT)
        } else {
            Freshness::Now
        };
        self.untagged
            .get(name.clone(), freshness, Box::pin(read))
            .await
    }

    async fn fill(
        &self,
        name: &Name,
        query: &TagQuery<'_>,
        (images, tags): (&ImageList, Option<&TaggedImages>),
        page: &mut TagPage,
    ) -> Result<(), RegistryError> {
        let is_named = page.set == ImageSet::Tagged;
        let offered = ImageOrder::ALL.into_iter().filter(|order| match order {
            ImageOrder::Newest | ImageOrder::Oldest => true,
            ImageOrder::Version | ImageOrder::Name => is_named,
            ImageOrder::Pulled | ImageOrder::Size => images.all().len() <= READ_FOR_ORDER,
        });
        page.orders = offered.collect();
        if page.orders.contains(&query.order) {
            page.order = query.order;
        }
        let (order, filter) = (page.order, query.filter);
        let (all, shown) = if matches!(order, ImageOrder::Pulled | ImageOrder::Size) {
            let (all, images) = images.page(order, filter, 0, READ_FOR_ORDER);
            let sorted = self.sort_by_summary(name, images, order).await?;
            (
                all,
                sorted.into_iter().skip(query.from).take(ROWS).collect(),
            )
        } else {
            images.page(order, filter, query.from, ROWS)
        };
        page.position = PagePosition::Counted {
            before: query.from,
            all,
        };
        let (rows, sources) = tokio::join!(
            self.image_rows(name, &shown, filter, None),
            self.attachment_sources(name, tags, freshness(page.is_large))
        );
        page.rows = rows?;
        if page.is_large && page.set != ImageSet::Untagged {
            self.confirm_tags(name, &mut page.rows).await?;
        }
        page.lacks_marks = !self.mark_rows(name, &mut page.rows, &sources).await?;
        Ok(())
    }

    async fn sort_by_summary<'a>(
        &self,
        name: &Name,
        images: Vec<&'a ListedImage>,
        order: ImageOrder,
    ) -> Result<Vec<&'a ListedImage>, RegistryError> {
        self.content.pulls.reload().await;
        let reads: Vec<_> = images
            .iter()
            .map(|it| self.summary(name, &it.digest))
            .collect();
        let summaries: Vec<_> = stream::iter(reads).buffered(AT_ONCE).try_collect().await?;
        let mut all: Vec<_> = images.into_iter().zip(summaries).collect();
        if order == ImageOrder::Size {
            all.sort_by_key(|(_, summary)| Reverse(summary.size));
        } else {
            all.sort_by_cached_key(|(_, summary)| Reverse(self.last_pull(summary)));
        }
        Ok(all.into_iter().map(|(image, _)| image).collect())
    }

    /// The image that the repository's command pulls.
    async fn suggestion(
        &self,
        name: &Name,
        tags: &TaggedImages,
    ) -> Result<Option<Suggestion>, RegistryError> {
        let mut first = None;
        for at in &tags.preferred {
            let image = &tags.images.all()[*at];
            let summary = self.summary(name, &image.digest).await?;
            let kind = summary.kind.clone().unwrap_or(ArtifactKind::Image);
            // Helm takes only versions.
            let suits = |tag: &&Tag| kind != ArtifactKind::HelmChart || tag.as_str() != LATEST;
            let tag = image.tags.iter().map(|(_, tag)| tag).find(suits).cloned();
            let suggestion = Suggestion {
                reference: tag
                    .map_or_else(|| Reference::Digest(image.digest.clone()), Reference::Tag),
                description: summary.description.clone(),
                kind,
            };
            if summary.is_product {
                return Ok(Some(suggestion));
            }
            first = first.or(Some(suggestion));
        }
        Ok(first)
    }

    pub(super) async fn tag_names(
        &self,
        name: &Name,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<DirectoryEntry>, RegistryError> {
        Ok(tag_names(&*self.backend.store, name, after, limit).await?)
    }

    /// The images of the next tags, without marks. With the `first` names, the page is wanted at once.
    async fn fill_by_name(
        &self,
        name: &Name,
        query: &TagQuery<'_>,
        first: Option<Vec<DirectoryEntry>>,
        page: &mut TagPage,
    ) -> Result<(), RegistryError> {
        let first = first.filter(|_| query.filter.is_empty() && query.after.is_none());
        let limit = if query.filter.is_empty() {
            self.times.few
        } else {
            FILTERED
        };
        let (names, within) = match first {
            Some(names) if self.backend.is_on_bucket() => (names, Some(Duration::ZERO)),
            Some(names) => (names, Some(MANIFESTS_WITHIN)),
            None => (self.tag_names(name, query.after, limit + 1).await?, None),
        };
        let (mut tags, mut next) = image_tags_among(&names, limit, query.filter);
        let last = next.as_deref().and_then(|it| it.parse().ok());
        if last
            .is_some_and(|it: Tag| subject_of(&it).is_some() && it.as_str().starts_with("sha256-"))
        {
            let names = self
                .tag_names(name, Some(AFTER_ATTACHMENTS), limit + 1)
                .await?;
            let later;
            (later, next) = image_tags_among(&names, limit, query.filter);
            tags.extend(later);
        }
        if tags.len() > ROWS {
            tags.truncate(ROWS);
            next = tags.last().map(Tag::to_string);
        }
        let named: Vec<&Tag> = tags.iter().collect();
        let targets = self.targets(name, &named).await?;
        let found = tags.into_iter().zip(targets);
        let found = found.filter_map(|(tag, digest)| Some((None, tag, digest?)));
        let is_immutable = |it: &Tag| self.content.tags.is_protected(name, it);
        let found = TaggedImages::new(found.collect(), &HashSet::new(), is_immutable);
        let (_, shown) = found.images.page(ImageOrder::Name, "", 0, ROWS);
        page.rows = self.image_rows(name, &shown, query.filter, within).await?;
        page.position = PagePosition::ByName { next };
        page.lacks_marks = true;
        Ok(())
    }
}

/// The first tags of images that contain the filter, and the name after which more names follow.
fn image_tags_among(
    names: &[DirectoryEntry],
    limit: usize,
    filter: &str,
) -> (Vec<Tag>, Option<String>) {
    let matching = names
        .iter()
        .take(limit)
        .filter(|it| it.name.contains(filter));
    let tags = matching.filter_map(|it| it.name.parse().ok());
    let tags: Vec<Tag> = tags
        .filter(|it| subject_of(it).is_none())
        .take(ROWS + 1)
        .collect();
    let last = if tags.len() > ROWS {
        tags.last().map(Tag::to_string)
    } else {
        None
    };
    let next = last.or_else(|| (names.len() > limit).then(|| names[limit - 1].name.clone()));
    (tags, next)
}

fn freshness(is_large: bool) -> Freshness {
    if is_large {
        Freshness::Last(Duration::ZERO)
    } else {
        Freshness::Now
    }
}
