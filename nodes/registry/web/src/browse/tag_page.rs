//! A page of a repository's images.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use roadstead_content::RegistryError;
use roadstead_oci::{Digest, Tag};
use roadstead_repository::tag_names;
use roadstead_retention::RetentionPlanner;
use roadstead_storage_driver::DirectoryEntry;
use roadstead_tag_rules::subject_of;
use roadstead_util::Freshness;

use super::image_list::{ImageList, ListedImage, passes_filter};
use super::tag_times::{TagList, is_fresh};
use super::tagged_images::TaggedImages;
use super::{ROWS, RepositoryReader, WAIT, read_all};
use crate::commands::usable_reference;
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
pub(super) const AFTER_ATTACHMENTS: &str = "sha256-g";

/// The images from which retention removes tags, with these tags.
pub(crate) type DueTags = HashMap<Digest, Vec<Tag>>;

/// The images to show. A visitor gives one of the positions back, depending on the page before.
#[derive(Debug, Default)]
pub(crate) struct TagQuery<'a> {
    pub set: ImageSet,
    /// Whether a repository without tags shows its untagged images instead.
    pub shows_untagged: bool,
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
    /// Tells the visitor that the list is old or missing, which happens only if it is long.
    pub(super) note: Option<OrderNote>,
}

impl RepositoryReader {
    /// A page of images. It does not wait for a long list of tags: it uses that of an earlier visit, or else orders by name.
    pub(crate) async fn tag_page(&self, query: &TagQuery<'_>) -> Result<TagPage, RegistryError> {
        let KnownTags { list, first, note } = self.known_tags().await?;
        let tags = list.as_ref().map(|list| &list.tags);
        let set = match (query.set, tags) {
            (ImageSet::Tagged, Some(tags))
                if tags.of_images == 0 && tags.detached.all().is_empty() =>
            {
                if query.shows_untagged {
                    ImageSet::Untagged
                } else {
                    ImageSet::Tagged
                }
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
            (ImageSet::Untagged, _) => match self.untagged(page.is_large).await {
                (Some(images), is_current) => {
                    page.note = (!is_current).then_some(OrderNote::UntaggedOutdated);
                    self.fill(query, (&*images, tags), &mut page).await?;
                }
                (None, _) => page.note = Some(OrderNote::UntaggedPending),
            },
            (ImageSet::Tagged, Some(all)) => {
                self.fill(query, (&all.images, tags), &mut page).await?;
            }
            (ImageSet::Detached, Some(all)) => {
                self.fill(query, (&all.detached, tags), &mut page).await?;
            }
            (_, None) => self.fill_by_name(query, first, &mut page).await?,
        }
        Box::pin(self.hide_blocked(&mut page.rows)).await?;
        if let Some(tags) = tags {
            page.suggestion = self.suggestion(tags).await?;
        }
        if page.is_large {
            // Only now, since reading all tags would slow this page down.
            self.times.refresh(&self.name);
        }
        Ok(page)
    }

    pub(super) async fn known_tags(&self) -> Result<KnownTags, RegistryError> {
        let kept = self.times.kept(&self.name);
        let mut first = None;
        // Listing the names of very many tags takes longer than all the rest of a view.
        if !kept.as_ref().is_some_and(|list| {
            is_fresh(list) || list.value.is_too_long || list.value.tags.count > 2 * self.times.few
        }) {
            let names = tag_names(self.store(), &self.name, None, self.times.few + 1).await?;
            if names.len() <= self.times.few
                && let Some(list) = self.times.current(&self.name).await?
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

    /// Marks the tags that retention removes next. Returns whether they are known. A view of a large repository does not wait for it.
    pub(crate) async fn mark_due(
        &self,

        planner: Option<&RetentionPlanner>,
        (is_untagged, is_large): (bool, bool),
        images: Vec<(&Digest, &mut ImageTags)>,
    ) -> bool {
        let Some(planner) = planner.filter(|it| it.has_rules_for(&self.name) && !images.is_empty())
        else {
            return true;
        };
        let (planner, of) = (planner.clone(), self.name.clone());
        let read = Box::pin(async move { planner.due(of, is_untagged).await });
        let tags = self.times.fingerprint(&self.name);
        let tags = tags.filter(|_| !is_untagged && !is_large);
        let freshness = match tags {
            Some(_) => Freshness::Within(DUE_REUSED_FOR),
            None => freshness(is_large, Duration::ZERO),
        };
        let key = (self.name.clone(), is_untagged, tags);
        let (Some(due), _) = self.browser.due.get(key, freshness, read).await else {
            return false;
        };
        for (digest, tags) in images {
            tags.due = due.get(digest).map(|it| SomeTags::of(it));
        }
        true
    }

    async fn untagged(&self, is_large: bool) -> (Option<Arc<ImageList>>, bool) {
        let (content, of) = (Arc::clone(&self.content), self.name.clone());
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
        let (lists, freshness) = (&self.browser.untagged, freshness(is_large, WAIT));
        lists
            .get(self.name.clone(), freshness, Box::pin(read))
            .await
    }

    async fn fill(
        &self,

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
            let sorted = self.sort_by_summary(images, order).await?;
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
            self.image_rows(&shown, filter, None),
            self.attachment_sources(tags, freshness(page.is_large, Duration::ZERO))
        );
        page.rows = rows?;
        if page.is_large && page.set != ImageSet::Untagged {
            self.confirm_tags(&mut page.rows).await?;
        }
        page.lacks_marks = !self.mark_rows(&mut page.rows, &sources).await?;
        Ok(())
    }

    async fn sort_by_summary<'a>(
        &self,

        images: Vec<&'a ListedImage>,
        order: ImageOrder,
    ) -> Result<Vec<&'a ListedImage>, RegistryError> {
        self.content.pulls.reload().await;
        let summaries = read_all(images.iter().map(|it| self.summary(&it.digest)));
        let summaries = summaries.await?;
        let mut all: Vec<_> = images.into_iter().zip(summaries).collect();
        if order == ImageOrder::Size {
            all.sort_by_key(|(_, summary)| Reverse(summary.size));
        } else {
            all.sort_by_cached_key(|(_, summary)| Reverse(self.last_pull(summary)));
        }
        Ok(all.into_iter().map(|(image, _)| image).collect())
    }

