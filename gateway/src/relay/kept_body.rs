//! The beginning of a request's body, kept while the node in this process reads it. A storage that begins to refuse
//! writes does so at the first one, and another node can then get the whole body.

use std::io;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::{Body, BodyDataStream, Bytes};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use http::{HeaderMap, header};
use parking_lot::Mutex;
use roadstead_http_server::body::{Body as Incoming, BodyError};
use roadstead_util::{BufferBudget, Reservation, UNRESERVED};

/// More than the first part of an upload to a bucket.
const LONGEST: usize = 16 << 20;

/// Apart from the buffers of transfers, which must not slow down for a rare failure.
static KEPT: BufferBudget = BufferBudget::new(2 * LONGEST);

/// `None` for a request without a body.
pub(super) struct KeptBody(Option<Arc<Mutex<SharedBody>>>);

struct SharedBody {
    /// `None` once the body is taken back.
    rest: Option<BodyDataStream>,
    /// `None` once bytes are missing.
    read: Option<(Vec<u8>, Reservation)>,
    is_asked_for: bool,
}

impl KeptBody {
    /// Whether all of the body will probably be kept.
    pub(super) fn has_room(body: &Body) -> bool {
        let length = http_body::Body::size_hint(body).upper();
        length.is_some_and(|length| length <= LONGEST.min(KEPT.free()) as u64)
    }

    /// Also returns the body for the node.
    pub(super) fn of(body: Body) -> (Self, Body) {
        if http_body::Body::is_end_stream(&body) {
            return (Self(None), body);
        }
        let shared = Arc::new(Mutex::new(SharedBody {
            rest: Some(body.into_data_stream()),
            read: Some((Vec::new(), KEPT.for_content())),
            is_asked_for: false,
        }));
        let kept = Self(Some(Arc::clone(&shared)));
        let pieces = stream::poll_fn(move |context| shared.lock().poll_piece(context));
        (kept, Body::from_stream(pieces))
    }

    /// The whole body, unless the node has read more than was kept. The node's body fails from now on.
    pub(super) fn take_back(self, headers: &mut HeaderMap) -> Option<Body> {
        let Some(shared) = self.0 else {
            return Some(Body::empty());
        };
        let mut shared = shared.lock();
        let ((read, memory), rest) = (shared.read.take()?, shared.rest.take()?);
        if shared.is_asked_for {
            // The client has had its `100 Continue`.
            headers.remove(header::EXPECT);
        }
        let whole = stream::iter([Ok(Bytes::from(read))]).chain(rest);
        Some(Body::from_stream(whole.inspect(move |_| {
            let _until_the_end = &memory;
        })))
    }
}

impl SharedBody {
    fn poll_piece(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Bytes, axum::Error>>> {
        // Not the end: a handler that is still running must not store the beginning as the whole.
        let Some(rest) = &mut self.rest else {
            let relayed = io::Error::from(io::ErrorKind::ConnectionAborted);
            return Poll::Ready(Some(Err(axum::Error::new(relayed))));
        };
        self.is_asked_for = true;
        let next = ready!(rest.poll_next_unpin(context));
        match (&next, &mut self.read) {
            (Some(Ok(piece)), Some((read, memory))) => {
                let length = read.len() + piece.len();
                if length <= UNRESERVED || (length <= LONGEST && memory.resize(length)) {
                    read.extend_from_slice(piece);
                } else {
                    self.read = None;
                }
            }
            (Some(Err(_)), read) => *read = None,
            (None, _) | (_, None) => {}
        }
        Poll::Ready(next)
    }
}

/// Reads on for a while, as the node would have: a client that is still sending must get the response.
pub(super) fn discard(body: Body, headers: &HeaderMap) {
    let pieces = body
        .into_data_stream()
        .map_err(|_cut_off| BodyError::Aborted);
    let is_sending = !headers.contains_key(header::EXPECT);
    drop(Incoming::new(pieces, Duration::ZERO, is_sending));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_body_is_taken_back_whole_or_not_at_all() {
        for (size, is_kept) in [(3, true), (LONGEST, true), (LONGEST + 1, false)] {
            let pieces = [vec![1; size], vec![2; 5]];
            let sent = stream::iter(pieces.clone().map(Ok::<_, io::Error>));
            let (kept, local) = KeptBody::of(Body::from_stream(sent));
            let mut local = local.into_data_stream();
            assert_eq!(local.next().await.unwrap().unwrap().len(), size);
            let taken = kept.take_back(&mut HeaderMap::new());
            assert_eq!(local.next().await.unwrap().is_err(), is_kept);
            assert_eq!(taken.is_some(), is_kept);
            if let Some(body) = taken {
                let whole = axum::body::to_bytes(body, usize::MAX).await.unwrap();
                assert!(whole == pieces.concat());
            }
        }
    }
}
