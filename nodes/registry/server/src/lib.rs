//! The registry: the HTTP API over a storage driver and the metadata service.
//!
//! [`http`] parses requests, calls a service of the [`Registry`] and writes the response. The services, such as uploads
//! and manifests, know nothing of HTTP.

mod abandoned_requests;
mod access_tokens;
mod backend;
mod blobs;
mod browse;
mod cache_invalidation;
mod catalog;
mod client;
mod collect;
mod damage;
mod ended_sessions;
mod error;
pub mod health;
pub mod http;
mod keys;
mod link;
mod maintenance;
mod manifests;
mod memory_budget;
mod mirror;
mod missing;
mod own_files;
mod receive;
mod referrers;
mod removal;
mod retention;
mod tags;
mod token;
mod unresolved_segments;
mod uploads;
mod usage;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use roadstead_auth::AccountSource;
use roadstead_cache::{Cache, TrustedWhile};
use roadstead_config::Config;
use roadstead_metadata_client::{
    Command, EpochHook, Lease, Metadata, Outcome, SINGLE_NODE_EPOCH, Unavailable,
};
use roadstead_storage_driver::Driver;
use roadstead_tag_rules::ImmutableTags;
use roadstead_telemetry::metrics::{Metrics, RetentionMetrics};
use roadstead_telemetry::system_clock;
pub use roadstead_upstream::InvalidUpstream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use blobs::Blobs;
use browse::Browser;
use catalog::Catalog;
use collect::collection_tracker::CollectionTracker;
use manifests::Manifests;
use manifests::reader::ManifestReader;
use memory_budget::Slots;
use mirror::eviction::Eviction;
use mirror::{LocalServices, Mirrors, Upstreams};
use referrers::{Referrers, SubjectIndex};
use retention::PullRecorder;
use tags::Tags;
use uploads::Uploads;
use usage::Quotas;

pub use access_tokens::{
    AccessTokenAdmin, AccessTokenCache, AccessTokenError, AccessTokenLog, CreatedAccessToken,
    NewAccessToken, RevokedAccessToken, TokenFiles, TokenList,
};
pub use backend::Backend;
pub use collect::{
    CollectObservers, Collector, DONE, FAILED, GcCommand, GcRequest, StoreRequest,
    StoreRequestError, cancel_collection,
};
pub use damage::Repairer;
pub use ended_sessions::EndedSessions;
pub use error::RegistryError;
pub use keys::SigningKeys;
pub use maintenance::{Maintenance, Reclaimed, first_purge};
pub use mirror::eviction::requested::CachedImage;
pub use mirror::eviction::unmanaged::{UnmanagedRepository, read_unmanaged};
pub use mirror::eviction::{MirrorSpaceStatus, mirror_scope, read_mirror_space};
pub use mirror::operator::{
    ImageName, ImageNameError, ImageOutcome, ImageResult, MirrorCommand, MirrorReply,
    MirrorRequestError, MirrorStoreRequest, PlatformError, WantedPlatform,
};
pub use mirror::traffic::MirrorTraffic;
pub use missing::Missing;
pub use retention::UntaggedDecision;
pub use retention::{
    ImageReference, InvalidRetentionCommand, RepositoryDecisions, RepositoryWalk, Retention,
    RetentionCommand, RetentionFingerprint, RetentionPlanner, TagSelection, retention_differences,
};
pub(crate) use roadstead_http_server::body;
pub use roadstead_http_server::body::{Body, BodyError};
pub use usage::{
    QuotaRefusal, SpaceUsage, UntaggedBytes, UntaggedImage, UntaggedReport, UntaggedState,
    UsageCounter, UsageReport,
};

/// Builds the services that answer requests, and hands them out. Cheap to share behind an `Arc`.
pub struct Registry {
    backend: Backend,
    keys: SigningKeys,
    upstreams: Upstreams,
    catalog: Catalog,
    tags: Tags,
    manifests: Arc<Manifests>,
    referrers: Arc<Referrers>,
    blobs: Arc<Blobs>,
    uploads: Arc<Uploads>,
    mirrors: Mirrors,
    browser: Browser,
    maintenance: Maintenance,
    access_tokens: AccessTokenCache,
    ended_sessions: Arc<EndedSessions>,
}

