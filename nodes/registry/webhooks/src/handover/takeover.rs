//! Moves the events of nodes that no longer serve into this node's queues.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use roadstead_storage_driver::layout::own;
use roadstead_storage_driver::{Driver, Put, StoreError};
use roadstead_util::{Backoff, Worker};
use tokio::sync::Mutex;
use tokio::time::Instant;
use uuid::Uuid;

use super::backup::{Backup, Scope};
use super::batch::{self, Batch, MAX_FILE, Series};
use super::{Handover, HandoverError, LiveNodes};
use crate::event::is_pull;
use crate::outbox::{NotStored, pull_queue_of};

/// The interval of questions to the roster, which cost no request to the store. Also the first pause before a search: a node
/// that restarts on its disk comes first, and a node that stops writes its last batch.
const POLL: Duration = Duration::from_secs(2);

/// The pause between searches doubles up to this while the nodes stay the same.
const IDLE_PAUSE: Duration = roadstead_storage_driver::claim::IDLE_LIST_INTERVAL;

/// The longest pause while events wait for a takeover, or while a draining node may hand over more.
const BUSY_PAUSE: Duration = Duration::from_secs(10);

/// Events of an unknown endpoint stay this long: enough to notice the alert, and to configure the name again.
const ORPHANS_STAY: Duration = Duration::from_hours(7 * 24);

/// A search takes at most so many batches of a queue of pulls, so that the next one soon finds the changes of other nodes.
const PULL_BATCHES: usize = 32;

/// More than the id of a node.
const CLAIM_BYTES: usize = 64;

/// The files of one queue of one node.
#[derive(Debug)]
struct Backlog {
    queue: String,
    node: Uuid,
    /// The oldest first.
    batches: Vec<Batch>,
    is_claimed: bool,
}

pub(super) struct Takeover<'a> {
    handover: &'a Handover,
    store: &'a dyn Driver,
    /// The positions of other series that this node's queues have received. Batches overlap while one replaces another, and
    /// stay if their removal fails.
    taken: HashMap<(String, Series), Vec<Range<u64>>>,
    /// The logged number of events of each unknown queue.
    orphans: BTreeMap<String, u64>,
}

/// The result of a search.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Found {
    Nothing,
    /// Only files that are not for this node to take.
    Settled,
    Unfinished,
}

impl<'a> Takeover<'a> {
    pub(super) fn new(handover: &'a Handover) -> Self {
        Self {
            handover,
            store: &*handover.options.store,
            taken: HashMap::new(),
            orphans: BTreeMap::new(),
        }
    }

    /// Searches the storage after each change of the nodes, and then ever more rarely. A node without queues ends when the
    /// storage has no events.
    pub(super) async fn run(mut self) {
        let me = self.handover.options.node;
        let (mut pauses, mut due) = (Backoff::new(POLL, IDLE_PAUSE), Instant::now());
        let mut known = None;
        let worker = Worker::new(
            "notifications",
            "notifications: cannot take over the events of stopped nodes; retrying",
        );

        loop {
            let nodes = self.handover.live_nodes().await;
            let nodes = nodes.filter(|nodes| nodes.serving.contains(&me));
            if nodes != known {
                pauses.reset();
                let pause = known.as_ref().map_or(Duration::ZERO, |_| POLL);
                due = due.min(Instant::now() + pause);
                known = nodes;
            }
            if let Some(nodes) = known.as_ref().filter(|_| Instant::now() >= due) {
                let found = worker.attempt(Box::pin(self.search())).await;
                let found = found.unwrap_or(Found::Unfinished);
                if found == Found::Nothing && self.handover.backups.is_empty() {
                    return;
                }
                let is_busy = found == Found::Unfinished || !nodes.draining.is_empty();
                let longest = if is_busy { BUSY_PAUSE } else { IDLE_PAUSE };
                due = Instant::now() + pauses.next_delay().min(longest);
            }
            tokio::time::sleep(POLL).await;
        }
    }

    async fn search(&mut self) -> Result<Found, HandoverError> {
        let handover = self.handover;
        let backlogs = self.list().await?;
        let mut found = Ok(Found::Nothing);
        let mut orphans = BTreeMap::new();
        if !backlogs.is_empty() {
            // After the listing, so that it knows each node that has written one of the files.
            let Some(nodes) = handover.live_nodes().await else {
                return Ok(Found::Unfinished);
            };
            found = Ok(Found::Settled);
            for backlog in backlogs {
                let queue = handover.queue_named(&backlog.queue);
                let is_done = match queue.and_then(|queue| handover.backups.get(queue)) {
                    Some(backup) => self.take(backlog, backup, &nodes).await,
                    // The events of a disabled endpoint wait without a limit.
                    None if queue.is_some() || nodes.serving.contains(&backlog.node) => Ok(true),
                    None => self.expire(backlog, &mut orphans).await.map(|()| true),
                };
                // A backlog that fails holds up no other.
                if !matches!(is_done, Ok(true)) {
                    found = found.and(is_done).map(|_| Found::Unfinished);
                }
            }
        }
        self.report_orphans(orphans);
        found
    }

