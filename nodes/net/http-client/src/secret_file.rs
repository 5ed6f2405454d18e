//! Passwords of outgoing requests that operators keep in files.

use std::path::Path;

use roadstead_pem::Contents;

/// The text of the file as it is now, without the white space around it. The error names the file, and nothing of its text.
pub async fn read_secret(path: &Path) -> Result<String, String> {
    let owned = path.to_owned();
    let read = tokio::task::spawn_blocking(move || Contents::read(&owned)?.text()).await;
    let read = read.map_err(|cut_off| cut_off.to_string())?;

    match read.map_err(|error| error.to_string())?.trim() {
        "" => Err(format!("{} is empty", path.display())),
        text if text.contains('\n') => Err(format!("{} has several lines", path.display())),
        text => Ok(text.to_owned()),
    }
}
