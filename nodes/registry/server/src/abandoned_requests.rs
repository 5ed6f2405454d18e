//! Requests whose clients left while this node was paused.
//!
//! The kernel of a paused node still accepts connections and stores what clients send. The clients time out, and push
//! or delete something newer at another node. When the node continues, it would carry out their old requests. So for a
//! while after each pause, the node checks whether the client of a request that moves or deletes something has closed
//! its side of the connection. At other times a closed side means nothing: a client may close it after the request and
//! still wait for the response.

use std::fmt::Write as _;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::backend::Backend;
use crate::error::RegistryError;

/// Interval at which a running node updates its timestamp.
const TICK: Duration = Duration::from_millis(250);

/// A longer gap between timestamps is a pause. No client times out sooner.
const PAUSE: Duration = Duration::from_secs(1);

/// Time after a pause in which requests may be older than the pause.
const RECENT: Duration = Duration::from_secs(10);

/// The TCP connections of this network namespace with their states: one file for IPv4 and one for IPv6.
const SOCKETS: [&str; 2] = ["/proc/self/net/tcp", "/proc/self/net/tcp6"];

/// The state of a connection that only the client has closed.
const CLOSE_WAIT: &str = "08";

/// Detects pauses of this process. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct PauseDetector(Arc<Ticks>);

#[derive(Debug)]
struct Ticks {
    begun: Instant,
    /// Milliseconds from `begun` to the last tick, and to the end of the last pause; 0 if there was none.
    ticked: AtomicU64,
    woke: AtomicU64,
}

impl Default for PauseDetector {
    fn default() -> Self {
        Self(Arc::new(Ticks {
            begun: Instant::now(),
            ticked: AtomicU64::new(0),
            woke: AtomicU64::new(0),
        }))
    }
}

impl PauseDetector {
    fn now(&self) -> u64 {
        u64::try_from(self.0.begun.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    pub(crate) async fn watch(&self, ended: &CancellationToken) {
        self.0.ticked.store(self.now(), Ordering::Relaxed);
        while ended.run_until_cancelled(sleep(TICK)).await.is_some() {
            self.tick();
        }
    }

    fn tick(&self) {
        let now = self.now();
        if self.is_paused_at(now) {
            self.0.woke.store(now, Ordering::Relaxed);
        }
        self.0.ticked.store(now, Ordering::Relaxed);
    }

    fn is_paused_at(&self, now: u64) -> bool {
        let ticked = self.0.ticked.load(Ordering::Relaxed);
        ticked > 0 && u128::from(now.saturating_sub(ticked)) > (TICK + PAUSE).as_millis()
    }

    /// Whether a request may be older than the last pause.
    fn ended_recently(&self) -> bool {
        let (now, woke) = (self.now(), self.0.woke.load(Ordering::Relaxed));
        let is_recent = u128::from(now.saturating_sub(woke)) < RECENT.as_millis();
        self.is_paused_at(now) || (woke > 0 && is_recent)
    }
}

impl Backend {
    /// Refuses a request whose client left while this node was paused. A client without a known address (unix socket,
    /// PROXY protocol) counts as present.
    pub(crate) async fn refuse_abandoned(
        &self,
        client: Option<SocketAddr>,
    ) -> Result<(), RegistryError> {
        let Some(client) = client.filter(|_| self.was_paused_recently()) else {
            return Ok(());
        };
        if !has_closed(client).await {
            return Ok(());
        }
        tracing::info!(
            %client,
            "refused a request whose client closed its connection while this node was paused: it may have asked another node"
        );
        Err(RegistryError::Busy(
            "the client closed its connection while this node was paused",
        ))
    }

    fn was_paused_recently(&self) -> bool {
        !self.lease.is_unlimited() && self.collection.invalidation().pauses().ended_recently()
    }
}

/// Whether the client has closed its side of the connection.
pub(crate) async fn has_closed(client: SocketAddr) -> bool {
    for sockets in SOCKETS {
        let listed = tokio::task::spawn_blocking(move || std::fs::read_to_string(sockets)).await;
        // Without these files, the client counts as present.
        if let Ok(Ok(listed)) = listed
            && is_closed_in(&listed, client)
        {
            return true;
        }
    }
    false
}

/// The second column is the local address, the third the client's, the fourth the state.
fn is_closed_in(listed: &str, client: SocketAddr) -> bool {
    let kernel_spelling = kernel_spelling(client);
    listed.lines().any(|line| {
        let mut columns = line.split_ascii_whitespace().skip(2);
        let (other, state) = (columns.next(), columns.next());
        other.is_some_and(|other| kernel_spelling.iter().any(|one| one == other))
            && state == Some(CLOSE_WAIT)
    })
}

/// An address as the kernel writes it: words of 32 bits in memory order. An IPv6 socket may have an IPv4 client.
fn kernel_spelling(client: SocketAddr) -> Vec<String> {
    let spell = |octets: &[u8]| {
        let mut text = String::new();
        for word in octets.chunks_exact(4) {
            let word = u32::from_ne_bytes([word[0], word[1], word[2], word[3]]);
            let _into_memory = write!(text, "{word:08X}");
        }
        format!("{text}:{:04X}", client.port())
    };
    match client.ip().to_canonical() {
        IpAddr::V4(ip) => vec![spell(&ip.octets()), spell(&ip.to_ipv6_mapped().octets())],
        IpAddr::V6(ip) => vec![spell(&ip.octets())],
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt as _;
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_pause_is_detected_and_expires() {
        let pauses = PauseDetector::default();
        tokio::time::advance(TICK).await;
        pauses.tick();
        assert!(!pauses.ended_recently());
        tokio::time::advance(TICK + PAUSE * 2).await;
        assert!(pauses.ended_recently(), "before the next tick");
        pauses.tick();
        assert!(pauses.ended_recently());
        for _ in 0..RECENT.as_millis() / TICK.as_millis() {
            tokio::time::advance(TICK).await;
            pauses.tick();
        }
        assert!(!pauses.ended_recently());
    }

    #[tokio::test]
    async fn a_client_that_closed_its_side_is_detected() {
        for address in ["127.0.0.1:0", "[::1]:0", "[::]:0"] {
            let Ok(listener) = TcpListener::bind(address).await else {
                continue;
            };
            let port = listener.local_addr().unwrap().port();
            let host = if address.starts_with("127") || address == "[::]:0" {
                "127.0.0.1"
            } else {
                "::1"
            };
            let mut client = TcpStream::connect((host, port)).await.unwrap();
            client.write_all(b"a request").await.unwrap();
            let (_connection, from) = listener.accept().await.unwrap();
            assert!(!has_closed(from).await, "{address}");
            client.shutdown().await.unwrap();
            while !has_closed(from).await {
                sleep(Duration::from_millis(1)).await;
            }
        }
    }
}
