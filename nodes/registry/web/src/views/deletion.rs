//! Deletions: a page that names what will go, and one that says what went.

use askama::Template;
use roadstead_journal::Journal;
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Algorithm, Digest, Name, Tag};
use roadstead_repository::Hold;
use roadstead_retention::RunningDeletion;

use crate::format;
use crate::frame::Frame;
use crate::views::marks::hold;
use crate::views::repositories::Amount;

/// A tag that will be deleted, unless it points to another manifest by then.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SelectedTag {
    pub tag: Tag,
    pub digest: Digest,
}

/// Asks whether to delete.
#[derive(Debug, Template)]
#[template(path = "delete.html")]
pub(crate) struct DeletionQuestion<'a> {
    pub frame: &'a Frame,
    pub name: Name,
    /// The tags to delete; with `is_whole`, the newest of them.
    pub tags: Vec<SelectedTag>,
    /// The number of all tags to delete.
    pub count: Amount,
    /// The immutable ones among all tags to delete.
    pub immutable: Vec<Tag>,
    /// Whether the repository goes, with all its tags and manifests.
    pub is_whole: bool,
    /// Whether the visitor has confirmed a question that named other tags.
    pub has_changed: bool,
}

/// An image that will be deleted.
#[derive(Debug, Clone)]
pub(crate) struct SelectedImage {
    pub digest: Digest,
    pub tags: Vec<Tag>,
    pub untagged: Option<Hold>,
}

/// Asks whether to delete images with their tags, platforms and attachments.
#[derive(Debug, Template)]
#[template(path = "delete-images.html")]
pub(crate) struct ImageDeletionQuestion<'a> {
    pub frame: &'a Frame,
    pub name: Name,
    pub images: Vec<SelectedImage>,
    /// The number of platforms and attachments that go with them.
    pub parts: usize,
    pub immutable: Vec<Tag>,
    /// A hash of the manifests and tags to delete, which the confirmation sends back.
    pub fingerprint: Digest,
    /// Whether the visitor has confirmed a question that named something else.
    pub has_changed: bool,
}

impl SelectedImage {
    /// Its first tags, or why it may be needed without one.
    fn remark(&self) -> String {
        const NAMED: usize = 8;
        let tags: Vec<&str> = self.tags.iter().take(NAMED).map(Tag::as_str).collect();
        match self.tags.len() {
            0 => hold(self.untagged).unwrap_or_else(|| "untagged".to_owned()),
            1..=NAMED => tags.join(", "),
            all => format!("{}, and {} more", tags.join(", "), all - NAMED),
        }
    }
}

impl ImageDeletionQuestion<'_> {
    fn what(&self) -> String {
        format::count(self.images.len(), "image")
    }
}

fn immutable_warning(tags: &[Tag]) -> Option<String> {
    let first = tags.first()?;
    Some(match tags.len() {
        1 => format!("{first} is immutable. After the deletion, it can get another image."),
        count => format!(
            "{} tags are immutable, such as {first}. After the deletion, they can get other images.",
            format::number(count)
        ),
    })
}

/// Says what was deleted.
#[derive(Debug, Template)]
#[template(path = "deleted.html")]
pub(crate) struct DeletionAnswer<'a> {
    pub frame: &'a Frame,
    /// Its clock dates the deletion.
    pub journal: &'a Journal,
    pub name: Name,
    /// Identifies the deletion in the history.
    pub key: String,
    pub deleted: Vec<Tag>,
    /// The tags that an earlier deletion has removed.
    pub absent: Vec<Tag>,
    /// Why the deletion has stopped before its end.
    pub interruption: Option<String>,
    /// The tags that were not deleted, each with the reason.
    pub failed: Vec<(Tag, &'static str)>,
    /// The number of deleted images.
    pub images: usize,
    /// Whether the repository was to go. It still exists if something was pushed meanwhile.
    pub is_whole: bool,
    /// Whether the deletion continues in the background.
    pub continues: bool,
    pub may_undo: bool,
}

impl DeletionQuestion<'_> {
    /// Identifies what the question names.
    pub(crate) fn fingerprint(&self) -> Digest {
        let tags = self
            .tags
            .iter()
            .map(|it| format!("{}@{}", it.tag, it.digest));
        let named: Vec<String> = tags.chain([self.count.text()]).collect();
        Digest::of(Algorithm::Sha256, named.join(" ").as_bytes())
    }

    fn is_immutable(&self, selected: &SelectedTag) -> bool {
        self.immutable.contains(&selected.tag)
    }

    /// `3 tags`
    fn what(&self) -> String {
        let plural = if self.count.is_one() { "" } else { "s" };
        format!("{} tag{plural}", self.count.text())
    }

    /// Whether there are more tags than those that are named.
    fn has_more(&self) -> bool {
        self.count.more || self.count.counted > self.tags.len()
    }
}

impl DeletionAnswer<'_> {
    fn is_gone(&self) -> bool {
        self.is_whole && !self.continues && self.interruption.is_none()
    }

    /// The beginning and the end of the deletion, by which Undo finds it in the history.
    fn times(&self) -> (u64, u64) {
        let ended = if self.continues {
            RunningDeletion::NO_END
        } else {
            self.journal.now()
        };
        (Timestamp::from(self.frame.now).0, ended.0)
    }

    fn title(&self) -> String {
        match (self.is_whole, self.continues, self.deleted.len()) {
            (_, true, _) => format!("Deleting from {}", self.name),
            _ if self.interruption.is_some() => {
                format!("The deletion from {} has stopped", self.name)
            }
            (true, false, _) => format!("Deleted {}", self.name),
            _ if self.images > 0 => format!(
                "Deleted {} of {}",
                format::count(self.images, "image"),
                self.name
            ),
            (false, false, 0) if !self.absent.is_empty() => "Already deleted".to_owned(),
            (false, false, 0) => "Nothing was deleted".to_owned(),
            (false, false, count) => {
                format!("Deleted {} of {}", format::count(count, "tag"), self.name)
            }
        }
    }
}
