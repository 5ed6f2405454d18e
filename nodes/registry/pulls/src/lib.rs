//! Records pulls: in memory at once, in the store now and then.

mod saving;
mod settings;
mod voidings;

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use std::io;
use std::num::NonZeroUsize;
use std::path::Path;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

use futures::FutureExt as _;
use lru::LruCache;
use parking_lot::Mutex;
use roadstead_auth::Granted;
use roadstead_config::Config;
use roadstead_journal::{Activity, LinkChange};
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Digest, Name, Reference};
use roadstead_repository::{
    HoldPeriod, ManifestKey, ManifestUse, MirrorScope, PullFormat, PullTimes, UnsavedPulls,
    UnsavedUse, has_had_retention, mirror_scope,
};
use roadstead_storage_driver::Driver;
use roadstead_util::{Clock, Derived, Live, Worker, system_clock};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use settings::PullSettings;
use voidings::Voidings;

/// The longest time between two saves, if there are pulls. A node that is killed loses only repeated pulls of this time.
const SAVE_INTERVAL: Duration = Duration::from_mins(5);

/// The interval of saves without pulls. They show readers that pulls are still being recorded.
const IDLE_INTERVAL: Duration = Duration::from_hours(24);

/// The pause between two saves. A pull that matters protects its image after this time, however many are recorded.
const SAVE_PAUSE: Duration = Duration::from_secs(1);

/// The web UI shows the pulls of other nodes this much later.
const RELOAD_AFTER: Duration = Duration::from_secs(10);

/// In a cluster or a replicating site, a pull is saved early if the manifest's last saved pull is older than this.
const NEWS_AFTER: Duration = Duration::from_hours(1);

/// The timeout of the last save, so that a hung store delays no shutdown. A mirror has none: it saves no pull early.
const LAST_SAVE_WITHIN: Duration = Duration::from_secs(2);

/// The size of each thread's cache of keys: about a hundred manifests get most pulls.
const HOT: NonZeroUsize = NonZeroUsize::new(128).expect("above zero");

thread_local! {
    /// Caches keys: each is a SHA-256, which takes a sixth of a pull's time on a processor without SHA instructions.
    static KEYS: RefCell<LruCache<(Name, Digest), ManifestKey>> = RefCell::new(LruCache::new(HOT));
}

/// The pulls of this node in one [`PullFormat`].
#[derive(Debug)]
pub struct PullRecorder {
    store: Arc<dyn Driver>,
    format: PullFormat,
    clock: Clock,
    /// `None` in a mirror.
    settings: Option<Derived<Config, PullSettings>>,
    /// A read-only registry writes only if its pulls can protect an image.
    is_read_only: bool,
    /// Other processes change this storage, too.
    has_other_writers: bool,
    /// A collection keeps the images of mirrors anyway, so a pull by digest is like any other there.
    mirrors: MirrorScope,
    /// Tells the leader of a replicating cluster of each save.
    activity: Option<Activity>,
    /// The uses at other sites that are not saved yet.
    at_peers: Mutex<HashMap<ManifestKey, ManifestUse>>,
    unsaved: Mutex<HashMap<ManifestKey, RecentPull, lru::DefaultHasher>>,
    /// A copy of `unsaved` while the store refuses it.
    local: OnceLock<Arc<Mutex<UnsavedPulls>>>,
    /// The times that are known to be in the store, and when all were read.
    saved: Mutex<(Arc<PullTimes>, Option<Instant>)>,
    /// The period in force by the names of the files, and when they were listed.
    listed_period: Mutex<Option<(HoldPeriod, Instant)>>,
    appended_files: AtomicU64,
    voidings: Voidings,
    /// Held during a merge, which would otherwise undo another one in `saved`. Appending does not wait for it.
    saving: tokio::sync::Mutex<()>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct RecentPull {
    at: Instant,
    /// Whether a pull was by digest, which keeps the manifest even without a tag.
    pins: bool,
}

impl PullRecorder {
    pub const UNSAVED_WHILE_READ_ONLY: &str = "this read-only registry cannot save its pulls, so retention or a garbage collection may remove images that clients pull only here";
    pub const READ_ONLY_REMEDY: &str = "let it write below roadstead/ in the storage, or protect these images with `roadstead retention mark`";

