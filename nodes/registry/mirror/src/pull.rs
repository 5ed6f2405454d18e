//! The pull-through mirror: images of other registries, which are fetched when a client first asks for them, and kept.
//!
//! [`Mirrors`] finds the mirror of a request. A [`MirroredRepository`] gives manifests, blobs and lists, from the store
//! or from the mirrored registry (*upstream*). The crate's `DESIGN.md` has the decisions.

mod answers;
mod attachments;
mod background_pause;
mod blobs;
mod claims;
mod cncf_tags;
mod completion;
mod counting;
mod delay;
mod downloads;
mod expiring_map;
mod failed_pulls;
mod former_image;
mod former_logins;
mod image_walk;
mod lists;
mod manifests;
mod public_repositories;
mod pulled_images;
mod referrers;
mod routing;
mod tags;
mod transfer;
mod unstored;
mod upstream_blob;
mod upstream_health;

use std::collections::HashSet;
use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

use roadstead_config::{Config, MirrorSettings};
use roadstead_content::Content;
use roadstead_images::{MemoryBudget, Missing};
use roadstead_oci::{Digest, GlobKind, Globs, Name};
use roadstead_storage_driver::Driver;
use roadstead_telemetry::metrics::{Metrics, UpstreamMetrics, UpstreamResult};
#[cfg(not(test))]
use roadstead_upstream::UpstreamRegistry;
use roadstead_upstream::{InvalidUpstream, PullError};
use roadstead_util::Clock;
use tokio::sync::Semaphore;

use crate::error::MirrorError;
use crate::eviction::Evictor;
use answers::UnstoredAnswers;
use background_pause::BackgroundPause;
use completion::Completions;
use delay::{LostPart, WaitingTags};
pub use downloads::{BlobSource, DownloadEvent, Downloads, RemoteBlobs};
use expiring_map::ExpiringMap;
use failed_pulls::FailedPulls;
use former_image::FormerImages;
use former_logins::FormerLogins;
pub(crate) use image_walk::{ImageWalk, Platforms};
use lists::TagLists;
pub use lists::merged_referrers;
pub use manifests::FETCHED_MANIFEST;
use manifests::ManifestPulls;
use public_repositories::PublicRepositories;
pub use public_repositories::RequestedContent;
use pulled_images::RecentPulls;
use referrers::ReferrerCalls;
pub use routing::RepositoryRoute;
use tags::{CheckedTags, TagChecks};
// Unit tests mirror a registry in memory, which has the same methods.
#[cfg(test)]
use tests::fake_upstream::FakeUpstream as UpstreamRegistry;
use upstream_health::{UpstreamHealth, WAIT_WITH_CACHED};

/// Manifests of one upstream registry that are fetched at a time. Each may be as large as the limit for manifests.
const MANIFESTS_AT_ONCE: usize = 16;

/// KiB of large manifests that could not be stored and are being sent.
const UNSTORED_MANIFESTS: u32 = 16 * 1024;

/// Time that a client waits for content that is not cached. containerd and the gateway wait for 30 s.
const WAIT_WITHOUT_CACHED: Duration = Duration::from_secs(25);

/// Time that a client of uncached content waits after a 429: the mirror's own requests may have used up this second's allowance.
const WAIT_AT_LIMIT: Duration = Duration::from_secs(3);

/// The registries to mirror.
#[derive(Debug, Clone, Default)]
pub struct Upstreams {
    registries: Vec<(MirrorSettings, Arc<UpstreamRegistry>, Metrics)>,
}

impl Upstreams {
    /// The registries of `proxy` and `mirrors`. Reads their files of CA certificates. Blocks.
    pub fn of(config: &Config, metrics: &Metrics) -> Result<Self, InvalidUpstream> {
        let settings = config.proxy.iter().chain(&config.mirrors);
        let registries = settings.map(|settings| {
            let upstream = Arc::new(UpstreamRegistry::new(settings)?);
            Ok((settings.clone(), upstream, metrics.clone()))
        });
        let registries = registries.collect::<Result<_, InvalidUpstream>>()?;
        Ok(Self { registries })
    }
}

/// All mirrors of this registry.
#[derive(Debug, Clone)]
pub struct Mirrors {
    all: Vec<Arc<Mirror>>,
    shared: Arc<SharedByMirrors>,
}

impl Mirrors {
    /// Call it once for the content.
    pub async fn open(content: &Arc<Content>, upstreams: &Upstreams, clock: Clock) -> Self {
        let backend = &content.backend;
        let downloads = Downloads::new(content, "mirrored");
        let shared = Arc::new(SharedByMirrors {
            former_logins: FormerLogins::open(&backend.storage, &backend.config, &downloads.tasks)
                .await,
            short_names: routing::short_names(&backend.store, &backend.config).await,
            assumed_short_names: OnceLock::new(),
            evictor: Evictor::new(content, clock),
            downloads,
        });
        let mirrors = upstreams.registries.iter().cloned();
        let all = mirrors.map(|(settings, upstream, metrics)| {
            let shared = Arc::clone(&shared);
            Arc::new(Mirror::new(settings, upstream, metrics, shared))
        });
        let all = all.collect();
        Self { all, shared }
    }

    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub fn evictor(&self) -> Evictor {
        self.shared.evictor.clone()
    }

