//! A repository with its tags.

use std::time::{Duration, SystemTime};

use askama::Template;
use roadstead_oci::{Digest, Name, Reference, Tag};

use super::{Crumb, last_part, namespaces_above, query};
use crate::commands::{PullCommand, pull_commands};
use crate::format;
use crate::frame::Frame;
use crate::manifest::ArtifactKind;

/// Platforms that a row names.
const PLATFORMS: usize = 3;

#[derive(Debug)]
pub struct TagRow {
    pub tag: Tag,
    pub digest: Digest,
    pub pushed: Option<SystemTime>,
    /// The page did not wait for the manifest, so the fields below are empty.
    pub is_unread: bool,
    /// `None` if no pull is recorded.
    pub pulled: Option<SystemTime>,
    /// `None` if the manifest cannot be read.
    pub kind: Option<ArtifactKind>,
    /// Bytes of the image, or of the largest image of an index.
    pub size: Option<u64>,
    pub platforms: Vec<String>,
}

/// The order of the tags on a page, and its position among all.
#[derive(Debug, PartialEq, Eq)]
pub enum TagOrder {
    /// Newest first.
    ByTime {
        /// The number of tags before this page.
        before: usize,
        /// The number of all tags that match the filter.
        all: usize,
    },
    /// The store takes long to tell the times of so many tags.
    ByName {
        /// The name after which the next page begins.
        next: Option<String>,
    },
}

/// Why a page does not show the newest tags of this moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OrderNote {
    /// The times of the tags are being read for the first time.
    Pending,
    /// They are from an earlier visit, and are being read again unless they are fresh.
    Kept {
        age: Duration,
        is_fresh: bool,
    },
    TooMany,
}

#[derive(Debug, Template)]
#[template(path = "repository.html")]
pub struct RepositoryView<'a> {
    pub frame: &'a Frame,
    pub name: Name,
    /// Text that the names of the tags contain; empty for all.
    pub filter: String,
    pub tags: Vec<TagRow>,
    pub order: TagOrder,
    pub note: Option<OrderNote>,
    /// The length of a full page.
    pub page: usize,
    /// Whether there are repositories whose names begin with this one's.
    pub has_children: bool,
    pub may_delete: bool,
}

impl RepositoryView<'_> {
    fn crumbs(&self) -> Vec<Crumb> {
        namespaces_above(&self.name)
    }

    fn title(&self) -> &str {
        last_part(&self.name)
    }

    /// The most common command for the newest tag. The page of an image has the others.
    fn commands(&self) -> Vec<PullCommand> {
        let Some(newest) = self.tags.first() else {
            return Vec::new();
        };
        let reference = Reference::Tag(newest.tag.clone());
        let kind = newest.kind.as_ref().unwrap_or(&ArtifactKind::Image);
        let mut commands = pull_commands(self.frame, &self.name, &reference, kind);
        commands.truncate(1);
        commands
    }

    /// `101–200 of 100,000 tags`
    fn position(&self) -> String {
        match self.order {
            TagOrder::ByTime { all: 1, .. } => "1 tag".to_owned(),
            TagOrder::ByTime { before, all } if before == 0 && all <= self.page => {
                format!("{} tags", format::number(all))
            }
            TagOrder::ByTime { before, all } => {
                let last = before.saturating_add(self.page).min(all);
                format!(
                    "{}–{} of {} tags",
                    format::number(before.saturating_add(1)),
                    format::number(last),
                    format::number(all)
                )
            }
            TagOrder::ByName { .. } => "Tags by name".to_owned(),
        }
    }

    /// The query of the page with newer tags.
    fn newer(&self) -> Option<String> {
        match self.order {
            TagOrder::ByTime { before, .. } if before > 0 => {
                Some(self.query("from", &before.saturating_sub(self.page).to_string()))
            }
            TagOrder::ByTime { .. } | TagOrder::ByName { .. } => None,
        }
    }

    /// The query of the page with older tags.
    fn older(&self) -> Option<String> {
        match &self.order {
            TagOrder::ByTime { before, all } => {
                let next = before.saturating_add(self.page);
                (next < *all).then(|| self.query("from", &next.to_string()))
            }
            TagOrder::ByName { next } => next.as_ref().map(|last| self.query("after", last)),
        }
    }

    fn query(&self, key: &str, value: &str) -> String {
        query(&[("tag", &self.filter), (key, value)])
    }

    /// The note as a text, and the label of a link that loads the page again.
    fn order_note(&self) -> Option<(String, Option<&'static str>)> {
        Some(match self.note? {
            OrderNote::Pending => (
                "The order by time is not known yet: the times of all tags are being read."
                    .to_owned(),
                Some("Show the newest first"),
            ),
            OrderNote::Kept { age, is_fresh } => {
                let now = self.frame.now;
                let read = format::age(now, now.checked_sub(age).unwrap_or(now));
                let text =
                    format!("The list of tags was read {read}; later pushes are missing from it.");
                if is_fresh {
                    (text, None)
                } else {
                    (format!("{text} It is being read again."), Some("Reload"))
                }
            }
            OrderNote::TooMany => (
                "There are too many tags to order them by time.".to_owned(),
                None,
            ),
        })
    }

    /// The query of this page, if it is ordered by time; else that of the newest tags.
    fn again(&self) -> String {
        match self.order {
            TagOrder::ByTime { before, .. } => self.query("from", &before.to_string()),
            TagOrder::ByName { .. } => self.query("from", "0"),
        }
    }

    fn is_by_name(&self) -> bool {
        matches!(self.order, TagOrder::ByName { .. })
    }
}

impl TagRow {
    fn named_platforms(&self) -> &[String] {
        &self.platforms[..self.platforms.len().min(PLATFORMS)]
    }

    fn other_platforms(&self) -> usize {
        self.platforms.len().saturating_sub(PLATFORMS)
    }

    /// The kind of artifact, unless the manifest is an image.
    fn artifact(&self) -> Option<&str> {
        match &self.kind {
            Some(ArtifactKind::HelmChart) => Some("Helm chart"),
            Some(ArtifactKind::Other(kind)) => Some(kind),
            Some(ArtifactKind::Image | ArtifactKind::Index) => None,
            None if self.is_unread => Some("not read yet"),
            None => Some("unreadable manifest"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_lead_to_older_and_newer_tags() {
        let frame = Frame {
            base: "/ui".to_owned(),
            host: String::new(),
            is_plain_http: false,
            user: None,
            shows_tokens: false,
            has_login: false,
            shows_status: false,
            form_token: String::new(),
            now: SystemTime::UNIX_EPOCH,
        };
        let mut view = RepositoryView {
            frame: &frame,
            name: "a".parse().unwrap(),
            filter: "v&1".to_owned(),
            tags: Vec::new(),
            order: TagOrder::ByTime {
                before: 100,
                all: 100_000,
            },
            note: None,
            page: 100,
            has_children: false,
            may_delete: false,
        };
        assert_eq!(view.position(), "101–200 of 100,000 tags");
        assert_eq!(view.newer().as_deref(), Some("?tag=v%261&from=0"));
        assert_eq!(view.older().as_deref(), Some("?tag=v%261&from=200"));
        view.order = TagOrder::ByTime {
            before: 0,
            all: 100,
        };
        assert_eq!(view.position(), "100 tags");
        assert_eq!((view.newer(), view.older()), (None, None));
    }
}
