//! `garbage-collect` with `--now`, or with the default `gc.window`: an ordinary run with a short wait, and without the objects of pushes in progress.

use std::collections::{BTreeSet, HashSet};
use std::time::Duration;

use roadstead_admin::StopReason;
use roadstead_content::{Backend, Maintenance};
use roadstead_metadata_client::{CollectionRun, GcObject, Timestamp};
use roadstead_quotas::unfinished_bytes;
use roadstead_repository::CollectEvent;
use roadstead_storage_driver::Driver;
use roadstead_util::scaled;
use tokio::time::sleep;

use super::announcement::Garbage;
use super::coordinator::{Coordinator, POLL_INTERVAL, RESPONSE_TIME, time_until};
use super::open_pushes;
use super::reaping::Reaped;
use super::requests::CollectRequest;
use crate::{MarkExtent, MarkResult};

/// The wait of an immediate run. It protects short pushes at nodes that remember no look-ups, because they have restarted.
const WAIT: Duration = Duration::from_secs(10);

/// The rest of an ordinary run that `--now` interrupted. If this is lost, its objects begin their wait again.
struct InterruptedRun {
    objects: Vec<GcObject>,
    end: Timestamp,
    /// The run's whole wait. It limits the remaining wait, in case the log's time is set back meanwhile.
    wait: Duration,
    /// The keys of its objects, which return to the record of requests when the run resumes.
    keys: Option<BTreeSet<u64>>,
}

/// An amount of garbage.
#[derive(Debug, Clone, Copy)]
pub(super) struct Amount {
    objects: usize,
    bytes: u64,
}

impl Amount {
    pub(super) fn of(marked: &MarkResult) -> Self {
        Self {
            objects: marked.unneeded.len(),
            bytes: marked.bytes(),
        }
    }
}

/// Ends idle uploads, and returns an event if that has freed space. A failure must not stop the collection.
pub async fn end_abandoned_uploads(backend: &Backend) -> Option<CollectEvent> {
    if backend.is_read_only() {
        return None;
    }

    let maintenance = Maintenance::new(backend.clone());
    let freed = Box::pin(maintenance.end_idle_uploads(open_pushes::PERIOD)).await;
    match freed {
        Ok(0) => None,
        Ok(bytes) => Some(CollectEvent::UploadsEnded(bytes)),
        Err(error) => {
            tracing::warn!(%error, "could not end abandoned uploads");
            None
        }
    }
}

/// For a dry run: an event with the size of the open uploads, if there are any.
pub async fn open_uploads(store: &dyn Driver) -> Option<CollectEvent> {
    let bytes = unfinished_bytes(store).await.ok();
    bytes
        .filter(|bytes| *bytes > 0)
        .map(CollectEvent::UploadsOpen)
}

pub(super) fn is_immediate(run: &CollectionRun) -> bool {
    run.wait() <= scaled(WAIT) + RESPONSE_TIME
}

impl Coordinator {
    /// Whether an immediate request should run. An open run with an equally short wait finishes first.
    pub(super) async fn is_immediate_due(&self, term: u64) -> Result<bool, StopReason> {
        let requests = self.collector.requests(term).await?;
        if !requests.open.iter().any(CollectRequest::is_immediate) {
            return Ok(false);
        }
        drop(requests);

        Ok(!self.collection(term).await?.run().is_some_and(is_immediate))
    }

    /// Runs one immediate collection for the surveyed requests. It saves no state: the next leader begins it again.
    pub(super) async fn collect_now(&mut self, term: u64) -> Result<(), StopReason> {
        let collector = self.collector.clone();
        let requests = collector.requests(term).await?;

        let mut scope = BTreeSet::new();
        let mut request_times = Vec::new();
        let mut until = None;
        for request in requests
            .open
            .iter()
            .filter(|request| request.is_immediate())
        {
            let Some(keys) = &request.scope else { continue };
            scope.extend(keys);
            request_times.push(request.at);
            if request.untagged || collector.settings.untagged {
                until = until.max(Some(request.at));
            }
        }
        let ends_uploads = requests.open.iter().any(|request| request.now);
        drop(requests);

        if ends_uploads && let Some(event) = end_abandoned_uploads(&collector.backend).await {
            self.report.event(&event);
        }

        self.store.prove_fences().await?;
        let marked = self
            .mark(None, MarkExtent::Trees(Some(&scope)), true)
            .await?;
        let found = Amount::of(&marked);
        let held = marked.held;
        let marked = self.without_open_pushes(marked, &mut scope).await?;

        let interrupted = self.interrupt(term, &marked).await?;
        if self.run_now(term, marked, &scope, until).await? {
            let removed = Amount {
                objects: self.report.removed,
                bytes: self.report.freed,
            };
            self.report_spared(found, removed);
            self.report.event(&CollectEvent::Held(held));

            let mut requests = collector.requests(term).await?;
            let results = requests.end(None, |request| {
                request.is_immediate() && request_times.contains(&request.at)
            });
            collector.succeed(&mut requests, results).await;
        }

        if let Some(run) = interrupted {
            // A reduced limit is meant for the next immediate run, so the resumed run must not use it up.
            let limit = self.reduced_limit.take();
            self.resume(term, run).await?;
            self.reduced_limit = limit;
        }
        Ok(())
    }