    /// The settings of each mirror, and whether its upstream registry works. `None` before the first request.
    pub fn states(&self) -> impl Iterator<Item = (&MirrorSettings, Option<bool>)> {
        let all = self.all.iter();
        all.map(|mirror| (&mirror.settings, mirror.health.works()))
    }

    /// The mirrors whose last login at their upstream was refused.
    pub fn with_refused_login(&self) -> impl Iterator<Item = &MirrorSettings> {
        let refused = self
            .all
            .iter()
            .filter(|mirror| mirror.upstream.is_login_refused());
        refused.map(|mirror| &mirror.settings)
    }

    /// Gives the mirror with the prefix of these settings their login.
    pub fn replace_login(&self, settings: &MirrorSettings) {
        for mirror in self
            .all
            .iter()
            .filter(|mirror| mirror.settings.prefix == settings.prefix)
        {
            mirror.upstream.replace_login(&settings.credentials);
        }
    }

    /// Ends downloads. Bytes that are not stored yet are fetched again when a client asks for them.
    pub fn stop(&self) {
        self.shared.downloads.stop();
    }
}

#[derive(Debug)]
struct SharedByMirrors {
    evictor: Evictor,
    /// Repositories that keep a name which Docker Hub knows only with `library/`.
    short_names: Arc<OnceLock<HashSet<String>>>,
    /// Those of an earlier process, which count until the store answers.
    assumed_short_names: OnceLock<HashSet<String>>,
    former_logins: FormerLogins,
    downloads: Arc<Downloads>,
}

/// The mirror of one registry.
#[derive(derive_more::Debug)]
#[debug("Mirror({:?})", settings.remote_url)]
struct Mirror {
    settings: MirrorSettings,
    upstream: Arc<UpstreamRegistry>,
    /// Repositories of the upstream registry that may be fetched. `None`: all.
    allowed: Option<Globs>,
    shared: Arc<SharedByMirrors>,
    metrics: Metrics,
    upstream_metrics: UpstreamMetrics,
    health: UpstreamHealth,
    background_pause: BackgroundPause,
    failed: FailedPulls,
    manifest_pulls: ManifestPulls,
    manifest_slots: Semaphore,
    unstored_manifests: MemoryBudget,
    tag_checks: TagChecks,
    checked_tags: CheckedTags,
    /// Tags that were found not to be the mirror's.
    pushed_tags: CheckedTags,
    former_images: FormerImages,
    tag_lists: TagLists,
    public: PublicRepositories,
    referrer_calls: ReferrerCalls,
    unstored_answers: UnstoredAnswers,
    completions: Completions,
    recent_pulls: RecentPulls,
    /// Attestations and attachments that the upstream lists, but lacks.
    lost_manifests: ExpiringMap<(Name, Digest), ()>,
    waiting_tags: WaitingTags,
    /// Images that `delay` holds, each with the last part that a client has missed.
    incomplete_images: ExpiringMap<(Name, Digest), LostPart>,
}

impl Mirror {
    fn new(
        settings: MirrorSettings,
        upstream: Arc<UpstreamRegistry>,
        metrics: Metrics,
        shared: Arc<SharedByMirrors>,
    ) -> Self {
        let patterns = &settings.repositories;
        Self {
            allowed: (!patterns.is_empty()).then(|| Globs::new(GlobKind::Repository, patterns)),
            upstream,
            shared,
            upstream_metrics: metrics.upstream(&settings.remote_url.to_string()),
            metrics,
            settings,
            health: UpstreamHealth::default(),
            background_pause: BackgroundPause::default(),
            failed: FailedPulls::default(),
            manifest_pulls: ManifestPulls::default(),
            manifest_slots: Semaphore::new(MANIFESTS_AT_ONCE),
            unstored_manifests: MemoryBudget::of_kib(UNSTORED_MANIFESTS),
            tag_checks: TagChecks::default(),
            checked_tags: ExpiringMap::default(),
            pushed_tags: ExpiringMap::default(),
            former_images: ExpiringMap::default(),
            tag_lists: TagLists::default(),
            public: PublicRepositories::default(),
            referrer_calls: ReferrerCalls::default(),
            unstored_answers: ExpiringMap::default(),
            completions: Completions::default(),
            recent_pulls: RecentPulls::default(),
            lost_manifests: ExpiringMap::default(),
            waiting_tags: WaitingTags::default(),
            incomplete_images: ExpiringMap::default(),
        }
    }
}

/// A repository of another registry. Cheap to clone.
#[derive(Debug, Clone)]
pub struct MirroredRepository {
    mirror: Arc<Mirror>,
    /// The repository in this registry.
    pub name: Name,
    /// Its name in the mirrored registry.
    upstream: Name,
}