impl Registry {
    /// Without a configured secret, the registry uses the secret of the metadata service, which creates one if it has
    /// none.
    pub async fn build(
        store: Arc<dyn Driver>,
        metadata: Arc<dyn Metadata>,
        config: Config,
    ) -> Result<Self, Unavailable> {
        let keys = match &config.http.secret {
            Some(secret) => SigningKeys::new(secret.expose().as_bytes()),
            None => adopted_keys(&*metadata).await?,
        };
        if !config.storage.read_only {
            // The epoch of a process that is alone on its store; nodes of a cluster begin others when they join.
            let begun = store.begin_epoch(SINGLE_NODE_EPOCH).await;
            begun.map_err(Unavailable::because)?;
        }
        let mut eviction = Eviction::new(&config, roadstead_metadata_client::system_clock());
        eviction.short_names = mirror::find_short_names(&*store, &config).await;
        let cache = Cache::of_manifests(roadstead_cache::CacheOptions::default().manifest_bytes);
        let backend = Backend {
            collection: CollectionTracker::new(
                Arc::clone(&store),
                Arc::clone(&metadata),
                cache.clone(),
            ),
            damage: damage::records(&store, &config, &cache),
            pulls: Arc::new(PullRecorder::new(Arc::clone(&store), &config)),
            quotas: Arc::new(Quotas::new(&store, &config)),
            retention_metrics: RetentionMetrics::default(),
            store,
            metadata,
            cache,
            eviction: Arc::new(eviction),
            immutable: Arc::new(ImmutableTags::new(&config.immutable)),
            config: Arc::new(config),
            lease: Lease::unlimited(),
            refuses_writes: Arc::default(),
            unresolved_segments: Arc::default(),
            slots: Arc::new(Slots::new()),
            background: TaskTracker::new(),
        };
        Ok(Self::over(backend, keys, Upstreams::default()))
    }

    fn over(backend: Backend, keys: SigningKeys, upstreams: Upstreams) -> Self {
        let reader = ManifestReader::new(Arc::clone(&backend.store), backend.cache.clone());
        let tags = Tags::new(backend.clone());
        let subjects = Arc::<SubjectIndex>::default();
        let browsed = reader.clone();
        let manifests = Manifests::new(
            backend.clone(),
            reader.clone(),
            tags.clone(),
            Arc::clone(&subjects),
        );
        let local = LocalServices {
            manifests: Arc::new(manifests),
            tags,
            referrers: Arc::new(Referrers::new(backend.clone(), reader, subjects)),
            blobs: Arc::new(Blobs::new(backend.clone())),
            uploads: Arc::new(Uploads::new(backend.clone(), keys.clone())),
            backend,
        };
        let mirrors = Mirrors::new(&upstreams, &local);
        let LocalServices {
            backend,
            manifests,
            tags,
            referrers,
            blobs,
            uploads,
        } = local;
        let referred = Arc::clone(&referrers);
        Self {
            browser: Browser::new(backend.clone(), browsed, tags.clone(), referred),
            upstreams,
            catalog: Catalog::new(backend.clone()),
            tags,
            manifests,
            referrers,
            blobs,
            uploads,
            mirrors,
            maintenance: Maintenance::new(backend.clone()),
            access_tokens: AccessTokenCache::new(
                Arc::clone(&backend.metadata),
                Arc::clone(&backend.store),
                true,
                system_clock(),
            ),
            ended_sessions: Arc::new(EndedSessions::new(
                Arc::clone(&backend.store),
                true,
                system_clock(),
            )),
            backend,
            keys,
        }
    }

    /// Mirrors the registries of the configuration. Reads their files of CA certificates. Blocks.
    pub fn with_mirrors(self, metrics: Metrics) -> Result<Self, InvalidUpstream> {
        let upstreams = Upstreams::of(self.config(), metrics, system_clock())?;
        Ok(Self::over(self.backend, self.keys, upstreams))
    }

    /// Reports retention and quotas.
    #[must_use]
    pub fn with_metrics(mut self, metrics: &Metrics) -> Self {
        self.backend.retention_metrics = metrics.retention();
        Self::over(self.backend, self.keys, self.upstreams)
    }

    /// Replaces the default cache, which keeps only the bytes of manifests.
    #[must_use]
    pub fn with_cache(self, cache: Cache) -> Self {
        let (store, metadata) = (&self.backend.store, &self.backend.metadata);
        let collection =
            CollectionTracker::new(Arc::clone(store), Arc::clone(metadata), cache.clone());
        let backend = Backend {
            damage: damage::records(store, &self.backend.config, &cache),
            cache,
            collection,
            ..self.backend
        };
        Self::over(backend, self.keys, self.upstreams)
    }

    /// Makes this registry one of several nodes that serve the same store: it writes only while it holds this lease.
    #[must_use]
    pub fn with_lease(self, lease: Lease) -> Self {
        let backend = Backend {
            lease: lease.clone(),
            ..self.backend
        };
        let invalidation = backend.collection.invalidation().clone();
        let holds =
            move || lease.is_unlimited() || (lease.is_held() && invalidation.is_cache_trusted());
        backend.cache.trust_while(TrustedWhile::new(holds));
        Self::over(backend, self.keys, self.upstreams)
    }

    pub(crate) fn catalog(&self) -> &Catalog {
        &self.catalog
    }

    pub(crate) fn tags(&self) -> &Tags {
        &self.tags
    }

    pub(crate) fn manifests(&self) -> &Manifests {
        &self.manifests
    }

    pub(crate) fn referrers(&self) -> &Referrers {
        &self.referrers
    }

    pub(crate) fn blobs(&self) -> &Blobs {
        &self.blobs
    }

    pub(crate) fn uploads(&self) -> &Uploads {
        &self.uploads
    }

    pub(crate) fn mirrors(&self) -> &Mirrors {
        &self.mirrors
    }

