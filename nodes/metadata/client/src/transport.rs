//! Connections between the processes of a cluster, always with mutual TLS.

mod accept;
mod connect_failure;
mod connection;
mod identity;
mod pinned_key;
mod refusal_stream;
mod secret_keys;
mod secret_use;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use http::Uri;
use hyper_util::rt::TokioIo;
use rustls_pki_types::ServerName;
use tokio::net::{TcpStream, lookup_host};
use tokio_rustls::TlsConnector;
use tonic::transport::{Channel, Endpoint};

use connect_failure::ConnectFailure;
use refusal_stream::{RefusalStream, TlsRefusal};

pub use accept::incoming;
pub use connection::{Connect, MemberConnection, Transport};
pub use identity::{ClusterIdentity, IdentityError, IdentityFiles, OwnMember, SHORTEST_SECRET};
pub use secret_use::{CALLS_REMEMBERED_FOR, SecretUse};

/// Timeouts of the TCP connection and of the whole connection. A running host accepts TCP within a round trip; an
/// overloaded process takes longer for the handshake, which must not be cut off each time.
const REACHED_WITHIN: Duration = Duration::from_secs(1);
const CONNECT_WITHIN: Duration = Duration::from_secs(5);

/// A silent connection is probed, and closed without an answer.
const PING_EVERY: Duration = Duration::from_secs(2);
const PONG_WITHIN: Duration = Duration::from_secs(2);

/// An address that is not `host:port`.
#[derive(Debug, thiserror::Error)]
#[error("{0} is not an address of the form host:port")]
pub struct InvalidAddress(String);

impl From<InvalidAddress> for tonic::Status {
    fn from(error: InvalidAddress) -> Self {
        Self::invalid_argument(error.to_string())
    }
}

/// A channel to the process at `host:port`, which connects when it is first used and reconnects after errors; and the
/// reason of a refusal.
fn channel(
    addr: &str,
    identity: &ClusterIdentity,
) -> Result<(Channel, TlsRefusal), InvalidAddress> {
    let wrong = || InvalidAddress(addr.to_owned());
    let uri: Uri = format!("http://{addr}").parse().map_err(|_unfit| wrong())?;
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    if host.is_empty() {
        return Err(wrong());
    }
    uri.port().ok_or_else(wrong)?;
    let name = identity.name_of(host).ok_or_else(wrong)?;
    let endpoint = Endpoint::from(uri)
        .connect_timeout(CONNECT_WITHIN)
        .tcp_nodelay(true)
        .http2_keep_alive_interval(PING_EVERY)
        .keep_alive_timeout(PONG_WITHIN)
        .keep_alive_while_idle(true);
    let connector = TlsConnector::from(Arc::clone(&identity.client));
    let own = identity
        .own_member
        .as_ref()
        .filter(|own| own.listed == addr);
    let local = own.map(|own| own.local);
    let (addr, auth, refusal) = (addr.to_owned(), identity.auth(), TlsRefusal::default());
    let refused = refusal.clone();
    let dial = move |_uri: Uri| {
        let (addr, connector, name) = (addr.clone(), connector.clone(), name.clone());
        let refused = refused.clone();
        async move {
            let dialled = dial(addr, local, connector, name).await;
            let watched = |stream| TokioIo::new(RefusalStream::new(stream, auth, refused));
            let explained =
                |error: io::Error| ConnectFailure::of(&error, auth).map_or(error, io::Error::other);
            dialled.map(watched).map_err(explained)
        }
    };
    let channel = endpoint.connect_with_connector_lazy(tower::service_fn(dial));
    Ok((channel, refusal))
}

async fn dial(
    addr: String,
    local: Option<SocketAddr>,
    connector: TlsConnector,
    name: ServerName<'static>,
) -> io::Result<tokio_rustls::client::TlsStream<TcpStream>> {
    let reached = async {
        // A command may run in another container than the member, so the listed address remains.
        if let Some(local) = local
            && let Ok(stream) = TcpStream::connect(local).await
        {
            return Ok(stream);
        }

        let named = lookup_host(addr).await;
        let addrs =
            named.map_err(|error| io::Error::other(ConnectFailure::unknown_name(&error)))?;
        TcpStream::connect(&*addrs.collect::<Vec<_>>()).await
    };
    let reached = tokio::time::timeout(REACHED_WITHIN, reached).await;
    let stream = reached.map_err(|_elapsed| io::Error::other(ConnectFailure::silent()))??;
    stream.set_nodelay(true)?;
    connector.connect(name, stream).await
}

#[cfg(test)]
mod tests;
