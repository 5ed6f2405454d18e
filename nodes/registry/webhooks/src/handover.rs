//! Lets events outlive their node, through the storage.
//!
//! Each node keeps a [`backup`] of the events that wait in its queues. When it no longer serves, another node moves them into
//! its own queues: [`takeover`]. An event's file is removed only after its delivery, or after another file has the event.

mod backup;
mod batch;
mod takeover;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use async_trait::async_trait;
use futures::future::join_all;
use roadstead_storage_driver::layout::own;
use roadstead_storage_driver::{Driver, StoreError};
use roadstead_util::{Backoff, Clock, Worker};
use tokio::sync::Mutex;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::outbox::{Outbox, QueueKey, is_of_pulls};
use crate::stats::EndpointCounters;
use backup::{Backup, Scope};
use takeover::Takeover;

/// An event is copied when it has waited from one tick to the next: an endpoint that keeps up causes no request to the store.
const TICK: Duration = Duration::from_secs(1);

/// The longest pause after a failed copy. Events are without a copy for that long after the storage has returned.
const LONGEST_PAUSE: Duration = Duration::from_secs(5);

/// Time limit for the last copies at the end of the process. Usually only the last seconds are missing.
const LAST_COPY_WITHIN: Duration = Duration::from_secs(5);

/// Time limit for the only listing of a registry without endpoints, which delays its start.
const FIRST_LISTING_WITHIN: Duration = Duration::from_secs(2);

/// The storage through which nodes pass on their events.
#[derive(Debug, Clone)]
pub struct HandoverOptions {
    pub store: Arc<dyn Driver>,
    /// The id of this process.
    pub node: Uuid,
    /// `None` for a single registry.
    pub roster: Option<Arc<dyn Roster>>,
    /// False if the queues lie in the storage themselves. Events that a cluster has left there are still taken over.
    pub copies: bool,
    pub clock: Clock,
}

/// Lists the nodes of a cluster.
#[async_trait]
pub trait Roster: Send + Sync + fmt::Debug {
    /// `None` while the metadata service does not answer.
    async fn nodes(&self) -> Option<LiveNodes>;
}

/// The nodes that hold a lease.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LiveNodes {
    pub serving: BTreeSet<Uuid>,
    /// Taken out of service by an operator.
    pub draining: BTreeSet<Uuid>,
}

#[derive(Debug, thiserror::Error)]
enum HandoverError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("the local queue is not available")]
    Disk,
    #[error("the storage did not answer in time")]
    Timeout,
}

/// The backups of all queues, and the search for the events of other nodes.
pub(crate) struct Handover {
    options: HandoverOptions,
    /// The configured queues.
    keys: Vec<QueueKey>,
    /// Their names in the storage.
    names: Vec<String>,
    /// In the same order. Empty if no endpoint is enabled, and the node has no file.
    backups: Vec<Mutex<Backup>>,
    tallies: Vec<Arc<EndpointCounters>>,
    /// The last answer of the roster.
    nodes: parking_lot::Mutex<LiveNodes>,
    /// The number of events in the storage whose endpoint this node does not have.
    orphaned: Arc<AtomicU64>,
}

impl Handover {
    /// `None` if there is nothing to do: no queues, and no events in the storage.
    pub(crate) async fn new(
        options: HandoverOptions,
        outbox: Option<&Outbox>,
        keys: &[QueueKey],
        tallies: Vec<Arc<EndpointCounters>>,
        orphaned: Arc<AtomicU64>,
    ) -> Option<Self> {
        let mut backups = Vec::new();
        if let Some(outbox) = outbox {
            for (queue, key) in keys.iter().enumerate() {
                let backup = Backup::open(&options, outbox.clone(), queue, key).await;
                backups.push(Mutex::new(backup));
            }
        }
        if backups.is_empty() {
            let listing = async { options.store.list_or_empty(&own::EVENTS).await };
            let found = timeout(FIRST_LISTING_WITHIN, listing).await;
            if matches!(found, Ok(Ok(names)) if names.is_empty()) {
                return None;
            }
        }
        Some(Self {
            options,
            keys: keys.to_vec(),
            names: keys.iter().map(batch::queue_name).collect(),
            backups,
            tallies,
            nodes: parking_lot::Mutex::default(),
            orphaned,
        })
    }

    /// Takes over events until the drain, and copies them until it is dropped.
    pub(crate) async fn run(&self, drain: &CancellationToken) {
        let copying = self.backups.iter().map(|backup| self.keep_copying(backup));
        let taking = drain.run_until_cancelled(Takeover::new(self).run());
        tokio::join!(join_all(copying), taking, std::future::pending::<()>());
    }

    /// Copies the rest, after the last event and the last delivery.
    pub(crate) async fn finish(&self) {
        join_all(self.backups.iter().map(|backup| async {
            let mut backup = backup.lock().await;
            let last = self.update(&mut backup, Scope::All, true);
            let copied = timeout(LAST_COPY_WITHIN, last).await;
            if let Err(error) = copied.unwrap_or(Err(HandoverError::Timeout)) {
                tracing::error!(
                    endpoint = backup.endpoint, %error,
                    "notifications: could not hand over undelivered events; the newest ones may be on this node's disk only"
                );
            }
        }))
        .await;
    }

    async fn keep_copying(&self, backup: &Mutex<Backup>) {
        const FAILURE: &str = "notifications: cannot copy waiting events to the storage; they stay on this node's disk";
        let worker = Worker::new("notifications", FAILURE);
        let (mut retries, mut pause) = (Backoff::new(TICK * 2, LONGEST_PAUSE), TICK);
        loop {
            tokio::time::sleep(pause).await;
            let is_draining = self.nodes.lock().draining.contains(&self.options.node);
            let mut backup = backup.lock().await;
            let updated = self.update(&mut backup, Scope::Waiting, is_draining).await;
            let endpoint = &backup.endpoint;
            pause = retries.after(&updated, TICK);
            match updated {
                Ok(()) if worker.succeeded() => tracing::info!(
                    endpoint,
                    "notifications: waiting events are copied to the storage again"
                ),
                Err(error) if worker.failed(&error) => {
                    tracing::warn!(endpoint, %error, "{FAILURE}");
                }
                _unchanged => {}
            }
        }
    }

    /// A node that leaves gives up its events only if another one serves: otherwise it may well be the next to deliver them.
    async fn update(
        &self,
        backup: &mut Backup,
        scope: Scope,
        is_leaving: bool,
    ) -> Result<(), HandoverError> {
        let is_other = |node: &Uuid| *node != self.options.node;
        if is_leaving && self.nodes.lock().serving.iter().any(is_other) {
            backup.hand_over(scope).await
        } else {
            backup.update(scope).await
        }
    }

    /// The index of the configured queue with this name in the storage.
    fn queue_named(&self, name: &str) -> Option<usize> {
        self.names.iter().position(|known| known == name)
    }

    fn is_of_pulls(&self, name: &str) -> bool {
        let queue = self.queue_named(name);
        queue.is_some_and(|queue| is_of_pulls(&self.keys[queue].0))
    }

    async fn live_nodes(&self) -> Option<LiveNodes> {
        let nodes = match &self.options.roster {
            Some(roster) => roster.nodes().await?,
            None => LiveNodes {
                serving: [self.options.node].into(),
                draining: BTreeSet::new(),
            },
        };
        self.nodes.lock().clone_from(&nodes);
        Some(nodes)
    }
}
