//! Request bodies as they arrive, and response bodies as they are sent.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt as _};
use http::HeaderName;
use http_body::{Frame, SizeHint};
use roadstead_util::{BUFFERS, LogContext, Reservation, UNRESERVED};
use tokio::time::Instant;

/// In a chunk that a gateway has cut from a longer body: the offset in the upload at which that body ends.
pub const UPLOAD_END: HeaderName = HeaderName::from_static("roadstead-upload-end");

/// Why a body ended early.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BodyError {
    #[error("the client closed the connection")]
    Aborted,
    #[error("no data from the client for {0:?}")]
    Idle(Duration),
}

/// Bytes of an unwanted body that are read and discarded: a client that is still sending would otherwise get a reset
/// connection instead of the response.
const LINGER_BYTES: usize = 16 << 20;
const LINGER: Duration = Duration::from_secs(5);
/// If more follows, the connection stays open for this long: clients that read while they send see the response.
const HOLD: Duration = Duration::from_secs(1);

/// A request body, read in chunks.
#[derive(derive_more::Debug)]
#[debug("Body")]
pub struct Body {
    pieces: BoxStream<'static, Result<Bytes, BodyError>>,
    idle: Duration,
    /// Whether the client may be sending.
    is_sending: bool,
    /// Whether the rest is read after a drop.
    lingers: bool,
    /// The first chunk, which was looked at and not returned yet.
    front: Option<Bytes>,
    /// The bytes until the body seems to end.
    until_pause: u64,
}

impl Body {
    /// A body that times out when no chunk arrives for `idle`. A client that waits for `100 Continue` does not send
    /// before the first call of [`next`](Self::next).
    pub fn new(
        pieces: impl Stream<Item = Result<Bytes, BodyError>> + Send + 'static,
        idle: Duration,
        is_sending: bool,
    ) -> Self {
        Self {
            pieces: pieces.fuse().boxed(),
            idle,
            is_sending,
            lingers: true,
            front: None,
            until_pause: u64::MAX,
        }
    }

    /// Bytes that this process downloads, with timeouts of their own. The download ends with the body.
    pub fn of_download(
        pieces: impl Stream<Item = Result<Bytes, BodyError>> + Send + 'static,
    ) -> Self {
        let mut body = Self::new(pieces, Duration::MAX, false);
        body.lingers = false;
        body
    }

    /// Allocates nothing.
    pub fn empty() -> Self {
        Self {
            pieces: futures::stream::empty().boxed(),
            idle: LINGER,
            is_sending: false,
            lingers: false,
            front: None,
            until_pause: u64::MAX,
        }
    }

    /// Whether the client may be sending: it does not wait for `100 Continue`, and the body has not ended.
    pub fn is_sending(&self) -> bool {
        self.is_sending
    }

    /// Whether the body has no bytes: waits for the first chunk, and keeps it.
    pub async fn is_empty(&mut self) -> Result<bool, BodyError> {
        if self.front.is_none() {
            self.front = self.next_piece().await?;
        }
        Ok(self.front.is_none())
    }

    /// All bytes, if there are at most `limit`, they arrive in this time, and the budget has room for them meanwhile.
    /// They stay in the body either way.
    pub async fn peek_whole(
        &mut self,
        limit: usize,
        within: Duration,
    ) -> Result<Option<Bytes>, BodyError> {
        let (mut arrived, since) = (CollectedBytes::default(), Instant::now());
        let reading = async {
            loop {
                let piece = tokio::select! {
                    biased;
                    piece = self.next_piece() => piece?,
                    () = BUFFERS.wanted_back(since), if arrived.length() > UNRESERVED => {
                        return Ok(false);
                    }
                };
                let Some(piece) = piece else {
                    return Ok(true);
                };
                if !arrived.push(&piece) || arrived.length() > limit {
                    return Ok(false);
                }
            }
        };
        let is_whole = tokio::time::timeout(within, reading)
            .await
            .unwrap_or(Ok(false))?;
        let arrived = arrived.into_bytes();
        self.front = (!arrived.is_empty()).then(|| arrived.clone());
        Ok(is_whole.then_some(arrived))
    }

    /// Lets [`next`](Self::next) end after these further bytes, until this is called again. [`is_empty`](Self::is_empty) tells
    /// whether more follow.
    pub fn pause_after(&mut self, bytes: u64) {
        self.until_pause = bytes;
    }

    /// The next chunk that is not empty.
    pub async fn next(&mut self) -> Result<Option<Bytes>, BodyError> {
        if self.until_pause == 0 {
            return Ok(None);
        }
        let Some(mut piece) = self.next_piece().await? else {
            return Ok(None);
        };

        if let Ok(allowed) = usize::try_from(self.until_pause)
            && piece.len() > allowed
        {
            self.front = Some(piece.split_off(allowed));
        }
        self.until_pause -= piece.len() as u64;
        Ok(Some(piece))
    }