    pub fn new(store: Arc<dyn Driver>, format: PullFormat, clock: Clock) -> Self {
        Self {
            store,
            format,
            clock,
            settings: None,
            is_read_only: false,
            has_other_writers: false,
            mirrors: MirrorScope::None,
            activity: None,
            at_peers: Mutex::default(),
            unsaved: Mutex::default(),
            local: OnceLock::new(),
            saved: Mutex::new((Arc::new(PullTimes::new(format)), None)),
            listed_period: Mutex::default(),
            appended_files: AtomicU64::new(0),
            voidings: Voidings::default(),
            saving: tokio::sync::Mutex::default(),
        }
    }

    pub fn for_retention(store: Arc<dyn Driver>, live: &Live<Config>) -> Self {
        let config = &*live.get();
        let is_node = config
            .cluster
            .as_ref()
            .is_some_and(|cluster| !cluster.metadata.is_empty());
        let replicates = config.replication.is_some();
        let is_read_only = config.storage.read_only;

        Self {
            settings: Some(live.derive(PullSettings::of)),
            is_read_only,
            has_other_writers: is_node || is_read_only,
            mirrors: mirror_scope(config),
            activity: (is_node && replicates).then(Activity::default),
            ..Self::new(store, PullFormat::Manifests, system_clock())
        }
    }

    fn settings(&self) -> Arc<PullSettings> {
        self.settings.as_ref().map_or_default(Derived::get)
    }

    /// Keeps pulls in this directory while the store refuses them, and loads those that are there.
    pub fn keep_unsaved_in(&self, directory: &Path) -> io::Result<()> {
        let (local, pulls) = UnsavedPulls::read(directory)?;
        for (key, pins) in pulls {
            self.record_key(key, pins);
        }

        self.local.get_or_init(|| Arc::new(Mutex::new(local)));
        Ok(())
    }

    /// Replaces the local copy by the unsaved pulls, or after a save by none.
    async fn update_local(&self, is_saved: bool) {
        let Some(local) = self.local.get().cloned() else {
            return;
        };

        let mut pulls = Vec::new();
        if !is_saved {
            let unsaved = self.unsaved.lock();
            pulls.extend(unsaved.iter().map(|(key, pull)| (*key, pull.pins)));
        }

        let replaced = tokio::task::spawn_blocking(move || local.lock().replace(&pulls)).await;
        if let Ok(Err(error)) = replaced {
            tracing::debug!(%error, "could not keep the unsaved pulls in metadata.dir");
        }
    }

    /// Counts a `GET` or `HEAD` of a manifest. Does no I/O.
    pub fn record(
        &self,
        client: Option<&Granted>,
        name: &Name,
        reference: &Reference,
        digest: &Digest,
    ) {
        if client.is_some_and(|client| self.settings().ignores(client)) {
            return;
        }

        let manifest = (name.clone(), digest.clone());
        let compute_key = || ManifestKey::of(name, digest);
        let key = KEYS.with_borrow_mut(|keys| *keys.get_or_insert(manifest, compute_key));

        let pins = matches!(reference, Reference::Digest(_)) && !self.mirrors.contains(name);
        self.record_key(key, pins);
    }

    /// Counts a pull of a manifest or a layer in [`PullFormat::Mirror`]. Does no I/O.
    pub fn record_mirrored(&self, name: &Name, digest: &Digest) {
        self.record_key(ManifestKey::mirrored(name, digest), false);
    }

    /// Counts a use at another site like one here. Does no I/O.
    pub fn record_at_peer(&self, key: ManifestKey, used: ManifestUse) {
        let known = self.saved().find(key);
        let is_news = known.merged(used) != known;

        let mut unsaved = self.at_peers.lock();
        if is_news && unsaved.len() < PullTimes::LIMIT {
            let earlier = unsaved.entry(key).or_default();
            *earlier = earlier.merged(used);
        }
    }

    fn record_key(&self, key: ManifestKey, pins: bool) {
        let at = Instant::now();

        let mut unsaved = self.unsaved.lock();
        if let Some(pull) = unsaved.get_mut(&key) {
            pull.at = at;
            pull.pins |= pins;
        } else if unsaved.len() < PullTimes::LIMIT {
            unsaved.insert(key, RecentPull { at, pins });
        }
    }

    /// Forgets saved pulls before `since`, except those of `kept`. The next save in [`PullFormat::Mirror`] omits them.
    pub fn forget_before(&self, since: Timestamp, kept: &HashSet<ManifestKey>) {
        let is_kept = |key, used: ManifestUse| used.pulled >= Some(since) || kept.contains(&key);

        let mut saved = self.saved.lock();
        let (times, _read_at) = &mut *saved;
        Arc::make_mut(times).retain(is_kept);
    }

