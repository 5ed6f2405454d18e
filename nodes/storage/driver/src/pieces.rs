//! Streams of bytes: cut at any offset, and read ahead of their consumer.

use std::sync::Arc;

use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use roadstead_util::Reservation;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;

type Pieces<E> = BoxStream<'static, Result<Bytes, E>>;

/// A stream whose consumer limits the length of each piece.
#[derive(derive_more::Debug)]
#[debug("ByteReader")]
pub struct ByteReader<E> {
    pieces: Pieces<E>,
    rest: Bytes,
}

impl<E> ByteReader<E> {
    pub fn new(pieces: Pieces<E>) -> Self {
        let rest = Bytes::new();
        Self { pieces, rest }
    }

    /// `None` at the end of the stream. Dropping the future loses nothing.
    pub async fn read(&mut self, at_most: u64) -> Result<Option<Bytes>, E> {
        while self.rest.is_empty() {
            let Some(piece) = self.pieces.try_next().await? else {
                return Ok(None);
            };
            self.rest = piece;
        }
        let at_most = usize::try_from(at_most).unwrap_or(usize::MAX);
        Ok(Some(self.rest.split_to(self.rest.len().min(at_most))))
    }
}

/// Reads a stream in a task of its own, as many bytes ahead as `memory` has. Dropping the result ends the task.
pub fn read_ahead<E: Send + 'static>(mut pieces: Pieces<E>, memory: Reservation) -> Pieces<E> {
    let (sender, mut received) = mpsc::unbounded_channel();
    let limit = u32::try_from(memory.bytes()).unwrap_or(u32::MAX);
    let room = Arc::new(Semaphore::new(limit as usize));
    let mut task = JoinSet::new();
    task.spawn(async move {
        while let Some(piece) = pieces.next().await {
            let length = u32::try_from(piece.as_ref().map_or(0, Bytes::len)).unwrap_or(limit);
            let taken = Arc::clone(&room).acquire_many_owned(length.min(limit));
            let _consumer_may_be_gone = sender.send((piece, taken.await));
        }
    });
    Box::pin(stream::poll_fn(move |context| {
        let _until_the_end = (&task, &memory);
        received.poll_recv(context).map(|next| Some(next?.0))
    }))
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_stream_is_read_ahead_as_far_as_its_memory_reaches() {
        let (read, mut memory) = (
            Arc::new(AtomicUsize::new(0)),
            roadstead_util::BUFFERS.for_connection(),
        );
        memory.charge(30);
        let counter = Arc::clone(&read);
        let endless = stream::repeat_with(move || {
            counter.fetch_add(1, Ordering::Relaxed);
            Ok::<_, ()>(Bytes::from_static(b"0123456789"))
        });
        let mut reader = ByteReader::new(read_ahead(endless.boxed(), memory));
        // A paused clock advances only when all tasks wait.
        let idle = || tokio::time::sleep(Duration::from_secs(1));
        for (pieces, next) in [(4, "0123456"), (5, "789"), (5, "0123456")] {
            idle().await;
            assert_eq!(read.load(Ordering::Relaxed), pieces);
            assert_eq!(reader.read(7).await.unwrap().unwrap(), next);
        }
        drop(reader);
        idle().await;
        assert_eq!(Arc::strong_count(&read), 1);
    }
}
