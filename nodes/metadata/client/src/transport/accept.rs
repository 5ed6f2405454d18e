//! Accepts connections, and passes on those that authenticate themselves. Handshakes run concurrently.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::Stream;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::ClusterIdentity;
use super::connect_failure::refusal;

/// A handshake takes two round trips.
const HANDSHAKE_WITHIN: Duration = Duration::from_secs(5);

/// Concurrent handshakes at most: silent connections must not use up the file descriptors.
const HANDSHAKES: usize = 128;

/// Pause after a failed accept, for example without free descriptors.
const RETRY_ACCEPT_AFTER: Duration = Duration::from_millis(100);

/// Authenticated connections, for tonic to serve. Accepts on `listener` until the returned stream is dropped. Must be
/// called in a runtime.
pub fn incoming(
    listener: TcpListener,
    identity: &ClusterIdentity,
) -> impl Stream<Item = io::Result<TlsStream<TcpStream>>> + use<> {
    let acceptor = TlsAcceptor::from(Arc::clone(&identity.server));
    let auth = identity.auth();
    let (authenticated, mut incoming) = mpsc::channel(1);
    roadstead_util::spawn_worker("cluster connections", async move {
        let permits = Arc::new(Semaphore::new(HANDSHAKES));
        while let Ok(permit) = Arc::clone(&permits).acquire_owned().await {
            let accepted = tokio::select! {
                accepted = listener.accept() => accepted,
                () = authenticated.closed() => return,
            };
            let Ok((stream, peer)) = accepted else {
                tokio::time::sleep(RETRY_ACCEPT_AFTER).await;
                continue;
            };
            let (acceptor, authenticated) = (acceptor.clone(), authenticated.clone());
            tokio::spawn(async move {
                let handshake =
                    tokio::time::timeout(HANDSHAKE_WITHIN, handshake(stream, &acceptor));
                let reason = match handshake.await {
                    Ok(Ok(stream)) => {
                        drop(permit);
                        let _stopped = authenticated.send(Ok(stream)).await;
                        return;
                    }
                    // Also the cluster's own processes give up on a busy machine.
                    Ok(Err(error)) if error.kind() != io::ErrorKind::InvalidData => {
                        tracing::debug!(%peer, %error, "a connection ended during its handshake");
                        return;
                    }
                    Ok(Err(error)) => refusal(&error, auth),
                    Err(_elapsed) => {
                        tracing::warn!(%peer, "closed a connection whose handshake took more than 5 s: the peer or this machine may be overloaded");
                        return;
                    }
                };
                tracing::warn!(%peer, reason, "refused a connection: not a process of this cluster");
            });
        }
    });
    futures::stream::poll_fn(move |context| incoming.poll_recv(context))
}

async fn handshake(stream: TcpStream, acceptor: &TlsAcceptor) -> io::Result<TlsStream<TcpStream>> {
    stream.set_nodelay(true)?;
    acceptor.accept(stream).await
}