    /// Saves pulls until cancelled, and then once more. With retention rules, it writes the first record at once.
    pub async fn keep_saving(&self, cancelled: &CancellationToken) {
        if self.is_read_only {
            let waited = cancelled
                .run_until_cancelled(self.until_pulls_protect())
                .await;
            if waited.is_none() && !self.has_unsaved_pins() {
                return;
            }
        }

        let saving = futures::future::join(self.save_whenever_due(), self.keep_announcing());
        cancelled.run_until_cancelled(saving).await;

        let last_save = async {
            if self.has_unsaved() {
                self.save_at_shutdown().await;
            }
        };
        tokio::join!(last_save, self.announce_voidings());
    }

    /// Never returns.
    async fn save_whenever_due(&self) {
        let saves_at_once = self.settings().has_rules || self.is_read_only;
        let mut last_save = if saves_at_once {
            None
        } else {
            Some(Instant::now())
        };
        let worker = Worker::new("pull times", "could not save when images were last pulled");
        let mut is_reported = false;

        loop {
            self.watch_voidings().await;

            if last_save.is_none_or(|at| self.is_due(at.elapsed())) {
                let saved = worker.timed(Box::pin(self.save_recent())).await;
                if saved.is_err() {
                    self.update_local(false).await;
                }

                match saved {
                    Ok(()) => {
                        worker.succeeded();
                        last_save = Some(Instant::now());
                    }
                    Err(error) if self.may_lack_write_access().await => {
                        if !std::mem::replace(&mut is_reported, true) {
                            self.report(&error);
                        }
                        sleep(RELOAD_AFTER).await;
                    }
                    Err(error) if worker.failed(&error) => self.report(&error),
                    Err(_logged_before) => sleep(RELOAD_AFTER).await,
                }
            } else {
                // Another caller has saved the pulls.
                worker.succeeded();
            }

            sleep(SAVE_PAUSE).await;
        }
    }

    /// A read-only registry may serve a storage that cannot be written. That is a problem only if retention runs on it.
    async fn may_lack_write_access(&self) -> bool {
        self.is_read_only
            && !self.settings().has_rules
            && !Self::is_retention_used(&*self.store).await
    }

    /// Never returns. One announcement covers all voidings since the last one.
    async fn keep_announcing(&self) {
        loop {
            sleep(SAVE_PAUSE).await;
            if let Err(error) = self.voidings.announce(&*self.store).await {
                tracing::debug!(%error, "could not tell other processes to save their pulls");
                sleep(RELOAD_AFTER).await;
            }
        }
    }

    /// Tells the other processes now. After a failure, a server tries again.
    async fn announce_voidings(&self) {
        let announcing = self.voidings.announce(&*self.store).boxed();
        let _or_later = timeout(LAST_SAVE_WITHIN, announcing).await;
    }

    /// Costs a request only while repeated pulls by digest wait for their save.
    async fn watch_voidings(&self) {
        if !self.has_other_writers {
            return;
        }

        let last_repetition = self
            .unsaved
            .lock()
            .iter()
            .filter(|(key, pull)| pull.pins && self.voidings.is_repetition(**key))
            .map(|(_, pull)| pull.at)
            .max();
        if let Some(pulled) = last_repetition {
            self.voidings.watch(&*self.store, pulled).boxed().await;
        }
    }

    /// After a failure, the pulls go to the local copy, from which the next process loads them.
    async fn save_at_shutdown(&self) {
        let within = match self.format {
            PullFormat::Manifests => LAST_SAVE_WITHIN,
            PullFormat::Mirror => Duration::MAX,
        };

        match timeout(within, Box::pin(self.save_recent())).await {
            Ok(Ok(())) => return,
            Ok(Err(error)) => self.report(&error),
            Err(_elapsed) => self.report(&"the storage does not answer"),
        }
        self.update_local(false).await;
    }

    /// Whether the stored record shows that some server applies retention to this storage.
    pub async fn is_retention_used(store: &dyn Driver) -> bool {
        has_had_retention(store).await.unwrap_or(false)
    }

