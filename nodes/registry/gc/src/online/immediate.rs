//! `garbage-collect --now`: an ordinary run with a short wait, and without the objects of pushes in progress.

use std::collections::BTreeSet;
use std::time::Duration;

use roadstead_admin::StopReason;
use roadstead_content::{Backend, Maintenance};
use roadstead_metadata_client::{CollectionRun, Timestamp};
use roadstead_repository::CollectEvent;
use roadstead_util::scaled;
use tokio::time::sleep;

use super::coordinator::{Coordinator, POLL_INTERVAL, objects_of};
use super::open_pushes;
use crate::{MarkExtent, MarkResult};

/// Covers short pushes at nodes that remember no look-ups: after a restart, or of an earlier release.
const WAIT: Duration = Duration::from_secs(10);

/// Returns an event if that has freed space. A failure must not stop the collection.
pub async fn end_abandoned_uploads(backend: &Backend) -> Option<CollectEvent> {
    let maintenance = (!backend.is_read_only()).then(|| Maintenance::new(backend.clone()))?;
    let freed = Box::pin(maintenance.end_idle_uploads(open_pushes::PERIOD)).await;
    let freed =
        freed.inspect_err(|error| tracing::warn!(%error, "could not end abandoned uploads"));
    freed
        .ok()
        .filter(|it| *it > 0)
        .map(CollectEvent::UploadsEnded)
}

impl Coordinator {
    pub(super) async fn is_immediate_due(&self, term: u64) -> Result<bool, StopReason> {
        let requests = self.collector.requests(term).await?;
        Ok(requests.open.iter().any(|it| it.now))
    }

    /// One run for the surveyed requests. It has no state of its own: the next leader begins it again.
    pub(super) async fn collect_now(&mut self, term: u64) -> Result<(), StopReason> {
        let collector = self.collector.clone();
        let requests = collector.requests(term).await?;
        let (mut scope, mut times, mut until) = (BTreeSet::new(), Vec::new(), None);
        for request in requests.open.iter().filter(|it| it.now) {
            let Some(keys) = &request.scope else { continue };
            scope.extend(keys);
            times.push(request.at);
            if request.untagged || collector.settings.untagged {
                until = until.max(Some(request.at));
            }
        }
        drop(requests);
        if let Some(event) = end_abandoned_uploads(&collector.backend).await {
            self.report.event(&event);
        }
        self.store.prove_fences().await?;
        let marked = self
            .mark(None, MarkExtent::Trees(Some(&scope)), true)
            .await?;
        let found = (marked.unneeded.len(), marked.bytes());
        let marked = self.without_open_pushes(marked, &mut scope).await?;
        self.report.marked(&marked);
        if !marked.unneeded.is_empty() {
            self.run_now(term, &marked, &scope, until).await?;
        }
        if marked.has_more && self.report.removed > 0 {
            return Ok(());
        }
        self.report_spared(found, (self.report.removed, self.report.freed));
        let mut requests = collector.requests(term).await?;
        let results = requests.end(None, |it| it.now && times.contains(&it.at));
        collector.succeed(&mut requests, results).await;
        Ok(())
    }

    /// Replaces a run that waits, since the metadata service never shortens a wait. Its other objects are condemned anew.
    async fn run_now(
        &mut self,
        term: u64,
        marked: &MarkResult,
        scope: &BTreeSet<u64>,
        until: Option<Timestamp>,
    ) -> Result<(), StopReason> {
        let mut requests = self.collector.requests(term).await?;
        if requests.condemned.take().is_some() {
            let _logged = self.collector.save(&mut requests).await;
        }
        drop(requests);
        let (before, objects) = (self.collection(term).await?, objects_of(&marked.unneeded));
        self.end_run(&before).await?;
        self.propose_condemned(&before, &objects, scaled(WAIT))
            .await?;
        loop {
            self.surveying_during(term, sleep(POLL_INTERVAL)).await?;
            self.check_cancelled()?;
            let (collection, now) = (
                self.collection(term).await?,
                self.collector.metadata.now().await?,
            );
            let ripe = collection.run().and_then(CollectionRun::reap_after);
            if ripe.is_some_and(|ripe| ripe <= now) {
                return self.reap(&collection, Some(scope), until).await;
            }
        }
    }

    /// Takes the links of pushes in progress out of the scope. The other nodes veto those that only they know.
    pub(super) async fn without_open_pushes(
        &mut self,
        mut marked: MarkResult,
        scope: &mut BTreeSet<u64>,
    ) -> Result<MarkResult, StopReason> {
        // Beyond the limit, the next mark lists other objects.
        loop {
            let files = marked
                .unneeded
                .iter()
                .map(|it| (&it.object, it.modified))
                .collect();
            let open = open_pushes::links(&self.collector.backend, files).await;
            if open.is_empty() {
                return Ok(marked);
            }
            for spared in marked
                .unneeded
                .iter()
                .filter(|it| open.contains(&it.object))
            {
                scope.remove(&spared.key());
            }
            marked = self
                .mark(None, MarkExtent::Trees(Some(scope)), true)
                .await?;
        }
    }

    /// Both are numbers of objects and bytes.
    pub(super) fn report_spared(&self, found: (usize, u64), removed: (usize, u64)) {
        if found.0 > removed.0 {
            self.report.event(&CollectEvent::Spared {
                objects: found.0 - removed.0,
                bytes: found.1.saturating_sub(removed.1),
                seconds: open_pushes::period(&self.collector.backend).as_secs(),
            });
        }
    }
}
