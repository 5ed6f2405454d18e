//! Tells all nodes which objects a run has condemned: a few by name, and many by a list in the storage.

use std::time::Duration;

use roadstead_admin::StopReason;
use roadstead_content::ObjectList;
use roadstead_metadata_client::{
    CollectCommand, CollectOutcome, CollectionState, CondemnedList, GcObject, ListFile,
    MAX_GC_OBJECTS,
};
use roadstead_util::scaled;
use tokio::time::{Instant, sleep};

use super::coordinator::{Coordinator, POLL_INTERVAL, RESPONSE_TIME};

/// Objects of each kind in one run. It bounds the memory of all nodes.
pub(super) const MOST_LISTED: usize = 2_000_000;

/// Objects of each kind in a run without a list. Three times this number is less than the metadata service accepts.
pub(super) const MOST_NAMED: usize = 30_000;

/// The members send all names to each node. Beyond so many nodes, a run names fewer objects.
const FEW_NODES: usize = 3;

/// A list must leave this much of a disk, or it would take the reserve that the metadata log needs.
const SPARE_BYTES: u64 = 64 << 20;
const BYTES_PER_OBJECT: u64 = 64;

/// The time that a node gets to read the list after it has joined.
const CONFIRMED_WITHIN: Duration = Duration::from_mins(1);

/// The objects of a new run.
pub(super) struct Garbage<'a> {
    pub(super) objects: Vec<&'a GcObject>,
    pub(super) bytes: u64,
    pub(super) wait: Duration,
}

impl Coordinator {
    /// The wait of an ordinary run, unless `longest` is shorter.
    pub(super) fn wait_of_run(&self, longest: Duration) -> Duration {
        self.settings.window.max(self.settings.grace).min(longest) + RESPONSE_TIME
    }

    /// Begins a run, and returns the version of the collection afterwards. `None` if the objects need a list that cannot be
    /// used: the caller then marks again, and finds no more than a run can name.
    pub(super) async fn announce(
        &mut self,
        term: u64,
        garbage: &Garbage<'_>,
    ) -> Result<Option<u64>, StopReason> {
        let is_reduced = self.reduced_limit.take().is_some();
        if !is_reduced && garbage.objects.len() > self.collector.named_up_to {
            if let Some(version) = self.announce_list(term, garbage).await? {
                return Ok(Some(version));
            }

            let limit = self.limit_without_list().await?;
            if garbage.objects.len() > limit {
                self.reduced_limit = Some(limit);
                return Ok(None);
            }
        }
        self.announce_names(term, garbage).await.map(Some)
    }

    pub(super) async fn limit_without_list(&self) -> Result<usize, StopReason> {
        let nodes = self.collector.metadata.cluster_view().await?.nodes.len();
        Ok(MOST_NAMED * FEW_NODES / nodes.max(FEW_NODES))
    }

    async fn announce_names(&self, term: u64, garbage: &Garbage<'_>) -> Result<u64, StopReason> {
        let mut after = self.collection(term).await?.version();
        for objects in garbage.objects.chunks(MAX_GC_OBJECTS) {
            let condemn = CollectCommand::Condemn {
                term,
                after,
                objects: objects.iter().copied().cloned().collect(),
                wait: garbage.wait,
            };
            match self.collector.state.propose(condemn).await? {
                CollectOutcome::Condemned { version } => after = version,
                // The run is full. The next run finds the remaining objects again.
                CollectOutcome::TooMany => break,
                _fenced => return Err(StopReason::NotLeading),
            }
        }
        Ok(after)
    }

    async fn announce_list(
        &self,
        term: u64,
        garbage: &Garbage<'_>,
    ) -> Result<Option<u64>, StopReason> {
        let without_list = |cause: &str| {
            tracing::info!(
                "garbage collection: this run covers fewer objects than usual, because {cause}"
            );
            Ok(None)
        };

        let objects = garbage.objects.len() as u64;
        let disk = self.store.disk_space().await;
        if disk.is_some_and(|disk| disk.free_bytes < SPARE_BYTES + objects * BYTES_PER_OBJECT) {
            return without_list("the disk has no room for their list");
        }

        let after = self.collection(term).await?.version();
        let digest = match ObjectList::save(&*self.store, after, &garbage.objects).await {
            Ok(digest) => digest,
            Err(error) => return without_list(&format!("their list could not be saved: {error}")),
        };

        let condemn = CollectCommand::CondemnList {
            term,
            after,
            file: ListFile {
                digest,
                objects,
                bytes: garbage.bytes,
            },
            wait: garbage.wait,
        };
        let CollectOutcome::Condemned { version } = self.collector.state.propose(condemn).await?
        else {
            return Err(StopReason::NotLeading);
        };

        let collection = self.acknowledged(term).await?;
        if collection.list().is_some_and(CondemnedList::is_void) {
            self.end_run(&collection).await?;
            return without_list("a node could not read their list");
        }
        Ok(Some(version))
    }

    /// Waits for the nodes that have just joined. False if the objects of the list may not be removed any more.
    pub(super) async fn is_list_confirmed(&self, term: u64) -> Result<bool, StopReason> {
        let deadline = Instant::now() + scaled(CONFIRMED_WITHIN);
        loop {
            sleep(POLL_INTERVAL).await;
            self.check_cancelled()?;
            match self.collection(term).await?.list() {
                Some(list) if list.is_known_to_all() => return Ok(true),
                Some(list) if !list.is_void() && Instant::now() < deadline => {}
                _ => return Ok(false),
            }
        }
    }

    /// Whether the run's list is unusable, for example because a node has served without it. Its objects must then stay.
    pub(super) async fn is_list_lost(
        &self,
        collection: &CollectionState,
    ) -> Result<bool, StopReason> {
        let Some(list) = collection.list() else {
            return Ok(false);
        };
        if list.is_void() || self.collector.state.view_of(collection).await?.lacks_list() {
            return Ok(true);
        }
        Ok(!list.is_known_to_all() && !self.is_list_confirmed(collection.term()).await?)
    }

    /// Ends a run whose list is lost. Its objects stay in the scope of their requests, so that the next run takes them.
    pub(super) async fn give_up_list(&mut self, term: u64) -> Result<(), StopReason> {
        tracing::warn!(
            "garbage collection: a node has served without the list of unneeded objects, so their wait begins again"
        );
        self.lost_lists += 1;

        let mut requests = self.collector.requests(term).await?;
        requests.condemned = None;
        let _logged = self.collector.save(&mut requests).await;
        drop(requests);

        // A `ReapListed` may have taken effect although its repetition was refused.
        let collection = self.collection(term).await?;
        if let Some(run) = collection.run() {
            self.remove_reaped(&collection, run).await?;
        }
        self.end_run(&collection).await
    }
}
