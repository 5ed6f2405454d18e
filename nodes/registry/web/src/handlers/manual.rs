//! The pages of the manual, and its search.

use axum::body::Body;
use http::{Response, StatusCode, header};
use roadstead_http_server::responses::set;

use super::{PageError, PageResult, Visit, html_response, page};
use crate::manual;
use crate::views::manual::ManualView;

/// Bytes of a search. Each of its words is looked for in all pages.
const SEARCH_BYTES: usize = 200;

/// `file` has no directory.
pub(super) async fn answer(visit: &Visit, file: &str) -> PageResult {
    let Some(bytes) = manual::read(file).await else {
        let text = "This page of the manual is not installed on the server. The manual comes with the package, the archive and \
                    the image, and is the directory docs of the source.";
        return Err(PageError::refused(StatusCode::NOT_FOUND, "Manual", text));
    };

    let media_type = match file.split_once('.') {
        Some((_, "png")) => "image/png",
        Some((_, "svg")) => "image/svg+xml",
        _ => return Ok(text_page(visit, &bytes).await),
    };
    let mut picture = html_response(StatusCode::OK, bytes);
    set(&mut picture, header::CONTENT_TYPE, media_type);
    Ok(picture)
}

async fn text_page(visit: &Visit, markdown: &[u8]) -> Response<Body> {
    let search = crate::format::cut(visit.typed("find"), SEARCH_BYTES);
    let mut found = None;
    if !search.is_empty() {
        found = Some(manual::search(&search).await);
    }

    page(&ManualView {
        frame: &visit.frame,
        text: &String::from_utf8_lossy(markdown),
        search,
        found,
    })
}
