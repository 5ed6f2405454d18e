//! A repository with its images.

use std::time::{Duration, SystemTime};

use askama::Template;
use roadstead_images::BlockedContent;
use roadstead_oci::{Digest, Name, Reference, Tag};
use roadstead_repository::ImageState;
use roadstead_util::Age;

use super::marks::{Attached, ImageTags};
use super::query;
use crate::commands::{PullCommands, pull_commands};
use crate::format;
use crate::frame::Frame;
use crate::manifest::ArtifactKind;

/// Platforms that a row names.
const PLATFORMS: usize = 3;

/// The lists of a repository.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum ImageSet {
    #[default]
    Tagged,
    Untagged,
    /// Tags of signatures whose image is not in the repository.
    Detached,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum ImageOrder {
    #[default]
    Newest,
    Oldest,
    Version,
    Name,
    Pulled,
    Size,
}

impl ImageSet {
    /// From the parameter `show`.
    pub(crate) fn parse(text: &str) -> Self {
        let mut others = [Self::Untagged, Self::Detached].into_iter();
        others.find(|it| it.parameter() == text).unwrap_or_default()
    }

    fn parameter(self) -> &'static str {
        match self {
            Self::Tagged => "",
            Self::Untagged => "untagged",
            Self::Detached => "detached",
        }
    }
}

impl ImageOrder {
    pub(crate) const ALL: [Self; 6] = [
        Self::Newest,
        Self::Oldest,
        Self::Version,
        Self::Name,
        Self::Pulled,
        Self::Size,
    ];

    /// From the parameter `order`.
    pub(crate) fn parse(text: &str) -> Self {
        Self::ALL
            .into_iter()
            .find(|it| it.names().0 == text)
            .unwrap_or_default()
    }

    /// Its parameter and its label.
    fn names(self) -> (&'static str, &'static str) {
        match self {
            Self::Newest => ("", "Newest"),
            Self::Oldest => ("oldest", "Oldest"),
            Self::Version => ("version", "Version"),
            Self::Name => ("name", "Name"),
            Self::Pulled => ("pulled", "Last pull"),
            Self::Size => ("size", "Size"),
        }
    }
}

#[derive(Debug)]
pub(crate) struct ImageRow {
    pub(crate) digest: Digest,
    pub(crate) tags: ImageTags,
    pub(crate) pushed: Option<SystemTime>,
    pub(crate) untagged: Option<ImageState>,
    /// The page did not wait for the manifest, so the fields below are empty.
    pub(crate) is_unread: bool,
    /// `None` if no pull is recorded.
    pub(crate) pulled: Option<SystemTime>,
    /// What it is, for content without platforms.
    pub(crate) label: String,
    /// Bytes of the image, or of the largest image of an index.
    pub(crate) size: Option<u64>,
    pub(crate) platforms: Vec<String>,
    /// The number of all platforms. `platforms` has the first.
    pub(crate) platform_count: usize,
    pub(crate) attached: Attached,
    /// It has more platforms or attachments than its marks consider.
    pub(crate) has_partial_marks: bool,
}

/// The place of a page among all.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) enum PagePosition {
    /// The images are not known yet.
    #[default]
    Unknown,
    Counted {
        /// The number of images before this page.
        before: usize,
        /// The number of all images that match the filter.
        all: usize,
    },
    /// The store takes long to tell the times of so many tags.
    ByName {
        /// The name after which the next page begins.
        next: Option<String>,
    },
}

/// Why a page does not show the images of this moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OrderNote {
    /// The times of the tags are being read for the first time.
    Pending,
    /// They are from an earlier visit, and are being read again unless they are fresh.
    Kept {
        age: Duration,
        is_fresh: bool,
    },
    TooMany,
    UntaggedPending,
    UntaggedOutdated,
}

/// The image that the repository's command pulls.
#[derive(Debug)]
pub(crate) struct Suggestion {
    pub(crate) reference: Reference,
    pub(crate) kind: ArtifactKind,
    pub(crate) description: Option<String>,
}

/// Some images of a repository.
#[derive(Debug, Default)]
pub(crate) struct TagPage {
    pub set: ImageSet,
    /// Whether the repository has too many tags to read them for each view.
    pub is_large: bool,
    pub lacks_marks: bool,
    pub(crate) rows: Vec<ImageRow>,
    pub(crate) position: PagePosition,
    pub(crate) note: Option<OrderNote>,
    pub(crate) order: ImageOrder,
    /// Those that the visitor can choose.
    pub(crate) orders: Vec<ImageOrder>,
    /// The numbers of tagged images and of their tags.
    pub(crate) counts: Option<(usize, usize)>,
    pub(crate) detached: usize,
    pub(crate) suggestion: Option<Suggestion>,
}