    /// Returns after a pull by digest, or once this registry or another one has rules. Without pulls to save, it asks the storage
    /// only once.
    async fn until_pulls_protect(&self) {
        while !self.settings().has_rules && !Self::is_retention_used(&*self.store).await {
            let asked = Instant::now();
            let is_due = |pull: &RecentPull| pull.at > asked || asked.elapsed() >= SAVE_INTERVAL;

            while asked.elapsed() < RELOAD_AFTER || !self.unsaved.lock().values().any(is_due) {
                if self.has_unsaved_pins() {
                    return;
                }
                sleep(SAVE_PAUSE).await;
            }
        }
    }

    /// `retention.inuse`, or else the last one that a server has had. Zero without either.
    fn set_period(&self) -> Duration {
        let stored = self.saved().period();
        let configured = self.settings().period.duration().unwrap_or_default();
        stored.max(configured)
    }

    /// Whether a pull keeps its image only if that has no tag.
    fn has_default_period(&self) -> bool {
        self.set_period().is_zero() && !matches!(self.settings().period, HoldPeriod::Written(_))
    }

    /// The period for which a mark or a pull by digest keeps its manifest.
    pub fn in_use(&self) -> Duration {
        if self.has_default_period() {
            PullTimes::DEFAULT_PERIOD
        } else {
            self.set_period()
        }
    }

    fn report(&self, error: &dyn std::fmt::Display) {
        if self.is_read_only {
            tracing::warn!(%error, "{}; {}", Self::UNSAVED_WHILE_READ_ONLY, Self::READ_ONLY_REMEDY);
        } else {
            tracing::warn!(%error, record = ?self.format, "could not save when images were last pulled");
        }
    }

    /// The manifests that may be in use by pulls which are not saved yet. Call it before reading the saved pulls.
    pub fn unsaved_uses(&self) -> Vec<UnsavedUse> {
        let in_use = self.in_use();

        let unsaved = self.unsaved.lock();
        unsaved
            .iter()
            .filter(|(_, pull)| pull.pins && pull.at.elapsed() < in_use)
            .map(|(key, pull)| UnsavedUse {
                key: *key,
                at: Some(pull.at),
            })
            .collect()
    }

    /// `history forget` has made earlier pulls void. All processes save the next pull of each manifest at once.
    pub async fn expect_repetitions(&self) {
        self.voidings.add();
        self.announce_voidings().await;
    }

    /// Saves the pulls by digest now, also repeated ones, so that a collection knows their times.
    pub async fn save_for_collection(&self) {
        self.announce_voidings().await;

        if !self.unsaved_uses().is_empty() {
            let _or_counted_as_unsaved =
                timeout(LAST_SAVE_WITHIN, self.save_recent().boxed()).await;
        }
    }

    fn has_unsaved_pins(&self) -> bool {
        self.unsaved.lock().values().any(|pull| pull.pins)
    }

    fn has_unsaved(&self) -> bool {
        !self.unsaved.lock().is_empty() || !self.at_peers.lock().is_empty()
    }

    /// The times in the store, as this process has last read or written them.
    pub fn saved(&self) -> Arc<PullTimes> {
        Arc::clone(&self.saved.lock().0)
    }

    /// Whether to save now. A pull that may protect an image is saved at once: the first after a voiding, or after half of a period.
    fn is_due(&self, since_last: Duration) -> bool {
        let pins_protect = !self.in_use().is_zero();
        let in_use = self.set_period();
        let saved = self.saved();
        let unsaved = self.unsaved.lock();

        if !self.at_peers.lock().is_empty() {
            return true;
        }
        if !unsaved.is_empty() && since_last >= SAVE_INTERVAL {
            return true;
        }

        // After a voiding, only a new pull keeps a manifest, however recent the saved one is.
        let is_first = |(key, pull): (&ManifestKey, &RecentPull)| {
            pull.pins && !self.voidings.is_repetition(*key)
        };
        if pins_protect && unsaved.iter().any(is_first) {
            return true;
        }

        let now = Timestamp::from((self.clock)());

        // Until such a pull is saved, `find` and other nodes' web UI show no pull or an old one, and peers do not keep the image.
        let is_news = |(key, pull): (&ManifestKey, &RecentPull)| {
            let known = saved.find(*key);
            let recent = Some(now.minus(NEWS_AFTER));
            known.pulled < recent || (pull.pins && known.pinned_until < recent)
        };
        let has_readers = self.format == PullFormat::Manifests;
        if has_readers && since_last >= RELOAD_AFTER && unsaved.iter().any(is_news) {
            return true;
        }

        let has_rules = self.settings().has_rules;
        if has_rules && since_last >= IDLE_INTERVAL {
            return true;
        }
        if !has_rules && in_use.is_zero() {
            return false;
        }

        // A pull matters once the saved one has used up half of the period for which it protects the manifest.
        let pull_period = self.settings().shortest_pull_period;
        let pulled_after = pull_period.map(|period| now.minus(period / 2));
        let pinned_after = (!in_use.is_zero()).then(|| now.plus(in_use / 2));
        let matters = |(key, pull): (&ManifestKey, &RecentPull)| {
            let known = saved.find(*key);
            known.pulled < pulled_after || (pull.pins && known.pinned_until < pinned_after)
        };
        unsaved.iter().any(matters)
    }

