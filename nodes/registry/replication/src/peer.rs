//! Another site or registry: its client, its rules, and what its last answers mean for the next requests.

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use lru::LruCache;
use parking_lot::Mutex;
use roadstead_config::{Config, MirrorSettings, PeerSettings, ReplicationSettings};
use roadstead_oci::{Digest, Name};
use roadstead_upstream::{InvalidUpstream, PullError, UpstreamRegistry, within};
use roadstead_util::Live;
use roadstead_util::LogContext;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::rules::PullRules;

/// Marks each request to a peer, and each event of a copy.
pub(crate) const USER_AGENT: &str = concat!("roadstead-replication/", env!("CARGO_PKG_VERSION"));

/// Where `retention.inuse` names no time, restored tags and the images that are pulled at a peer stay for its default.
pub(crate) const STAY: Duration = Duration::from_hours(720);

/// The pause after a 429 without `Retry-After`, and the bounds of one with it.
const DEFAULT_PAUSE: Duration = Duration::from_secs(5);
const SHORTEST_PAUSE: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_hours(1);

/// A client waits this long for a peer that works, and for a peer whose last request got no response.
const PATIENCE: Duration = Duration::from_secs(5);
const PATIENCE_IN_OUTAGE: Duration = Duration::from_secs(1);

/// A request goes on without its client, so that a slow first answer ends the outage, too.
const LATEST_ANSWER: Duration = Duration::from_secs(15);

/// During a command, `/v2/` is asked after each such pause, and has this time. Together they outlast a credential helper.
const PROBE_PAUSE: Duration = Duration::from_secs(10);
const PROBE_TIMEOUT: Duration = Duration::from_secs(20);
const PROBE_BYTES: usize = 4096;

/// Requests for clients at a time to a peer that fails. Further clients do not wait.
const TRIALS: usize = 4;

/// Blobs whose origin is remembered: some megabytes.
const REMEMBERED_BLOBS: NonZeroUsize = NonZeroUsize::MIN.saturating_add(20_000);

/// Whether a request with this `User-Agent` comes from another site's replication.
pub fn is_peer_agent(user_agent: &str) -> bool {
    user_agent.starts_with("roadstead-replication/")
}

/// Why the settings of a peer name no usable registry.
#[derive(Debug, thiserror::Error)]
#[error("replication.peers.{peer}.{error}")]
pub struct InvalidPeer {
    peer: String,
    error: InvalidUpstream,
}

/// One entry of `replication.peers`.
#[derive(Debug)]
pub struct Peer {
    pub name: String,
    pub settings: PeerSettings,
    pub rules: PullRules,
    /// The name of the site that pulls.
    pub(crate) own_site: String,
    /// Its `maxrecords`.
    pub(crate) max_records: usize,
    /// Its configuration in force.
    config: Live<Config>,
    /// Not limited by `bandwidth`.
    pub registry: UpstreamRegistry,
    /// For the blobs of background copies, if there is a `bandwidth`.
    pub(crate) throttled: Option<UpstreamRegistry>,
    /// After a 429. Clients have a pause of their own: a backlog must not fail their pulls.
    background_pause: RatePause,
    client_pause: RatePause,
    is_silent: AtomicBool,
    /// The first of the requests that have failed in a row, with an error status or without a response.
    failing_since: Mutex<Option<Instant>>,
    /// A command has given up on it.
    is_frozen: AtomicBool,
    trials: Arc<Semaphore>,
    /// Blobs whose bytes this peer has sent.
    delivered: Mutex<LruCache<Digest, ()>>,
}

/// A repository of a peer, with its name at this site.
#[derive(Debug, Clone)]
pub struct PeerRepository {
    pub peer: Arc<Peer>,
    pub remote: Name,
    pub local: Name,
}

impl Peer {
    /// The configured peers. Sends no request, but reads their files of CA certificates. Blocks.
    pub fn all(config: &Config) -> Result<Vec<Arc<Self>>, InvalidPeer> {
        Self::following(&Live::new(config.clone()))
    }

    /// The time for which this site keeps an image after a pull by digest at the peer.
    pub(crate) fn in_use(&self) -> Duration {
        let config = self.config.get();
        config.retention.as_ref().map_or(STAY, |it| it.in_use)
    }

    /// As [`all`](Self::all), for a server, whose policy may change.
    pub fn following(live: &Live<Config>) -> Result<Vec<Arc<Self>>, InvalidPeer> {
        let config = live.get();
        let Some(section) = &config.replication else {
            return Ok(Vec::new());
        };
        let new = |settings| Self::new(settings, section, live).map(Arc::new);
        section.peers.iter().map(new).collect()
    }

