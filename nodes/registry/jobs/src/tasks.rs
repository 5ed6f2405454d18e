//! Starts and ends the jobs of a server, and the work that each node does for them.

use std::sync::Arc;
use std::time::Duration;

use roadstead_admin::{
    AdminSocket, Handler as _, Job as _, MAILBOX_INTERVAL, Scheduler, serve_mailbox,
};
use roadstead_archive::Importer;
use roadstead_content::{Content, ManifestKey};
use roadstead_gc::{Collector, Coordinator};
use roadstead_metadata_client::Unavailable;
use roadstead_mirror::Mirrors;
use roadstead_replication::{Records, Replication};
use roadstead_retention::{Retention, RetentionJob};
use roadstead_storage_state::{StorageState, Writes};
use roadstead_telemetry::metrics::Metrics;
use roadstead_util::Supervisor;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::compaction::{Compaction, HistorySweep};
use crate::dispatcher::{Dispatcher, OfflineStorage};
use crate::intent_search::IntentSearch;
use crate::missing_tags::MissingTagSearch;
use crate::namespace_usage::NamespaceUsage;
use crate::repair::Repairer;
use crate::replication::ReplicationJob;
use crate::verification::Verification;

/// Short, since a tag that is pushed before a copy of the storage is recorded counts as copied.
const LEASE_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A storage that hangs, or has many files of former formats, must not delay the start. The next collection migrates the rest.
const MIGRATED_WITHIN: Duration = Duration::from_secs(5);

/// The jobs of a server before their start.
#[derive(Debug)]
pub struct Jobs {
    pub dispatcher: Dispatcher,
    metrics: Metrics,
}

impl Jobs {
    /// Prepares the jobs. They and the commands run until `drain` is cancelled.
    pub fn new(
        content: &Arc<Content>,
        mirrors: &Mirrors,
        metrics: &Metrics,
        drain: &CancellationToken,
    ) -> Self {
        let dispatcher = Dispatcher {
            importer: Importer {
                content: Arc::clone(content),
                audits: true,
            },
            retention: Retention::new(content, metrics.retention()),
            collector: Collector::new(&content.backend, mirrors, metrics.collection()),
            repairer: Repairer {
                content: Arc::clone(content),
                mirrors: mirrors.clone(),
            },
            replication: None,
            offline: None,
            drain: drain.clone(),
            status: Arc::default(),
        };
        Self {
            dispatcher,
            metrics: metrics.clone(),
        }
    }

    #[must_use]
    pub fn with_replication(
        mut self,
        replication: Option<Arc<Replication>>,
        records: &Records,
    ) -> Self {
        self.dispatcher.retention.share_records(records);
        self.dispatcher.replication = replication;
        self
    }

    /// Has even the smallest collection put its objects into a list.
    pub fn list_all_garbage(&mut self) {
        self.dispatcher.collector.named_up_to = 0;
    }

    /// Returns the dispatcher for the command of a process that has the storage to itself. Its only job is the compaction, which
    /// a long import needs; that ends with `tasks`.
    ///
    /// `unsaved_uses` are the images in use that a server could note only on this machine.
    pub async fn offline(
        self,
        unsaved_uses: Vec<ManifestKey>,
        tasks: &Supervisor,
    ) -> Result<Dispatcher, Unavailable> {
        let mut dispatcher = self.dispatcher;
        dispatcher.offline = Some(OfflineStorage {
            unsaved_uses: unsaved_uses.into(),
        });
        dispatcher.importer.audits = false;
        dispatcher.retention.is_offline = true;

        let backend = dispatcher.backend();
        if !backend.config.storage.read_only {
            backend.collection.begin_alone().await?;
            let compaction = Compaction::for_command(&dispatcher.repairer.content);
            let scheduler = Scheduler::of(backend, tasks.stop.clone());
            tasks.spawn_graceful("history compaction", scheduler.run(compaction));
        }
        Ok(dispatcher)
    }

    /// Starts the jobs. Call it before serving, and end the returned supervisor only after the last request, since
    /// requests need some of its workers. `sockets` are those of a single registry.
    pub async fn start(self, sockets: Vec<AdminSocket>) -> Result<Supervisor, Unavailable> {
        self.start_checking(sockets, MAILBOX_INTERVAL).await
    }