    async fn list(&mut self) -> Result<Vec<Backlog>, StoreError> {
        let entries = self.store.list_or_empty(&own::EVENTS).await?;
        let files = entries.iter().filter(|entry| !entry.is_directory);
        let mut backlogs = BTreeMap::new();
        for (queue, node, batch) in files.filter_map(|entry| batch::parse(&entry.name)) {
            let backlog = backlogs.entry((queue, node)).or_insert_with(|| Backlog {
                queue: queue.to_owned(),
                node,
                batches: Vec::new(),
                is_claimed: false,
            });
            backlog.is_claimed |= batch.is_none();
            backlog.batches.extend(batch);
        }
        self.taken
            .retain(|(queue, series), _| backlogs.contains_key(&(queue.as_str(), series.node)));
        let mut backlogs: Vec<Backlog> = backlogs.into_values().collect();
        for backlog in &mut backlogs {
            let order = |batch: &Batch| (batch.series, batch.positions.start);
            backlog.batches.sort_by_key(order);
        }
        // Changes come first.
        backlogs.sort_by_key(|backlog| self.handover.is_of_pulls(&backlog.queue));
        Ok(backlogs)
    }

    /// Takes the batches that their node has left. Returns false if some of them remain.
    async fn take(
        &mut self,
        mut backlog: Backlog,
        backup: &Mutex<Backup>,
        nodes: &LiveNodes,
    ) -> Result<bool, HandoverError> {
        let (current, previous, endpoint) = {
            let backup = backup.lock().await;
            let endpoint = backup.endpoint.clone();
            (backup.series, backup.previous.clone(), endpoint)
        };
        // This disk's last process has ended, even if its lease has not.
        let previous = previous.filter(|it| it.series.node == backlog.node);
        if backlog.node == current.node {
            backlog.batches.retain(|batch| batch.series != current);
        } else if previous.is_none() && nodes.serving.contains(&backlog.node) {
            return Ok(true);
        }
        if backlog.batches.is_empty() && !backlog.is_claimed {
            return Ok(true);
        }
        if !self.claim(&backlog, nodes).await? {
            return Ok(false);
        }
        if let Some(Batch { series, positions }) = previous {
            let key = (backlog.queue.clone(), series);
            self.taken.entry(key).or_insert_with(|| vec![positions]);
        }
        let is_of_pulls = self.handover.is_of_pulls(&backlog.queue);
        let mut events = 0;
        for (moved, batch) in backlog.batches.iter().enumerate() {
            if is_of_pulls && moved == PULL_BATCHES {
                return Ok(false);
            }
            // Its node has replaced the batch. The next search finds the new one, in its place in the order.
            let Some(added) = self.move_batch(&backlog.queue, batch, backup).await? else {
                return Ok(false);
            };
            events += added;
        }
        let claim = batch::claim_path(&backlog.queue, backlog.node).map_err(StoreError::from)?;
        self.store.remove_if_exists(&claim).await?;
        if events > 0 {
            tracing::debug!(target: "recovery", "took over the events of a stopped node");
            tracing::info!(
                %endpoint, events, node = %backlog.node.simple(),
                "notifications: took over the undelivered events of a stopped or draining node"
            );
        }
        Ok(true)
    }

    /// Claims the batches, so that one node delivers them in order.
    /// It is no lock: if two nodes claim them, events only arrive twice.
    async fn claim(&self, backlog: &Backlog, nodes: &LiveNodes) -> Result<bool, StoreError> {
        let (me, path) = (
            self.handover.options.node,
            batch::claim_path(&backlog.queue, backlog.node)?,
        );
        if backlog.is_claimed {
            let holder = self.store.get_lenient(&path, CLAIM_BYTES).await?;
            let holder = holder.and_then(|holder| Uuid::try_parse_ascii(&holder).ok());
            if holder.is_some_and(|holder| nodes.serving.contains(&holder)) {
                return Ok(holder == Some(me));
            }
            self.store.remove_if_exists(&path).await?;
        }
        let content = me.simple().to_string().into();
        self.store.put_new(Put { path, content }).await
    }

