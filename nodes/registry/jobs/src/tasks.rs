//! Starts and ends the jobs of a server, and the work that each node does for them.

use std::sync::Arc;
use std::time::Duration;

use roadstead_archive::Importer;
use roadstead_content::{Backend, Content};
use roadstead_events::Notifier;
use roadstead_metadata_client::Unavailable;
use roadstead_mirror::Mirrors;
use roadstead_replication::{Records, Replication};
use roadstead_telemetry::metrics::Metrics;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::admin::dispatcher::Dispatcher;
use crate::admin::mailbox::responder;
use crate::admin::socket::AdminSocket;
use crate::collect::{Collector, Coordinator};
use crate::repair::Repairer;
use crate::replication::ReplicationJob;
use crate::retention::{Retention, RetentionCommand, RetentionJob};
use crate::scheduler::{Requests, Scheduler, queue};
use crate::verification::Verification;

/// Short, since a tag that is pushed before a copy of the storage is recorded counts as copied.
const LEASE_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The jobs of a server before their start.
#[derive(Debug)]
pub struct Jobs {
    pub dispatcher: Dispatcher,
    retentions: Requests<RetentionCommand>,
    metrics: Metrics,
    replication: Option<Arc<Replication>>,
}

impl Jobs {
    /// Jobs and commands run until `drain`.
    pub fn new(
        content: &Arc<Content>,
        mirrors: &Mirrors,
        metrics: &Metrics,
        notifier: Option<Notifier>,
        drain: &CancellationToken,
    ) -> Self {
        let (retention_queue, retentions) = queue();
        let dispatcher = Dispatcher {
            importer: Importer {
                content: Arc::clone(content),
                notifier: notifier.clone(),
                audits: true,
            },
            retention: Retention::new(content, metrics.retention()).notifying(notifier.clone()),
            collector: Collector::new(&content.backend, mirrors, metrics.collection(), notifier),
            repairer: Repairer {
                content: Arc::clone(content),
                mirrors: mirrors.clone(),
            },
            retentions: retention_queue,
            preview: Arc::default(),
            drain: drain.clone(),
        };
        Self {
            dispatcher,
            retentions,
            metrics: metrics.clone(),
            replication: None,
        }
    }

    #[must_use]
    pub fn with_replication(
        mut self,
        replication: Option<Arc<Replication>>,
        records: &Records,
    ) -> Self {
        self.dispatcher.retention.share_records(records);
        Self {
            replication,
            ..self
        }
    }

    /// Call it before serving. `socket` is that of a single registry in a directory.
    pub async fn start(self, socket: Option<AdminSocket>) -> Result<RunningJobs, Unavailable> {
        self.start_checking(socket, responder::CHECK_INTERVAL).await
    }

    /// `interval` is that of the check for commands in the store.
    pub(crate) async fn start_checking(
        self,
        socket: Option<AdminSocket>,
        interval: Duration,
    ) -> Result<RunningJobs, Unavailable> {
        let (dispatcher, metrics) = (self.dispatcher, self.metrics);
        let (backend, collector) = (dispatcher.backend(), &dispatcher.collector);
        let (served, mut tasks) = (CancellationToken::new(), JoinSet::new());
        let writes = !backend.config.storage.read_only;
        if writes && backend.lease.is_unlimited() {
            backend.collection.begin_alone().await?;
        }
        tasks.spawn(collector.clone().follow(served.clone()));
        let verification = Verification::load(backend.clone(), metrics.verify()).await;
        tasks.spawn(verification.clone().follow_damage(dispatcher.drain.clone()));
        if writes && may_write(backend) {
            dispatcher.retention.record_copy().await;
        } else if writes {
            tasks.spawn(record_copy_after_joining(dispatcher.clone()));
        }

        let scheduler = Scheduler {
            lease: backend.lease.clone(),
            collection: backend.collection.clone(),
            drain: dispatcher.drain.clone(),
        };
        // A read-only single registry leaves the storage to `garbage-collect`. A node keeps it, so it takes the request.
        if writes || !backend.lease.is_unlimited() {
            let coordinator = Coordinator::new(collector.clone());
            tasks.spawn(scheduler.clone().run(coordinator, queue().1));
            tasks.spawn(responder::serve_collect(dispatcher.clone(), interval));
        }
        if !writes {
            return Ok(RunningJobs { served, tasks });
        }
        let content = Arc::clone(&dispatcher.repairer.content);
        tasks.spawn(account(content, metrics, served.clone()));
        tasks.spawn(scheduler.clone().run(verification, queue().1));
        let retention = dispatcher.retention.clone();
        if let Some(replication) = self.replication {
            let retention = retention.clone();
            let job = ReplicationJob {
                replication,
                retention,
            };
            tasks.spawn(scheduler.clone().run(job, queue().1));
        }
        let retaining = scheduler.run(RetentionJob::new(retention.clone()), self.retentions);
        tasks.spawn(async move {
            retaining.await;
            retention.prepare_exit().await;
        });

        if let Some(socket) = socket {
            tasks.spawn(socket.serve(dispatcher.clone()));
        } else if collector.evictor.is_enabled() {
            tasks.spawn(responder::serve_mirror(dispatcher.clone()));
        }
        Ok(RunningJobs { served, tasks })
    }
}

/// A server that starts without a quorum, or without its storage, may write only when it has joined and claimed it.
fn may_write(backend: &Backend) -> bool {
    backend.lease.is_held() && !backend.store.health().is_start_postponed()
}

async fn record_copy_after_joining(dispatcher: Dispatcher) {
    let recording = async {
        while !may_write(dispatcher.backend()) {
            tokio::time::sleep(LEASE_POLL_INTERVAL).await;
        }
        dispatcher.retention.record_copy().await;
    };
    dispatcher.drain.run_until_cancelled(recording).await;
}

/// Saves the times of pulls, and counts the space of quotas.
async fn account(content: Arc<Content>, metrics: Metrics, served: CancellationToken) {
    let (collection, metrics) = (&content.backend.collection, metrics.retention());
    let counting = content.quotas.keep_counting(collection, &metrics);
    tokio::join!(
        content.pulls.keep_saving(&served),
        served.run_until_cancelled(counting)
    );
}

#[derive(Debug)]
pub struct RunningJobs {
    /// Ends the tasks that outlast the drain, since open requests need them.
    served: CancellationToken,
    tasks: JoinSet<()>,
}

impl RunningJobs {
    /// Waits for the tasks. Call it after the drain, when no request is served any more.
    pub async fn end(mut self) {
        self.served.cancel();
        while let Some(ended) = self.tasks.join_next().await {
            if let Err(error) = ended {
                tracing::error!(%error, "a background job failed");
            }
        }
    }
}
