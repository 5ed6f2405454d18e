//! Connects to Redis, and reconnects when the connection is lost. Explains a server of the wrong kind.

use std::sync::Arc;
use std::time::Duration;

use redis::aio::MultiplexedConnection;
use redis::{ErrorKind, RedisError, RedisResult, ServerErrorKind, Value, cmd};
use roadstead_config::{HostPort, RedisServers};
use roadstead_util::{Backoff, Supervisor, Worker, jitter};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::connect::{self, RedisConnection};
use super::link::RedisLink;
use crate::options::RedisOptions;

/// Keys to look up. In a cluster of two or more nodes, a single node almost never has all of them.
const PROBES: usize = 16;

/// How long the start of the process waits for the first connection.
const START_TIMEOUT: Duration = Duration::from_secs(1);

/// The pause between two attempts.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(15));

/// A connection of this age resets the pause.
const STABLE: Duration = Duration::from_secs(30);

/// Returns after the first attempt, or after a moment.
pub(super) async fn start(
    options: RedisOptions,
    link: Arc<RedisLink>,
) -> AbortOnDropHandle<Option<()>> {
    let (done, first_attempt) = oneshot::channel();
    let reconnecting =
        Supervisor::default().spawn_graceful("redis", stay_connected(options, link, done));
    let reconnecting = AbortOnDropHandle::new(reconnecting);
    if timeout(START_TIMEOUT, first_attempt).await.is_err() {
        tracing::warn!("redis has not responded yet; starting without it");
    }
    reconnecting
}

async fn stay_connected(
    mut options: RedisOptions,
    link: Arc<RedisLink>,
    first_attempt: oneshot::Sender<()>,
) {
    let mut first_attempt = Some(first_attempt);
    let mut backoff = BACKOFF;
    let servers = connect::description(&options.settings.servers);
    let worker = Worker::new(
        "redis",
        format!("redis cannot be used: {servers}; continuing without it, and trying again"),
    );

    for number in 0..=u64::MAX {
        match worker
            .attempt(Box::pin(connect_checked(&mut options)))
            .await
        {
            Ok(connection) => {
                link.connected(connection, number);
                tracing::info!(
                    "redis is used: {}",
                    connect::description(&options.settings.servers)
                );
                let since = Instant::now();
                let _timed_out = first_attempt.take().map(|done| done.send(()));
                link.lost.notified().await;
                // The link has logged that.
                worker.failed(&"the connection was lost");
                if since.elapsed() >= STABLE {
                    backoff.reset();
                }
            }
            Err(_logged) => {
                let _timed_out = first_attempt.take().map(|done| done.send(()));
            }
        }
        // Many processes lose the same Redis at the same time.
        sleep(jitter(backoff.next_delay(), 0.5..1.0)).await;
    }
}

/// Connects, and checks the kind of the server. The address of a cluster's node leads to the whole cluster.
pub(super) async fn connect_checked(
    options: &mut RedisOptions,
) -> Result<RedisConnection, RedisUnusable> {
    let mut connection = connect_or_explain(options).await?;
    let (RedisConnection::One(server), RedisServers::Single(addr)) =
        (&mut connection, &options.settings.servers)
    else {
        return Ok(connection);
    };
    let addr = addr.clone();
    let detected = timeout(options.timeouts.dial, detect(server)).await;
    match detected.unwrap_or(Ok(ServerKind::Server))? {
        ServerKind::Server => return Ok(connection),
        ServerKind::Sentinel(masters) => {
            return Err(RedisUnusable::WrongKind(addr, needs_master(&masters)));
        }
        ServerKind::ClusterNode => {}
    }
    tracing::info!("redis: {addr} is a node of a cluster; using its other nodes, too");
    options.settings.servers = RedisServers::Cluster(vec![addr]);
    connect_or_explain(options).await
}

async fn connect_or_explain(options: &RedisOptions) -> Result<RedisConnection, RedisUnusable> {
    match connect::connect(options).await {
        Ok(mut connection) => {
            connection.ping(options.timeouts.read).await?;
            Ok(connection)
        }
        Err(error) => {
            let kept = error.clone();
            let explained = timeout(options.timeouts.dial, explain(options, error)).await;
            Err(explained.unwrap_or(RedisUnusable::Failed(kept)))
        }
    }
}

