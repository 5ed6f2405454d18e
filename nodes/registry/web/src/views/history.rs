//! The changes of a tag or repository, the deletions that can be undone, and the repositories that are gone.

use std::collections::HashSet;
use std::time::SystemTime;

use askama::Template;
use roadstead_images::HistoryPage;
use roadstead_journal::{Deletion, JournalEntry};
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Name, Tag};
use roadstead_tag_rules::is_attachment;

use super::query;
use crate::format;
use crate::frame::Frame;

/// Tags by which a deletion is described.
const NAMED: usize = 5;

#[derive(Debug, Template)]
#[template(path = "history.html")]
pub(crate) struct HistoryView<'a> {
    pub frame: &'a Frame,
    pub name: &'a Name,
    pub tag: Option<&'a Tag>,
    pub page: HistoryPage,
    pub is_first: bool,
    pub deletions: Vec<DeletionRow>,
    /// The time at which the next page of deletions begins.
    pub older_deletions: Option<Timestamp>,
    pub shows_actors: bool,
    pub may_restore: bool,
    /// Why a restoration has failed after its visitor was answered.
    pub failed_restoration: Option<String>,
}

/// A deletion that can be undone.
#[derive(Debug)]
pub(crate) struct DeletionRow {
    /// As in `3 tags and 2 manifests`.
    amount: String,
    /// The first tags.
    names: String,
    /// As in `deleted in the web UI by ann`.
    cause: String,
    time: SystemTime,
    key: String,
    from: Timestamp,
    pub to: Timestamp,
}

impl DeletionRow {
    pub(crate) fn of(deletion: &Deletion) -> Self {
        let entries = &deletion.entries;
        let tags: HashSet<&Tag> = entries.iter().filter_map(JournalEntry::tag).collect();
        let manifests = entries.iter().filter(|entry| entry.tag().is_none());
        let amounts = [(tags.len(), "tag"), (manifests.count(), "manifest")];
        let amounts = amounts.into_iter().filter(|(count, _)| *count > 0);
        let amounts: Vec<String> = amounts
            .map(|(count, noun)| format::count(count, noun))
            .collect();

        let mut names: Vec<&str> = tags.into_iter().map(Tag::as_str).collect();
        names.retain(|name| !is_attachment(name));
        names.sort_unstable();
        if names.len() > NAMED {
            names.truncate(NAMED);
            names.push("…");
        }

        let cause = entries.first().map_or_default(|entry| match entry.actor() {
            Some(actor) => format!("{} by {actor}", entry.cause.label()),
            None => entry.cause.label().to_owned(),
        });
        Self {
            amount: amounts.join(" and "),
            names: names.join(", "),
            cause,
            time: (*deletion.times.end()).into(),
            key: deletion.key.clone(),
            from: *deletion.times.start(),
            to: *deletion.times.end(),
        }
    }
}

#[derive(Debug)]
pub(crate) struct DeletedRepository {
    pub name: Name,
    /// Its last deletion that can be undone.
    pub deletion: Option<DeletionRow>,
    pub may_restore: bool,
}

#[derive(Debug, Template)]
#[template(path = "deleted-repositories.html")]
pub(crate) struct DeletedRepositoriesView<'a> {
    pub frame: &'a Frame,
    pub search: String,
    pub rows: Vec<DeletedRepository>,
    /// The list is missing or outdated, and is being read.
    pub is_pending: bool,
    /// The name after which the next page begins.
    pub next: Option<Name>,
}

impl DeletedRepositoriesView<'_> {
    fn next_query(&self) -> Option<String> {
        let after = self.next.as_ref()?.as_str();
        Some(query(&[("q", &self.search), ("after", after)]))
    }
}
