//! The manual that is installed with the program.

use http::StatusCode;

use super::PageError;
use crate::frame::Frame;
use crate::render;
use crate::views::manual::ManualView;

/// `file` has no directory.
pub(super) async fn page(frame: &Frame, file: &str) -> Result<String, PageError> {
    for directory in roadstead_config::data_directories() {
        let path = directory.join("doc/roadstead/docs").join(file);
        if let Ok(text) = &tokio::fs::read_to_string(path).await {
            return Ok(render(&ManualView { frame, text }));
        }
    }
    let text = "This page of the manual is not installed on the server. The manual comes with the package, the archive and \
                the image, and is the directory docs of the source.";
    Err(PageError::Refused(
        StatusCode::NOT_FOUND,
        "Manual",
        text.to_owned(),
    ))
}
