//! Mutual TLS between the nodes of a cluster, on the port of their clients.
//!
//! A node begins such a connection with [`NODE_TLS_MARK`]. So it needs no trust in the certificate for clients, and no
//! further port, and it works whether the port serves HTTP or HTTPS.

use std::sync::Arc;
use std::time::Duration;

use rustls::ServerConfig;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite};
use tokio_rustls::TlsAcceptor;

use super::{AcceptError, TlsStream};
use crate::PrefixedStream;

/// The byte before the handshake. It begins neither TLS, nor HTTP, nor a PROXY header.
pub const NODE_TLS_MARK: u8 = 0xF5;

/// Accepts the processes that have the cluster's credentials.
#[derive(Debug)]
pub struct NodeTls(pub Arc<ServerConfig>);

impl NodeTls {
    /// Reads the mark, and performs the handshake.
    pub async fn accept<S>(
        &self,
        mut stream: S,
        within: Duration,
    ) -> Result<TlsStream<S>, AcceptError<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let handshake = async {
            stream.read_u8().await?;
            let (acceptor, first) = (TlsAcceptor::from(Arc::clone(&self.0)), None);
            acceptor.accept(PrefixedStream { first, stream }).await
        };
        match tokio::time::timeout(within, handshake).await {
            Ok(accepted) => accepted.map_err(AcceptError::Handshake),
            Err(_elapsed) => Err(AcceptError::TimedOut),
        }
    }
}
