//! Assembles a registry from its configuration and its [`Environment`]: a single one, or a node of a cluster.
//!
//! ```text
//! Node::start ──▶ begin_serving ──▶ requests, until the drain ──▶ stop
//!             └─▶ offline: the commands of this process ───────▶ stop
//! ```
//! The caller carries the requests, and owns TLS, signals and further ports. It prepares them before `begin_serving`, so that
//! a mistake in their settings ends the process before the cluster relies on this node.

mod claim_task;
mod logins;
mod maintenance;
pub(crate) mod membership;
mod offline;
pub(crate) mod outages;
mod purging;
mod replication_metrics;
pub(crate) mod telemetry;

use std::process::ExitCode;
use std::sync::Arc;

use anyhow::{Context as _, Result};
use roadstead_admin::{AdminSocket, Handler};
use roadstead_api::{ApiService, Health, HttpOptions, Registry};
use roadstead_config::Config;
use roadstead_content::{Backend, BackendParts, BackendRole, Content};
use roadstead_http_server::NodeIdentity;
use roadstead_jobs::{Dispatcher, Jobs};
use roadstead_listen::Listener;
use roadstead_metadata_client::LocalMetadata;
use roadstead_mirror::Upstreams;
use roadstead_objects::ObjectDriver;
use roadstead_redirects::Redirects;
use roadstead_replication::Peer;
use roadstead_storage_driver::claim::Wakeup;
use roadstead_telemetry::metrics::Metrics;
use roadstead_util::{Supervisor, system_clock};
use roadstead_web::{CommandRunner, Web};
use roadstead_webhooks::{Events, NotificationService};

use crate::storage::{self, OpenStorage};
use crate::wiring::{self, acme, notifications};
use crate::{Environment, Platform, ServerRole, access_log, cluster, running_command};
use claim_task::HeldStorage;
use membership::ClusterMembership;
pub use offline::OfflineNode;
use offline::OfflineParts;
use telemetry::Telemetry;

/// The outcome of a start that has not failed.
#[derive(Debug)]
pub enum NodeStart {
    Ready(Box<Node>),
    /// If the environment [asks for it](Environment::offline).
    Offline(Box<OfflineNode>),
    /// The drain began before the node could serve.
    Stopped(ExitCode),
}

/// A registry that has its storage and has joined its cluster, or may serve pulls without a quorum.
#[derive(derive_more::Debug)]
#[debug("Node")]
pub struct Node {
    pub(crate) parts: NodeParts,
    pub(crate) telemetry: Telemetry,
    storage: HeldStorage,
}

enum Assembly {
    Server(Box<NodeParts>),
    Offline(Box<OfflineParts>),
}

pub(crate) struct NodeParts {
    pub(crate) registry: Arc<Registry>,
    pub(crate) membership: ClusterMembership,
    pub(crate) health: Health,
    pub(crate) events: Events,
    pub(crate) listeners: Vec<Listener>,
    /// The driver without its guards, for the trial of a push.
    pub(crate) bucket: Option<ObjectDriver>,
    pub(crate) api: HttpOptions,
    pub(crate) platform: Arc<dyn Platform>,
    jobs: Jobs,
    deliveries: NotificationService,
    pub(crate) workers: Supervisor,
    local_log: Option<Arc<LocalMetadata>>,
}

/// A registry that answers requests, and runs its jobs.
#[derive(derive_more::Debug)]
#[debug("ServingNode")]
pub struct ServingNode {
    running: RunningParts,
    telemetry: Telemetry,
    storage: HeldStorage,
}

struct RunningParts {
    service: ApiService,
    commands: Dispatcher,
    registry: Arc<Registry>,
    membership: ClusterMembership,
    jobs: Supervisor,
    webhooks: Supervisor,
    workers: Supervisor,
    local_log: Option<Arc<LocalMetadata>>,
}

impl Node {
    /// Waits for the storage and the metadata service without a time limit, until the drain.
    pub async fn start(config: &Config, environment: Environment) -> Result<NodeStart> {
        let platform = Arc::clone(&environment.platform);
        let role = environment.role;
        let problems = environment.workers.problems.clone();

        let started = problems
            .around(Box::pin(Self::open(config, environment)))
            .await;
        if let (Err(error), ServerRole::Node) = (&started, role) {
            outages::announce_failed_start(config, &*platform, error).await;
        }
        started
    }

