//! One connection, from its first byte to its first request.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt as _, TryFutureExt as _};
use roadstead_listen::{AcceptError, NODE_TLS_MARK, Peer, Stream};
use roadstead_telemetry::metrics::Metrics;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_io_timeout::TimeoutStream;

use super::ServerContext;
use super::connection_limit::ConnectionPermit;
use super::hangup::Hangup;
use super::http_stream::HttpStream;
use super::proxy_protocol::{self, ProxyHeaderError};
use crate::sendfile::{FileParts, PendingWrites, SendfileStream};
use crate::tcp_keepalive::enable_tcp_keepalive;

/// The timeout for the rest of a request's headers.
pub(super) const HEADER_TIMEOUT: Duration = Duration::from_secs(75);

/// The timeout for the PROXY header and for the TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(20);

/// The time for a request that the client sent before it noticed the drain.
pub(super) const ARRIVAL_GRACE: Duration = Duration::from_secs(1);

pub(super) struct Connection {
    pub(super) permit: ConnectionPermit,
    pub(super) peer: Peer,
    pub(super) context: Arc<ServerContext>,
    /// Parts of files that are sent with `sendfile`; `None` if this process encrypts.
    pub(super) files: Option<FileParts>,
    /// Whether the socket still has to take bytes that were written.
    pub(super) unwritten: PendingWrites,
    pub(super) hangup: Hangup,
    /// The peer has asked for TLS with the cluster's credentials. It sends no request unless it has them.
    pub(super) is_from_node: bool,
}

impl Connection {
    pub(super) fn new(permit: ConnectionPermit, peer: Peer, context: Arc<ServerContext>) -> Self {
        permit.opened_by(peer);
        let hangup = Hangup {
            closed: Arc::clone(&permit.active_requests.connection().closed),
            ..Hangup::default()
        };
        Self {
            permit,
            peer,
            context,
            files: None,
            unwritten: PendingWrites::default(),
            hangup,
            is_from_node: false,
        }
    }

    pub(super) async fn serve(mut self, stream: Stream) {
        let metrics = self.context.options.metrics.clone();
        let _counted = metrics.as_ref().map(Metrics::connection_opened);
        if let Stream::Tcp(socket) = &stream {
            enable_tcp_keepalive(socket);
            if self.context.options.node.is_some() {
                let Some(first) = self.first_byte(socket).await else {
                    return;
                };
                self.is_from_node = first == NODE_TLS_MARK;
            }
        }
        let Some(stream) = self.kernel_handshake(stream).await else {
            return;
        };
        let encrypts = self.context.tls.is_some() && !matches!(stream, Stream::KernelTls(_));
        let stream = SendfileStream::new(stream);
        self.unwritten = stream.unwritten.clone();
        if !encrypts && !self.is_from_node {
            self.files = Some(stream.files.clone());
        }
        let mut stream = TimeoutStream::new(stream);
        stream.set_write_timeout(Some(self.context.options.stalled_after));
        let stream = Box::pin(stream);

        // Other nodes connect past the balancer, and prove who they are in the handshake.
        let ranges = self
            .context
            .options
            .proxy_protocol
            .as_ref()
            .filter(|_| !self.is_from_node);
        let Some(ranges) = ranges.cloned() else {
            return self.tls_handshake(stream).await;
        };
        let reading = proxy_protocol::read(stream, self.peer, &ranges, HANDSHAKE_TIMEOUT);
        match self.unless_closing(Box::pin(reading)).await {
            Some(Ok((stream, peer))) => {
                self.peer = peer;
                self.permit.opened_by(peer);
                Box::pin(self.tls_handshake(stream)).await;
            }
            Some(Err(ProxyHeaderError::NothingSent)) | None => {}
            Some(Err(error)) => {
                tracing::warn!(peer = %self.peer, %error, "closed a connection without a valid PROXY header");
            }
        }
    }

    /// Leaves the byte in the socket. `None` if none arrives.
    async fn first_byte(&self, socket: &TcpStream) -> Option<u8> {
        let within = match self.context.tls {
            Some(_) => HANDSHAKE_TIMEOUT,
            None => self.context.options.keep_alive,
        };
        let mut first = [0];
        let peeking = Box::pin(tokio::time::timeout(within, socket.peek(&mut first)));
        let peeked = self.unless_closing(peeking).await;
        matches!(peeked, Some(Ok(Ok(1)))).then_some(first[0])
    }

