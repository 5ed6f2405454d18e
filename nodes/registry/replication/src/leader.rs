//! The work of the node that leads: it keeps the records, and pulls from the peers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use roadstead_content::RegistryError;
use roadstead_journal::ActivityWatch;
use roadstead_metadata_client::Unavailable;
use roadstead_util::{Backoff, Worker};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::pull::pull;
use crate::record::now;
use crate::site::Replication;
use crate::status_view::signal;
use crate::writer::{ReplicationWriter, Reviewed};

/// The leader looks for the pending changes of other nodes this often. A single registry looks for the collection's.
const CLUSTER_POLL: Duration = Duration::from_millis(400);
const SINGLE_POLL: Duration = Duration::from_secs(2);

/// In a bucket it lists them this often without an announcement. That may have failed, and peers wait for the changes.
const UNANNOUNCED_POLL: Duration = Duration::from_secs(25);

/// Intervals of the checks of the lead and of the log, and of the full comparison at a site without peers.
const LEAD_CHECK: Duration = Duration::from_secs(1);
const LOG_CHECK: Duration = Duration::from_secs(5);
const COMPARISON_INTERVAL: Duration = Duration::from_hours(24);

/// The pause after a review, in which the leader of a cluster looks for pull times. It grows with the review's duration.
const SINGLE_REVIEW_PAUSE: Duration = Duration::from_millis(200);
const CLUSTER_REVIEW_PAUSE: Duration = Duration::from_secs(1);
const REVIEW_SHARE: u32 = 5;

/// A comparison reads each tag of the site, and other steps may wait for it.
const STEP_WITHIN: Duration = Duration::from_hours(12);

const COMPARISON_RETRIES: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_mins(10));

impl Replication {
    /// Replicates while the node with this epoch may lead. Safe to drop at any `await`, and to run at two nodes at a time.
    pub async fn lead(self: &Arc<Self>, epoch: u64) -> Result<(), RegistryError> {
        let backend = &self.content.backend;

        // As soon as this node leads, it answers clients by the status in its memory.
        self.status.resume().await?;
        let _leading = Box::pin(self.records.lead(backend, &self.settings)).await?;

        let writer = Arc::new(ReplicationWriter::new(self));
        // Deletions that the former leader has not recorded must not look like lost links.
        Box::pin(writer.record_pending()).await?;
        tracing::info!(site = %self.settings.site, "replication: this node keeps the records and pulls from the peers");

        let mut tasks = JoinSet::new();
        tasks.spawn(follow_pending(Arc::clone(&writer)));
        tasks.spawn(Arc::clone(&writer).answer_commands());
        tasks.spawn(keep_comparing(Arc::clone(&writer)));
        tasks.spawn(keep_reviewing(Arc::clone(&writer)));
        tasks.spawn(maintain(Arc::clone(&writer)));
        tasks.spawn(save_status(Arc::clone(self)));

        for inbox in &writer.inboxes {
            let site = Arc::clone(self);
            let peer = Arc::clone(&inbox.peer);

            if !peer.settings.pull.is_empty() {
                tasks.spawn(pull(Arc::clone(&writer), Arc::clone(inbox)));
            }
            if peer.settings.tokens {
                tasks.spawn(async move {
                    crate::tokens::follow(&peer, &site.settings.site, &site.tokens, &site.status)
                        .await;
                });
            }
        }

        let failure = tokio::select! {
            () = watch_cluster(&writer, epoch) => None,
            () = writer.ended.cancelled() => writer.failure.get().cloned(),
            ended = tasks.join_next() => Some(format!("a task has ended: {ended:?}")),
        };
        tasks.shutdown().await;

        match failure {
            Some(reason) => Err(Unavailable::because(reason).into()),
            None => Ok(()),
        }
    }
}

impl ReplicationWriter {
    pub(crate) async fn is_due(&self, watch: &mut ActivityWatch, routine: Duration) -> bool {
        let file = &self.backend().journal.activity;
        let store = &*self.backend().store;
        watch.is_due(file, store, routine).await
    }
}

