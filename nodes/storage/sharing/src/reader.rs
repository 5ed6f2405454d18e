//! Readers of a blob: each takes blocks from memory, and else advances a download that all readers near it share.

use std::ops::Range;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use futures::future::{BoxFuture, Shared};
use futures::{FutureExt as _, StreamExt as _, stream};
use parking_lot::Mutex;
use roadstead_storage_driver::budget::RequestBudget;
use roadstead_storage_driver::{ByteStream, FileContent, OpenFile, StoreError};
use roadstead_util::{LargeBuffers, UNRESERVED};

use crate::blob::{SharedBlob, unique_id};
use crate::blocks::{BlockMemory, distance};
use crate::observer::SharingEvent;

/// A reader joins a download that is less than this behind it: a request of its own would take longer.
const NEAR: u64 = 1 << 20;

/// Bytes of a download that are kept while the blob has one reader. More would displace blocks that are shared.
pub(crate) const KEPT_ALONE: u64 = 32 << 20;

/// The reservation of a reader that sends whole blocks. The server charges each block until the client has it.
const LARGE_BUFFERS: usize = 2 * UNRESERVED;

/// The content of a blob, for one reader.
#[derive(Debug, Clone)]
pub(crate) struct SharedContent {
    memory: Arc<BlockMemory>,
    blob: Arc<SharedBlob>,
    _is_reader: Option<Arc<()>>,
}

impl SharedContent {
    pub(crate) fn open(memory: &Arc<BlockMemory>, blob: Arc<SharedBlob>) -> OpenFile {
        OpenFile {
            size: blob.opened.size,
            modified: blob.opened.modified,
            object: Self::unread(memory, blob).for_reader(),
        }
    }

    /// Counts as no reader, unlike its duplicates.
    pub(crate) fn unread(memory: &Arc<BlockMemory>, blob: Arc<SharedBlob>) -> Self {
        Self {
            memory: Arc::clone(memory),
            blob,
            _is_reader: None,
        }
    }

    fn for_reader(self) -> Box<dyn FileContent> {
        Box::new(Self {
            _is_reader: Some(Arc::clone(&self.blob.readers)),
            ..self
        })
    }
}

impl FileContent for SharedContent {
    fn duplicate(&self) -> Option<Box<dyn FileContent>> {
        Some(self.clone().for_reader())
    }

    fn read(self: Box<Self>, range: Range<u64>) -> ByteStream {
        let reader = Reader {
            content: *self,
            id: unique_id(),
            rest: range,
            download: None,
            budget: RequestBudget::current(),
            large: LargeBuffers::new(LARGE_BUFFERS),
        };
        stream::try_unfold(reader, Reader::next).boxed()
    }
}

struct Reader {
    content: SharedContent,
    id: u64,
    rest: Range<u64>,
    /// A download ends when its last reader drops it.
    download: Option<Arc<Download>>,
    /// Of the request that opened the reader: another task may read it.
    budget: Option<RequestBudget>,
    large: LargeBuffers,
}

/// The source of a reader's next bytes.
enum Source {
    Block(Bytes, u64),
    Download(NextPiece, u64),
}

impl Reader {
    async fn next(mut self) -> Result<Option<(Bytes, Self)>, StoreError> {
        if self.rest.is_empty() {
            return Ok(None);
        }
        let (mut piece, origin) = self.piece().await?;
        piece.truncate(distance(self.rest.start, self.rest.end));
        self.rest.start += piece.len() as u64;
        self.large.record(piece.len());
        if origin != self.id {
            let observer = &self.content.memory.observer;
            observer.notify(SharingEvent::Bytes(piece.len()));
        }
        let at = self.rest.start;
        self.download = self.download.take().filter(|it| it.may_reach(at));
        Ok(Some((piece, self)))
    }

    /// The next bytes, and the reader that requested them.
    async fn piece(&mut self) -> Result<(Bytes, u64), StoreError> {
        let mut may_repeat = true;
        loop {
            let (next, origin) = match self.source() {
                Source::Block(block, origin) => return Ok((self.share_of(block), origin)),
                Source::Download(next, origin) => (next, origin),
            };
            match next.piece.await {
                Ok(piece) if self.rest.start < next.at + piece.len() as u64 => {
                    let piece = piece.slice(distance(next.at, self.rest.start)..);
                    let SharedContent { memory, blob, .. } = &self.content;
                    let block = memory.read(blob, self.rest.start);
                    return Ok((block.map_or(piece, |it| self.share_of(it.0)), origin));
                }
                Ok(_before_the_range) => {}
                // The download of another reader may have failed long ago, while that reader was stalled.
                Err(_) if origin != self.id && may_repeat => may_repeat = false,
                Err(error) => return Err(error.duplicate()),
            }
        }
    }

