//! The history of a tag or repository, and the list of deleted repositories.

use futures::FutureExt as _;
use roadstead_content::{Cause, RegistryError};
use roadstead_images::{ChangeFilter, HistoryQuery, UndoableDeletions};
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Name, Reference, Tag};
use roadstead_retention::RunningDeletion;
use roadstead_util::{ITEMS_AT_ONCE, run_side_by_side};

use super::{PageError, Visit, Web};
use crate::browse::ROWS;
use crate::render;
use crate::search_query::SearchQuery;
use crate::views::history::{DeletedRepositoriesView, DeletedRepository, DeletionRow, HistoryView};

/// Deletions that a page examines. Each takes a few requests to the storage.
const DELETIONS: usize = 10;

/// Deleted repositories of a page. Each needs its history read.
const REPOSITORIES: usize = 50;

pub(super) async fn history(
    visit: &Visit,
    web: &Web,
    name: &Name,
    tag: Option<&Tag>,
) -> Result<String, PageError> {
    visit.check_pull(name)?;
    let query = HistoryQuery {
        filter: ChangeFilter::default(),
        name,
        only: tag.cloned().map(Reference::Tag),
        from: visit.parameter("from").parse().unwrap_or(0),
        rows: ROWS,
        is_grouped: true,
    };
    let mut page = Box::pin(visit.content().image_reader().history(&query)).await?;
    if !visit.shows_untagged(name) {
        page.hide_former_images();
    }

    let until = visit.parameter("until").parse().ok().map(Timestamp);
    let mut undoable = UndoableDeletions::default();
    if query.from == 0 && visit.may_restore(name) {
        undoable = undoable_deletions(visit, name, until).await?;
    }
    let mut deletions = deletion_rows(visit, name, &undoable).await?;

    // The history of a tag offers the deletions that took this tag, with all else that they took.
    if tag.is_some() {
        let mut all = undoable.deletions.iter();
        deletions.retain(|_| {
            let outstanding = all.next().map_or_default(|it| it.outstanding.as_slice());
            outstanding.iter().any(|entry| entry.tag() == tag)
        });
    }

    Ok(render(&HistoryView {
        failed_restoration: failed_restoration(visit, web, name),
        frame: &visit.frame,
        name,
        tag,
        deletions,
        older_deletions: undoable.older.filter(|_| tag.is_none()),
        shows_actors: visit.shows_actors(name),
        may_restore: visit.may_restore(name),
        is_first: query.from == 0,
        page,
    }))
}

pub(super) async fn undoable_deletions(
    visit: &Visit,
    name: &Name,
    until: Option<Timestamp>,
) -> Result<UndoableDeletions, RegistryError> {
    let reader = visit.content().image_reader();
    reader
        .undoable_deletions(name, until, DELETIONS)
        .boxed()
        .await
}

async fn deletion_rows(
    visit: &Visit,
    name: &Name,
    undoable: &UndoableDeletions,
) -> Result<Vec<DeletionRow>, RegistryError> {
    let mut rows: Vec<DeletionRow> = undoable.deletions.iter().map(DeletionRow::of).collect();

    // Undo has to reach the removals that are still to come.
    let newest = undoable.deletions.first().and_then(|it| it.entries.first());
    let retention = &visit.api.registry.retention;
    if newest.is_some_and(|entry| entry.cause == Cause::WebDeletion)
        && visit.parameter("until").is_empty()
        && !retention.running_deletions(name).await?.is_empty()
    {
        rows[0].to = RunningDeletion::NO_END;
    }
    Ok(rows)
}

/// The reason may name former digests.
pub(super) fn failed_restoration(visit: &Visit, web: &Web, name: &Name) -> Option<String> {
    let reason = web.failed_restorations.reason(name);
    reason.filter(|_| visit.shows_untagged(name))
}

/// The deleted repositories that match and that the visitor may see, and whether the list is current.
pub(super) async fn deleted_names(
    visit: &Visit,
    web: &Web,
    query: &SearchQuery,
) -> (Vec<Name>, bool) {
    let (all, is_current) = web.browser.deleted_repositories().await;
    let viewer = visit.viewer();
    let is_shown = |name: &&Name| {
        query.matches(name) && viewer.may_read(Some(name)) && visit.shows_untagged(name)
    };
    let names = all.iter().flat_map(|all| all.iter()).filter(is_shown);
    (names.cloned().collect(), is_current)
}

pub(super) async fn deleted_repositories(visit: &Visit, web: &Web) -> Result<String, PageError> {
    let search = visit.typed("q");
    let query = SearchQuery::parse(&search, &visit.frame.host);
    let (mut names, is_current) = deleted_names(visit, web, &query).await;
    if names.is_empty() && visit.request.user().is_none() && visit.frame.has_login {
        return Err(PageError::LoginNeeded);
    }

    names.retain(|name| name.as_str() > visit.parameter("after"));
    let has_more = names.len() > REPOSITORIES;
    names.truncate(REPOSITORIES);
    let next = names.last().filter(|_| has_more).cloned();

    let rows = names.into_iter().map(|name| async move {
        let undoable = undoable_deletions(visit, &name, None).await?;
        Ok::<_, RegistryError>(DeletedRepository {
            deletion: undoable.deletions.first().map(DeletionRow::of),
            may_restore: visit.may_restore(&name),
            name,
        })
    });
    Ok(render(&DeletedRepositoriesView {
        frame: &visit.frame,
        rows: run_side_by_side(ITEMS_AT_ONCE, rows).boxed().await?,
        search,
        is_pending: !is_current,
        next,
    }))
}
