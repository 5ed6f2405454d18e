//! HTTP/1 and HTTP/2 on a connection.
//!
//! An idle HTTP/1 connection releases the buffers of the HTTP library and waits for a byte: balancers keep many
//! connections open for a long time. Only the library knows that it waits for the next request's head and has nothing
//! else to do; its header timeout reports that.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use hyper::server::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};

use super::connection::{ARRIVAL_GRACE, Connection, HEADER_TIMEOUT};
use super::connection_limit::ConnectionPermit;
use super::connection_service::{ConnectionParts, ConnectionService};
use super::header_limit::HEADER_BYTES;
use super::http_stream::HttpStream;
use super::poll_on_wake::PollOnWake;
use crate::ConnectionInfo;
use crate::sendfile::PendingWrites;

/// An HTTP/1 connection that is idle for this long releases its buffers.
const RELEASE_AFTER: Duration = Duration::from_secs(10);

/// HTTP/2: concurrent streams per connection, the window of each, and the interval and timeout of pings.
const STREAMS: u32 = 100;
const WINDOW: u32 = 1 << 20;
const PING_INTERVAL: Duration = Duration::from_secs(30);
const PING_TIMEOUT: Duration = Duration::from_secs(20);
/// The header size that the library accepts: more than is allowed, so that the response can name the limit.
const HTTP2_HEADER_BYTES: u32 = 512 * 1024;

/// The interval of checks whether a connection has finished its requests.
const RECHECK_DELAY: Duration = Duration::from_millis(50);

/// The configured builder of each HTTP version.
#[derive(Debug, Clone)]
pub(super) struct HttpBuilders {
    http1: http1::Builder,
    http2: http2::Builder<TokioExecutor>,
}

impl HttpBuilders {
    pub(super) fn new() -> Self {
        let mut http1 = http1::Builder::new();
        http1
            // The CNCF registry writes `Docker-Content-Digest` like this, and some scripts match the exact case.
            .title_case_headers(true)
            // A client may close its sending side after the request, and still read the response.
            .half_close(true)
            // Larger reads allow larger writes. The headers must fit as well.
            .max_buf_size(HEADER_BYTES);
        let mut http2 = http2::Builder::new(TokioExecutor::new());
        http2
            .timer(TokioTimer::new())
            .max_concurrent_streams(STREAMS)
            .initial_stream_window_size(WINDOW)
            // Streams that wait must not block the others. `ReadAhead` bounds their memory.
            .initial_connection_window_size(STREAMS * WINDOW)
            .max_header_list_size(HTTP2_HEADER_BYTES)
            .keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_TIMEOUT);
        Self { http1, http2 }
    }

    fn http1(&self, head_timeout: Duration) -> http1::Builder {
        let mut http1 = self.http1.clone();
        http1.timer(TokioTimer::new());
        http1.header_read_timeout(head_timeout);
        http1
    }
}

/// How a connection is closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CloseMode {
    /// At once: the client reads nothing, or another client needs the permit.
    Now,
    /// After the requests under way are answered.
    Gracefully,
}

/// The result of a series of requests on an HTTP/1 connection.
enum RoundEnd<S> {
    Closed,
    /// No request is under way, and the next has not arrived in time.
    Idle(HttpStream<S>),
}

