//! Reads of whole directories in memory, name by name.

use async_trait::async_trait;

use super::MemoryDriver;
use crate::driver::{BulkReads, FileStore as _, ScanContent, ScannedEntry, ScannedFile};
use crate::{Optional as _, StoreError, StorePath};

impl MemoryDriver {
    async fn scanned(&self, path: String, read: ScanContent) -> Option<ScannedFile> {
        let path = path.parse().ok()?;
        let stat = self.stat(&path).await.ok().filter(|it| !it.is_directory)?;
        let content = match read.limit() {
            Some(limit) if stat.size <= limit as u64 => Some(self.get(&path, limit).await.ok()?),
            _ => None,
        };
        Some(ScannedFile {
            size: stat.size,
            modified: stat.modified,
            content,
        })
    }
}

#[async_trait]
impl BulkReads for MemoryDriver {
    async fn list_holding(
        &self,
        directory: &StorePath,
        file: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<(String, bool)>, StoreError> {
        let (listed, mut names) = (self.list(directory, after, limit).await, Vec::new());
        for entry in listed.optional()?.unwrap_or_default() {
            let path = format!("{directory}/{}/{file}", entry.name);
            let file = self.scanned(path, ScanContent::Nothing).await;
            names.push((entry.name, file.is_some()));
        }
        Ok(names)
    }

    async fn scan(
        &self,
        directory: &StorePath,
        file: &str,
        read: ScanContent,
    ) -> Result<Vec<ScannedEntry>, StoreError> {
        let (listed, mut entries) = (self.list(directory, None, usize::MAX).await, Vec::new());
        for entry in listed.optional()?.unwrap_or_default() {
            let path = format!("{directory}/{}/{file}", entry.name);
            let file = self.scanned(path, read).await;
            entries.push(ScannedEntry {
                name: entry.name,
                is_directory: entry.is_directory,
                file,
            });
        }
        Ok(entries)
    }
}