/// The kind of server at an address: a single server, a node of a cluster, and a sentinel all accept
/// connections.
#[derive(Debug, PartialEq, Eq)]
enum ServerKind {
    /// A server that has all keys.
    Server,
    /// A node that has some of the keys.
    ClusterNode,
    /// A sentinel, with the names of its masters, if it permits to list them.
    Sentinel(Vec<String>),
}

#[derive(Debug, derive_more::Display, derive_more::From)]
pub(super) enum RedisUnusable {
    #[from]
    Failed(RedisError),
    /// The server is of another kind than the configuration says.
    #[display("{_0} {_1}")]
    WrongKind(HostPort, String),
}

/// Looks up keys that do not exist. A server may refuse that for other reasons, such as missing rights.
async fn detect(connection: &mut MultiplexedConnection) -> RedisResult<ServerKind> {
    for number in 0..PROBES {
        let mut probe = cmd("HMGET");
        probe.arg(format!("blobs::{number}")).arg("digest");
        let response: RedisResult<Value> = probe.query_async(connection).await;
        let Err(error) = response else { continue };
        return match error.kind() {
            ErrorKind::Server(
                ServerErrorKind::Moved | ServerErrorKind::Ask | ServerErrorKind::ClusterDown,
            ) => Ok(ServerKind::ClusterNode),
            ErrorKind::Server(ServerErrorKind::ResponseError)
                if error
                    .detail()
                    .is_some_and(|said| said.contains("unknown command")) =>
            {
                Ok(ServerKind::Sentinel(masters(connection).await))
            }
            ErrorKind::Server(_) | ErrorKind::Extension => Ok(ServerKind::Server),
            _ => Err(error),
        };
    }
    Ok(ServerKind::Server)
}

async fn masters(connection: &mut MultiplexedConnection) -> Vec<String> {
    let reply: RedisResult<Vec<std::collections::HashMap<String, String>>> =
        cmd("SENTINEL").arg("MASTERS").query_async(connection).await;
    let mut masters = reply.unwrap_or_default();
    let names = masters
        .iter_mut()
        .filter_map(|master| master.remove("name"));
    names.collect()
}

/// The missing setting for a sentinel.
fn needs_master(masters: &[String]) -> String {
    match masters {
        [] => "is a sentinel: set redis.mastername to the name of the master that it watches"
            .to_owned(),
        names => format!(
            "is a sentinel: set redis.mastername: {}",
            names.join(" or ")
        ),
    }
}

/// Explains why several addresses lead to no cluster and to no master: the first server that responds may be of another
/// kind.
async fn explain(options: &RedisOptions, error: RedisError) -> RedisUnusable {
    let (addrs, master) = match &options.settings.servers {
        RedisServers::Single(_) => return error.into(),
        RedisServers::Cluster(addrs) => (addrs, None),
        RedisServers::Sentinel {
            master, sentinels, ..
        } => (sentinels, Some(master)),
    };
    for addr in addrs {
        let Ok(mut connection) = connect::single(options, addr).await else {
            continue;
        };
        let reason = match (detect(&mut connection).await, master) {
            (Ok(ServerKind::Server), None) => {
                "is a single server, not a node of a cluster: write its address alone into redis.addrs".to_owned()
            }
            (Ok(ServerKind::Sentinel(masters)), None) => needs_master(&masters),
            (Ok(ServerKind::Server | ServerKind::ClusterNode), Some(_)) => {
                "is a server, not a sentinel: remove redis.mastername, or write the sentinels into redis.addrs".to_owned()
            }
            (Ok(ServerKind::Sentinel(masters)), Some(master))
                if !masters.is_empty() && !masters.contains(master) =>
            {
                format!("watches no master {master:?}: set redis.mastername: {}", masters.join(" or "))
            }
            _ => return error.into(),
        };
        return RedisUnusable::WrongKind(addr.clone(), reason);
    }
    error.into()
}