    /// A client that may be stalled gets a small copy, so that it pins no block.
    fn share_of(&self, block: Bytes) -> Bytes {
        if self.large.is_allowed() {
            return block;
        }
        Bytes::copy_from_slice(&block[..block.len().min(UNRESERVED)])
    }

    fn source(&mut self) -> Source {
        let (blob, at) = (Arc::clone(&self.content.blob), self.rest.start);
        // Held until a new download is listed, so that two readers do not begin the same.
        let mut downloads = blob.downloads.lock();
        downloads.retain(|download| download.strong_count() > 0);
        let near = downloads.iter().filter_map(Weak::upgrade);
        let near = near.filter_map(|download| Some((download.next_near(at)?, download)));
        // Before the blocks: a download keeps its block first, and then advances.
        let near = near.max_by_key(|(next, _)| next.at);
        if let Some((block, origin)) = self.content.memory.read(&blob, at) {
            return Source::Block(block, origin);
        }
        let (next, download) = near.unwrap_or_else(|| {
            let (next, download) = Download::begin(self);
            downloads.push(Arc::downgrade(&download));
            (next, download)
        });
        drop(downloads);
        let origin = download.origin;
        let is_joined = |own: &Arc<Download>| Arc::ptr_eq(own, &download);
        if origin != self.id
            && !self.download.as_ref().is_some_and(is_joined)
            && let Some((shared, own)) = download.budget.as_ref().zip(self.budget.as_ref())
        {
            shared.work_for(own);
        }
        self.download = Some(download);
        Source::Download(next, origin)
    }
}

/// A range that the store sends, at the pace of its fastest reader.
#[derive(Debug)]
pub(crate) struct Download {
    end: u64,
    /// The reader that began it.
    origin: u64,
    budget: Option<RequestBudget>,
    /// `None` at the end, and after a failure.
    next: Mutex<Option<NextPiece>>,
}

/// Any reader that waits for the piece polls the store, so a reader that is not polled holds back no other.
#[derive(Debug, Clone)]
struct NextPiece {
    at: u64,
    piece: Shared<BoxFuture<'static, Result<Bytes, Arc<StoreError>>>>,
}

impl Download {
    fn begin(reader: &Reader) -> (NextPiece, Arc<Self>) {
        let SharedContent { memory, blob, .. } = &reader.content;
        let budget = reader.budget.as_ref().map(RequestBudget::for_shared_work);
        let download = Arc::new(Self {
            end: reader.rest.end,
            origin: reader.id,
            budget: budget.clone(),
            next: Mutex::default(),
        });
        let (shared, range) = (Arc::clone(blob), reader.rest.clone());
        let pieces = RequestBudget::scope(budget, async move { shared.download(range) });
        let feed = Feed {
            download: Arc::downgrade(&download),
            memory: Arc::clone(memory),
            blob: Arc::clone(blob),
            pieces: pieces.flatten_stream().boxed(),
            start: reader.rest.start,
        };
        let next = feed.piece_at(reader.rest.start);
        *download.next.lock() = Some(next.clone());
        (next, download)
    }

    /// The next piece, if the download is about to reach this offset.
    fn next_near(&self, at: u64) -> Option<NextPiece> {
        let next = self.next.lock();
        let is_near = |next: &&NextPiece| (next.at..self.end.min(next.at + NEAR)).contains(&at);
        next.as_ref().filter(is_near).cloned()
    }

    /// Whether a reader at this offset may need the download again.
    fn may_reach(&self, at: u64) -> bool {
        let next = self.next.lock();
        next.as_ref().is_some_and(|next| at < next.at + NEAR)
    }
}

/// The store's side of a download.
struct Feed {
    download: Weak<Download>,
    memory: Arc<BlockMemory>,
    blob: Arc<SharedBlob>,
    pieces: ByteStream,
    start: u64,
}

impl Feed {
    fn piece_at(mut self, at: u64) -> NextPiece {
        let piece = async move {
            let piece = self.pieces.next().await.unwrap_or_else(|| {
                let what = format!("reading blob {}", self.blob.digest);
                Err(StoreError::other(what, "ended early"))
            });
            if let Some(download) = self.download.upgrade() {
                let next = match &piece {
                    Ok(piece) => self.advance(&download, at, piece),
                    Err(_) => None,
                };
                *download.next.lock() = next;
            }
            piece.map_err(Arc::new)
        };
        let piece = piece.boxed().shared();
        NextPiece { at, piece }
    }

    fn advance(self, download: &Download, at: u64, piece: &[u8]) -> Option<NextPiece> {
        if at - self.start < KEPT_ALONE || self.blob.reader_count() > 1 {
            self.memory.keep(&self.blob, at, piece, download.origin);
        }
        let at = at + piece.len() as u64;
        (at < download.end).then(|| self.piece_at(at))
    }
}
