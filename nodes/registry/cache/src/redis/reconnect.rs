//! Connects to Redis, and reconnects when the connection is lost.

use std::sync::Arc;
use std::time::Duration;

use roadstead_config::RedisServers;
use roadstead_util::{Backoff, FailureStreak, jitter};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::connect::{self, RedisConnection};
use super::kind::{self, RedisUnusable, ServerKind};
use super::link::RedisLink;
use crate::options::RedisOptions;

/// How long the start of the process waits for the first connection.
const START_TIMEOUT: Duration = Duration::from_secs(1);

/// The pause between two attempts.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(15));

/// A connection of this age resets the pause.
const STABLE: Duration = Duration::from_secs(30);

/// Returns after the first attempt, or after a moment.
pub(super) async fn start(options: RedisOptions, link: Arc<RedisLink>) -> AbortOnDropHandle<()> {
    let (done, first_attempt) = oneshot::channel();
    let reconnecting = AbortOnDropHandle::new(tokio::spawn(stay_connected(options, link, done)));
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
    let failures = FailureStreak::default();
    for number in 0.. {
        match connect_checked(&mut options).await {
            Ok(connection) => {
                link.connected(connection, number);
                tracing::info!(
                    "redis is used: {}",
                    connect::description(&options.settings.servers)
                );
                // The link logs the loss of this connection.
                failures.begin();
                let since = Instant::now();
                let _timed_out = first_attempt.take().map(|done| done.send(()));
                link.lost.notified().await;
                if since.elapsed() >= STABLE {
                    backoff.reset();
                }
            }
            Err(error) => {
                if failures.begin() {
                    let servers = connect::description(&options.settings.servers);
                    tracing::warn!(%error, "redis cannot be used: {servers}; continuing without it, and trying again");
                }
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
    let detected = timeout(options.timeouts.dial, kind::detect(server)).await;
    match detected.unwrap_or(Ok(ServerKind::Server))? {
        ServerKind::Server => return Ok(connection),
        ServerKind::Sentinel(masters) => {
            return Err(RedisUnusable::WrongKind(addr, kind::needs_master(&masters)));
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
            let explained = timeout(options.timeouts.dial, kind::explain(options, error)).await;
            Err(explained.unwrap_or(RedisUnusable::Failed(kept)))
        }
    }
}
