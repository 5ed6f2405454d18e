//! The history of a tag or repository.

use roadstead_api::{Api, ApiRequest};
use roadstead_content::RegistryError;
use roadstead_oci::{Name, Tag};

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
    let all = api.registry.content.backend.journal.changes(name, tag);
    let all = Box::pin(all).await.map_err(RegistryError::from)?;
    let from = request.query.get("from").and_then(|it| it.parse().ok());
    let from = all.len().min(from.unwrap_or(0));
    Ok(render(&HistoryView {
        frame,
        name,
        tag,
        shows_actors: shows_actors(request, name),
        may_restore: may_restore(api, request, name),
        previous: (from > 0).then(|| from.saturating_sub(ROWS)),
        next: (from + ROWS < all.len()).then_some(from + ROWS),
        changes: all.into_iter().skip(from).take(ROWS).collect(),
    }))
}