    fn new(
        settings: &PeerSettings,
        section: &ReplicationSettings,
        config: &Live<Config>,
    ) -> Result<Self, InvalidPeer> {
        let client = |bandwidth| {
            let remote = MirrorSettings {
                bandwidth,
                ..settings.remote.clone()
            };
            UpstreamRegistry::with_agent(&remote, USER_AGENT).map_err(|error| InvalidPeer {
                peer: settings.name.clone(),
                error,
            })
        };
        let bandwidth = settings.remote.bandwidth;
        Ok(Self {
            name: settings.name.clone(),
            settings: settings.clone(),
            rules: PullRules::new(settings, &config.get().mirrors),
            config: config.clone(),
            own_site: section.site.clone(),
            max_records: section.max_records,
            registry: client(None)?,
            throttled: bandwidth.map(|rate| client(Some(rate))).transpose()?,
            background_pause: RatePause::default(),
            client_pause: RatePause::default(),
            is_silent: AtomicBool::new(false),
            failing_since: Mutex::default(),
            is_frozen: AtomicBool::new(false),
            trials: Arc::new(Semaphore::new(TRIALS)),
            delivered: Mutex::new(LruCache::sparse(REMEMBERED_BLOBS)),
        })
    }

    pub(crate) fn repository(self: &Arc<Self>, remote: Name, local: Name) -> PeerRepository {
        PeerRepository {
            peer: Arc::clone(self),
            remote,
            local,
        }
    }

    /// Sends a request of background work, once the pause after the peer's last 429 is over.
    pub async fn ask<T>(
        &self,
        request: impl Future<Output = Result<T, PullError>>,
    ) -> Result<T, PullError> {
        while let Some(end) = self.background_pause.end() {
            sleep_until(end).await;
        }
        let answer = request.await;
        self.record_outcome(&self.background_pause, answer.as_ref().err());
        answer
    }

    /// Ends the work of a command, and all its later work, if the peer as a whole stops responding.
    pub(crate) async fn unless_frozen<T>(
        &self,
        work: impl Future<Output = T>,
    ) -> Result<T, String> {
        if !self.is_frozen.load(Ordering::Relaxed) {
            tokio::select! {
                done = work => return Ok(done),
                () = Box::pin(self.freezes()) => self.is_frozen.store(true, Ordering::Relaxed),
            }
        }
        Err(format!(
            "{} has not responded for {PROBE_TIMEOUT:?}; check the peer and the link to it, and repeat the command",
            self.settings.remote.remote_url
        ))
    }

    /// Any response is a sign of life. The work itself reports other failures.
    async fn freezes(&self) {
        loop {
            sleep(PROBE_PAUSE).await;
            if self.background_pause.end().is_some() {
                continue;
            }
            let probe = self.registry.document("", PROBE_BYTES);
            if timeout(PROBE_TIMEOUT, probe).await.is_err() {
                return;
            }
        }
    }

    /// Sends a request for a client that waits. A peer that fails costs it little time or none.
    pub(crate) async fn ask_for_client<T: Send + 'static>(
        self: &Arc<Self>,
        request: impl Future<Output = Result<T, PullError>> + Send + 'static,
    ) -> Result<T, PullError> {
        if self.client_pause.end().is_some() {
            return Err(PullError::RateLimited { retry_after: None });
        }
        let silent = || PullError::Unavailable("it did not respond a moment ago".to_owned());
        let (patience, trial) = if self.is_silent.load(Ordering::Relaxed) {
            let trial = Arc::clone(&self.trials).try_acquire_owned();
            (PATIENCE_IN_OUTAGE, Some(trial.map_err(|_all| silent())?))
        } else {
            (PATIENCE, None)
        };
        let peer = Arc::clone(self);
        let asking = async move {
            let answer = within(LATEST_ANSWER, request).await;
            peer.record_outcome(&peer.client_pause, answer.as_ref().err());
            drop(trial);
            answer
        };
        let asking = tokio::spawn(LogContext::current().around(asking));
        let answer = async { asking.await.unwrap_or_else(|_stopped| Err(silent())) };
        let answer = within(patience, answer).await;
        if matches!(answer, Err(PullError::Unavailable(_))) {
            self.is_silent.store(true, Ordering::Relaxed);
            self.failing_since.lock().get_or_insert_with(Instant::now);
        }
        answer
    }

    fn record_outcome(&self, pause: &RatePause, error: Option<&PullError>) {
        let is_silent = matches!(error, Some(PullError::Unavailable(_)));
        self.is_silent.store(is_silent, Ordering::Relaxed);
        if let Some(PullError::RateLimited { retry_after }) = error {
            pause.extend(retry_after.unwrap_or(DEFAULT_PAUSE));
        }

        let mut failing_since = self.failing_since.lock();
        *failing_since = match error {
            None | Some(PullError::RateLimited { .. }) => None,
            Some(error) if error.is_answer() => None,
            Some(_failure) => failing_since.or_else(|| Some(Instant::now())),
        };
    }

    /// The time for which all requests of this node have failed. Zero if the last one has not.
    pub(crate) fn failing_for(&self) -> Duration {
        let failing_since = *self.failing_since.lock();
        failing_since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    pub(crate) fn record_delivered(&self, digest: &Digest) {
        self.delivered.lock().put(digest.clone(), ());
    }

    pub(crate) fn has_delivered(&self, digest: &Digest) -> bool {
        self.delivered.lock().get(digest).is_some()
    }
}

