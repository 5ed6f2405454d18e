//! A joining node proves that it shares the storage with the running nodes. A copy has the storage's id, too: so the
//! node writes a question, and waits until another node has written the answer.
//!
//! ```text
//! /roadstead/joins/<node>.asks       written by the joining node
//! /roadstead/joins/<node>.seen       written by a serving node
//! /roadstead/joins/keep              keeps the directory, in a file system
//! ```

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use roadstead_metadata_client::{Metadata, NodeId, Nodes};
use roadstead_storage_driver::claim::{Addressee, Wakeup};
use roadstead_storage_driver::layout::own;
use roadstead_storage_driver::{Driver, Put, StoreError};
use tokio::time::{Instant, sleep, timeout};

use super::{RETRY_INTERVAL, node_id};

pub(super) const ASKS: &str = "asks";
pub(super) const SEEN: &str = "seen";

/// The [test of a mount](super::name_cache) asks without a driver, so it needs the directory.
const KEEP: &str = "keep";

/// Twice the time in which a node answers, or else loses its lease.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Interval at which a joining node looks for the answer, and a serving node in a directory for questions.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// In a bucket, each poll costs money. Nodes mostly start one after the other, so a new one polls, and others wait for a wake-up.
const BUCKET_POLL_INTERVAL: Duration = Duration::from_hours(1);
const NEW_BUCKET_POLL_INTERVAL: Duration = Duration::from_secs(1);
const NEW_FOR: Duration = Duration::from_secs(30);

/// Interval at which a joining node writes a wake-up file: the node that took the last wake-up may have failed.
const WAKEUP_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) struct StorageProof {
    pub(super) node: NodeId,
    pub(super) store: Arc<dyn Driver>,
    pub(super) metadata: Arc<dyn Metadata>,
    /// The setting that names the storage.
    pub(super) setting: String,
    /// The nodes that served when the proof succeeded.
    pub(super) witnesses: BTreeSet<NodeId>,
}

impl StorageProof {
    /// To be called before this node writes the claim.
    pub(super) async fn before_joining(&mut self) -> Result<()> {
        self.witnesses = self.prove().await?;
        Ok(())
    }

    /// Of nodes that joined an empty cluster at the same time, the later ones prove that they share the first one's
    /// storage. Returns whether there are earlier nodes.
    pub(super) async fn after_joining(&self) -> Result<bool> {
        Ok(!self.prove().await?.is_empty())
    }

    /// Returns the earlier nodes that share the storage.
    async fn prove(&self) -> Result<BTreeSet<NodeId>> {
        let (mut silent, mut since) = (BTreeSet::new(), Instant::now());
        let mut woken_at: Option<Instant> = None;
        let proved = loop {
            let Ok(view) = self.metadata.cluster_view().await else {
                // Leases do not expire meanwhile.
                silent.clear();
                sleep(RETRY_INTERVAL).await;
                continue;
            };
            let others = self.earlier_nodes(&view.nodes);
            if others.is_empty() || !others.is_disjoint(&self.witnesses) {
                break Some(others);
            }
            let is_answered = self.is_answered().await;
            if is_answered.with_context(|| self.setting.clone())? {
                break Some(others);
            }
            if woken_at.is_none_or(|woken_at| woken_at.elapsed() >= WAKEUP_INTERVAL) {
                Wakeup::send(&*self.store, Addressee::AnyServer).await;
                woken_at = Some(Instant::now());
            }
            silent.retain(|node| others.contains(node));
            if silent.is_empty() || self.is_outage_of(&silent, &view.nodes).await {
                (silent, since) = (others, Instant::now());
            } else if since.elapsed() > TIMEOUT {
                break None;
            }
            sleep(POLL_INTERVAL).await;
        };
        if !silent.is_empty() {
            for kind in [ASKS, SEEN] {
                let _or_the_next_node = self.remove(&format!("{}.{kind}", self.node)).await;
            }
        }
        match proved {
            Some(others) => Ok(others),
            None => bail!(
                "{}: the running nodes of the cluster do not see what this node writes there: it is another storage than theirs or a copy of it, or they cannot reach it. The setting storage must be the same on all nodes. To change the storage, stop all nodes, copy it, and start them on the copy",
                self.setting
            ),
        }
    }