    /// Ends a run that waits, since the metadata service never shortens a wait. Returns its rest without `taken`.
    async fn interrupt(
        &mut self,
        term: u64,
        taken: &MarkResult,
    ) -> Result<Option<InterruptedRun>, StopReason> {
        let collection = self.collection(term).await?;
        let Some(run) = collection.run() else {
            return Ok(None);
        };
        if taken.unneeded.is_empty() {
            return Ok(None);
        }

        // A node that does not know the list has not protected its pushes, so the wait must begin again.
        if collection
            .list()
            .is_some_and(|list| !list.is_known_to_all())
        {
            self.give_up_list(term).await?;
            return Ok(None);
        }
        let condemned = self.collector.state.view_of(&collection).await?;

        let mut requests = self.collector.requests(term).await?;
        let keys = requests.condemned.take().map(|(_version, keys)| keys);
        let _logged = self.collector.save(&mut requests).await;
        drop(requests);
        self.end_run(&collection).await?;

        let taken: HashSet<_> = taken
            .unneeded
            .iter()
            .map(|unneeded| &unneeded.object)
            .collect();
        let mut objects: Vec<_> = condemned
            .objects()
            .filter(|object| !taken.contains(object))
            .collect();
        objects.sort_unstable();

        let now = self.collector.metadata.now().await?;
        if objects.is_empty() {
            return Ok(None);
        }
        Ok(Some(InterruptedRun {
            objects,
            end: run.reap_after().unwrap_or_else(|| now.plus(run.wait())),
            wait: run.wait(),
            keys,
        }))
    }

    /// Condemns the objects for the rest of their wait: otherwise hourly immediate runs would keep it from ending.
    async fn resume(&mut self, term: u64, run: InterruptedRun) -> Result<(), StopReason> {
        self.report.copy_to(Vec::new());

        let now = self.collector.metadata.now().await?;
        let left = time_until(run.end, now);
        let wait = left.min(run.wait).max(scaled(WAIT));
        let mut garbage = Garbage {
            objects: run.objects.iter().collect(),
            bytes: 0,
            wait: self.wait_of_run(wait),
        };

        let mut keys = run.keys;
        let version = loop {
            if let Some(version) = self.announce(term, &garbage).await? {
                break version;
            }

            // The limit applies to each of the three kinds. The other objects stay in the scope of their requests.
            garbage
                .objects
                .truncate(3 * self.reduced_limit.unwrap_or_default());
            if garbage.objects.len() != run.objects.len() {
                keys = None;
            }
        };
        self.report.condemned(garbage.objects.len(), garbage.wait);

        let mut requests = self.collector.requests(term).await?;
        requests.condemned = keys.map(|keys| (version, keys));
        let _logged = self.collector.save(&mut requests).await;
        Ok(())
    }

    /// Returns whether the requests are done. Otherwise a further run has to follow.
    async fn run_now(
        &mut self,
        term: u64,
        marked: MarkResult,
        scope: &BTreeSet<u64>,
        until: Option<Timestamp>,
    ) -> Result<bool, StopReason> {
        if self.begin_run(term, &marked, scaled(WAIT)).await?.is_none() {
            return Ok(false);
        }
        if marked.unneeded.is_empty() {
            return Ok(true);
        }
        let has_more = marked.has_more;
        drop(marked);

        loop {
            self.surveying_during(term, sleep(POLL_INTERVAL)).await?;
            self.check_cancelled()?;

            let collection = self.collection(term).await?;
            let now = self.collector.metadata.now().await?;
            let deadline = collection.run().and_then(CollectionRun::reap_after);
            if deadline.is_some_and(|deadline| deadline <= now) {
                let reaped = self.reap(&collection, Some(scope), until).await?;
                return Ok(reaped == Reaped::All && (!has_more || self.report.removed == 0));
            }
        }
    }

    /// Takes the links of pushes in progress out of the scope. The other nodes veto those that only they know.
    pub(super) async fn without_open_pushes(
        &mut self,
        mut marked: MarkResult,
        scope: &mut BTreeSet<u64>,
    ) -> Result<MarkResult, StopReason> {
        // If a mark reached the limit, the next one lists further objects, which need the same check.
        loop {
            let files = marked
                .unneeded
                .iter()
                .map(|unneeded| (&unneeded.object, unneeded.modified))
                .collect();
            let open = open_pushes::links(&self.collector.backend, files).await;
            if open.is_empty() {
                return Ok(marked);
            }

            for spared in marked
                .unneeded
                .iter()
                .filter(|unneeded| open.contains(&unneeded.object))
            {
                scope.remove(&spared.key());
            }
            drop(marked);
            marked = self
                .mark(None, MarkExtent::Trees(Some(scope)), true)
                .await?;
        }
    }

    /// Reports the garbage that was spared for pushes in progress.
    pub(super) fn report_spared(&self, found: Amount, removed: Amount) {
        if found.objects > removed.objects {
            self.report.event(&CollectEvent::Spared {
                objects: found.objects - removed.objects,
                bytes: found.bytes.saturating_sub(removed.bytes),
                seconds: open_pushes::period(&self.collector.backend).as_secs(),
            });
        }
    }
}
