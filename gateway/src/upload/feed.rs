//! Streams a request body while it arrives, and repeats it from the buffer.

use std::task::{Poll, ready};
use std::time::Duration;

use axum::body::{Body, Bytes};
use roadstead_http_server::WriteGate;
use roadstead_http_server::body::BodyError;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout};

use super::UploadSource;
use super::buffer::UploadBuffer;

/// Chunks queued for a connection.
const QUEUED_CHUNKS: usize = 1;

/// The maximum wait for `100 Continue`: a proxy in front of the node may not forward it.
const CONTINUE_TIMEOUT: Duration = Duration::from_secs(30);

enum FeedItem {
    Chunk(Bytes),
    End,
}

/// The error of an aborted body.
#[derive(Debug, thiserror::Error)]
#[error("the client's body ended early")]
struct Aborted;

/// The sending side. If it is dropped before [`end`](Self::end), the body ends with an error.
pub(super) struct Feeder(mpsc::Sender<FeedItem>);

pub(super) fn body() -> (Feeder, Body) {
    let (sender, mut receiver) = mpsc::channel(QUEUED_CHUNKS);
    let (mut was_woken, mut gate) = (false, WriteGate::default());
    let chunks = futures::stream::poll_fn(move |context| {
        ready!(gate.poll_open(context));
        match receiver.poll_recv(context) {
            Poll::Ready(Some(FeedItem::Chunk(chunk))) => {
                Poll::Ready(Some(Ok(gate.track(chunk, false))))
            }
            Poll::Ready(Some(FeedItem::End)) => Poll::Ready(None),
            Poll::Ready(None) => Poll::Ready(Some(Err(Aborted))),
            Poll::Pending => {
                // hyper reads a response only after another poll of the body, and the node may refuse the body, or wait
                // for it, before it is sent.
                if !std::mem::replace(&mut was_woken, true) {
                    context.waker().wake_by_ref();
                }
                Poll::Pending
            }
        }
    });
    (Feeder(sender), Body::from_stream(chunks))
}

/// Why streaming a body has stopped.
#[derive(Debug)]
pub(super) enum FeedEnd {
    /// The client's body is complete, or the buffer is full and a node should acknowledge it first.
    Sent,
    /// The client's body ended early. The bytes so far were sent, and ended cleanly where that is allowed.
    ClientError(BodyError),
    /// The node stopped reading.
    NodeStalled,
}

/// How a body is streamed.
#[derive(Debug, Clone, Copy)]
pub(super) struct FeedOptions {
    /// Whether the request may end before the body, so that a node acknowledges the bytes so far. Otherwise the body is
    /// sent whole, and no longer buffered when memory runs out.
    pub(super) in_chunks: bool,
    pub(super) chunk: usize,
    /// The timeout for a node that stopped reading.
    pub(super) idle: Duration,
}

impl Feeder {
    async fn send(&self, chunk: Bytes, idle: Duration) -> Result<(), FeedEnd> {
        match timeout(idle, self.0.send(FeedItem::Chunk(chunk))).await {
            Ok(Ok(())) => Ok(()),
            // The node's connection has closed, and reports the error itself.
            Ok(Err(_closed)) => std::future::pending().await,
            Err(_elapsed) => Err(FeedEnd::NodeStalled),
        }
    }

    async fn end(&self, idle: Duration) -> Result<(), FeedEnd> {
        match timeout(idle, self.0.send(FeedItem::End)).await {
            // With a known length, the request may be complete already. If the node's connection has closed, it reports
            // the error itself.
            Ok(Ok(()) | Err(_)) => Ok(()),
            Err(_elapsed) => Err(FeedEnd::NodeStalled),
        }
    }

    /// Sends the buffered bytes, then the following ones, until the body or the chunk ends. Waits for `100 Continue`
    /// first if the client does. Cancel-safe.
    pub(super) async fn feed(
        self,
        source: &mut UploadSource,
        buffer: &mut UploadBuffer,
        options: FeedOptions,
        go_ahead: Option<oneshot::Receiver<()>>,
    ) -> FeedEnd {
        if let Some(go_ahead) = go_ahead {
            let _continue_or_timeout = timeout(CONTINUE_TIMEOUT, go_ahead).await;
        }
        let end = self.feed_all(source, buffer, options).await;
        let end = end.unwrap_or_else(|stalled| stalled);
        let ends_cleanly = match &end {
            FeedEnd::Sent => true,
            FeedEnd::ClientError(_) => options.in_chunks,
            FeedEnd::NodeStalled => false,
        };
        if ends_cleanly && let Err(stalled) = self.end(options.idle).await {
            return stalled;
        }
        end
    }

    async fn feed_all(
        &self,
        source: &mut UploadSource,
        buffer: &mut UploadBuffer,
        options: FeedOptions,
    ) -> Result<FeedEnd, FeedEnd> {
        let opened = Instant::now();
        for chunk in buffer.chunks() {
            self.send(chunk.clone(), options.idle).await?;
        }
        loop {
            if options.in_chunks && buffer.is_full(options.chunk) {
                return Ok(FeedEnd::Sent);
            }
            let has_more = tokio::select! {
                biased;
                has_more = source.has_more() => Some(has_more),
                () = buffer.wanted_back(opened) => None,
            };
            match has_more {
                Some(Ok(true)) => {}
                Some(Ok(false)) => return Ok(FeedEnd::Sent),
                Some(Err(error)) => return Ok(FeedEnd::ClientError(error)),
                None if options.in_chunks => return Ok(FeedEnd::Sent),
                None => {
                    buffer.disable();
                    continue;
                }
            }
            match source.buffer_next(buffer, options) {
                Some(chunk) => self.send(chunk, options.idle).await?,
                None => return Ok(FeedEnd::Sent),
            }
        }
    }
}
