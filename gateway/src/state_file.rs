//! A small file that lets a gateway start without the metadata service.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use roadstead_util::open_private;
use tokio::task::spawn_blocking;
use uuid::Uuid;

/// A file that is replaced as a whole. Several gateways may share it.
#[derive(Debug, Clone)]
pub struct StateFile(PathBuf);

impl StateFile {
    pub fn new(directory: &Path, name: &str) -> Self {
        Self(directory.join(name))
    }

    /// `None` if it is missing or unreadable.
    pub async fn read(&self) -> Option<Vec<u8>> {
        let read = tokio::fs::read(&self.0).await;
        if let Err(error) = &read
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(%error, "metadata.dir: could not read {}", self.0.display());
        }
        read.ok()
    }

    /// After a crash, the file has the old or the new content. Only its owner can read it.
    pub async fn write(&self, content: Vec<u8>) -> io::Result<()> {
        let path = self.0.clone();
        let written = spawn_blocking(move || {
            let temporary = path.with_extension(Uuid::new_v4().simple().to_string());
            let mut file = open_private(&temporary)?;
            let written = file.write_all(&content).and_then(|()| file.sync_all());
            let replaced = written.and_then(|()| std::fs::rename(&temporary, &path));
            replaced.inspect_err(|_| drop(std::fs::remove_file(&temporary)))
        });
        written.await?.map_err(|error| {
            let text = format!("metadata.dir: {}: {error}", self.0.display());
            io::Error::new(error.kind(), text)
        })
    }
}