impl MirroredRepository {
    pub(crate) fn content(&self) -> &Content {
        &self.mirror.shared.evictor.content
    }

    fn store(&self) -> &dyn Driver {
        &*self.content().backend.store
    }

    fn now(&self) -> SystemTime {
        (self.mirror.shared.evictor.caches.clock)()
    }

    /// Whether `repositories` allows to fetch from it.
    pub fn is_allowed(&self) -> bool {
        let patterns = self.mirror.allowed.as_ref();
        patterns.is_none_or(|patterns| patterns.matches(self.upstream.as_str()))
    }

    /// Whether the whole registry is a mirror, which clients cannot change.
    pub fn is_proxy(&self) -> bool {
        self.mirror.settings.prefix.is_none()
    }

    /// Whether a request for a cached image should wait for the upstream registry. After a failure, one per pause does.
    pub fn may_ask_upstream(&self) -> bool {
        self.mirror.health.patience("").is_some()
    }

    /// Records that a client of cached content has waited for the upstream registry in vain. The next ones do not wait.
    pub fn record_delay(&self) {
        let registry = self.mirror.settings.remote_url.to_string();
        self.mirror.health.record_delay(&registry);
    }

    /// Names a tag, a digest or a list of this repository for the health of the upstream registry.
    fn subject(&self, content: &dyn fmt::Display) -> String {
        format!("{} {content}", self.name)
    }

    /// Records the response to a request for this content: in the registry's health, the metrics and the log.
    fn record_result<T>(&self, content: &dyn fmt::Display, response: &Result<T, PullError>) {
        let registry = self.mirror.settings.remote_url.to_string();
        let (subject, error) = (self.subject(content), response.as_ref().err());
        self.mirror.health.record_result(&registry, &subject, error);
        self.count_request(result(response));
        if let Some(error) = error {
            self.mirror.background_pause.record_error(error);
            self.report(error);
        }
    }

    /// Waits for the upstream registry for a limited time. A shared call goes on, and serves the client's next attempt.
    async fn within<T>(
        &self,
        limit: Duration,
        pull: impl Future<Output = Result<T, PullError>>,
    ) -> Result<T, PullError> {
        let pulled = tokio::time::timeout(limit, pull).await;
        pulled.unwrap_or_else(|_elapsed| Err(self.too_late(limit)))
    }

    /// Asks the upstream registry about content that the store has. `None` if the client should not wait for the answer.
    async fn wait_with_cached<T>(
        &self,
        content: &(dyn fmt::Display + Sync),
        asking: impl Future<Output = T>,
    ) -> Option<T> {
        let patience = self.mirror.health.patience(&self.subject(content))?;
        let answer = tokio::time::timeout(patience, asking).await.ok();
        if answer.is_none() && patience == WAIT_WITH_CACHED {
            self.record_delay();
        }
        answer
    }

    /// Reports that a client gets no content in time. One slow request says nothing about the registry's health.
    fn too_late(&self, limit: Duration) -> PullError {
        let error = PullError::Failed(format!("no result within {limit:?}"));
        self.count_request(UpstreamResult::Failed);
        self.report(&error);
        error
    }

    /// Logs an error that an operator may have to act on.
    fn report(&self, error: &PullError) {
        let registry = &self.mirror.settings.remote_url;
        match error {
            PullError::NotFound => {}
            PullError::Denied(_) | PullError::Refused(_) => {
                tracing::info!(%registry, repository = %self.upstream, %error, "could not pull from the mirrored registry");
            }
            error => {
                tracing::warn!(%registry, repository = %self.upstream, %error, "could not pull from the mirrored registry");
            }
        }
    }

    /// Counts a pull of cached or new content.
    pub(crate) fn record_pull(&self, digest: &Digest) {
        self.mirror.shared.evictor.record_pull(&self.name, digest);
    }

    /// Content that the upstream registry lacks or denies is unknown here. After other errors, it may exist.
    fn pull_error(&self, content: &RequestedContent, error: PullError) -> MirrorError {
        let why = match error {
            PullError::NotFound => Missing::NotUpstream,
            PullError::Denied(_) => Missing::DeniedUpstream,
            error => return error.into(),
        };
        content.unknown(&self.name, why).into()
    }
}

fn result<T>(response: &Result<T, PullError>) -> UpstreamResult {
    match response {
        Ok(_) => UpstreamResult::Ok,
        Err(PullError::NotFound | PullError::Denied(_) | PullError::Refused(_)) => {
            UpstreamResult::Missing
        }
        Err(PullError::LoginRefused(_)) => UpstreamResult::LoginRefused,
        Err(PullError::RateLimited { .. }) => UpstreamResult::RateLimited,
        Err(
            PullError::Unavailable(_)
            | PullError::Failed(_)
            | PullError::OtherHost(_)
            | PullError::Invalid(_),
        ) => UpstreamResult::Failed,
    }
}

/// The result of a call that ended with this process.
fn stopping() -> PullError {
    PullError::Unavailable("this registry is stopping".to_owned())
}

#[cfg(test)]
mod tests;
