//! Accepts connections, and drains them at shutdown.

mod active_requests;
mod backlog;
mod connection;
mod connection_limit;
mod connection_service;
mod hangup;
mod header_limit;
mod http_connection;
mod http_service;
mod http_stream;
mod poll_on_wake;
mod proxy_protocol;
mod read_ahead;
mod request_handle;
mod response_body;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use ipnet::IpNet;
use roadstead_listen::{Listener, Peer, ServerTls, Stream};
use roadstead_telemetry::metrics::Metrics;
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use backlog::{Accepted, Backlog};
use connection::Connection;
use connection_limit::{ConnectionLimiter, ConnectionPermit};
use http_connection::HttpBuilders;
use http_service::SharedService;
pub use http_service::{Answer, HttpService, routed};
pub use request_handle::{Arrival, RequestHandle, WaitingRequest};
pub use response_body::FileBody;

use crate::workers::{WorkerSlot, Workers};
use crate::{NodeIdentity, Readiness};

/// A listener closes when no client has connected for this long. The kernel reports a connection after it is
/// established, and closing the listener resets those that are not accepted by then.
const QUIET_PERIOD: Duration = Duration::from_millis(50);

/// The limit of that wait while clients keep connecting.
const LONGEST_ACCEPT: Duration = Duration::from_secs(1);

/// The pause after an error of the process (out of file descriptors, for example), not of one connection.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// How connections are served.
#[derive(Debug, Clone)]
pub struct ServerOptions {
    /// The server closes a connection if the client accepts no byte of a response for this long.
    pub stalled_after: Duration,
    /// The server closes connections that are idle for this long. Longer than the idle timeout of balancers in front:
    /// the side that closes first loses no request.
    pub keep_alive: Duration,
    /// Determines how long a draining server accepts connections: balancers open them until their next check finds that
    /// the server is not ready.
    pub readiness: Readiness,
    /// The time after that for requests under way to finish.
    pub drain_within: Duration,
    pub http2: bool,
    /// The limit of open connections. At the limit, the server closes idle and waiting ones; without any, new ones wait.
    pub connections: usize,
    /// The concurrent requests for which the process has room. The service reads it from each [`RequestHandle`], and keeps it.
    pub requests: usize,
    /// The addresses of proxies that begin each connection with a PROXY header. The server closes connections from
    /// other addresses. `None`: connections have no PROXY header.
    pub proxy_protocol: Option<Vec<IpNet>>,
    /// Counts the connections.
    pub metrics: Option<Metrics>,
    /// Threads that each serve their own connections. `None`: the threads of the runtime share all connections.
    pub workers: Option<Workers>,
    /// Answers the challenges of gateways. `None`: the server is no node of a cluster.
    pub node: Option<Arc<NodeIdentity>>,
}

/// The result of a drain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DrainOutcome {
    /// All requests under way finished.
    Complete,
    /// The drain timed out, and open connections were closed.
    CutOff,
}

/// The three steps of a shutdown.
#[derive(Debug, Clone)]
struct Shutdown {
    /// Responses carry `Connection: close`, so that clients reconnect to another server.
    drain: CancellationToken,
    /// No new requests.
    close: CancellationToken,
    /// Open connections are closed.
    cut_off: CancellationToken,
}

/// Serves the listeners until the drain begins, then finishes the requests under way.
pub async fn serve(
    listeners: Vec<Listener>,
    tls: Option<ServerTls>,
    service: impl HttpService,
    options: ServerOptions,
    drain: CancellationToken,
) -> DrainOutcome {
    let context = ServerContext {
        has_logged_distrust: AtomicBool::new(false),
        tls,
        http_builders: HttpBuilders::new(),
        service: SharedService::new(service, options.node.clone()),
        options,
        shutdown: Shutdown {
            drain,
            close: CancellationToken::new(),
            cut_off: CancellationToken::new(),
        },
    };
    start(listeners, context).await
}

/// An `async fn` is compiled in the crate that polls it, with that crate's optimization. The box keeps it here.
fn start(listeners: Vec<Listener>, context: ServerContext) -> BoxFuture<'static, DrainOutcome> {
    Box::pin(run(listeners, Arc::new(context)))
}