    async fn open(config: &Config, mut environment: Environment) -> Result<NodeStart> {
        let redirects = Box::pin(Redirects::start(&config.redirects, system_clock()))
            .await
            .context("privatekey of the middleware cloudfront")?;
        let telemetry = Telemetry::build(config)?;

        let offline = environment.offline.take();
        let is_offline = offline.is_some();
        let Environment {
            platform,
            role,
            instance,
            drain,
            ..
        } = &environment;
        let open_storage = || async move {
            match role {
                ServerRole::Alone => storage::open_to_serve(config, platform, instance).await,
                ServerRole::Node => cluster::open(config, platform).await,
            }
        };
        let opening = Box::pin(async {
            match offline {
                Some(taken) => Ok(taken),
                None => running_command::outwait(config, open_storage).await,
            }
        });
        let Some(mut store) = drain.run_until_cancelled(opening).await.transpose()? else {
            return Ok(NodeStart::Stopped(ExitCode::SUCCESS));
        };
        let storage = HeldStorage::keep(&mut store, drain.clone());

        let assembling = NodeParts::assemble(
            config,
            environment,
            store,
            is_offline,
            redirects,
            &telemetry,
        );
        match Box::pin(assembling).await {
            Ok(Some(Assembly::Offline(parts))) => Ok(NodeStart::Offline(Box::new(OfflineNode {
                parts: *parts,
                storage,
            }))),
            Ok(Some(Assembly::Server(parts))) => Ok(NodeStart::Ready(Box::new(Self {
                parts: *parts,
                telemetry,
                storage,
            }))),
            stopped_or_failed => {
                let code = close(storage, telemetry).await?;
                stopped_or_failed?;
                tracing::info!("{}", crate::STOPPED_CLEANLY);
                Ok(NodeStart::Stopped(code))
            }
        }
    }

    /// Starts the jobs, and tells the cluster that this node serves. `sockets` take the commands of local operators, and
    /// `runner` those of `roadstead --server`.
    pub async fn begin_serving(
        self: Box<Self>,
        sockets: Vec<AdminSocket>,
        runner: Option<CommandRunner>,
    ) -> Result<ServingNode> {
        let problems = self.parts.workers.problems.clone();
        let starting = Box::pin(self.parts.run(sockets, runner, &self.telemetry.metrics));
        match problems.around(starting).await {
            Ok(running) => Ok(ServingNode {
                running,
                telemetry: self.telemetry,
                storage: self.storage,
            }),
            Err(error) => close(self.storage, self.telemetry).await.and(Err(error)),
        }
    }

    /// Proves to gateways that this node belongs to their cluster. A single registry has none.
    pub fn identity(&self) -> Option<Arc<NodeIdentity>> {
        let handles = self.parts.membership.node.as_ref()?;
        Some(Arc::clone(&handles.identity))
    }

    /// Ends a node whose caller cannot serve it.
    pub(crate) async fn abandon(self: Box<Self>) -> Result<ExitCode> {
        drop(self.parts);
        close(self.storage, self.telemetry).await
    }
}

impl NodeParts {
    /// `None` if the drain begins before the node has joined.
    async fn assemble(
        config: &Config,
        environment: Environment,
        store: OpenStorage,
        is_offline: bool,
        redirects: Redirects,
        telemetry: &Telemetry,
    ) -> Result<Option<Assembly>> {
        let Environment {
            platform,
            role,
            instance,
            listening,
            drain,
            workers,
            readiness,
            offline: _,
        } = environment;
        let metrics = &telemetry.metrics;

        let mut backend = open_backend(&store, config, role, &*platform, telemetry).await?;
        backend.set_redirects(redirects);
        let (deliveries, events) =
            notifications::build(config, &store, &*platform, is_offline).await?;
        let (upstreams, peers, token_log) = if is_offline {
            (offline::upstreams(config, metrics), Vec::new(), None)
        } else {
            let (upstreams, peers) = upstreams(&backend, metrics).await?;
            (upstreams, peers, logins::read_only_log(config, role).await?)
        };

        let listeners = listening.await?;
        let membership = ClusterMembership::start(store.node, &backend, &listeners, &drain).await;
        if membership.has_failed_to_start {
            membership.leave().await?;
            return Ok(None);
        }

        let notifier = notifications::notifier(config, &instance, &listeners, &events);
        backend.set_notifier(notifier);
        let content = Content::new(backend);
        let registry = Registry::new(content, &upstreams, metrics.retention(), token_log).await;
        storage::full::keep_unsaved_pulls(&registry.content)?;

        // All that a change of content involves belongs above, so that commands have it, too. The rest serves clients and peers.
        if is_offline {
            let jobs = registry.jobs(metrics, &drain);
            let parts = OfflineParts::start(registry, jobs, deliveries, store.local_log).await?;
            return Ok(Some(Assembly::Offline(Box::new(parts))));
        }

        storage::identity::FirstImage::watch(&registry.content.backend, &workers)?;
        let registry = registry.with_replication(peers);
        let registry = registry.with_last_known(metrics.last_known()).await;

        let health = Health::new(&*registry.content.backend.store);
        let mut jobs = registry.jobs(metrics, &drain);
        if platform.lists_all_garbage() {
            jobs.list_all_garbage();
        }
        let requests = telemetry.requests();
        let commands = jobs.dispatcher.clone();
        let api =
            wiring::http_options(&registry, health.clone(), readiness, requests, commands).await?;

        maintenance::follow_blocked_platforms(&registry.content, &workers).await;
        logins::start(&registry, &api, membership.cold.as_ref(), &workers).await;
        wiring::health_checks::start(&registry.content.backend, &health, &workers);

        Ok(Some(Assembly::Server(Box::new(Self {
            registry,
            membership,
            health,
            events,
            listeners,
            bucket: store.bucket,
            api,
            platform,
            jobs,
            deliveries,
            workers,
            local_log: store.local_log,
        }))))
    }

