//! The history of all repositories that match a pattern, in one list.

use std::cmp::Reverse;
use std::sync::Arc;

use anyhow::{Context as _, Result};
use futures::future::try_join_all;
use roadstead_config::Config;
use roadstead_images::{ChangeFilter, HistoryQuery, HistoryRow, history_page};
use roadstead_journal::{Journal, JournalListing};
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Name, covers};
use roadstead_server::{Right, storage};
use roadstead_storage_driver::Driver;

use super::hide_details;
use crate::caller;

/// Repositories that are read at a time.
const AT_ONCE: usize = 16;

#[derive(Debug)]
pub(super) struct PatternQuery<'a> {
    pub(super) pattern: &'a str,
    pub(super) filter: ChangeFilter,
    pub(super) rows: usize,
    pub(super) is_grouped: bool,
}

#[derive(Debug, Default)]
pub(super) struct Changes {
    /// The newest first.
    pub(super) rows: Vec<(Name, HistoryRow)>,
    pub(super) has_more: bool,
    /// Repositories that the caller may pull, but in which it may not ask for a user.
    pub(super) left_out: usize,
}

pub(super) async fn read(config: &Config, query: &PatternQuery<'_>) -> Result<Changes> {
    let store = storage::open_to_read(config).await?;
    let store = store.context(storage::NO_DRIVER)?;
    let listing = Box::pin(JournalListing::read(&*store, None)).await?;

    let mut names = Vec::from_iter(Box::pin(listing.all_names(&*store)).await?);
    names.retain(|name| covers(query.pattern, name.as_str()) && caller::has(Right::Pull(name)));

    let mut changes = Changes::default();
    if query.filter.user.is_some() {
        let readable = names.len();
        names.retain(|name| caller::has(Right::SeeActors(name)));
        changes.left_out = readable - names.len();
    }

    // A page costs several requests, so the repositories with the newest changes come first, and the rest may need none.
    let candidates = by_last_change(&*store, &listing, &names, &query.filter).await?;
    let journal = Journal::new(Arc::clone(&store));
    for batch in candidates.chunks(AT_ONCE) {
        let is_full = changes.rows.len() >= query.rows;
        let oldest_shown = changes.rows.last().map(|(_name, row)| row.change.at);
        if is_full && batch.iter().all(|(last, _name)| Some(*last) < oldest_shown) {
            changes.has_more = true;
            break;
        }

        let pages = batch
            .iter()
            .map(|(_last, name)| page(&store, &journal, name, query));
        for mut of_repository in try_join_all(pages).await? {
            changes.rows.append(&mut of_repository.rows);
            changes.has_more |= of_repository.has_more;
        }
        changes
            .rows
            .sort_by_key(|(_name, row)| Reverse(row.change.at));
        changes.has_more |= changes.rows.len() > query.rows;
        changes.rows.truncate(query.rows);
    }
    Ok(changes)
}

/// The repositories that have a matching change, each with the time of its last one; the newest first.
async fn by_last_change<'a>(
    store: &dyn Driver,
    listing: &JournalListing,
    names: &'a [Name],
    filter: &ChangeFilter,
) -> Result<Vec<(Timestamp, &'a Name)>> {
    let mut changed = Vec::new();
    for batch in names.chunks(AT_ONCE) {
        let histories = try_join_all(batch.iter().map(|name| listing.history(store, name))).await?;
        for (name, history) in batch.iter().zip(histories) {
            let matching = history.entries.iter().filter(|entry| filter.has(entry));
            let last = matching.map(|entry| entry.at).max();
            changed.extend(last.map(|last| (last, name)));
        }
    }

    changed.sort_unstable_by_key(|(last, _name)| Reverse(*last));
    Ok(changed)
}

async fn page(
    store: &Arc<dyn Driver>,
    journal: &Journal,
    name: &Name,
    query: &PatternQuery<'_>,
) -> Result<Changes> {
    let of_repository = HistoryQuery {
        name,
        only: None,
        filter: query.filter.clone(),
        from: 0,
        rows: query.rows,
        is_grouped: query.is_grouped,
    };
    let mut page = Box::pin(history_page(store, journal, &of_repository)).await?;
    if !caller::has(Right::SeeActors(name)) {
        page.hide_former_images();
    }
    hide_details(name, &mut page.rows);

    Ok(Changes {
        has_more: page.next.is_some(),
        rows: page
            .rows
            .into_iter()
            .map(|row| (name.clone(), row))
            .collect(),
        left_out: 0,
    })
}
