//! The manual that is installed with the program.

use http::{StatusCode, header};
use roadstead_http_server::responses::set;

use super::{PageError, PageResult, html_response};
use crate::frame::Frame;
use crate::render;
use crate::views::manual::ManualView;

/// `file` has no directory.
pub(super) async fn answer(frame: &Frame, file: &str) -> PageResult {
    for directory in roadstead_config::data_directories() {
        let path = directory.join("doc/roadstead/docs").join(file);
        let Ok(bytes) = tokio::fs::read(path).await else {
            continue;
        };
        let media_type = match file.split_once('.') {
            Some((_, "png")) => "image/png",
            Some((_, "svg")) => "image/svg+xml",
            _ => {
                let text = &String::from_utf8_lossy(&bytes);
                let page = render(&ManualView { frame, text });
                return Ok(html_response(StatusCode::OK, page));
            }
        };
        let mut picture = html_response(StatusCode::OK, bytes);
        set(&mut picture, header::CONTENT_TYPE, media_type);
        return Ok(picture);
    }
    let text = "This page of the manual is not installed on the server. The manual comes with the package, the archive and \
                the image, and is the directory docs of the source.";
    Err(PageError::refused(StatusCode::NOT_FOUND, "Manual", text))
}