impl Connection {
    /// Serves requests, and releases buffers between them.
    pub(super) async fn serve_http1<S>(self, mut http_stream: HttpStream<S>)
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let mut head_timeout = RELEASE_AFTER;
        loop {
            let answered = self.permit.active_requests.total();
            let RoundEnd::Idle(idle) =
                Box::pin(self.serve_requests(http_stream, head_timeout)).await
            else {
                return;
            };
            http_stream = idle;
            let is_new_head =
                self.permit.active_requests.total() > answered || head_timeout == RELEASE_AFTER;
            head_timeout = if http_stream.prefix.is_empty() {
                if !self.wait_for_request(&mut http_stream).await {
                    return;
                }
                RELEASE_AFTER
            } else if is_new_head {
                // The head has begun: the rest has the usual timeout.
                HEADER_TIMEOUT
            } else {
                return;
            };
        }
    }

    async fn serve_requests<S>(
        &self,
        http_stream: HttpStream<S>,
        head_timeout: Duration,
    ) -> RoundEnd<S>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let http1 = self.context.http_builders.http1(head_timeout);
        let service = self.service(&http_stream);
        let mut serving = http1.serve_connection(TokioIo::new(http_stream), service);
        let mut rare_events = PollOnWake::new(self.closing());
        let result = loop {
            let ended = tokio::select! {
                // Reads a request that has arrived before it checks for a drain.
                biased;
                ended = &mut serving => ended,
                end = &mut rare_events => {
                    // The next response carries `Connection: close`. A request on its way has time to arrive.
                    if end == CloseMode::Gracefully {
                        self.finish(&mut serving, Duration::ZERO).await;
                    }
                    return RoundEnd::Closed;
                }
            };
            // A slow client may still be reading the last response, which is in the library's buffer.
            let is_waiting = ended.as_ref().is_err_and(hyper::Error::is_timeout);
            if !(is_waiting && self.unwritten.any()) {
                break ended;
            }
        };
        let Err(error) = result else {
            return RoundEnd::Closed;
        };
        let parts = serving.into_parts();
        let http_stream = parts.io.into_inner();
        if error.is_timeout() && self.permit.active_requests.idle_for().is_some() {
            return RoundEnd::Idle(http_stream.with_prefix(&parts.read_buf));
        }
        tracing::debug!(peer = %self.peer, %error, "connection closed with an error");
        if error.is_parse() {
            http_stream.linger().await;
        }
        RoundEnd::Closed
    }

    pub(super) async fn serve_http2<S>(self, http_stream: HttpStream<S>)
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let http2 = &self.context.http_builders.http2;
        let service = self.service(&http_stream);
        let http_stream = TokioIo::new(http_stream.for_http2());
        let mut serving = pin!(http2.serve_connection(http_stream, service));
        let idle = idle_timeout(&self.permit, self.context.options.keep_alive);
        let rare_events = async {
            tokio::select! {
                end = self.closing() => end,
                () = idle => CloseMode::Gracefully,
            }
        };
        let rare_events = PollOnWake::new(rare_events);
        let ended = tokio::select! {
            biased;
            ended = &mut serving => ended,
            end = rare_events => {
                // GOAWAY: the client knows which of its requests were processed, and sends the others again.
                serving.as_mut().graceful_shutdown();
                if end == CloseMode::Gracefully {
                    // The client acknowledges GOAWAY even if it has no request.
                    self.finish(serving, ARRIVAL_GRACE).await;
                } else {
                    let _sent_or_not = tokio::time::timeout(RECHECK_DELAY, serving).await;
                }
                return;
            }
        };
        if let Err(error) = ended {
            tracing::debug!(peer = %self.peer, %error, "connection closed with an error");
        }
    }

    fn service<S>(&self, http_stream: &HttpStream<S>) -> ConnectionService {
        self.permit
            .active_requests
            .connection()
            .peer
            .get_or_init(|| {
                let address = self.peer.address().filter(|_| !self.is_from_node);
                let text = address
                    .map(|it| SocketAddr::new(it.ip().to_canonical(), it.port()).to_string());
                let is_tls = self.context.tls.is_some();
                (ConnectionInfo { address, is_tls }, text.unwrap_or_default())
            });
        ConnectionService(Arc::new(ConnectionParts {
            service: self.context.service.clone(),
            active_requests: self.permit.active_requests.clone(),
            read_ahead: http_stream.read_ahead.clone(),
            peer: self.peer,
            files: self.files.clone(),
            hangup: self.hangup.clone(),
            // A token has a lock, which all requests would share.
            drain: self.context.shutdown.drain.child_token(),
        }))
    }

    /// Waits until the connection has to close.
    async fn closing(&self) -> CloseMode {
        tokio::select! {
            biased;
            () = self.permit.active_requests.all_stalled(self.context.options.stalled_after) => CloseMode::Now,
            () = eviction(&self.permit) => CloseMode::Now,
            () = self.context.shutdown.close.cancelled() => CloseMode::Gracefully,
        }
    }

    /// Serves the requests under way, for `least` at least.
    async fn finish(&self, serving: impl Future<Output = hyper::Result<()>>, least: Duration) {
        let stalled_after = self.context.options.stalled_after;
        let ended = tokio::select! {
            ended = serving => ended,
            () = self.context.shutdown.cut_off.cancelled() => return,
            () = self.permit.active_requests.all_stalled(stalled_after) => return,
            () = all_finished(&self.permit, &self.unwritten, least) => return,
        };
        if let Err(error) = ended {
            tracing::debug!(peer = %self.peer, %error, "connection closed with an error");
        }
    }
}

/// Waits until the permit is needed and no request is under way.
async fn eviction(permit: &ConnectionPermit) {
    permit.evicted.cancelled().await;
    while permit.active_requests.idle_for().is_none() {
        tokio::time::sleep(RECHECK_DELAY).await;
    }
}

/// Waits until the connection has been idle for this long.
async fn idle_timeout(permit: &ConnectionPermit, long: Duration) {
    loop {
        let idle = permit.active_requests.idle_for().unwrap_or_default();
        let Some(left) = long.checked_sub(idle).filter(|left| !left.is_zero()) else {
            return;
        };
        tokio::time::sleep(left).await;
    }
}

/// In a drain, waits until the connection is idle: a client may have sent half of a request's head, or keep an HTTP/2
/// connection open without a request. Requests sent before the drain have time to arrive, and responses have time to be
/// read.
async fn all_finished(permit: &ConnectionPermit, unwritten: &PendingWrites, least: Duration) {
    let is_idle = || {
        let idle = permit.active_requests.idle_for();
        idle.is_some_and(|idle| idle >= ARRIVAL_GRACE) && !unwritten.any()
    };
    tokio::time::sleep(least).await;
    while !is_idle() {
        tokio::time::sleep(RECHECK_DELAY).await;
    }
}

#[cfg(test)]
mod tests;
