//! The client's body, with a look-ahead of one chunk.

use axum::body::Bytes;
use roadstead_http_server::body::{Body as Incoming, BodyError};

use super::buffer::UploadBuffer;
use super::feed::FeedOptions;

pub(super) struct UploadSource {
    body: Incoming,
    /// The next chunk, which is not buffered yet.
    next: Option<Bytes>,
    is_complete: bool,
    /// Bytes received so far.
    received: u64,
}

impl UploadSource {
    pub(super) fn of(body: Incoming) -> Self {
        Self {
            body,
            next: None,
            is_complete: false,
            received: 0,
        }
    }

    /// The body, before anything was read.
    pub(super) fn into_body(self) -> Incoming {
        self.body
    }

    /// Whether the announced length has arrived. Over HTTP/2, the end of a body may follow later.
    pub(super) fn has_all(&self, announced: Option<u64>) -> bool {
        self.is_complete || announced == Some(self.received)
    }

    /// Whether there is another chunk: waits for it, and keeps it.
    pub(super) async fn has_more(&mut self) -> Result<bool, BodyError> {
        if self.next.is_none() && !self.is_complete {
            self.next = self.body.next().await?;
            self.is_complete = self.next.is_none();
            self.received += self.next.as_ref().map_or(0, |chunk| chunk.len() as u64);
        }
        Ok(self.next.is_some())
    }

    /// Buffers the next chunk, and returns it for sending. `None` if memory is short: the buffered bytes should be
    /// acknowledged first.
    pub(super) fn buffer_next(
        &mut self,
        buffer: &mut UploadBuffer,
        options: FeedOptions,
    ) -> Option<Bytes> {
        let next = self.next.as_ref()?;
        let mut length = next.len();
        if options.in_chunks {
            length = length.min(options.chunk.saturating_sub(buffer.request_length()));
        }

        let pushed = match buffer.try_push(next.slice(..length)) {
            Ok(chunk) => chunk,
            Err(_) if options.in_chunks && buffer.is_worth_a_request() => return None,
            Err(chunk) => {
                buffer.disable();
                buffer.try_push(chunk).ok()?
            }
        };
        self.next = (length < next.len()).then(|| next.slice(length..));
        Some(pushed)
    }
}
