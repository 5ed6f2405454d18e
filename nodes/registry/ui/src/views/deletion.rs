//! Deletions: a page that names what will go, and one that says what went.

use askama::Template;
use roadstead_oci::{Algorithm, Digest, Name, Tag};

use crate::format;
use crate::frame::Frame;
use crate::views::repositories::Amount;

/// A tag that will be deleted, unless it points to another manifest by then.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SelectedTag {
    pub tag: Tag,
    pub digest: Digest,
}

/// Asks whether to delete.
#[derive(Debug, Template)]
#[template(path = "delete.html")]
pub struct DeletionQuestion<'a> {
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

/// A tag that was not deleted, with the reason.
#[derive(Debug)]
pub struct UndeletedTag {
    pub tag: Tag,
    pub why: String,
}

/// Says what was deleted.
#[derive(Debug, Template)]
#[template(path = "deleted.html")]
pub struct DeletionAnswer<'a> {
    pub frame: &'a Frame,
    pub name: Name,
    pub deleted: Vec<Tag>,
    pub failed: Vec<UndeletedTag>,
    /// Whether the repository was to go. It still exists if something was pushed meanwhile.
    pub is_whole: bool,
    /// Whether the deletion continues in the background.
    pub continues: bool,
}

impl DeletionQuestion<'_> {
    /// Identifies what the question names.
    pub fn fingerprint(&self) -> Digest {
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

    fn immutable_warning(&self) -> Option<String> {
        let first = self.immutable.first()?;
        Some(match self.immutable.len() {
            1 => format!("{first} is immutable. After the deletion, it can get another image."),
            count => format!(
                "{} tags are immutable, such as {first}. After the deletion, they can get other images.",
                format::number(count)
            ),
        })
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
    fn title(&self) -> String {
        match (self.is_whole, self.continues, self.deleted.len()) {
            (_, true, _) => format!("Deleting from {}", self.name),
            (true, false, _) => format!("Deleted {}", self.name),
            (false, false, 0) => "Nothing was deleted".to_owned(),
            (false, false, 1) => format!("Deleted 1 tag of {}", self.name),
            (false, false, count) => {
                format!("Deleted {} tags of {}", format::number(count), self.name)
            }
        }
    }
}