    /// Whether the outage in which this node has started goes on for these others: then their silence proves nothing.
    async fn is_outage_of(&self, silent: &BTreeSet<NodeId>, nodes: &Nodes) -> bool {
        if !self.store.health().is_start_postponed() {
            return false;
        }
        let members = self.metadata.members().await.into_iter();
        let degraded: Vec<_> = members
            .filter_map(|it| it.1.ok())
            .flat_map(|it| it.degraded_nodes)
            .collect();
        let mut silent = silent.iter().filter_map(|id| nodes.get(id));
        silent.all(|node| degraded.contains(&node.address))
    }

    /// The nodes that joined before this one, and may still run.
    fn earlier_nodes(&self, nodes: &Nodes) -> BTreeSet<NodeId> {
        let epoch = nodes.get(&self.node).map_or(u64::MAX, |node| node.epoch);
        let earlier = nodes.iter().filter(|(_, node)| node.epoch < epoch);
        let earlier = earlier.map(|(id, _)| *id);
        earlier.filter(|id| !node_id::has_ended(*id)).collect()
    }

    /// Asks, unless the question is there.
    async fn is_answered(&self) -> Result<bool, StoreError> {
        let (files, question) = (self.files().await?, format!("{}.{ASKS}", self.node));
        let is_seen = files.contains(&format!("{}.{SEEN}", self.node));
        if !is_seen && !files.contains(&question) {
            self.write(&question).await?;
        }
        Ok(is_seen)
    }

    /// Answers joining nodes until the process ends.
    pub(super) async fn answer(self, wakeup: Wakeup) {
        let (began, mut is_clean, mut wakeups) = (Instant::now(), false, wakeup.subscribe());
        let is_directory = self.store.kind().is_directory();
        loop {
            if !is_clean {
                is_clean = self.remove_leftovers().await.is_ok();
            }
            if let Err(error) = self.answer_once(is_directory).await {
                tracing::debug!(%error, "could not answer joining nodes through the storage");
            }
            let pause = if is_directory {
                POLL_INTERVAL
            } else if began.elapsed() < NEW_FOR {
                NEW_BUCKET_POLL_INTERVAL
            } else {
                BUCKET_POLL_INTERVAL
            };
            let _woken_or_due = timeout(pause, wakeups.changed()).await;
        }
    }

    async fn answer_once(&self, is_directory: bool) -> Result<(), StoreError> {
        let files = self.files().await?;
        if is_directory && !files.contains(KEEP) {
            self.write(KEEP).await?;
        }
        for file in &files {
            if let Some(node) = file.strip_suffix(ASKS) {
                self.write(&format!("{node}{SEEN}")).await?;
                self.remove(file).await?;
            }
        }
        Ok(())
    }

    /// Removes the files of former nodes. A joining node that misses its answer asks again.
    async fn remove_leftovers(&self) -> Result<()> {
        let files = self.files().await?;
        let nodes = self.metadata.cluster_view().await?.nodes;
        for file in &files {
            let is_former = |node: &str| nodes.keys().all(|id| id.to_string() != node);
            if let Some((node, kind)) = file.split_once('.')
                && kind != ASKS
                && is_former(node)
            {
                self.remove(file).await?;
            }
        }
        Ok(())
    }

    async fn files(&self) -> Result<BTreeSet<String>, StoreError> {
        let entries = self.store.list_or_empty(&own::JOINS).await?;
        Ok(entries.into_iter().map(|entry| entry.name).collect())
    }

    async fn write(&self, file: &str) -> Result<(), StoreError> {
        let path = own::JOINS.join(file)?;
        self.store.put(vec![Put::flag(path)]).await
    }

    async fn remove(&self, file: &str) -> Result<(), StoreError> {
        self.store.remove_if_exists(&own::JOINS.join(file)?).await
    }
}
