//! The dialler as a service for hyper.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use http::Uri;
use http::uri::Scheme;
use hyper_util::rt::TokioIo;
use roadstead_dialler::{HostKind, look_up};
use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tower::Service;

/// Long transfers cross firewalls that forget quiet connections.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new().with_time(Duration::from_secs(30));

/// Connects to the host and port of a URL.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Tcp {
    /// Begins after the look-up of the name.
    pub(crate) timeout: Option<Duration>,
    /// Whether the caller verifies the certificate of an `https` server.
    pub(crate) verifies_tls: bool,
}

impl Tcp {
    fn host_kind(self, url: &Uri) -> HostKind {
        if self.verifies_tls && url.scheme() == Some(&Scheme::HTTPS) {
            HostKind::Verified
        } else {
            HostKind::Unverified
        }
    }

    async fn connect(self, url: Uri) -> io::Result<TokioIo<TcpStream>> {
        let default_port = if url.scheme() == Some(&Scheme::HTTPS) {
            443
        } else {
            80
        };
        let port = url.port_u16().unwrap_or(default_port);
        let host = url
            .host()
            .ok_or_else(|| io::Error::other("the URL has no host"))?;
        let addresses = look_up(host, port, self.host_kind(&url))
            .await
            .map_err(io::Error::other)?;

        let connected = timeout(self.timeout.unwrap_or(Duration::MAX), addresses.connect()).await;
        let stream = connected
            .unwrap_or_else(|elapsed| Err(io::Error::new(io::ErrorKind::TimedOut, elapsed)))
            .map_err(|error| io::Error::new(error.kind(), format!("tcp connect error: {error}")))?;

        let _works_without = SockRef::from(&stream).set_tcp_keepalive(&KEEPALIVE);
        Ok(TokioIo::new(stream))
    }
}

impl Service<Uri> for Tcp {
    type Response = TokioIo<TcpStream>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, url: Uri) -> Self::Future {
        Box::pin(self.connect(url))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::TlsTrust;

    #[test]
    fn only_verified_tls_identifies_a_host() {
        for (trust, url, kind) in [
            (TlsTrust::system(), "https://a.test", HostKind::Verified),
            (TlsTrust::system(), "http://a.test", HostKind::Unverified),
            (TlsTrust::system(), "socks5://a.test", HostKind::Unverified),
            (
                TlsTrust::unverified(),
                "https://a.test",
                HostKind::Unverified,
            ),
        ] {
            let tcp = Tcp {
                timeout: None,
                verifies_tls: trust.identifies_servers(),
            };
            assert_eq!(tcp.host_kind(&Uri::from_static(url)), kind, "{url}");
        }
    }
}
