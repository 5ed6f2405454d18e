//! Pinned repositories: all their links are recorded, and all their manifests and layers are on the disk.

mod survey;

use std::collections::{HashMap, HashSet};
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use futures::future::{join_all, ready};
use futures::{StreamExt as _, stream};
use roadstead_content::RegistryError;
use roadstead_disk_cache::FillError;
use roadstead_images::RepositoryNames;
use roadstead_metadata_client::relay_tags;
use roadstead_oci::{Digest, Name, Tag};
use roadstead_repository::walk::side_by_side;
use roadstead_storage_driver::StoreError;
use roadstead_util::Worker;
use tokio::time::{Instant, sleep};

use crate::state::LastKnownState;
use survey::Survey;

/// The interval of the check that the disk still has all content, which needs no request.
const FILL_INTERVAL: Duration = Duration::from_mins(3);

/// A survey of all repositories finds only the changes of other programs, so it may cost one listing in this many seconds.
const SECONDS_PER_LISTING: usize = 5 * 60;
/// A repository takes about this many listings, with the search for its name, and one more for so many links.
const LISTINGS: usize = 6;
const LINKS_PER_LISTING: usize = 500;

/// The pause after a turn, and after one that has failed.
const PAUSE: Duration = Duration::from_millis(500);
const RETRY_PAUSE: Duration = Duration::from_secs(10);

/// A turn begins downloads for this long, so that a new push does not wait for all earlier ones.
const FILL_TIME: Duration = Duration::from_secs(10);

/// Downloads at a time: a part of those that the disk cache allows, which pulls need as well.
const AT_ONCE: usize = 4;

/// Nodes relay only tags that move. A change of this one tells them of any push.
const PUSH_SIGNAL: &str = "_roadstead-pinned";

#[derive(Default)]
struct Surveys {
    by_name: HashMap<Name, Survey>,
    /// Repositories that have changed, or whose survey has failed.
    due: HashSet<Name>,
    /// When the names of all repositories were listed; `None` if any may have changed since.
    listed_at: Option<Instant>,
}

impl Surveys {
    fn links(&self) -> usize {
        self.by_name.values().map(|it| it.links).sum()
    }

    fn is_all_due(&self) -> bool {
        let listings = LISTINGS * self.by_name.len().max(1) + self.links() / LINKS_PER_LISTING;
        let interval = Duration::from_secs((listings * SECONDS_PER_LISTING) as u64);
        self.listed_at.is_none_or(|at| at.elapsed() >= interval)
    }
}

impl LastKnownState {
    /// Tells the other nodes of pushes to pinned repositories. Never ends.
    pub(crate) async fn announce_pushes(&self) {
        loop {
            let names = self.pinned.pushed.next().await;
            if let Ok(signal) = PUSH_SIGNAL.parse::<Tag>()
                && self.is_node()
            {
                let (metadata, signal) = (&*self.backend().metadata, [signal]);
                let relays = names
                    .iter()
                    .map(|name| relay_tags(metadata, name, &signal, false));
                join_all(relays).await;
            }
        }
    }

    /// Ends at once if no repository is pinned.
    pub(crate) async fn keep_pinned(&self) {
        if self.pinned.patterns.is_none() {
            self.disk.set_pinned(HashMap::new());
            return;
        }
        let worker = Worker::new(
            "pinned images",
            "could not copy pinned repositories to the disk cache; trying again",
        );
        let mut surveys = Surveys::default();
        let mut pause = Duration::ZERO;
        loop {
            tokio::select! {
                biased;
                () = self.pinned.all_changed.notified() => surveys.listed_at = None,
                names = self.pinned.changed.next() => surveys.due.extend(names),
                () = sleep(pause) => {}
            }
            self.health.until_working().await;
            let turn = Box::pin(self.turn(&mut surveys)).await;
            if !self.health.is_failing() {
                worker.record(&turn);
            }
            pause = match turn {
                Ok(true) => Duration::ZERO,
                Ok(false) => FILL_INTERVAL,
                Err(_) => RETRY_PAUSE,
            };
            sleep(PAUSE).await;
        }
    }

    /// Surveys the repositories that are due, and downloads for a while. Returns whether downloads are left.
    async fn turn(&self, surveys: &mut Surveys) -> Result<bool, RegistryError> {
        let mut surveyed = Ok(());
        if surveys.is_all_due() {
            match self.list_pinned(surveys).await {
                Err(error) if surveys.due.is_empty() => return Err(error),
                listed => surveyed = listed,
            }
        }
        let links = &AtomicUsize::new(surveys.links());
        let reads = std::mem::take(&mut surveys.due).into_iter().map(|name| {
            let mut survey = surveys.by_name.remove(&name).unwrap_or_default();
            async move { (self.survey(&name, &mut survey, links).await, name, survey) }
        });
        let read: Vec<_> = side_by_side(reads).collect().await;
        for (result, name, survey) in read {
            surveys.due.extend(result.is_err().then(|| name.clone()));
            if survey.links > 0 || result.is_err() {
                surveys.by_name.insert(name, survey);
            }
            surveyed = surveyed.and(result);
        }
        self.metrics.set_notes(self.table.count());
        let mut wanted = HashMap::<Digest, u64>::new();
        for survey in surveys.by_name.values() {
            wanted.extend(survey.blobs.clone());
            for (digest, (size, _)) in &survey.manifests {
                wanted.insert(digest.clone(), *size);
            }
        }
        // The pins of the previous process must outlast an outage during the first survey.
        if surveyed.is_ok() || !self.health.is_failing() {
            self.disk.set_pinned(wanted.clone());
        }
        let filled = self.fill(&wanted).await;
        surveyed.and(filled)
    }

    /// Makes the pinned repositories of the store due, and those that it had before.
    async fn list_pinned(&self, surveys: &mut Surveys) -> Result<(), RegistryError> {
        let mut names = self.table.names();
        names.retain(|it| self.pinned.contains(it));
        names.extend(surveys.by_name.keys().cloned());
        let mut listed = RepositoryNames::new(None, "");
        while let Some(name) = listed.next(&*self.backend().store, &self.pinned).await? {
            names.push(name);
        }
        surveys.due.extend(names);
        surveys.listed_at = Some(Instant::now());
        Ok(())
    }

    /// Returns whether time has run out before all downloads began.
    async fn fill(&self, wanted: &HashMap<Digest, u64>) -> Result<bool, RegistryError> {
        let missing = || wanted.iter().filter(|it| !self.disk.contains(it.0));
        let report = |missing: usize| self.metrics.set_pinned(wanted.len() - missing, missing);
        let before: Vec<_> = missing().map(|(it, size)| (it.clone(), *size)).collect();
        let until = Instant::now() + FILL_TIME;
        let was_missing = before.len();
        report(was_missing);
        let download = |(digest, size): (Digest, u64)| async move {
            (Instant::now() < until).then_some(())?;
            Some(self.disk.fetch(&digest, size).await)
        };
        let downloads = stream::iter(before).map(download).buffer_unordered(AT_ONCE);
        let results: Vec<_> = downloads.filter_map(ready).collect().await;
        let left = missing().count();
        report(left);
        // The disk cache reports its own failures, and the next turn tries again.
        for result in &results {
            if let Err(FillError::Store(error)) = result
                && !matches!(**error, StoreError::NotFound(_))
            {
                let what = "downloading a layer".to_owned();
                return Err(StoreError::other(what, error.to_string()).into());
            }
        }
        Ok(results.len() < was_missing && left < was_missing)
    }
}
