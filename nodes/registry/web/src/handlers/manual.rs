//! The manual that is installed with the program.

use http::StatusCode;

use super::PageError;
use crate::frame::Frame;
use crate::render;
use crate::views::manual::ManualView;

/// The default of `XDG_DATA_DIRS`. The archive and the image use the first, the package the second.
const SHARED: &str = "/usr/local/share:/usr/share";

/// `file` has no directory.
pub(super) async fn page(frame: &Frame, file: &str) -> Result<String, PageError> {
    let shared = std::env::var_os("XDG_DATA_DIRS").filter(|it| !it.is_empty());
    let shared = shared.unwrap_or_else(|| SHARED.into());
    let directories: Vec<_> = std::env::split_paths(&shared).collect();
    for directory in directories {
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
