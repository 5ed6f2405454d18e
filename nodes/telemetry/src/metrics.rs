//! Metrics in Prometheus' text format: those of the CNCF registry, and this project's own with the prefix `roadstead_`.
//!
//! [`Metrics`] is a handle, cheap to clone, with its own registry. Each label has a bounded set of values: names from
//! the program or the configuration. Methods, which clients choose, are mapped to a list with `unknown`. DESIGN.md
//! explains how to add a metric.

mod certificates;
mod cluster;
mod collection;
mod exposition;
mod gateway;
mod http;
mod labels;
mod member;
mod notifications;
mod process;
mod proxy;
mod retention;
mod storage;
mod upstream;
mod verify;

use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use crate::access::AccessLog;
use labels::{Method, SectionLabels};
use process::process_registry;

pub use self::http::{CompletedRequest, GaugeGuard};
pub use cluster::LeaseStatus;
pub use collection::{CollectionMetrics, Phase};
pub use exposition::CONTENT_TYPE;
pub use gateway::GatewayMetrics;
pub use labels::{CacheBackend, CacheEvent, Handler, ProxiedContent, UpstreamResult};
pub use member::{MemberMetrics, RaftRole, RaftStatus};
pub use notifications::EndpointMetrics;
pub use retention::RetentionMetrics;
pub use upstream::{MirrorSpace, UpstreamMetrics};
pub use verify::VerifyMetrics;

/// The metrics of a registry process.
#[derive(Clone, Debug)]
pub struct Metrics(Arc<RegistryFamilies>);

#[derive(Debug)]
struct RegistryFamilies {
    registry: Registry,
    cluster: cluster::ClusterMetrics,
    collection: CollectionMetrics,
    verify: VerifyMetrics,
    retention: RetentionMetrics,
    http: http::HttpMetrics,
    storage: storage::StorageMetrics,
    notifications: notifications::NotificationMetrics,
    proxy: proxy::ProxyMetrics,
    upstreams: upstream::UpstreamFamilies,
    connections: Gauge,
    upload_sessions: Gauge,
    doubtful_settings: Family<SectionLabels, Gauge>,
    certificates: certificates::CertificateMetrics,
    access_log: Arc<OnceLock<AccessLog>>,
}

impl Metrics {
    /// `started` is the start time of the process.
    pub fn new(version: &str, started: SystemTime) -> Self {
        let access_log = Arc::<OnceLock<AccessLog>>::default();
        let mut registry = process_registry(version, started, Arc::clone(&access_log));

        let connections = Gauge::default();
        registry.register(
            "roadstead_open_connections",
            "Open client connections",
            connections.clone(),
        );
        let upload_sessions = Gauge::default();
        registry.register(
            "roadstead_upload_sessions",
            "Open upload sessions",
            upload_sessions.clone(),
        );
        let doubtful_settings = Family::<SectionLabels, Gauge>::default();
        registry.register(
            "roadstead_doubtful_settings",
            "Doubtful settings in a section of the configuration, which therefore removes nothing",
            doubtful_settings.clone(),
        );
        Self(Arc::new(RegistryFamilies {
            cluster: cluster::ClusterMetrics::new(&mut registry),
            collection: CollectionMetrics::new(&mut registry),
            verify: VerifyMetrics::new(&mut registry),
            retention: RetentionMetrics::new(&mut registry),
            http: http::HttpMetrics::new(&mut registry),
            storage: storage::StorageMetrics::new(&mut registry),
            notifications: notifications::NotificationMetrics::new(&mut registry),
            proxy: proxy::ProxyMetrics::new(&mut registry),
            upstreams: upstream::UpstreamFamilies::new(&mut registry),
            connections,
            upload_sessions,
            doubtful_settings,
            certificates: certificates::CertificateMetrics::new(&mut registry),
            access_log,
            registry,
        }))
    }

    /// Counts a request in flight until the guard is dropped.
    pub fn http_started(&self, handler: Handler) -> GaugeGuard {
        self.0.http.started(handler)
    }

    /// Records a completed request. Methods outside the known set count as `unknown`.
    pub fn http_finished(&self, handler: Handler, method: &str, finished: &CompletedRequest) {
        self.0.http.finished(handler, Method::of(method), finished);
    }

    /// Records a storage operation. `action` is one of the CNCF registry's names, such as `GetContent`.
    pub fn storage_action(&self, driver: &'static str, action: &'static str, took: Duration) {
        self.0.storage.action(driver, action, took);
    }