async fn run(listeners: Vec<Listener>, context: Arc<ServerContext>) -> DrainOutcome {
    let (options, shutdown) = (&context.options, &context.shutdown);
    let connections = TaskTracker::new();
    let limiter = ConnectionLimiter::new(options.connections, options.requests);
    let accepting = |listener| accept(listener, &context, &limiter, &connections);
    futures::future::join_all(listeners.into_iter().map(accepting)).await;
    shutdown.close.cancel();
    connections.close();
    let is_complete = tokio::select! {
        drained = timeout(options.drain_within, connections.wait()) => drained.is_ok(),
        () = options.readiness.stopped() => connections.is_empty(),
    };
    if is_complete {
        return DrainOutcome::Complete;
    }
    tracing::warn!(
        connections = connections.len(),
        "drain timed out: closing open connections"
    );
    shutdown.cut_off.cancel();
    connections.wait().await;
    DrainOutcome::CutOff
}

/// Everything that a connection needs of its server.
struct ServerContext {
    has_logged_distrust: AtomicBool,
    tls: Option<ServerTls>,
    http_builders: HttpBuilders,
    service: SharedService,
    options: ServerOptions,
    shutdown: Shutdown,
}

impl ServerContext {
    /// Logs a client that does not trust the certificate, the first one with the remedy.
    fn log_distrust(&self, peer: &Peer) {
        if self.has_logged_distrust.swap(true, Ordering::Relaxed) {
            tracing::debug!(%peer, "a client does not trust the certificate");
        } else {
            tracing::warn!(
                %peer,
                "a client does not trust the certificate: where it is signed by an authority of your own, give that \
                 authority's certificate to each client (docker: /etc/docker/certs.d/HOST:PORT/ca.crt); where an \
                 intermediate is missing, append it to http.tls.certificate"
            );
        }
    }
}

async fn accept(
    listener: Listener,
    context: &Arc<ServerContext>,
    limiter: &ConnectionLimiter,
    connections: &TaskTracker,
) {
    let drain = context.shutdown.drain.clone();
    let mut backlog = Backlog::of(listener);
    let begin = |permit: ConnectionPermit, accepted: Accepted| {
        permit
            .active_requests
            .set_established_after(accepted.established_after);
        let connection = Connection::new(permit, accepted.peer, Arc::clone(context));
        let slot = context.options.workers.as_ref().and_then(Workers::assign);
        spawn_connection(slot, connection, accepted.stream, connections);
    };

    while let Some(accepted) = drain.run_until_cancelled(backlog.accept()).await {
        match accepted {
            Ok(accepted) => {
                // An accepted connection is served, even if the drain begins at this moment.
                let permit = tokio::select! {
                    biased;
                    permit = limiter.acquire() => permit,
                    () = drain.cancelled() => break,
                };
                begin(permit, accepted);
            }
            Err(error) => {
                tracing::error!(%error, "could not accept a connection");
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }

    // Clients that have connected are served: closing the listener would reset their connections.
    let until = Instant::now() + context.options.readiness.lame_duck();
    while until.elapsed() < LONGEST_ACCEPT {
        let left = until.saturating_duration_since(Instant::now());
        let next = async { (backlog.accept().await, limiter.acquire().await) };
        let next = timeout(left.max(QUIET_PERIOD), next);
        let next = tokio::select! {
            next = next => next,
            () = context.options.readiness.stopped() => break,
        };
        match next {
            Ok((Ok(accepted), permit)) => begin(permit, accepted),
            Ok((Err(_logged_before), _)) => tokio::time::sleep(ACCEPT_RETRY_DELAY).await,
            Err(_quiet) => break,
        }
    }

    for accepted in backlog.close() {
        // A client without a permit now would not be served before the end.
        if let Some(permit) = limiter.acquire().now_or_never() {
            begin(permit, accepted);
        }
    }
}

/// Serves a connection on this runtime, or on its worker's.
fn spawn_connection(
    slot: Option<WorkerSlot>,
    connection: Connection,
    stream: Stream,
    connections: &TaskTracker,
) {
    let Some(slot) = slot else {
        connections.spawn(connection.serve(stream));
        return;
    };
    let runtime = Handle::clone(&slot);
    let moved = async move {
        let _until_it_ends = slot;
        match stream.move_here() {
            Ok(stream) => connection.serve(stream).await,
            Err(error) => tracing::error!(%error, "could not move a connection to its worker"),
        }
    };
    connections.spawn_on(moved, &runtime);
}

#[cfg(test)]
mod tests;
