//! Reading a file in small pieces; for a fast consumer in large ones, one piece ahead of it.

use std::fs::{File, Metadata};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt as _;
use roadstead_util::{LargeBuffers, UNRESERVED};
use rustix::buffer::spare_capacity;
use tokio::task::{JoinError, JoinHandle};

use super::cached;
use crate::driver::{ByteStream, FileContent, OpenFile};
use crate::error::StoreError;

/// Bytes of a large piece. With one piece read ahead, a download holds two.
const PIECE: usize = 256 * 1024;

/// Drops a file from the kernel's page cache, so that the next read tells what the disk holds.
pub async fn drop_cached_pages(file: Arc<File>) {
    let advise = move || rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed);
    let _only_advice = tokio::task::spawn_blocking(advise).await;
}

/// The content of a local file, read as the filesystem driver reads its own.
pub fn local_content(file: Arc<File>) -> Box<dyn FileContent> {
    Box::new(FileObject { file })
}

/// An open file.
#[derive(Debug)]
pub(super) struct FileObject {
    file: Arc<File>,
}

impl FileObject {
    pub(super) fn opened(file: File) -> Result<OpenFile, StoreError> {
        let metadata = file
            .metadata()
            .map_err(|source| StoreError::io("stat", source))?;
        Ok(Self::described(file, &metadata))
    }

    pub(super) fn described(file: File, metadata: &Metadata) -> OpenFile {
        let object = Box::new(Self {
            file: Arc::new(file),
        });
        OpenFile {
            size: metadata.len(),
            modified: metadata.modified().ok(),
            object,
        }
    }
}

impl FileContent for FileObject {
    fn file(&self) -> Option<Arc<File>> {
        Some(Arc::clone(&self.file))
    }

    fn duplicate(&self) -> Option<Box<dyn FileContent>> {
        self.file().map(local_content)
    }

    fn read(self: Box<Self>, range: Range<u64>) -> ByteStream {
        let reader = PieceReader {
            file: self.file,
            range,
            ahead: None,
            large: LargeBuffers::new(2 * PIECE),
        };
        futures::stream::unfold(reader, PieceReader::next).boxed()
    }
}

struct PieceReader {
    file: Arc<File>,
    /// The range that is not requested from the disk yet.
    range: Range<u64>,
    ahead: Option<JoinHandle<Result<Bytes, StoreError>>>,
    large: LargeBuffers,
}

impl PieceReader {
    async fn next(mut self) -> Option<(Result<Bytes, StoreError>, Self)> {
        let is_large = self.large.is_allowed();
        if !is_large
            && self.ahead.is_none()
            && let Some(piece) = self.at_hand()
        {
            self.large.record(piece.len());
            // Without a pause, a consumer that never waits would keep its thread.
            tokio::task::coop::consume_budget().await;
            return Some((Ok(piece), self));
        }
        let most = if is_large { PIECE } else { UNRESERVED };
        let current = self.ahead.take().or_else(|| self.fetch(most))?;
        if is_large {
            self.ahead = self.fetch(most);
        }
        let piece = self.checked(current.await);
        self.large.record(piece.as_ref().map_or(0, Bytes::len));
        Some((piece, self))
    }

    /// A small piece, if no disk needs to be waited for: a small blob then costs no other thread (see DESIGN.md).
    fn at_hand(&mut self) -> Option<Bytes> {
        if self.range.is_empty() {
            return None;
        }
        let start = self.range.start;
        let end = self.range.end.min(start + UNRESERVED as u64);
        let bytes = cached::read(&self.file, start, usize::try_from(end - start).ok()?)?;
        self.range.start = end;
        Some(bytes)
    }

    /// Nothing comes after an error.
    fn checked(
        &mut self,
        piece: Result<Result<Bytes, StoreError>, JoinError>,
    ) -> Result<Bytes, StoreError> {
        let piece = super::joined(piece);
        if piece.is_err() {
            self.ahead = None;
            self.range.start = self.range.end;
        }
        piece
    }

    fn fetch(&mut self, most: usize) -> Option<JoinHandle<Result<Bytes, StoreError>>> {
        if self.range.is_empty() {
            return None;
        }
        let start = self.range.start;
        let end = self.range.end.min(start + most as u64);
        self.range.start = end;
        let file = Arc::clone(&self.file);
        Some(tokio::task::spawn_blocking(move || {
            piece(&file, start, end)
        }))
    }
}

fn piece(file: &File, start: u64, end: u64) -> Result<Bytes, StoreError> {
    let failed =
        |source: std::io::Error| StoreError::io(format!("reading at byte {start}"), source);
    let wanted =
        usize::try_from(end - start).map_err(|error| failed(std::io::Error::other(error)))?;
    let mut bytes = Vec::with_capacity(wanted);
    while bytes.len() < wanted {
        let at = start + bytes.len() as u64;
        match rustix::io::pread(file, spare_capacity(&mut bytes), at) {
            Ok(0) => return Err(failed(std::io::ErrorKind::UnexpectedEof.into())),
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(failed(error.into())),
        }
    }
    // The spare capacity may have been larger than asked for, and the file longer.
    bytes.truncate(wanted);
    Ok(bytes.into())
}
