//! Writes the recorded pulls to the store: each node appends its own, and the leader merges those of all.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use roadstead_metadata_client::Timestamp;
use roadstead_repository::{
    CollectError, HoldPeriod, ManifestKey, ManifestUse, PullFiles, PullFormat, PullTimes,
    store_time,
};
use roadstead_storage_driver::Driver;
use tokio::time::Instant;

use super::{PullRecorder, RecentPull};

/// A node that appends lists the files this often. The next merge corrects a file with an outdated period.
const LIST_EVERY: Duration = Duration::from_mins(1);

/// A bucket's time is a whole second, and arrives late. So it can lag by more than a second, although the clocks agree.
const STORE_TIME_LAG: Duration = Duration::from_secs(2);

/// A copy of the unsaved pulls. They stay in the recorder until the store has them.
struct PullsToSave {
    recent: HashMap<ManifestKey, RecentPull, lru::DefaultHasher>,
    at_peers: HashMap<ManifestKey, ManifestUse>,
    taken: Instant,
    /// By the clock of the record.
    now: Timestamp,
}

impl PullsToSave {
    fn uses(&self, in_use: Duration) -> Vec<(ManifestKey, ManifestUse)> {
        let here = self.recent.iter().map(|(key, pull)| {
            let pulled = self.now.minus(self.taken - pull.at);
            let used = ManifestUse {
                pulled: Some(pulled),
                pinned_until: pull.pins.then(|| pulled.plus(in_use)),
                ..ManifestUse::default()
            };
            (*key, used)
        });
        here.chain(self.at_peers.clone()).collect()
    }
}

impl PullRecorder {
    /// Saves the recent pulls at the lowest cost.
    pub(super) async fn save_recent(&self) -> Result<(), CollectError> {
        if self.format == PullFormat::Mirror {
            return self.save(&[]).await;
        }

        let pulls = self.pulls_to_save().await?;
        let known = *self.listed_period.lock();
        if let Some((period, listed)) = known
            && listed.elapsed() < LIST_EVERY
        {
            return self.append(&pulls, period).await;
        }

        let files = PullFiles::list(&*self.store).await?;
        let period = files.period(self.settings().period);
        let is_overdue = files.is_merge_overdue(self.settings().period, pulls.now);

        // Pulls do not wait for the merge of a large record.
        if !is_overdue || (files.has_merged() && self.has_unsaved()) {
            self.append(&pulls, period).await?;
        }
        if is_overdue {
            self.save(&[]).await?;
        }

        *self.listed_period.lock() = Some((period, Instant::now()));
        Ok(())
    }

    async fn append(&self, pulls: &PullsToSave, period: HoldPeriod) -> Result<(), CollectError> {
        let uses = pulls.uses(period.duration().unwrap_or_default());
        let appended = PullTimes::append(&*self.store, period, uses).await?;
        self.appended_files.fetch_add(1, Ordering::Relaxed);

        Arc::make_mut(&mut self.saved.lock().0).add_appended(appended);
        self.finish_save(pulls).await;
        Ok(())
    }

    /// The number of files that this process has appended since its start.
    pub fn appended_files(&self) -> u64 {
        self.appended_files.load(Ordering::Relaxed)
    }

    /// Merges the files of all nodes, if that is due. Returns how many appended ones it has found.
    pub async fn compact(&self) -> Result<usize, CollectError> {
        let files = PullFiles::list(&*self.store).await?;
        if !files.is_merge_due((self.clock)().into()) {
            return Ok(0);
        }
        self.save(&[]).await?;
        Ok(files.appended())
    }

    /// Drops the pulls of deleted manifests that are older than this.
    pub async fn forget_deleted(&self, kept_for: Duration) -> Result<(), CollectError> {
        let store = &*self.store;
        let mut times = PullTimes::load(store, self.settings().period).await?;
        if times.manifests() == 0 {
            return Ok(());
        }

        let now = store_time(store).await?.into();
        if Box::pin(times.forget_deleted(store, now, kept_for)).await? {
            times.save(store, now).await?;
        }
        Ok(())
    }