impl TagPage {
    pub(crate) fn tags_mut(&mut self) -> Vec<(&Digest, &mut ImageTags)> {
        self.rows
            .iter_mut()
            .map(|row| (&row.digest, &mut row.tags))
            .collect()
    }
}

#[derive(Debug, Template)]
#[template(path = "repository.html")]
pub(crate) struct RepositoryView<'a> {
    pub frame: &'a Frame,
    pub name: Name,
    /// Text that the tags contain; empty for all.
    pub filter: String,
    pub page: TagPage,
    /// The length of a full page.
    pub rows: usize,
    /// Whether there are repositories whose names begin with this one's.
    pub has_children: bool,
    pub shows_untagged: bool,
    /// Why a restoration has failed after its visitor was answered.
    pub failed_restoration: Option<String>,
    /// The mirrored registry, if the repository is a cache.
    pub mirror: Option<String>,
    pub may_delete: bool,
}

/// A link to another list or order.
#[derive(Debug)]
struct Choice {
    label: String,
    query: String,
    is_current: bool,
}

impl RepositoryView<'_> {
    fn description(&self) -> Option<&str> {
        self.page.suggestion.as_ref()?.description.as_deref()
    }

    /// The most common command. The page of an image has the others.
    fn commands(&self) -> PullCommands {
        let suggestion = self.page.suggestion.as_ref();
        suggestion
            .map_or_default(|it| pull_commands(self.frame, &self.name, &it.reference, &it.kind))
    }

    fn sets(&self) -> Vec<Choice> {
        let detached = format!(
            "Signatures without an image ({})",
            format::number(self.page.detached)
        );
        let all = [
            self.page
                .counts
                .is_none_or(|(images, _)| images > 0)
                .then_some((ImageSet::Tagged, "Tagged".to_owned())),
            self.shows_untagged
                .then_some((ImageSet::Untagged, "Untagged".to_owned())),
            (self.page.detached > 0).then_some((ImageSet::Detached, detached)),
        ];
        let all = all.into_iter().flatten().map(|(set, label)| Choice {
            label,
            query: query(&[("show", set.parameter())]),
            is_current: set == self.page.set,
        });
        all.collect()
    }

    fn orders(&self) -> Vec<Choice> {
        let all = self.page.orders.iter().map(|order| Choice {
            label: order.names().1.to_owned(),
            query: self.query_in(*order, "", ""),
            is_current: *order == self.page.order,
        });
        all.collect()
    }

    fn set(&self) -> &'static str {
        self.page.set.parameter()
    }

    fn order(&self) -> &'static str {
        self.page.order.names().0
    }

    fn is_tagged(&self) -> bool {
        self.page.set == ImageSet::Tagged
    }

    /// `101–200 of 50,000 images, 100,000 tags`
    fn position(&self) -> String {
        let (before, all) = match self.page.position {
            PagePosition::Counted { before, all } => (before, all),
            PagePosition::ByName { .. } => return "Tags by name".to_owned(),
            PagePosition::Unknown => return "Untagged images".to_owned(),
        };
        let mut text = format::count(
            all,
            match self.page.set {
                ImageSet::Tagged => "image",
                ImageSet::Untagged => "untagged image",
                ImageSet::Detached => "attachment",
            },
        );
        if all > self.rows && before < all {
            let last = before.saturating_add(self.rows).min(all);
            text = format!(
                "{}–{} of {text}",
                format::number(before + 1),
                format::number(last)
            );
        }
        match self.page.counts {
            Some((_, tags)) if self.is_tagged() && self.filter.is_empty() => {
                format!("{text}, {}", format::count(tags, "tag"))
            }
            _ => text,
        }
    }

    /// The sentence that replaces an empty table.
    fn nothing(&self) -> String {
        match &self.page.position {
            PagePosition::Unknown => "The untagged images are not known yet.".to_owned(),
            _ if !self.filter.is_empty() => format!(
                "No image has “{}” in a tag, or at the beginning of its digest.",
                crate::text::shown(&self.filter, crate::text::NAME)
            ),
            PagePosition::Counted { all: 0, .. } if self.page.set == ImageSet::Untagged => {
                let has_tags = self.page.counts.is_none_or(|(images, _)| images > 0);
                if has_tags {
                    "Each image here has a tag."
                } else {
                    "This repository has no images."
                }
                .to_owned()
            }
            _ => "There are no images on this page.".to_owned(),
        }
    }

    fn page_labels(&self) -> (&'static str, &'static str) {
        match (&self.page.position, self.page.order) {
            (PagePosition::Counted { .. }, ImageOrder::Newest) => ("Newer", "Older"),
            _ => ("Previous page", "Next page"),
        }
    }

    fn previous(&self) -> Option<String> {
        match self.page.position {
            PagePosition::Counted { before, .. } if before > 0 => {
                Some(self.query("from", &before.saturating_sub(self.rows).to_string()))
            }
            _ => None,
        }
    }

    fn next(&self) -> Option<String> {
        match &self.page.position {
            PagePosition::Counted { before, all } => {
                let next = before.saturating_add(self.rows);
                (next < *all).then(|| self.query("from", &next.to_string()))
            }
            PagePosition::ByName { next } => next.as_ref().map(|last| self.query("after", last)),
            PagePosition::Unknown => None,
        }
    }

    fn query(&self, key: &str, value: &str) -> String {
        self.query_in(self.page.order, key, value)
    }

    fn query_in(&self, order: ImageOrder, key: &str, value: &str) -> String {
        query(&[
            ("show", self.set()),
            ("tag", &self.filter),
            ("order", order.names().0),
            (key, value),
        ])
    }

    /// The note as a text, and the label of a link that loads the page again.
    fn note(&self) -> Option<(String, Option<&'static str>)> {
        const RELOAD: Option<&str> = Some("Reload");
        let (mut text, mut link) = match self.page.note {
            None => (String::new(), None),
            Some(OrderNote::Kept { age, is_fresh }) => {
                let read = Age(age).ago();
                let mut text =
                    format!("The list of tags was read {read}; later pushes are missing from it.");
                text.extend((!is_fresh).then_some(" It is being read again."));
                (text, RELOAD.filter(|_| !is_fresh))
            }
            Some(OrderNote::Pending) => {
                let text =
                    "The order by time is not known yet: the times of all tags are being read.";
                (text.to_owned(), Some("Show the newest first"))
            }
            Some(OrderNote::TooMany) => {
                let text =
                    "There are too many tags to order them by time, or to mark their images.";
                return Some((text.to_owned(), None));
            }
            Some(OrderNote::UntaggedPending) => (
                "The manifests of the repository are being read.".to_owned(),
                RELOAD,
            ),
            Some(OrderNote::UntaggedOutdated) => (
                "This list is from an earlier visit, and is being read again.".to_owned(),
                RELOAD,
            ),
        };
        if self.page.lacks_marks {
            text.push_str(" Marks such as “signed” may be missing: they are still being read.");
            link = link.or(RELOAD);
        }
        let partial = self.page.rows.iter().find(|row| row.has_partial_marks);
        if let Some(row) = partial {
            text = format!(
                "{text} Some images, such as {}, have more platforms or attachments than their marks consider.",
                row.name()
            );
        }
        (!text.is_empty()).then_some((text, link))
    }

    /// The query of this page, if its images are counted; else that of the first one.
    fn again(&self) -> String {
        match self.page.position {
            PagePosition::Counted { before, .. } => self.query("from", &before.to_string()),
            PagePosition::ByName { .. } | PagePosition::Unknown => self.query("from", "0"),
        }
    }

    /// The name and the value of a row's checkbox. A page by name knows only the tags that it shows.
    fn selection(&self, row: &ImageRow) -> (&'static str, String) {
        if matches!(self.page.position, PagePosition::ByName { .. }) {
            let tags: Vec<&str> = row.tags.shown.iter().map(Tag::as_str).collect();
            return ("tag", format!("{}@{}", tags.join(","), row.digest));
        }
        ("image", row.digest.to_string())
    }
}

impl ImageRow {
    pub(crate) fn hide_content(&mut self, blocked: BlockedContent) {
        self.tags.blocked = Some(blocked);
        self.label.clear();
        self.size = None;
        self.platforms.clear();
        self.platform_count = 0;
        self.attached = Attached::default();
    }

    fn name(&self) -> String {
        self.tags
            .shown
            .first()
            .map_or_else(|| format::short(&self.digest), ToString::to_string)
    }

    /// `linux/amd64, linux/arm64, linux/arm/v7 +2`, or what it is instead of an image.
    fn content(&self) -> String {
        match self.platform_count {
            0 if self.is_unread => "not read yet".to_owned(),
            0 => self.label.clone(),
            1..=PLATFORMS => self.platforms.join(", "),
            all => format!(
                "{} +{}",
                self.platforms[..PLATFORMS.min(self.platforms.len())].join(", "),
                all - PLATFORMS
            ),
        }
    }
}
