//! The TLS handshake, and the connection after it.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use rustls::AlertDescription;
use rustls::server::Acceptor;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_rustls::{LazyConfigAcceptor, TlsAcceptor};

use super::ServerTls;
use super::supplied::ACME;
use crate::prefixed_stream::PrefixedStream;

/// The first byte of every TLS handshake (RFC 8446, section 5.1).
const HANDSHAKE: u8 = 0x16;

/// The response to plain HTTP on a TLS port, with the text of Go's servers.
pub const PLAIN_HTTP_ANSWER: &str = "HTTP/1.1 400 Bad Request\r\n\
    Content-Type: text/plain; charset=utf-8\r\n\
    Content-Length: 48\r\n\
    Connection: close\r\n\
    \r\n\
    Client sent an HTTP request to an HTTPS server.\n";

/// Bytes of a refused request that are read and discarded, so that the client gets the response.
const DISCARDED_BYTES: u64 = 64 * 1024;

/// A connection after its handshake.
pub type TlsStream<S> = tokio_rustls::server::TlsStream<PrefixedStream<S>>;

/// Why there is no TLS connection.
#[derive(Debug, thiserror::Error)]
pub enum AcceptError<S> {
    /// The client speaks HTTP without TLS. It can get a response.
    #[error("the client sent an HTTP request without TLS")]
    PlainHttp(PlainHttp<S>),
    /// The client speaks another protocol.
    #[error("the client does not speak TLS")]
    NotTls,
    /// The client closed the connection without sending anything, like a port check.
    #[error("the client closed the connection without sending anything")]
    Closed,
    /// A certificate authority validated a name (RFC 8737), and needs nothing else.
    #[error("a certificate authority validated a TLS-ALPN-01 challenge")]
    Validated,
    /// The handshake timed out.
    #[error("the TLS handshake timed out")]
    TimedOut,
    /// The client rejected the server's certificate.
    #[error("the client does not trust the certificate")]
    Distrusted,
    /// The handshake failed, or the connection broke. If no version or cipher suite matched, the client got an alert.
    #[error("the TLS handshake failed")]
    Handshake(#[source] io::Error),
}

/// A client that speaks plain HTTP.
#[derive(Debug)]
pub struct PlainHttp<S>(S);

impl ServerTls {
    /// Performs the handshake. `within` counts from the start of the connection. A reload during the handshake has no
    /// effect on it.
    pub async fn accept<S>(
        &self,
        mut stream: S,
        within: Duration,
    ) -> Result<TlsStream<S>, AcceptError<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let deadline = Instant::now() + within;
        let first = match timeout_at(deadline, stream.read_u8()).await {
            Ok(Ok(HANDSHAKE)) => Some(HANDSHAKE),
            Ok(Ok(b'A'..=b'Z')) => return Err(AcceptError::PlainHttp(PlainHttp(stream))),
            Ok(Ok(_other)) => return Err(AcceptError::NotTls),
            Ok(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => {
                return Err(AcceptError::Closed);
            }
            Ok(Err(error)) => return Err(AcceptError::Handshake(error)),
            Err(_elapsed) => return Err(AcceptError::TimedOut),
        };
        match timeout_at(deadline, self.handshake(PrefixedStream { first, stream })).await {
            Ok(Ok(mut inner)) if inner.get_ref().1.alpn_protocol() == Some(ACME) => {
                let _best_effort = timeout_at(deadline, inner.shutdown()).await;
                Err(AcceptError::Validated)
            }
            Ok(Ok(inner)) => Ok(inner),
            Ok(Err(error)) if is_distrust(&error) => Err(AcceptError::Distrusted),
            Ok(Err(error)) => Err(AcceptError::Handshake(error)),
            Err(_elapsed) => Err(AcceptError::TimedOut),
        }
    }

    async fn handshake<S>(&self, stream: PrefixedStream<S>) -> io::Result<TlsStream<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let served = Arc::clone(&self.served().config);
        let Some(supplied) = &self.0.options.supplied else {
            return TlsAcceptor::from(served).accept(stream).await;
        };
        let start = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
        let challenge = supplied.challenge(&start.client_hello());
        start.into_stream(challenge.unwrap_or(served)).await
    }
}

/// Whether the client rejected the server's certificate: Go's clients report a bad certificate, OpenSSL's an unknown
/// authority.
fn is_distrust(error: &io::Error) -> bool {
    let refusal = error.get_ref().and_then(|cause| cause.downcast_ref());
    let Some(rustls::Error::AlertReceived(alert)) = refusal else {
        return false;
    };
    matches!(
        alert,
        AlertDescription::UnknownCA
            | AlertDescription::BadCertificate
            | AlertDescription::CertificateUnknown
            | AlertDescription::CertificateExpired
    )
}

impl<S: AsyncRead + AsyncWrite + Unpin> PlainHttp<S> {
    /// Sends [`PLAIN_HTTP_ANSWER`], and closes the connection within the time.
    ///
    /// Closing a connection with unread data resets it, and the client may lose the response: so some of what it still
    /// sends is read first.
    pub async fn refuse(self, within: Duration) {
        let mut stream = self.0;
        let refusing = async {
            stream.write_all(PLAIN_HTTP_ANSWER.as_bytes()).await?;
            stream.shutdown().await?;
            tokio::io::copy(&mut stream.take(DISCARDED_BYTES), &mut tokio::io::sink()).await
        };
        // The client may have closed the connection already.
        let _best_effort = timeout(within, refusing).await;
    }
}

#[cfg(test)]
mod tests {
    use super::PLAIN_HTTP_ANSWER;

    #[test]
    fn the_response_to_plain_http_has_the_right_length() {
        let (head, body) = PLAIN_HTTP_ANSWER.split_once("\r\n\r\n").unwrap();
        assert!(head.contains(&format!("\r\nContent-Length: {}\r\n", body.len())));
    }
}