    /// As `start`, with this `interval` between checks for commands in the store.
    pub(crate) async fn start_checking(
        self,
        sockets: Vec<AdminSocket>,
        interval: Duration,
    ) -> Result<Supervisor, Unavailable> {
        let (dispatcher, metrics) = (self.dispatcher, self.metrics);
        let (backend, collector) = (dispatcher.backend(), &dispatcher.collector);
        let tasks = Supervisor::default();
        let writes = !backend.config.storage.read_only;
        if writes && backend.lease.is_single_registry() {
            backend.collection.begin_alone().await?;
        }
        tasks.spawn_graceful("collections", collector.clone().follow(tasks.stop.clone()));
        let verification = Verification::load(
            Arc::clone(&backend.store),
            Arc::clone(&backend.config),
            Arc::clone(&backend.health().damage),
            metrics.verify(),
        )
        .await;
        tasks.spawn("damage records", verification.clone().follow_damage());
        if writes && may_write(&backend.storage) {
            update_storage(&dispatcher).await;
        } else if writes {
            tasks.spawn_graceful(
                "storage copy",
                update_storage_after_joining(dispatcher.clone()),
            );
        }

        let scheduler = Scheduler::of(backend, dispatcher.drain.clone());
        // A read-only single registry leaves the storage to `garbage-collect`. A node keeps it, so it takes the request.
        if writes || !backend.lease.is_single_registry() {
            let coordinator = Coordinator::new(collector.clone());
            tasks.spawn_graceful("gc", scheduler.clone().run(coordinator));
            let answering = serve_mailbox(dispatcher.clone(), interval);
            let drain = dispatcher.drain.clone();
            tasks.spawn_graceful("mailbox", drain.run_until_cancelled_owned(answering));
        }

        if writes || backend.lease.is_single_registry() {
            for socket in sockets {
                let answering = socket.serve(dispatcher.clone(), dispatcher.drain.clone());
                tasks.spawn_graceful("socket", answering);
            }
        }

        let content = Arc::clone(&dispatcher.repairer.content);
        if !writes {
            let served = tasks.stop.clone();
            tasks.spawn_graceful("accounting", async move {
                content.pulls.keep_saving(&served).await;
            });
            return Ok(tasks);
        }

        tasks.spawn_graceful(
            "history compaction",
            scheduler.clone().run(Compaction::new(&content)),
        );
        tasks.spawn_graceful(
            IntentSearch::NAME,
            scheduler.clone().run(IntentSearch(Arc::clone(&content))),
        );
        let settling = Arc::clone(&content);
        tasks.spawn("interrupted changes", async move {
            settling.interrupted_changes().keep_settling().await;
        });
        tasks.spawn_graceful(
            "history cleanup",
            scheduler.clone().run(HistorySweep(Arc::clone(&content))),
        );
        tasks.spawn_graceful(
            "search for missing tags",
            scheduler.clone().run(MissingTagSearch::new(&content)),
        );
        if let Some(job) =
            NamespaceUsage::new(&backend.store, &backend.config, metrics.namespaces())
        {
            tasks.spawn_graceful(NamespaceUsage::NAME, scheduler.clone().run(job));
        }
        tasks.spawn_graceful("accounting", account(content, metrics, tasks.stop.clone()));
        tasks.spawn_graceful("verify", scheduler.clone().run(verification));
        let retention = dispatcher.retention.clone();
        if let Some(replication) = dispatcher.replication.clone() {
            let job = ReplicationJob(replication);
            tasks.spawn_graceful("replication", scheduler.clone().run(job));
        }
        tasks.spawn_graceful("retention", scheduler.run(RetentionJob::new(retention)));
        Ok(tasks)
    }
}

/// A server that starts without a quorum, or without its storage, may write only when it has joined and claimed it.
fn may_write(storage: &StorageState) -> bool {
    !matches!(
        storage.writes(),
        Writes::Unclaimed | Writes::NoLease | Writes::SwitchedOff
    )
}

/// Brings the storage's records up to date for this server.
async fn update_storage(dispatcher: &Dispatcher) {
    let migration = Box::pin(timeout(MIGRATED_WITHIN, dispatcher.backend().migrate()));
    let (_or_left_to_a_collection, ()) =
        tokio::join!(migration, dispatcher.retention.record_copy());

    // In a cluster, that is the leader's work.
    if dispatcher.backend().lease.is_single_registry() {
        let completing = dispatcher.repairer.content.interrupted_changes().complete();
        let _or_left_to_the_job = timeout(MIGRATED_WITHIN, Box::pin(completing)).await;
    }
}

async fn update_storage_after_joining(dispatcher: Dispatcher) {
    let recording = async {
        while !may_write(&dispatcher.backend().storage) {
            tokio::time::sleep(LEASE_POLL_INTERVAL).await;
        }
        update_storage(&dispatcher).await;
    };
    dispatcher.drain.run_until_cancelled(recording).await;
}

/// Saves the times of pulls, and counts the space of quotas.
async fn account(content: Arc<Content>, metrics: Metrics, served: CancellationToken) {
    let metrics = metrics.retention();
    let counting = content.quotas.keep_counting(&content.backend, &metrics);
    tokio::join!(
        content.pulls.keep_saving(&served),
        served.run_until_cancelled(counting)
    );
}