    /// The stream after its handshake if the kernel encrypts it, else unchanged. `None` if the handshake failed.
    async fn kernel_handshake(&self, stream: Stream) -> Option<Stream> {
        let tls = self.context.tls.as_ref().filter(|tls| tls.is_in_kernel());
        match (tls.filter(|_| !self.is_from_node), stream) {
            // A PROXY header would come before the handshake.
            (Some(tls), Stream::Tcp(socket)) if self.context.options.proxy_protocol.is_none() => {
                let handshake = Box::pin(tls.accept_in_kernel(socket, HANDSHAKE_TIMEOUT));
                self.established(handshake).await
            }
            (_, stream) => Some(stream),
        }
    }

    /// Begins with a handshake if this process encrypts.
    async fn tls_handshake<S>(self, stream: S)
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let context = Arc::clone(&self.context);
        let of_nodes = context.options.node.as_ref().and_then(|it| it.tls.as_ref());
        let handshake = match (self.is_from_node, of_nodes, &context.tls) {
            (true, Some(tls), _) => tls.accept(stream, HANDSHAKE_TIMEOUT).boxed(),
            (true, None, _) => return,
            (false, _, Some(tls)) if self.files.is_none() => {
                tls.accept(stream, HANDSHAKE_TIMEOUT).boxed()
            }
            (false, ..) => return self.detect_http(stream).await,
        };
        // Each future that the stream is passed to would keep a kilobyte for it.
        let handshake = Box::pin(handshake.map_ok(Box::new));
        if let Some(stream) = Box::pin(self.established(handshake)).await {
            Box::pin(self.detect_http(stream)).await;
        }
    }

    /// Waits for a handshake, and reports its failure.
    async fn established<T, S>(
        &self,
        handshake: Pin<Box<impl Future<Output = Result<T, AcceptError<S>>> + Send>>,
    ) -> Option<T>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let error = match self.unless_closing(handshake).await? {
            Ok(stream) => return Some(stream),
            Err(error) => error,
        };
        match error {
            AcceptError::PlainHttp(client) => {
                tracing::debug!(peer = %self.peer, "a client sent plain HTTP to a TLS port");
                Box::pin(client.refuse(HANDSHAKE_TIMEOUT)).await;
            }
            AcceptError::Validated => {
                tracing::info!(peer = %self.peer, "a certificate authority validated a TLS-ALPN-01 challenge");
            }
            AcceptError::Distrusted => self.context.log_distrust(&self.peer),
            error => tracing::debug!(peer = %self.peer, %error, "TLS handshake failed"),
        }
        None
    }

    /// Waits for the first byte as for any other request, then until the bytes tell which version of HTTP the client
    /// speaks.
    async fn detect_http<S>(self, stream: S)
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let mut http_stream =
            HttpStream::new(self.hangup.watch(stream), self.peer, self.files.is_none());
        if !self.wait_for_request(&mut http_stream).await {
            return;
        }
        let detected = self.unless_closing(Box::pin(http_stream.detect_http2(HEADER_TIMEOUT)));
        match detected.await.flatten() {
            Some(true) if self.context.options.http2 => {
                Box::pin(self.serve_http2(http_stream)).await;
            }
            Some(_) => Box::pin(self.serve_http1(http_stream)).await,
            None => {}
        }
    }

    /// Waits for a request on an idle connection. False on the idle timeout: the caller closes the connection.
    pub(super) async fn wait_for_request<S>(&self, http_stream: &mut HttpStream<S>) -> bool
    where
        S: AsyncRead + Unpin + Send,
    {
        let waiting = Box::pin(http_stream.wait_for_byte(self.context.options.keep_alive));
        self.unless_closing(waiting).await == Some(true)
    }

    /// Runs work between requests. `None` if the connection's permit is needed, or if a drain began and no request
    /// arrived in time. Boxed, so that an idle connection does not keep the memory of its handshake.
    pub(super) async fn unless_closing<T>(
        &self,
        work: Pin<Box<impl Future<Output = T> + Send>>,
    ) -> Option<T> {
        let drained = async {
            self.context.shutdown.close.cancelled().await;
            tokio::time::sleep(ARRIVAL_GRACE).await;
        };
        tokio::select! {
            done = work => Some(done),
            () = drained => None,
            () = self.permit.evicted.cancelled() => None,
        }
    }
}