    /// The image that the repository's command pulls.
    async fn suggestion(&self, tags: &TaggedImages) -> Result<Option<Suggestion>, RegistryError> {
        let mut first = None;
        for at in &tags.preferred {
            let image = &tags.images.all()[*at];
            if self.blocked(&image.digest).await?.is_some() {
                continue;
            }
            let summary = self.summary(&image.digest).await?;
            let kind = summary.kind.clone().unwrap_or(ArtifactKind::Image);
            let tags = image.tags.iter().map(|(_, tag)| tag);
            let suggestion = Suggestion {
                reference: usable_reference(&kind, tags, &image.digest),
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

    /// The images of the next tags, without marks. With the `first` names, the page is wanted at once.
    async fn fill_by_name(
        &self,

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
            Some(names) if self.backend().store.kind().is_bucket() => (names, Some(Duration::ZERO)),
            Some(names) => (names, Some(MANIFESTS_WITHIN)),
            None => (
                tag_names(self.store(), &self.name, query.after, limit + 1).await?,
                None,
            ),
        };
        let (mut tags, mut next) = image_tags_among(&names, limit, query.filter);
        let last = next.as_deref().and_then(|it| it.parse().ok());
        if last
            .is_some_and(|it: Tag| subject_of(&it).is_some() && it.as_str().starts_with("sha256-"))
        {
            let names =
                tag_names(self.store(), &self.name, Some(AFTER_ATTACHMENTS), limit + 1).await?;
            let later;
            (later, next) = image_tags_among(&names, limit, query.filter);
            tags.extend(later);
        }
        if tags.len() > ROWS {
            tags.truncate(ROWS);
            next = tags.last().map(Tag::to_string);
        }
        let found = self.resolve(tags).await?.into_iter();
        let found = found.map(|(tag, digest)| (None, tag, digest));
        let is_immutable = |it: &Tag| self.content.tags.is_protected(&self.name, it);
        let found = TaggedImages::new(found.collect(), &HashSet::new(), is_immutable);
        let (_, shown) = found.images.page(ImageOrder::Name, "", 0, ROWS);
        page.rows = self.image_rows(&shown, query.filter, within).await?;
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
        .filter(|it| passes_filter(&it.name, filter));
    let tags = matching.filter_map(|it| it.name.parse().ok());
    let tags: Vec<Tag> = tags
        .filter(|it| subject_of(it).is_none())
        .take(ROWS + 1)
        .collect();
    let last = tags.get(ROWS).map(Tag::to_string);
    let next = last.or_else(|| (names.len() > limit).then(|| names[limit - 1].name.clone()));
    (tags, next)
}

/// A small repository is read for each view. A large one uses its last reading, and waits this long for the first.
pub(super) fn freshness(is_large: bool, wait: Duration) -> Freshness {
    if is_large {
        Freshness::Last(wait)
    } else {
        Freshness::Now
    }
}
