//! Kernel TLS: after the handshake the kernel gets the keys, so that files can be sent with `sendfile`.

mod keys;
mod records;
mod stream;

use std::io::{self, Read as _};
use std::net::{Ipv4Addr, TcpListener};
use std::time::Duration;

use rustls::ServerConnection;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout_at};

use super::{AcceptError, ServerTls, TlsStream};
use crate::Stream;
pub use records::RecordReader;
pub use stream::KernelTlsStream;

/// Whether this kernel encrypts with all ciphers that a client may choose. Logs the answer. Blocks.
pub(super) fn is_available() -> bool {
    let tried = keys::of_each_cipher().into_iter().try_for_each(|cipher| {
        // Only an established connection takes keys.
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let socket = std::net::TcpStream::connect(listener.local_addr()?)?;
        ktls_core::setup_ulp(&socket)?;
        keys::try_on(&socket, cipher)
    });
    match &tried {
        Ok(()) => tracing::info!("http.tls.kernel: the kernel encrypts connections"),
        Err(error) => tracing::warn!(
            %error,
            "http.tls.kernel: kernel TLS is not available, so this process encrypts connections; \
             it needs Linux 5.11 or later, and `modprobe tls` on the host"
        ),
    }
    tried.is_ok()
}

impl ServerTls {
    /// Whether TCP connections are to be accepted with [`accept_in_kernel`](Self::accept_in_kernel).
    pub fn is_in_kernel(&self) -> bool {
        self.0.options.settings.in_kernel
    }

    /// As [`accept`](Self::accept), and then leaves the encryption to the kernel.
    pub async fn accept_in_kernel(
        &self,
        socket: TcpStream,
        within: Duration,
    ) -> Result<Stream, AcceptError<RecordReader>> {
        let deadline = Instant::now() + within;
        // Without keys the socket passes bytes through. Later, the client may have closed its sending side, and the
        // kernel would refuse this.
        ktls_core::setup_ulp(&socket).map_err(|error| AcceptError::Handshake(error.into()))?;
        let stream = self.accept(RecordReader::new(socket), within).await?;
        match timeout_at(deadline, hand_over(stream)).await {
            Ok(Ok(stream)) => Ok(Stream::KernelTls(Box::new(stream))),
            Ok(Err(error)) => Err(AcceptError::Handshake(error)),
            Err(_elapsed) => Err(AcceptError::TimedOut),
        }
    }
}

/// The kernel continues at the beginning of a record. The library may have read the first request together with the
/// end of the handshake, up to any byte: so it gets the rest of that record first.
async fn hand_over(mut stream: TlsStream<RecordReader>) -> io::Result<KernelTlsStream> {
    stream.flush().await?;
    let (prefixed, mut connection) = stream.into_inner();
    let (mut reader, mut received) = (prefixed.stream, Vec::new());
    take_plaintext(&mut connection, &mut received)?;
    while let missing @ 1.. = reader.missing() {
        let mut bytes = vec![0; missing];
        reader.read_exact(&mut bytes).await?;
        let mut rest = bytes.as_slice();
        // The library reads nothing after the client's `close_notify`.
        while !rest.is_empty() && connection.read_tls(&mut rest)? > 0 {
            connection.process_new_packets().map_err(io::Error::other)?;
            take_plaintext(&mut connection, &mut received)?;
        }
    }
    let socket = reader.socket;
    let session = keys::install(&socket, connection)?;
    Ok(KernelTlsStream::new(socket, session, received))
}

fn take_plaintext(connection: &mut ServerConnection, received: &mut Vec<u8>) -> io::Result<()> {
    match connection.reader().read_to_end(received) {
        Err(error) if error.kind() != io::ErrorKind::WouldBlock => Err(error),
        _ => Ok(()),
    }
}