    /// Reads the pulls of other nodes for [`last_pull`](Self::last_pull), unless that happened moments ago.
    pub async fn reload(&self) {
        let (_, read_at) = *self.saved.lock();
        if read_at.is_some_and(|at| at.elapsed() < RELOAD_AFTER) {
            return;
        }

        // Set before the read, so that calls during it, or after its failure, do not read again.
        self.saved.lock().1 = Some(Instant::now());

        let mut times = PullTimes::clone(&self.saved());
        match times.refresh(&*self.store, self.settings().period).await {
            Ok(_has_changed) => self.saved.lock().0 = Arc::new(times),
            Err(error) => tracing::warn!(%error, "could not read when images were last pulled"),
        }
    }

    pub fn last_pull(&self, key: ManifestKey) -> Option<SystemTime> {
        let unsaved = self.unsaved.lock().get(&key).copied();
        let unsaved_time = unsaved.and_then(|pull| (self.clock)().checked_sub(pull.at.elapsed()));

        let saved = self.saved.lock();
        let (times, _read_at) = &*saved;
        let saved_time = times.find(key).pulled.map(SystemTime::from);

        unsaved_time.max(saved_time)
    }

    /// Learns of changes of links. Some of them make earlier pulls worthless, so that the next ones are saved at once.
    pub fn links_changed(&self, name: &Name, changes: &[LinkChange]) {
        let voids = |change: &LinkChange| match change.reference {
            Reference::Digest(_) => !change.parts.is_empty(),
            // The pulls from before the loss of a tag protect an image only with `retention`.
            Reference::Tag(_) => {
                let is_moved = change.old.is_some() && change.old != change.new;
                (is_moved || change.new.is_none()) && self.has_default_period()
            }
        };

        if !self.mirrors.contains(name) && changes.iter().any(voids) {
            self.voidings.add();
        }
    }
}

#[cfg(test)]
mod tests {
    use roadstead_oci::Algorithm;
    use roadstead_storage_driver::MemoryDriver;

    use super::*;

    #[tokio::test]
    async fn a_shutdown_saves_the_pulls_at_peers() {
        let store: Arc<dyn Driver> = Arc::new(MemoryDriver::new());
        let recorder = PullRecorder::new(Arc::clone(&store), PullFormat::Manifests, system_clock());
        let name = "app".parse().expect("a name");
        let key = ManifestKey::of(&name, &Digest::of(Algorithm::Sha256, b"image"));
        recorder.record_at_peer(key, ManifestUse::pulled_at(system_clock()().into()));
        let shutdown = CancellationToken::new();
        shutdown.cancel();
        recorder.keep_saving(&shutdown).await;
        let saved = PullTimes::load(&*store, HoldPeriod::Stored)
            .await
            .expect("the pulls");
        assert!(saved.find(key).pulled.is_some());
    }

    #[tokio::test]
    async fn the_lag_of_a_buckets_time_makes_no_pull_look_older() {
        let store: Arc<dyn Driver> = Arc::new(MemoryDriver::new());
        let clock: Clock = Arc::new(|| system_clock()() + Duration::from_millis(1200));
        let recorder = PullRecorder::new(
            Arc::clone(&store),
            PullFormat::Manifests,
            Arc::clone(&clock),
        );
        let name = "app".parse().expect("a name");
        let key = ManifestKey::of(&name, &Digest::of(Algorithm::Sha256, b"image"));

        let pushed = clock() - Duration::from_millis(10);
        recorder.record_key(key, true);
        recorder.save(&[]).await.expect("a saved pull");

        let saved = PullTimes::load(&*store, HoldPeriod::Stored).await;
        assert!(saved.expect("the pulls").find(key).pulled >= Some(pushed.into()));
    }
}