    /// Rewrites the whole record with the recent pulls, and marks these manifests as in use.
    pub async fn save(&self, marked: &[ManifestKey]) -> Result<(), CollectError> {
        let _saving = self.saving.lock().await;
        let pulls = self.pulls_to_save().await?;
        let mut times = match self.format {
            PullFormat::Manifests => PullTimes::load(&*self.store, self.settings().period).await?,
            PullFormat::Mirror => PullTimes::clone(&self.saved()),
        };

        let mark = ManifestUse {
            marked: Some(pulls.now),
            marked_until: Some(pulls.now.plus(times.period())),
            ..ManifestUse::default()
        };
        let marks = marked.iter().map(|key| (*key, mark));
        times.add(marks.chain(pulls.uses(times.period())));

        match times.save(&*self.store, pulls.now).await {
            // A mirror ignores a full store: eviction uses the times in memory, and the next save writes them all.
            Err(error) if error.is_write_refused() && self.format == PullFormat::Mirror => {}
            saved => saved?,
        }
        *self.saved.lock() = (Arc::new(times), Some(pulls.taken));
        self.finish_save(&pulls).await;
        Ok(())
    }

    async fn pulls_to_save(&self) -> Result<PullsToSave, CollectError> {
        let recent = self.unsaved.lock().clone();
        let at_peers = self.at_peers.lock().clone();

        // Taken before the clock is read, so that a pause of the process between the two makes no pull look older.
        let taken = Instant::now();
        let asked = (self.clock)();
        let told = match self.format {
            PullFormat::Manifests => store_time(&*self.store).await?,
            PullFormat::Mirror => asked,
        };

        // A slow answer must not date a pull after the change that followed it, nor a lagging one before the push of its tag.
        let agrees = asked <= told + STORE_TIME_LAG && told <= (self.clock)();
        let now = if agrees { asked } else { told };
        Ok(PullsToSave {
            recent,
            at_peers,
            taken,
            now: now.into(),
        })
    }

    /// Forgets the saved pulls, except those of manifests that were pulled again meanwhile.
    async fn finish_save(&self, saved: &PullsToSave) {
        let pins = saved.recent.iter().filter(|(_, pull)| pull.pins);
        self.voidings
            .add_saved(pins.map(|(key, pull)| (*key, pull.at)));

        self.unsaved
            .lock()
            .retain(|key, pull| saved.recent.get(key) != Some(pull));
        self.at_peers
            .lock()
            .retain(|key, used| saved.at_peers.get(key) != Some(used));
        self.update_local(true).await;

        if let Some(activity) = &self.activity {
            activity.announce(&*self.store).await;
        }
    }

    /// Rewrites the pull records for this server's `inuse`. Processes without that setting rely on them.
    pub async fn apply_period(&self) -> Result<(), CollectError> {
        let stored = PullTimes::stored_periods(&*self.store).await?;
        // A save also tells this process of a longer period that stays in force.
        if stored
            .iter()
            .any(|period| *period != self.settings().period.duration())
        {
            self.save(&[]).await?;
        }
        Ok(())
    }

    /// Merges the files of all nodes and `imported` pulls, and saves the result. `store` may limit the rate of reads.
    pub async fn merge(
        &self,
        store: &dyn Driver,
        imported: HashMap<ManifestKey, Timestamp>,
    ) -> Result<(), CollectError> {
        let saving = self.saving.lock().await;
        let mut times = PullTimes::clone(&self.saved());
        let is_changed = times.merge(store).await? || !imported.is_empty() || self.has_unsaved();
        let imported = imported.into_iter();
        times.add(imported.map(|(key, at)| (key, ManifestUse::pulled_at(at))));
        self.saved.lock().0 = Arc::new(times);
        drop(saving);
        if is_changed {
            self.save(&[]).await?;
        }
        Ok(())
    }
}
