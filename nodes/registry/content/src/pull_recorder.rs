//! Records pulls: in memory at once, in the store now and then.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use parking_lot::{Mutex, MutexGuard};
use roadstead_auth::Granted;
use roadstead_config::Config;
use roadstead_garbage::{ManifestKey, ManifestUse, PullTimes, store_time};
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Digest, Name, Reference};
use roadstead_storage_driver::Driver;
use roadstead_tag_rules::RetentionRules;
use roadstead_util::system_clock;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::error::RegistryError;

/// The longest time between two saves, if there are pulls. A node that is killed loses only repeated pulls of this time.
const SAVE_INTERVAL: Duration = Duration::from_mins(5);

/// Without pulls, a save shows that they are still being recorded.
const IDLE_INTERVAL: Duration = Duration::from_hours(24);

/// A save rewrites all times: so the pause after it is a second, and another one for so many manifests.
const MANIFESTS_A_SECOND: usize = 2000;

/// The page shows the pulls of other nodes this much later.
const RELOAD_AFTER: Duration = Duration::from_secs(10);

/// A store that hangs must not delay the end of the process.
const LAST_SAVE_WITHIN: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub struct PullRecorder {
    store: Arc<dyn Driver>,
    rules: Option<RetentionRules>,
    in_use: Duration,
    ignored: Vec<String>,
    unsaved: Mutex<HashMap<ManifestKey, RecentPull>>,
    /// The times in the store, and when they were read.
    saved: Mutex<(Arc<PullTimes>, Option<Instant>)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct RecentPull {
    at: Instant,
    /// By digest, in a registry with retention.
    pins: bool,
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

impl PullRecorder {
    pub(crate) fn new(store: Arc<dyn Driver>, config: &Config) -> Self {
        let settings = config.retention.as_ref();
        Self {
            store,
            rules: settings.map(|it| RetentionRules::new(&it.rules)),
            in_use: settings.map_or(Duration::ZERO, |it| it.in_use),
            ignored: settings.map_or_else(Vec::new, |it| it.ignore_pulls.clone()),
            unsaved: Mutex::default(),
            saved: Mutex::default(),
        }
    }

    /// Counts a `GET` or `HEAD` of a manifest. Does no I/O.
    pub fn record(
        &self,
        client: Option<&Granted>,
        name: &Name,
        asked: &Reference,
        digest: &Digest,
    ) {
        let names = client.map_or([None; 2], |it| [it.user(), it.token()]);
        if self
            .ignored
            .iter()
            .any(|it| names.contains(&Some(it.as_str())))
        {
            return;
        }
        let pins = matches!(asked, Reference::Digest(_)) && !self.in_use.is_zero();
        let (key, at) = (ManifestKey::of(name, digest), Instant::now());
        let mut unsaved = locked(&self.unsaved);
        if let Some(pull) = unsaved.get_mut(&key) {
            (pull.at, pull.pins) = (at, pull.pins || pins);
        } else if unsaved.len() < PullTimes::LIMIT {
            unsaved.insert(key, RecentPull { at, pins });
        }
    }

    /// Saves the recent pulls, and marks these manifests as in use.
    pub async fn save(&self, marked: &[ManifestKey]) -> Result<(), RegistryError> {
        let recent = locked(&self.unsaved).clone();
        // Before the store tells its time, so that a pause makes no pull older.
        let taken = Instant::now();
        let now = Timestamp::from(store_time(&*self.store).await?);
        let mut times = PullTimes::load(&*self.store).await?;
        let pulls = recent.iter().map(|(key, pull)| {
            let pulled = now.minus(taken - pull.at);
            let used = ManifestUse {
                pulled: Some(pulled),
                pinned_until: pull.pins.then(|| pulled.plus(self.in_use)),
                marked_until: None,
            };
            (*key, used)
        });
        let mark = ManifestUse {
            marked_until: Some(now.plus(self.in_use)),
            ..ManifestUse::default()
        };
        times.add(pulls.chain(marked.iter().map(|key| (*key, mark))));
        times.save(&*self.store, now).await?;
        *locked(&self.saved) = (Arc::new(times), Some(taken));
        locked(&self.unsaved).retain(|key, pull| recent.get(key) != Some(pull));
        Ok(())
    }

    /// Saves until cancelled, and then once more. With rules, the record begins at once.
    pub async fn keep_saving(&self, cancelled: &CancellationToken) {
        let saving = async {
            let (mut last, mut has_failed) = (self.rules.is_none().then(Instant::now), false);
            loop {
                if last.is_none_or(|last| self.is_due(last.elapsed())) {
                    let saved = self.save(&[]).await;
                    match &saved {
                        Ok(()) => last = Some(Instant::now()),
                        Err(error) if !has_failed => report(error),
                        Err(_) => sleep(RELOAD_AFTER).await,
                    }
                    has_failed = saved.is_err();
                }
                sleep(self.pause()).await;
            }
        };
        cancelled.run_until_cancelled(saving).await;
        let has_pulls = !locked(&self.unsaved).is_empty();
        if has_pulls {
            let saved = timeout(LAST_SAVE_WITHIN, self.save(&[])).await;
            if let Err(error) =
                saved.unwrap_or(Err(RegistryError::Busy("the storage does not answer")))
            {
                report(&error);
            }
        }
    }

    fn pause(&self) -> Duration {
        let manifests = locked(&self.saved).0.manifests();
        Duration::from_secs(1 + (manifests / MANIFESTS_A_SECOND) as u64)
    }

    /// A pull that may change a decision is saved at once: the first one after half of a period.
    fn is_due(&self, since_last: Duration) -> bool {
        let saved = Arc::clone(&locked(&self.saved).0);
        let unsaved = locked(&self.unsaved);
        if !unsaved.is_empty() && since_last >= SAVE_INTERVAL {
            return true;
        }
        let Some(rules) = &self.rules else {
            return false;
        };
        let now = Timestamp::from(system_clock()());
        let pulled_after = rules.shortest_pull_period().map(|it| now.minus(it / 2));
        let pinned_after = Some(now.plus(self.in_use / 2));
        let matters = |(key, pull): (&ManifestKey, &RecentPull)| {
            let known = saved.find(*key);
            known.pulled < pulled_after || (pull.pins && known.pinned_until < pinned_after)
        };
        since_last >= IDLE_INTERVAL || unsaved.iter().any(matters)
    }

    /// Reads the pulls of other nodes for [`last_pull`](Self::last_pull), unless that happened moments ago.
    pub async fn reload(&self) {
        let read = locked(&self.saved).1;
        if read.is_some_and(|read| read.elapsed() < RELOAD_AFTER + self.pause()) {
            return;
        }
        locked(&self.saved).1 = Some(Instant::now());
        match PullTimes::load(&*self.store).await {
            Ok(times) => locked(&self.saved).0 = Arc::new(times),
            Err(error) => tracing::warn!(%error, "could not read when images were last pulled"),
        }
    }

    pub fn last_pull(&self, key: ManifestKey) -> Option<SystemTime> {
        let own = locked(&self.unsaved).get(&key).copied();
        let own = own.and_then(|pull| system_clock()().checked_sub(pull.at.elapsed()));
        own.max(locked(&self.saved).0.find(key).pulled.map(SystemTime::from))
    }
}

fn report(error: &RegistryError) {
    tracing::warn!(%error, "could not save when images were last pulled");
}
