//! Pinned repositories: all their links are recorded, and all their manifests and layers are on the disk.

mod survey;

use std::collections::{HashMap, HashSet};
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use futures::future::{join_all, ready};
use futures::{StreamExt as _, stream};
use roadstead_content::{RegistryError, RepositoryNames};
use roadstead_disk_cache::FillError;
use roadstead_metadata_client::relay_tags;
use roadstead_oci::{Digest, Name, Tag};
use roadstead_repository::walk::side_by_side;
use roadstead_storage_driver::StoreError;
use roadstead_util::FailureStreak;
use tokio::time::{Instant, sleep, sleep_until};

use crate::state::LastKnownState;
use survey::Survey;

/// The interval of surveys of all pinned repositories: before their links are due one by one.
const SURVEY_INTERVAL: Duration = Duration::from_mins(3);

/// The pause after a turn, and after one that has failed.
const PAUSE: Duration = Duration::from_millis(500);
const RETRY_PAUSE: Duration = Duration::from_secs(10);

/// A turn begins downloads for this long, so that a new push does not wait for all earlier ones.
const FILL_TIME: Duration = Duration::from_secs(10);

/// Downloads at a time: a part of those that the disk cache allows, which pulls need as well.
const AT_ONCE: usize = 4;

/// Nodes relay only tags that move. A change of this one tells them of any push.
const PUSH_SIGNAL: &str = "_roadstead-pinned";

type Surveys = HashMap<Name, Survey>;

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
        let (mut surveys, mut next_survey) = (Surveys::new(), Instant::now());
        let (mut is_filling, failures) = (false, FailureStreak::default());
        loop {
            let changed = tokio::select! {
                biased;
                () = self.pinned.all_changed.notified() => None,
                () = sleep_until(next_survey) => None,
                names = self.pinned.changed.next() => Some(names),
                () = ready(()), if is_filling => Some(HashSet::new()),
            };
            self.health.until_working().await;
            if changed.is_none() {
                next_survey = Instant::now() + SURVEY_INTERVAL;
            }
            let turn = Box::pin(self.turn(&mut surveys, changed)).await;
            is_filling = matches!(turn, Ok(true));
            if let Err(error) = &turn {
                if !self.health.is_failing() && failures.begin() {
                    tracing::warn!(%error, "could not copy pinned repositories to the disk cache; trying again");
                }
                next_survey = next_survey.min(Instant::now() + RETRY_PAUSE);
            } else {
                failures.end();
            }
            sleep(PAUSE).await;
        }
    }

    /// Surveys the changed repositories, or all, and downloads for a while. Returns whether downloads are left.
    async fn turn(
        &self,
        surveys: &mut Surveys,
        changed: Option<HashSet<Name>>,
    ) -> Result<bool, RegistryError> {
        let names = match changed {
            Some(names) => names,
            None => self.pinned_names(surveys).await?,
        };
        let mut surveyed = Ok(());
        let links = &AtomicUsize::new(surveys.values().map(|it| it.links).sum());
        let reads = names.into_iter().map(|name| {
            let mut survey = surveys.remove(&name).unwrap_or_default();
            async move { (self.survey(&name, &mut survey, links).await, name, survey) }
        });
        let read: Vec<_> = side_by_side(reads).collect().await;
        for (result, name, survey) in read {
            if survey.links > 0 || result.is_err() {
                surveys.insert(name, survey);
            }
            surveyed = surveyed.and(result);
        }
        self.metrics.set_notes(self.table.count());
        let mut wanted = HashMap::<Digest, u64>::new();
        for survey in surveys.values() {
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

    /// The pinned repositories of the store, and those that it had before.
    async fn pinned_names(&self, surveys: &Surveys) -> Result<HashSet<Name>, RegistryError> {
        let mut names = self.pinned.changed.take();
        names.extend(surveys.keys().cloned());
        names.extend(
            self.table
                .names()
                .into_iter()
                .filter(|it| self.pinned.contains(it)),
        );
        let mut listed = RepositoryNames::new(None, "");
        while let Some(name) = listed.next(&*self.backend().store, &self.pinned).await? {
            names.insert(name);
        }
        Ok(names)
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
        // The disk cache reports its own failures, and the next survey tries again.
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