    /// Returns the number of events that were new to the queue, or `None` if the file is gone.
    async fn move_batch(
        &mut self,
        queue: &str,
        batch: &Batch,
        backup: &Mutex<Backup>,
    ) -> Result<Option<usize>, HandoverError> {
        let path = batch.path(queue).map_err(StoreError::from)?;
        let content = match self.store.get(&path, MAX_FILE).await {
            Err(StoreError::NotFound(_)) => return Ok(None),
            Err(StoreError::TooLarge { .. }) => Bytes::new(),
            content => content?,
        };
        let mut envelopes = batch::decode(&content);
        let taken = self.taken.entry((queue.to_owned(), batch.series));
        let taken = taken.or_default();
        let is_new = |position: u64| !taken.iter().any(|range| range.contains(&position));
        let mut lost = 0;
        if envelopes.len() as u64 == batch.events() {
            let mut positions = batch.positions.clone();
            envelopes.retain(|_| positions.next().is_some_and(is_new));
        } else if is_new(batch.positions.start) || is_new(batch.positions.end - 1) {
            lost = batch.events().saturating_sub(envelopes.len() as u64);
            tracing::error!(
                file = %path, expected = batch.events(), readable = envelopes.len(),
                "notifications: a file with undelivered events is damaged; only the readable ones are delivered"
            );
        } else {
            envelopes.clear();
        }
        let mut backup = backup.lock().await;
        let added = envelopes.len();
        let stored = add(self.handover, &backup, envelopes).await;
        stored.map_err(|_not_stored| HandoverError::Disk)?;
        self.handover.tallies[backup.queue].update(|metrics| metrics.lost += lost);
        match taken.last_mut() {
            Some(last) if (last.start..=last.end).contains(&batch.positions.start) => {
                last.end = last.end.max(batch.positions.end);
            }
            _ => taken.push(batch.positions.clone()),
        }
        backup.update(Scope::All).await?;
        drop(backup);
        self.store.remove_if_exists(&path).await?;
        Ok(Some(added))
    }

    /// Counts the events of an endpoint that this node does not have, or removes them if they are old.
    async fn expire(
        &self,
        backlog: Backlog,
        orphans: &mut BTreeMap<String, u64>,
    ) -> Result<(), HandoverError> {
        let batches = backlog.batches.iter().map(|it| it.path(&backlog.queue));
        let claim = std::iter::once(batch::claim_path(&backlog.queue, backlog.node));
        let claim = claim.filter(|_| backlog.is_claimed);
        let paths: Result<Vec<_>, _> = claim.chain(batches).collect();
        let paths = paths.map_err(StoreError::from)?;
        let counts = backlog.batches.iter().map(Batch::events);
        let events = counts.fold(0, u64::saturating_add);
        let written = match paths.last() {
            Some(newest) => self.store.modified(newest).await?,
            None => None,
        };
        let now = (self.handover.options.clock)();
        let age = written.and_then(|written| now.duration_since(written).ok());
        if age.is_none_or(|age| age < ORPHANS_STAY) {
            let count = orphans.entry(backlog.queue).or_default();
            *count = count.saturating_add(events);
            return Ok(());
        }
        for path in &paths {
            self.store.remove_if_exists(path).await?;
        }
        tracing::error!(
            queue = backlog.queue,
            events,
            "notifications: dropped undelivered events, since no node has had their endpoint for 7 days"
        );
        Ok(())
    }

    fn report_orphans(&mut self, orphans: BTreeMap<String, u64>) {
        for (queue, events) in &orphans {
            if *events > 0 && self.orphans.get(queue) != Some(events) {
                tracing::warn!(
                    files = %format_args!("{}/{queue}.*", own::EVENTS.relative()), events,
                    "notifications: undelivered events wait in the storage for an endpoint that this node does not have; \
                     configure its former name within 7 days, or they are dropped"
                );
            }
        }
        let total = orphans.values().copied().fold(0, u64::saturating_add);
        self.handover.orphaned.store(total, Ordering::Relaxed);
        self.orphans = orphans;
    }
}

/// Adds events to the backup's queue. In the batches of releases up to 1.2.0, pulls stand among the changes.
async fn add(handover: &Handover, backup: &Backup, envelopes: Vec<Bytes>) -> Result<(), NotStored> {
    let Backup { outbox, queue, .. } = backup;
    let Some(pull_queue) = pull_queue_of(&handover.keys[*queue], &handover.keys) else {
        return outbox.add_all(vec![*queue], envelopes).await;
    };

    let (pulls, changes) = envelopes
        .into_iter()
        .partition(|envelope| is_pull(envelope));
    outbox.add_all(vec![*queue], changes).await?;
    outbox.add_all(vec![pull_queue], pulls).await
}