    /// Counts a lookup in the descriptor cache.
    pub fn cache_requested(&self, event: CacheEvent) {
        self.0.storage.lookup(event);
    }

    /// Records an operation of a descriptor cache. `operation` is one of the CNCF registry's names, such as `Stat`.
    pub fn observe_cache_operation(
        &self,
        cache: CacheBackend,
        operation: &'static str,
        took: Duration,
    ) {
        self.0.storage.took(cache, operation, took);
    }

    /// Whether the cache uses its Redis now.
    pub fn cache_redis_up(&self, up: bool) {
        self.0.storage.redis_up(up);
    }

    /// The size of the cache in memory, and its evictions since the start.
    pub fn set_cache_size(&self, bytes: usize, evicted: u64) {
        self.0.storage.set_size(bytes, evicted);
    }

    /// The metrics of a notification endpoint, by its configured name.
    pub fn endpoint(&self, name: &str) -> EndpointMetrics {
        self.0.notifications.endpoint(name)
    }

    /// The mirror fetched content from upstream.
    pub fn proxy_pulled(&self, what: ProxiedContent, bytes: u64) {
        self.0.proxy.pulled(what, bytes);
    }

    /// The mirror sent content to a client, from its store (`hit`) or from upstream.
    pub fn proxy_pushed(&self, what: ProxiedContent, bytes: u64, hit: bool) {
        self.0.proxy.pushed(what, bytes, hit);
    }

    /// The metrics of a mirrored registry, by its URL without a password.
    pub fn upstream(&self, url: &str) -> UpstreamMetrics {
        self.0.upstreams.upstream(url)
    }

    /// The space of a mirror, by the path of its repositories and the URL of the mirrored registry.
    pub fn set_mirror_space(&self, mirror: &str, url: &str, space: MirrorSpace) {
        self.0.upstreams.set_space(mirror, url, space);
    }

    /// All repositories below mirrors that have content which no mirror fetched, with the number of such images.
    pub fn set_unmanaged_images(&self, repositories: &[(&str, u64)]) {
        self.0.upstreams.set_unmanaged(repositories);
    }

    /// Counts an open connection until the guard is dropped.
    pub fn connection_opened(&self) -> GaugeGuard {
        GaugeGuard::new(self.0.connections.clone())
    }

    /// Counts upload sessions that a command moved or ended.
    pub fn count_decided_sessions(&self, command: &'static str, sessions: usize) {
        self.0.cluster.count_decided_sessions(command, sessions);
    }

    /// Records a proposal to the metadata service, with the names of its command and outcome.
    pub fn observe_proposal(&self, command: &'static str, outcome: &'static str, took: Duration) {
        self.0.cluster.observe_proposal(command, outcome, took);
    }

    /// The status of this node's lease. A single-node registry has none.
    pub fn set_lease_status(&self, place: LeaseStatus) {
        self.0.cluster.set_lease_status(place);
    }

    /// The metrics of the garbage collection.
    pub fn collection(&self) -> CollectionMetrics {
        self.0.collection.clone()
    }

    /// The metrics of retention and quotas.
    pub fn retention(&self) -> RetentionMetrics {
        self.0.retention.clone()
    }

    /// The metrics of damage in the storage.
    pub fn verify(&self) -> VerifyMetrics {
        self.0.verify.clone()
    }

    /// The number of upload sessions.
    pub fn upload_sessions(&self, count: usize) {
        let count = i64::try_from(count).unwrap_or(i64::MAX);
        self.0.upload_sessions.set(count);
    }

    /// The number of doubtful settings in a section of the configuration.
    pub fn doubtful_settings(&self, section: &'static str, count: usize) {
        let count = i64::try_from(count).unwrap_or(i64::MAX);
        let labels = SectionLabels { section };
        self.0.doubtful_settings.get_or_create(&labels).set(count);
    }

    /// When a certificate expires. `name` is the configured file or host.
    pub fn certificate_expires(&self, name: &str, at: SystemTime) {
        self.0.certificates.expires(name, at);
    }

    /// Counts a certificate order.
    pub fn certificate_ordered(&self, well: bool) {
        self.0.certificates.ordered(well);
    }

    /// Reports the dropped lines of this access log. Later calls have no effect.
    pub fn watch_access_log(&self, log: &AccessLog) {
        let _another_is_watched = self.0.access_log.set(log.clone());
    }

    /// All metrics in the format of [`CONTENT_TYPE`]. Reads `/proc`, which can take some milliseconds with very many
    /// open files.
    pub fn render(&self) -> String {
        exposition::render(&self.0.registry)
    }
}

#[cfg(test)]
mod tests;
