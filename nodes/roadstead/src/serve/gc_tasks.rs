//! The tasks for garbage collection in a running registry.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use roadstead_api::Registry;
use roadstead_config::Config;
use roadstead_events::Notifier;
use roadstead_jobs::{CollectObservers, Collector, Verification};
use roadstead_metadata_client::LocalMetadata;
use roadstead_mirror::MirrorAdmin;
use roadstead_telemetry::metrics::Metrics;
use tokio::net::UnixListener;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::collect_socket;

/// Waiting requests.
const DEMANDS: usize = 1;

/// The interval at which requests through the storage are looked for: each look costs money in a bucket, and an
/// operator waits.
const ASKED_EVERY: Duration = Duration::from_secs(5);

/// The tasks for garbage collection.
pub(super) struct GcTasks {
    /// Ends `following`, when no request is open any more.
    served: CancellationToken,
    following: JoinHandle<()>,
    /// Run until the drain.
    others: Vec<JoinHandle<()>>,
}

impl GcTasks {
    /// Starts to follow the collections of the cluster, and to collect.
    pub(super) async fn start(
        config: &Config,
        registry: &Arc<Registry>,
        metrics: &Metrics,
        notifier: Option<Notifier>,
        socket: Option<(UnixListener, PathBuf)>,
        drain: &CancellationToken,
    ) -> Result<Self> {
        let writes = !config.storage.read_only;
        let backend = &registry.content.backend;
        let collector = Collector::new(
            &registry.content,
            &registry.mirrors,
            registry.retention.clone(),
        );
        if writes && backend.lease.is_unlimited() {
            backend.collection.begin_alone().await?;
        }
        let served = CancellationToken::new();
        let following = tokio::spawn(follow(
            Arc::clone(registry),
            collector.clone(),
            metrics.clone(),
            served.clone(),
        ));
        let mut others = vec![watch_damage(registry, metrics, drain).await];
        if writes {
            let (demand, demands) = mpsc::channel(DEMANDS);
            if let Some(socket) = socket {
                let (registry, drain) = (Arc::clone(registry), drain.clone());
                let asked = collect_socket::serve(socket, demand.clone(), registry, drain);
                others.push(tokio::spawn(asked));
            } else {
                let answering =
                    MirrorAdmin::new(&registry.mirrors).answer_mirror_requests(drain.clone());
                others.push(tokio::spawn(answering));
            }
            registry.retention.record_copy().await;
            let (reading, ended) = (collector.clone(), drain.clone());
            others.push(tokio::spawn(async move {
                reading
                    .read_store_requests(ASKED_EVERY, demand, ended)
                    .await;
            }));
            let (settings, ended) = (config.gc, drain.clone());
            let audience = CollectObservers {
                metrics: metrics.collection(),
                notifier,
            };
            others.push(tokio::spawn(async move {
                collector.run(settings, demands, audience, ended).await;
            }));
        }
        Ok(Self {
            served,
            following,
            others,
        })
    }

    /// Also ends the downloads of a mirror that a crash has interrupted. `own` is the log of upload sessions of a registry
    /// that has the storage for itself: in a cluster, another node continues them.
    pub(super) fn after_crash(
        mut self,
        registry: &Arc<Registry>,
        own: Option<&LocalMetadata>,
    ) -> Self {
        if let Some(own) = own.filter(|_| !registry.config().storage.read_only) {
            // Before any request begins another download.
            let (registry, sessions) = (Arc::clone(registry), own.unfinished_sessions());
            let ending = async move { registry.mirrors.end_interrupted_downloads(sessions).await };
            self.others.push(tokio::spawn(ending));
        }
        self
    }

    /// Waits for the tasks. To be called when no request is served any more.
    pub(super) async fn end(self) {
        self.served.cancel();
        for task in std::iter::once(self.following).chain(self.others) {
            if let Err(error) = task.await {
                tracing::error!(%error, "a task of the garbage collection failed");
            }
        }
    }
}

/// The work of each node for as long as it serves requests.
async fn follow(
    registry: Arc<Registry>,
    collector: Collector,
    metrics: Metrics,
    served: CancellationToken,
) {
    let recording = async {
        if !registry.config().storage.read_only {
            let (content, metrics) = (&registry.content, metrics.retention());
            let counting = content
                .quotas
                .keep_counting(&content.backend.collection, &metrics);
            tokio::join!(
                content.pulls.keep_saving(&served),
                served.run_until_cancelled(counting)
            );
        }
    };
    tokio::join!(
        collector.follow(metrics.collection(), served.clone()),
        recording
    );
}

/// Follows the records of damaged content, and verifies the storage on its schedule.
async fn watch_damage(
    registry: &Arc<Registry>,
    metrics: &Metrics,
    drain: &CancellationToken,
) -> JoinHandle<()> {
    let verification = Verification::load(registry.content.backend.clone()).await;
    let (registry, metrics, drain) = (Arc::clone(registry), metrics.verify(), drain.clone());
    tokio::spawn(async move {
        let verifying = async {
            if !registry.config().storage.read_only {
                Box::pin(verification.verify_periodically(metrics.clone(), drain.clone())).await;
            }
        };
        tokio::join!(
            verification.follow_damage(metrics.clone(), drain.clone()),
            verifying
        );
    })
}
