//! Removes evicted data to which no link leads, without waiting for `gc.grace` or `gc.window`.
//!
//! ```text
//! mark ──▶ CondemnUnlinked ──▶ all nodes have acknowledged ──▶ mark again ──▶ ReapUnlinked ──▶ remove
//! ```
//! `online/DESIGN.md` explains why this needs no wait.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use roadstead_admin::StopReason;
use roadstead_metadata_client::{
    CollectCommand, CollectOutcome, CollectionState, GcObject, MAX_GC_OBJECTS,
};
use roadstead_oci::Digest;
use tokio::time::sleep;

use super::announcement::MOST_NAMED;
use super::coordinator::{Coordinator, REMOVED_TOGETHER, objects_of};
use crate::notes::DeletedManifests;
use crate::{MarkExtent, MarkPolicy, TagIndexEntries, UnneededObject};

/// Interval of the check whether all nodes have acknowledged.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

impl Coordinator {
    /// Removes the data of these digests, except what a repository still links or a pushed manifest references. Returns
    /// whether all of it is gone or needed: data that a client is reading stays for the next time.
    pub(super) async fn remove_unlinked(
        &mut self,
        term: u64,
        digests: Vec<Digest>,
    ) -> Result<bool, StopReason> {
        let to_check = digests.into_iter().map(|digest| GcObject::Data { digest });
        let to_check: BTreeSet<GcObject> = to_check.collect();
        let found = objects_of(&self.mark_unlinked(&to_check).await?);
        if found.is_empty() {
            return Ok(true);
        }

        self.condemn_unlinked(term, &found).await?;
        let collection = self.acknowledged(term).await?;
        // Fence the expired leases, so that their nodes cannot write a link after the second mark.
        self.collector.state.end_epochs().await?;

        let found: BTreeSet<GcObject> = found.into_iter().collect();
        let unneeded = self.mark_unlinked(&found).await?;

        let mut removed = 0;
        for unneeded in unneeded.chunks(REMOVED_TOGETHER) {
            self.check_cancelled()?;
            let reap = CollectCommand::ReapUnlinked {
                term,
                version: collection.version(),
                objects: objects_of(unneeded),
            };
            let reaped = match self.collector.state.propose(reap).await? {
                CollectOutcome::Reaping { objects } => objects,
                _early_or_fenced => return Err(StopReason::NotLeading),
            };

            let mut no_entries = TagIndexEntries::default();
            self.remove(
                &reaped,
                &mut no_entries,
                &DeletedManifests::new(),
                &collection,
            )
            .await?;
            self.report.evicted(&reaped, unneeded);
            removed += reaped.len();
        }

        self.end_unlinked(term, &found).await?;
        Ok(removed == unneeded.len())
    }

    /// Those of the objects that nothing needs, whatever their age. Every link counts, since none is among the objects.
    async fn mark_unlinked(
        &mut self,
        only: &BTreeSet<GcObject>,
    ) -> Result<Vec<UnneededObject>, StopReason> {
        let evictor = self.collector.evictor.clone();
        let policy = MarkPolicy {
            untagged: false,
            grace: Duration::ZERO,
            now: SystemTime::from(self.collector.metadata.now_for_ages().await?),
            only: Some(only),
            limit: MOST_NAMED,
            mirrors: evictor.repositories(),
            periods: self.collector.backend.hold_periods(),
            unsaved_uses: &[],
            journal: Some(&evictor.content.backend.journal),
            may_be_empty: !evictor.is_directory(),
        };
        Ok(self.mark_by(&policy, MarkExtent::All).await?.unneeded)
    }

    async fn condemn_unlinked(&self, term: u64, objects: &[GcObject]) -> Result<(), StopReason> {
        let mut after = self.collection(term).await?.version();
        for objects in objects.chunks(MAX_GC_OBJECTS) {
            after = self.condemn_data(term, after, objects.to_vec()).await?;
        }
        Ok(())
    }

    /// Returns the new version.
    async fn condemn_data(
        &self,
        term: u64,
        after: u64,
        objects: Vec<GcObject>,
    ) -> Result<u64, StopReason> {
        let condemn = CollectCommand::CondemnUnlinked {
            term,
            after,
            objects,
        };
        match self.collector.state.propose(condemn).await? {
            CollectOutcome::Condemned { version } => Ok(version),
            // A large run leaves no room for more objects. This data stays until that run has ended.
            CollectOutcome::TooMany => Ok(after),
            _fenced => Err(StopReason::NotLeading),
        }
    }

    /// Waits until every node knows the condemned objects, or has lost its lease.
    pub(super) async fn acknowledged(&self, term: u64) -> Result<CollectionState, StopReason> {
        loop {
            self.check_cancelled()?;
            let collection = self.collection(term).await?;
            match collection.run() {
                Some(run) if !run.is_acknowledged() => sleep(POLL_INTERVAL).await,
                _ => return Ok(collection),
            }
        }
    }

    /// Ends the run, unless other condemned objects still wait for their removal. In that case it takes the evicted data off
    /// the run's list: otherwise nodes would ask the metadata service about that data until the run ends.
    async fn end_unlinked(&self, term: u64, data: &BTreeSet<GcObject>) -> Result<(), StopReason> {
        let collection = self.collection(term).await?;
        let Some(run) = collection.run() else {
            return Ok(());
        };

        let version = collection.version();
        if run.list().is_none() && run.condemned().is_subset(data) {
            return self.end_run(&collection).await;
        }

        let evicted: Vec<GcObject> = run.condemned().intersection(data).cloned().collect();
        self.collector.state.rescue(version, &evicted).await?;

        // Condemns nothing more, but gives the list a new version, which the nodes then load.
        self.condemn_data(term, version, Vec::new()).await?;
        Ok(())
    }
}
