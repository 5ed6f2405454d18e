//! A client connection that records why the server refused it. In TLS 1.3 the refusal arrives after the handshake, with
//! the first read, and HTTP/2 reports only a closed connection.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

use super::connect_failure::{ConnectFailure, PeerAuth};

/// Why the last connection was refused.
#[derive(Debug, Clone, Default)]
pub(super) struct TlsRefusal(Arc<Mutex<Option<ConnectFailure>>>);

impl TlsRefusal {
    pub(super) fn take(&self) -> Option<ConnectFailure> {
        self.0.lock().take()
    }
}

#[derive(Debug)]
pub(super) struct RefusalStream {
    stream: TlsStream<TcpStream>,
    auth: PeerAuth,
    refusal: TlsRefusal,
}

impl RefusalStream {
    pub(super) fn new(stream: TlsStream<TcpStream>, auth: PeerAuth, refusal: TlsRefusal) -> Self {
        Self {
            stream,
            auth,
            refusal,
        }
    }
}

impl AsyncRead for RefusalStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = Pin::new(&mut self.stream).poll_read(context, buffer);
        if let Poll::Ready(Err(error)) = &read {
            *self.refusal.0.lock() = ConnectFailure::of_alert(error, self.auth);
        }
        read
    }
}

impl AsyncWrite for RefusalStream {
    roadstead_util::forward_writes!(stream);
}