/// The leader's tasks end together, so they run in a `JoinSet`, which passes no list of problems on.
fn worker(site: &Replication, work: &str) -> Worker {
    let problems = site.content.backend.health().problems.clone();
    let failure = format!("replication: could not {work}, and keeps trying");
    problems.in_scope(|| Worker::new("replication", failure).overdue_after(STEP_WITHIN))
}

async fn follow_pending(writer: Arc<ReplicationWriter>) {
    let is_single = writer.backend().lease.is_single_registry();
    let interval = if is_single { SINGLE_POLL } else { CLUSTER_POLL };
    let worker = worker(&writer.site, "record pushes and deletions");

    let mut saved = writer.site.journal.watch();
    let mut watch = ActivityWatch::default();
    let mut has_work = true;
    loop {
        if has_work || writer.is_due(&mut watch, UNANNOUNCED_POLL).await {
            let result = worker.attempt(Box::pin(writer.record_pending())).await;
            let has_recorded_all = matches!(result, Ok(true));
            has_work = !has_recorded_all;
        }

        // This node's own changes end the pause. Only the poll finds those of other nodes.
        if timeout(interval, saved.changed()).await.is_ok() {
            has_work = true;
        }
    }
}

async fn keep_comparing(writer: Arc<ReplicationWriter>) {
    let peers = writer.site.settings.peers.iter();
    let interval = peers
        .map(roadstead_config::PeerSettings::comparison_interval)
        .min()
        .unwrap_or(COMPARISON_INTERVAL);
    let worker = worker(&writer.site, "compare this site's tags with its records");

    let mut retries = COMPARISON_RETRIES;
    loop {
        let result = worker.attempt(Box::pin(writer.compare())).await;

        let pause = retries.after(&result, interval);
        let _due = timeout(pause, writer.compare_again.notified()).await;
    }
}

async fn keep_reviewing(writer: Arc<ReplicationWriter>) {
    let is_single = writer.backend().lease.is_single_registry();
    let pause = if is_single {
        SINGLE_REVIEW_PAUSE
    } else {
        CLUSTER_REVIEW_PAUSE
    };
    let worker = worker(&writer.site, "record which images are in use");

    let mut reviewed = Reviewed::default();
    loop {
        let began = Instant::now();
        let _or_next_time = worker.attempt(Box::pin(writer.review(&mut reviewed))).await;
        sleep(pause.max(began.elapsed() * REVIEW_SHARE)).await;
    }
}

async fn maintain(writer: Arc<ReplicationWriter>) {
    let mut watch = ActivityWatch::default();
    let worker = worker(&writer.site, "check or shorten its records");

    loop {
        sleep(LOG_CHECK).await;
        if writer.is_due(&mut watch, ActivityWatch::ROUTINE).await {
            worker.retry(|| Box::pin(writer.maintain())).await;
        }
    }
}

async fn save_status(site: Arc<Replication>) {
    let worker = worker(&site, "save its status");

    let mut signalled = BTreeMap::new();
    loop {
        worker.retry(|| site.status.save(now())).await;

        // Other nodes answer clients by the saved backlogs, so they must read each change.
        let saved = site.status.saved_backlogs();
        if saved != signalled {
            let backend = &site.content.backend;
            signal(
                &backend.caches().lookups,
                &backend.lease,
                &*backend.metadata,
            )
            .await;
            signalled = saved;
        }

        sleep(LEAD_CHECK).await;
    }
}

/// Returns when this node no longer leads. Until then, it starts a comparison whenever a node loses its lease.
async fn watch_cluster(writer: &ReplicationWriter, epoch: u64) {
    let backend = writer.backend();
    if backend.lease.is_single_registry() {
        return std::future::pending().await;
    }

    let mut known_epochs = BTreeSet::new();
    while backend.lease.epoch() == Some(epoch) {
        if let Ok(view) = backend.metadata.cluster_view().await {
            let epochs: BTreeSet<u64> = view.nodes.values().map(|node| node.epoch).collect();
            // A node that has lost its lease may have written a tag without reporting it.
            if !known_epochs.is_subset(&epochs) {
                writer.compare_again.notify_one();
            }
            known_epochs = epochs;
        }

        if matches!(backend.collection.may_lead(epoch).await, Ok(false)) {
            return;
        }
        sleep(LEAD_CHECK).await;
    }
}