    async fn run(
        self,
        sockets: Vec<AdminSocket>,
        runner: Option<CommandRunner>,
        metrics: &Metrics,
    ) -> Result<RunningParts> {
        let Self {
            registry,
            membership,
            workers,
            local_log,
            ..
        } = self;

        maintenance::start(&registry.content, metrics, &workers).await;
        let jobs = self.jobs.start(sockets).await?;
        maintenance::end_interrupted_downloads(&registry, local_log.as_deref());
        let webhooks = Supervisor::default();
        webhooks.spawn_graceful("notifications", self.deliveries.run(webhooks.stop.clone()));

        let web = Web::new(&registry, runner);
        let commands = self.api.commands.clone();
        let service = ApiService::new(Arc::clone(&registry), self.api, Some(web));
        outages::announce(
            &membership,
            &service,
            registry.config(),
            &*self.platform,
            &workers,
        )?;
        workers.spawn("status", service.clone().monitor(metrics.clone()));
        membership.begin_serving(&registry.content.backend);

        Ok(RunningParts {
            service,
            commands,
            registry,
            membership,
            jobs,
            webhooks,
            workers,
            local_log,
        })
    }
}

impl ServingNode {
    pub fn service(&self) -> ApiService {
        self.running.service.clone()
    }

    /// Carries out the commands of local operators, like a socket.
    pub fn commands(&self) -> impl Handler + use<> {
        self.running.commands.clone()
    }

    pub(crate) fn backend(&self) -> &Backend {
        &self.running.registry.content.backend
    }

    /// Call it after the drain has begun, and the last request has ended. Fails if the cluster has refused the node.
    pub async fn stop(self) -> Result<ExitCode> {
        let running = self.running;
        drop((running.service, running.commands));

        running.jobs.end().await;
        let _or_left = tokio::time::timeout(acme::LEAVE_WITHIN, running.workers.end()).await;
        let left = running.membership.leave().await;
        finish(running.registry, running.local_log).await;
        // Last, since the steps above may cause events.
        running.webhooks.end().await;

        let code = close(self.storage, self.telemetry).await?;
        left.map(|()| code)
    }
}

/// Also follows a failed start, so that the next start need not wait for the claim on the storage.
async fn close(storage: HeldStorage, telemetry: Telemetry) -> Result<ExitCode> {
    let code = storage.release().await?;
    access_log::finish(telemetry.access_log).await;
    Ok(code)
}

async fn open_backend(
    store: &OpenStorage,
    config: &Config,
    role: ServerRole,
    platform: &dyn Platform,
    telemetry: &Telemetry,
) -> Result<Backend> {
    let lease = store.claim_lease.clone();
    let wakeup = lease.clone().map_or_default(Wakeup::of);
    let metrics = telemetry.metrics.clone();
    let cache = wiring::cache::build(config, metrics, lease, role, platform.boot_clock()).await?;
    let driver = telemetry.metered_storage(Arc::clone(&store.driver));
    let metadata = telemetry.metered_metadata(Arc::clone(&store.metadata));

    let parts = BackendParts {
        store: driver,
        metadata,
        config: config.clone(),
        cache,
    };
    let role = match role {
        ServerRole::Alone => BackendRole::SingleRegistry,
        ServerRole::Node => BackendRole::Node(platform.boot_clock()),
    };
    let mut backend = Backend::open(parts, role).await?;
    backend.set_wakeup(wakeup);

    let disk_cache = wiring::disk_cache::start(&backend, &telemetry.metrics).await;
    backend.set_disk_cache(disk_cache);
    telemetry.count_shared_reads(&backend.caches().reads);
    Ok(backend)
}

/// Reads the files of CA certificates of the mirrored registries and the peers.
async fn upstreams(backend: &Backend, metrics: &Metrics) -> Result<(Upstreams, Vec<Arc<Peer>>)> {
    let config = Arc::clone(&backend.config);
    let policy = backend.policy.clone();
    let metrics = metrics.clone();
    let reading = move || {
        let upstreams = Upstreams::of(&config, &metrics).context("proxy or mirrors")?;
        Ok((upstreams, Peer::following(&policy)?))
    };
    tokio::task::spawn_blocking(reading).await?
}

/// Background work of answered requests ends before the log of upload sessions is closed.
async fn finish(registry: Arc<Registry>, local_log: Option<Arc<LocalMetadata>>) {
    registry.mirrors.stop();
    if let Some(replication) = &registry.replication {
        replication.copier.stop();
    }
    registry.last_known.stop().await;
    registry.content.backend.quiesce().await;
    drop(registry);
    if let Some(metadata) = local_log.and_then(Arc::into_inner) {
        let closed = tokio::task::spawn_blocking(move || metadata.close()).await;
        if let Err(error) = closed {
            tracing::error!(%error, "could not close the log of upload sessions");
        }
    }
}
