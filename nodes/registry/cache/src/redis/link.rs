//! The connection to Redis, with a circuit breaker.
//!
//! ```text
//! up --(connection lost, or several time-outs in a row)--> down --(reconnected, and PING answered in time)--> up
//! ```
//! While it is down, no request is sent and none waits.

use std::fmt;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use redis::{Cmd, ErrorKind, RedisError, ServerErrorKind, Value};
use roadstead_telemetry::metrics::Metrics;
use tokio::sync::Notify;
use tokio::time::timeout;

use super::connect::RedisConnection;

/// Time-outs in a row that open the circuit breaker.
const TIMEOUTS: u32 = 3;

/// The failure of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RedisFault {
    /// There is no connection: the request was not sent.
    Down,
    /// Redis responded with an error, or not at all.
    Failed,
}

#[derive(Default, derive_more::Debug)]
#[debug("RedisLink({:?})", self.is_up())]
pub(crate) struct RedisLink {
    live: Mutex<Option<LiveConnection>>,
    timeouts_in_a_row: AtomicU32,
    pub(super) lost: Notify,
    pub(super) metrics: Option<Metrics>,
}

#[derive(Clone)]
struct LiveConnection {
    connection: RedisConnection,
    /// Counts the connections of this process.
    number: u64,
    /// An error response has been logged.
    has_logged_refusal: bool,
}

impl RedisLink {
    pub(crate) fn new(metrics: Option<Metrics>) -> Self {
        Self {
            metrics,
            ..Self::default()
        }
    }

    pub(crate) fn is_up(&self) -> bool {
        self.live.lock().is_some()
    }

    /// Sets a connection that has answered a `PING`.
    pub(super) fn connected(&self, connection: RedisConnection, number: u64) {
        self.timeouts_in_a_row.store(0, Ordering::Relaxed);
        *self.live.lock() = Some(LiveConnection {
            connection,
            number,
            has_logged_refusal: false,
        });
        if let Some(metrics) = &self.metrics {
            metrics.cache_redis_up(true);
        }
    }

    /// Runs commands in order on one connection.
    pub(crate) async fn run(
        &self,
        commands: &[Cmd],
        within: Duration,
    ) -> Result<Vec<Value>, RedisFault> {
        let mut live = self.live.lock().clone().ok_or(RedisFault::Down)?;
        match timeout(within, live.connection.run(commands)).await {
            Ok(Ok(values)) => {
                self.timeouts_in_a_row.store(0, Ordering::Relaxed);
                return Ok(values);
            }
            Ok(Err(error)) if is_refusal(&error) => self.log_refusal(live.number, &error),
            Ok(Err(error)) => self.disconnect(live.number, &error),
            Err(_late) => {
                if self.timeouts_in_a_row.fetch_add(1, Ordering::Relaxed) + 1 >= TIMEOUTS {
                    self.disconnect(live.number, &format_args!("no response within {within:?}"));
                }
            }
        }
        Err(RedisFault::Failed)
    }

    /// Drops the connection, unless a newer one has replaced it.
    fn disconnect(&self, number: u64, reason: &dyn fmt::Display) {
        if self.live.lock().take_if(|it| it.number == number).is_none() {
            return;
        }
        tracing::warn!(%reason, "redis failed: continuing without it");
        if let Some(metrics) = &self.metrics {
            metrics.cache_redis_up(false);
        }
        self.lost.notify_one();
    }

    fn log_refusal(&self, number: u64, error: &RedisError) {
        if let Some(live) = &mut *self.live.lock()
            && live.number == number
            && !std::mem::replace(&mut live.has_logged_refusal, true)
        {
            tracing::warn!(%error, "redis refused a command; reading the storage instead");
        }
    }
}

/// Whether Redis responded, and did nothing. An error that says that the server is not the master counts as a lost
/// connection.
fn is_refusal(error: &RedisError) -> bool {
    match error.kind() {
        ErrorKind::Server(kind) => !matches!(
            kind,
            ServerErrorKind::BusyLoading
                | ServerErrorKind::ClusterDown
                | ServerErrorKind::MasterDown
                | ServerErrorKind::ReadOnly
        ),
        // Such as OOM, if Redis may not evict entries.
        ErrorKind::Extension => true,
        _ => false,
    }
}