    pub(crate) fn browser(&self) -> &Browser {
        &self.browser
    }

    pub fn maintenance(&self) -> &Maintenance {
        &self.maintenance
    }

    pub fn cache(&self) -> &Cache {
        &self.backend.cache
    }

    /// The lease that allows this process to write and to receive requests.
    pub fn lease(&self) -> &Lease {
        &self.backend.lease
    }

    pub fn config(&self) -> &Config {
        &self.backend.config
    }

    /// Keys derived from the secret that all nodes share.
    pub fn keys(&self) -> &SigningKeys {
        &self.keys
    }

    /// Sets the group (cluster) whose epochs this node writes under. Call it before the node joins.
    pub fn in_group(&self, id: [u8; 16]) {
        let [a, b, c, d, ..] = id;
        let group = u32::from_be_bytes([a, b, c, d]);
        self.backend.collection.set_group(group);
    }

    /// The listener for new epochs of this node: the membership calls it before it grants the lease.
    pub fn follows(&self) -> Arc<dyn EpochHook> {
        Arc::new(self.backend.collection.clone())
    }

    /// Loads what an earlier process condemned, where this one is alone on its store. Call it before serving.
    pub async fn begin_alone(&self) -> Result<(), Unavailable> {
        self.backend.collection.begin(SINGLE_NODE_EPOCH).await
    }

    /// For a registry that must not write to its storage: has access tokens from there and from this copy of its log.
    /// Call it after the other `with_` methods.
    #[must_use]
    pub fn with_read_only_logins(self, log: Arc<dyn Metadata>) -> Self {
        let store = || Arc::clone(&self.backend.store);
        let access_tokens = AccessTokenCache::new(log, store(), false, system_clock());
        let ended_sessions = Arc::new(EndedSessions::new(store(), false, system_clock()));
        Self {
            access_tokens,
            ended_sessions,
            ..self
        }
    }

    pub(crate) fn ended_sessions(&self) -> &EndedSessions {
        &self.ended_sessions
    }

    /// The access tokens in the memory of this process, for the authentication.
    pub fn access_token_cache(&self) -> &AccessTokenCache {
        &self.access_tokens
    }

    /// Keeps the access tokens up to date, and removes the records of expired sessions, until the drain. Returns after
    /// the first attempt to read and store all tokens, which goes on if this future is dropped.
    pub async fn follow_logins(&self, users: AccountSource, drain: CancellationToken) {
        let (begun, first) = tokio::sync::oneshot::channel();
        let following = self
            .access_tokens
            .clone()
            .follow(users, begun, drain.clone());
        self.backend.background.spawn(following);
        let sessions = Arc::clone(&self.ended_sessions);
        let sweeping = async move {
            drain
                .run_until_cancelled(sessions.sweep_periodically())
                .await
        };
        self.backend.background.spawn(sweeping);
        let _dropped = first.await;
    }

    /// Runs a task with the metadata service, which [`Self::quiesce`] waits for.
    pub fn spawn_with_metadata<F>(&self, task: impl FnOnce(Arc<dyn Metadata>) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let task = task(Arc::clone(&self.backend.metadata));
        self.backend.background.spawn(task);
    }

    /// Saves the times of pulls and counts the space of quotas, until cancelled.
    pub async fn keep_records(&self, cancelled: CancellationToken) {
        let counting = cancelled.run_until_cancelled(self.backend.keep_counting());
        tokio::join!(self.backend.pulls.keep_saving(&cancelled), counting);
    }

    /// Whether all writes are refused.
    pub fn is_read_only(&self) -> bool {
        self.backend.is_read_only()
    }

    /// Refuses new writes from now on, or accepts them again. Writes in progress are finished.
    pub fn set_read_only(&self, read_only: bool) {
        let refuses_writes = &self.backend.refuses_writes;
        refuses_writes.store(read_only, Ordering::Relaxed);
    }

    /// Waits for background work to end.
    pub async fn quiesce(&self) {
        self.mirrors.stop();
        self.backend.background.close();
        self.backend.background.wait().await;
    }
}

/// Keys from the secret of the metadata service, and from the secrets that it replaced.
async fn adopted_keys(metadata: &dyn Metadata) -> Result<SigningKeys, Unavailable> {
    // A proposal would cost each start a sync.
    let known = metadata.secrets().await?;
    if let Some(oldest) = known.all.first() {
        let keys = SigningKeys::new(&oldest.bytes);
        keys.update(&known);
        return Ok(keys);
    }
    let secret = token::random::<32>().to_vec();
    let adopt = Command::AdoptSecret {
        secret: secret.clone(),
    };
    let keys = match metadata.propose(adopt).await? {
        Outcome::Secret { secret } => SigningKeys::new(&secret),
        _other => SigningKeys::new(&secret),
    };
    keys.update(&metadata.secrets().await?);
    Ok(keys)
}

impl fmt::Debug for Registry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Registry")
            .field("store", &self.backend.store)
            .finish_non_exhaustive()
    }
}
