//! The changes of a tag, or of all tags of a repository.

use askama::Template;
use roadstead_images::HistoryPage;
use roadstead_oci::{Digest, Name, Tag};

use crate::frame::Frame;

#[derive(Debug, Template)]
#[template(path = "history.html")]
pub(crate) struct HistoryView<'a> {
    pub frame: &'a Frame,
    pub name: &'a Name,
    pub tag: Option<&'a Tag>,
    pub page: HistoryPage,
    pub is_first: bool,
    pub shows_actors: bool,
    pub may_restore: bool,
    /// Why a restoration has failed after its visitor was answered.
    pub failed_restoration: Option<String>,
}

/// Asks before a restoration takes a tag from its present image.
#[derive(Debug, Template)]
#[template(path = "restore-question.html")]
pub(crate) struct RestoreQuestion<'a> {
    pub frame: &'a Frame,
    pub name: &'a Name,
    pub tag: &'a Tag,
    pub present: &'a Digest,
    pub restored: &'a Digest,
}

impl HistoryView<'_> {
    /// The times of the deletion that "Restore all" undoes.
    fn restorable_deletion(&self) -> Option<(u64, u64)> {
        let times = self.page.emptied.as_ref()?;
        let rows = self.page.rows.iter();
        let mut deleted = rows.filter(|it| times.contains(&it.change.at));
        (self.may_restore && deleted.any(|it| it.restorable().is_some()))
            .then(|| (times.start().0, times.end().0))
    }
}
