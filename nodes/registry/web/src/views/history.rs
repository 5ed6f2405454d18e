//! The changes of a tag, or of all tags of a repository.

use askama::Template;
use roadstead_content::JournalEntry;
use roadstead_oci::{Name, Tag};

use crate::frame::Frame;

#[derive(Debug, Template)]
#[template(path = "history.html")]
pub(crate) struct HistoryView<'a> {
    pub frame: &'a Frame,
    pub name: &'a Name,
    pub tag: Option<&'a Tag>,
    pub changes: Vec<JournalEntry>,
    pub shows_actors: bool,
    pub may_restore: bool,
    /// The numbers of changes before the neighbouring pages.
    pub previous: Option<usize>,
    pub next: Option<usize>,
}