/// The time until which a peer wants no requests.
#[derive(Debug, Default)]
struct RatePause(Mutex<Option<Instant>>);

impl RatePause {
    fn end(&self) -> Option<Instant> {
        self.0.lock().filter(|end| *end > Instant::now())
    }

    fn extend(&self, pause: Duration) {
        let end = Instant::now() + pause.clamp(SHORTEST_PAUSE, LONGEST_PAUSE);
        let mut known = self.0.lock();
        *known = (*known).max(Some(end));
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    fn peer() -> Arc<Peer> {
        let yaml = "version: 0.1\nstorage: inmemory\nreplication: {site: eu, peers: {us: \
                    {remoteurl: 'http://127.0.0.1:1', pull: [{repositories: ['**']}]}}}";
        let config = Config::load(yaml, []).unwrap().config;
        Peer::all(&config).unwrap().remove(0)
    }

    async fn seconds<T>(work: impl Future<Output = T>) -> u64 {
        let began = Instant::now();
        work.await;
        began.elapsed().as_secs()
    }

    #[tokio::test(start_paused = true)]
    async fn a_rate_limit_pauses_background_requests_and_no_clients() {
        let peer = peer();
        for (asked, pause) in [
            (Some(40), 40),
            (None, 5),
            (Some(0), 1),
            (Some(u64::MAX), 3600),
        ] {
            let retry_after = asked.map(Duration::from_secs);
            let limited = ready(Err::<(), _>(PullError::RateLimited { retry_after }));
            peer.ask(limited).await.unwrap_err();
            assert_eq!(peer.ask_for_client(ready(Ok(1))).await, Ok(1));
            assert_eq!(seconds(peer.ask(ready(Ok(())))).await, pause);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_rate_limit_for_a_client_is_obeyed_without_waiting() {
        let (peer, retry_after) = (peer(), Some(Duration::from_secs(9)));
        let limited = ready(Err::<(), _>(PullError::RateLimited { retry_after }));
        peer.ask_for_client(limited).await.unwrap_err();
        peer.ask_for_client(ready(Ok(()))).await.unwrap_err();
        tokio::time::advance(Duration::from_secs(9)).await;
        assert_eq!(peer.ask_for_client(ready(Ok(()))).await, Ok(()));
    }

    #[tokio::test(start_paused = true)]
    async fn a_peer_fails_from_its_first_error_until_its_next_answer() {
        let peer = peer();
        let pause = Duration::from_secs(15);
        for _ in 0..2 {
            let failed = ready(Err::<(), _>(PullError::Failed("502".to_owned())));
            peer.ask_for_client(failed).await.unwrap_err();
            tokio::time::advance(pause).await;
        }
        assert_eq!(peer.failing_for(), 2 * pause);

        peer.ask(ready(Ok(()))).await.unwrap();
        assert_eq!(peer.failing_for(), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_peer_delays_few_clients_and_serves_again_after_its_first_answer() {
        let peer = peer();
        let mut waits = Vec::new();
        for _ in 0..7 {
            waits.push(seconds(peer.ask_for_client::<()>(pending())).await);
        }
        assert_eq!(waits, [5, 1, 1, 1, 1, 0, 0]);
        sleep(LATEST_ANSWER).await;
        let slow = || async {
            sleep(Duration::from_secs(2)).await;
            Ok(())
        };
        peer.ask_for_client(slow()).await.unwrap_err();
        sleep(Duration::from_secs(2)).await;
        assert_eq!(peer.ask_for_client(slow()).await, Ok(()));
    }
}