    async fn next_piece(&mut self) -> Result<Option<Bytes>, BodyError> {
        if let Some(front) = self.front.take() {
            return Ok(Some(front));
        }
        self.is_sending = true;
        loop {
            let next = tokio::time::timeout(self.idle, self.pieces.next()).await;
            match next.map_err(|_elapsed| BodyError::Idle(self.idle))? {
                Some(Ok(piece)) if piece.is_empty() => {}
                Some(Ok(piece)) => return Ok(Some(piece)),
                end => {
                    self.is_sending = false;
                    return end.transpose();
                }
            }
        }
    }
}

impl Drop for Body {
    fn drop(&mut self) {
        if self.is_sending
            && self.lingers
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            let pieces = std::mem::replace(&mut self.pieces, futures::stream::empty().boxed());
            runtime.spawn(linger(pieces));
        }
    }
}

async fn linger(mut pieces: BoxStream<'static, Result<Bytes, BodyError>>) {
    let discard = async {
        let mut discarded = 0;
        while discarded < LINGER_BYTES {
            match pieces.next().await {
                Some(Ok(piece)) => discarded += piece.len(),
                Some(Err(_)) | None => return,
            }
        }
        tokio::time::sleep(HOLD).await;
    };
    let _ended_or_not = tokio::time::timeout(LINGER, discard).await;
}

/// The pieces of a body in one buffer, whose memory is reserved as they arrive.
#[derive(Debug)]
pub struct CollectedBytes {
    bytes: Vec<u8>,
    memory: Reservation,
}

impl Default for CollectedBytes {
    fn default() -> Self {
        Self {
            bytes: Vec::new(),
            memory: BUFFERS.for_content(),
        }
    }
}

impl CollectedBytes {
    pub fn length(&self) -> usize {
        self.bytes.len()
    }

    /// Appends a piece. False if the budget has no room for it: the caller must stop collecting.
    pub fn push(&mut self, piece: &[u8]) -> bool {
        self.bytes.extend_from_slice(piece);
        self.length() <= UNRESERVED || self.memory.resize(self.bytes.len())
    }

    /// The memory stays reserved until the last reference is dropped.
    pub fn into_bytes(self) -> Bytes {
        if self.memory.bytes() == 0 {
            return self.bytes.into();
        }
        Bytes::from_owner(self)
    }
}

impl AsRef<[u8]> for CollectedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Passes the number of bytes of each chunk to `count`. `observer` is dropped with the body, which logs in `log`.
pub fn count_bytes<T: Send + Unpin + 'static>(
    body: axum::body::Body,
    observer: T,
    log: LogContext,
    count: fn(&mut T, u64),
) -> axum::body::Body {
    axum::body::Body::new(CountedBody {
        body,
        observer,
        log,
        count,
    })
}

struct CountedBody<T> {
    body: axum::body::Body,
    observer: T,
    log: LogContext,
    count: fn(&mut T, u64),
}

impl<T: Unpin> http_body::Body for CountedBody<T> {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let this = self.get_mut();
        let body = Pin::new(&mut this.body);
        let polled = this.log.in_scope(|| body.poll_frame(context));
        if let Poll::Ready(Some(Ok(frame))) = &polled
            && let Some(data) = frame.data_ref()
        {
            (this.count)(&mut this.observer, data.len() as u64);
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_stalled_body_times_out() {
        let mut body = Body::new(futures::stream::pending(), Duration::from_secs(7), true);
        assert_eq!(
            body.next().await,
            Err(BodyError::Idle(Duration::from_secs(7)))
        );
    }

    #[tokio::test]
    async fn checking_for_an_empty_body_consumes_nothing() {
        let pieces = ["", "ab"].map(|piece| Ok(Bytes::from(piece)));
        let mut body = Body::new(futures::stream::iter(pieces), Duration::from_secs(1), true);
        assert_eq!(body.is_empty().await, Ok(false));
        assert_eq!(body.is_empty().await, Ok(false));
        assert_eq!(body.next().await, Ok(Some("ab".into())));
        assert_eq!(body.is_empty().await, Ok(true));
    }

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn peeking_loses_no_byte_of_a_short_a_long_or_a_slow_body() {
        for (limit, seconds, is_whole) in [
            (6, 9, true),
            (5, 9, false),
            (1, 9, false),
            (6, 3, false),
            (6, 1, false),
        ] {
            let pieces = futures::stream::iter(["ab", "cd", "ef"].map(Bytes::from)).then(
                |piece| async move {
                    tokio::time::sleep(2 * SECOND).await;
                    Ok(piece)
                },
            );
            let mut body = Body::new(pieces.boxed(), 60 * SECOND, true);
            let peeked = body.peek_whole(limit, seconds * SECOND).await;
            assert_eq!(peeked, Ok(is_whole.then(|| "abcdef".into())));
            let mut read = Vec::new();
            while let Some(piece) = body.next().await.expect("a piece") {
                read.extend_from_slice(&piece);
            }
            assert_eq!(read, b"abcdef");
        }
    }
}
