//! The history of a tag or repository.

use roadstead_api::{Api, ApiRequest};
use roadstead_content::HistoryQuery;
use roadstead_oci::{Name, Reference, Tag};

use super::PageError;
use super::content::{check_pull, may_restore};
use crate::browse::ROWS;
use crate::frame::Frame;
use crate::render;
use crate::views::history::HistoryView;

/// The names of users are not for those who only pull.
pub(super) fn shows_actors(request: &ApiRequest, name: &Name) -> bool {
    let granted = request.granted.as_ref();
    granted.is_some_and(|it| it.may_push(name) || it.administers())
}

pub(super) async fn history(
    api: &Api,
    request: &ApiRequest,
    frame: &Frame,
    name: &Name,
    tag: Option<&Tag>,
) -> Result<String, PageError> {
    check_pull(api, request, name)?;
    let from = request.query.get("from").and_then(|it| it.parse().ok());
    let query = HistoryQuery {
        name,
        only: tag.cloned().map(Reference::Tag),
        from: from.unwrap_or(0),
        rows: ROWS,
        is_grouped: true,
    };
    let page = Box::pin(api.registry.content.backend.journal.page(&query)).await?;
    Ok(render(&HistoryView {
        frame,
        name,
        tag,
        shows_actors: shows_actors(request, name),
        may_restore: may_restore(api, request, name),
        is_first: query.from == 0,
        page,
    }))
}
