//! Metrics in Prometheus' text format: those of the CNCF registry, and this project's own with the prefix `roadstead_`.
//!
//! [`Metrics`] is a handle, cheap to clone, with its own registry. Each label has a bounded set of values: names from
//! the program or the configuration. Methods, which clients choose, are mapped to a list with `unknown`. DESIGN.md
//! explains how to add a metric.

mod admission;
mod certificates;
mod cluster;
mod collection;
mod disk_cache;
mod exposition;
mod gateway;
mod http;
mod labels;
mod last_known;
mod member;
mod notifications;
mod process;
mod proxy;
mod registration;
mod replication;
mod retention;
mod server;
mod storage;
mod teams;
mod upstream;
mod verify;

use std::sync::{Arc, OnceLock};
use std::time::SystemTime;

use crate::access::AccessLog;

use process::{BufferCollector, process_registry};
use registration::Registry;

pub use self::http::{CompletedRequest, GaugeGuard};
pub use admission::AdmissionMetrics;
pub use certificates::CertificateMetrics;
pub use cluster::LeaseStatus;
pub use collection::{CollectionMetrics, Phase};
pub use disk_cache::DiskCacheMetrics;
pub use exposition::{CONTENT_TYPE, join_metrics};
pub use gateway::GatewayMetrics;
pub use labels::{CacheBackend, CacheEvent, Handler, ProxiedContent, UpstreamResult};
pub use last_known::LastKnownMetrics;
pub use member::{MemberMetrics, RaftRole, RaftStatus};
pub use notifications::EndpointFigures;
pub use replication::PeerFigures;
pub use retention::RetentionMetrics;
pub use teams::{NamespaceMetrics, TokenMetrics};
pub use upstream::{MirrorSpace, UpstreamMetrics};
pub use verify::VerifyMetrics;

/// The metrics of a registry process.
#[derive(Clone, Debug)]
pub struct Metrics(Arc<RegistryFamilies>);

#[derive(Debug)]
struct RegistryFamilies {
    registry: Registry,
    admission: AdmissionMetrics,
    cluster: cluster::ClusterMetrics,
    lease: cluster::SharedLeaseStatus,
    collection: CollectionMetrics,
    disk_cache: DiskCacheMetrics,
    verify: VerifyMetrics,
    replication: replication::ReplicationMetrics,
    retention: RetentionMetrics,
    namespaces: NamespaceMetrics,
    tokens: TokenMetrics,
    last_known: LastKnownMetrics,
    http: http::HttpMetrics,
    storage: storage::StorageMetrics,
    notifications: notifications::NotificationMetrics,
    proxy: proxy::ProxyMetrics,
    upstreams: upstream::UpstreamFamilies,
    server: server::ServerMetrics,
    certificates: CertificateMetrics,
    access_log: Arc<OnceLock<AccessLog>>,
}

impl Metrics {
    /// `started` is the start time of the process.
    pub fn new(version: &str, started: SystemTime) -> Self {
        let access_log = Arc::<OnceLock<AccessLog>>::default();
        let mut registry = process_registry(version, started, Arc::clone(&access_log));
        registry.register_collector(Box::new(BufferCollector));

        Self(Arc::new(RegistryFamilies {
            server: server::ServerMetrics::register(&mut registry),
            admission: AdmissionMetrics::new(&mut registry),
            cluster: cluster::ClusterMetrics::register(&mut registry),
            lease: cluster::register_lease(&mut registry),
            collection: CollectionMetrics::register(&mut registry),
            disk_cache: DiskCacheMetrics::register(&mut registry),
            verify: VerifyMetrics::register(&mut registry),
            replication: replication::ReplicationMetrics::register(&mut registry),
            retention: RetentionMetrics::register(&mut registry),
            namespaces: NamespaceMetrics::register(&mut registry),
            tokens: TokenMetrics::register(&mut registry),
            last_known: LastKnownMetrics::register(&mut registry),
            http: http::HttpMetrics::new(&mut registry),
            storage: storage::StorageMetrics::register(&mut registry),
            notifications: notifications::NotificationMetrics::register(&mut registry),
            proxy: proxy::ProxyMetrics::new(&mut registry),
            upstreams: upstream::UpstreamFamilies::register(&mut registry),
            certificates: CertificateMetrics::register(&mut registry),
            access_log,
            registry,
        }))
    }

    /// The metrics of overload and of the limits for clients.
    pub fn admission(&self) -> AdmissionMetrics {
        self.0.admission.clone()
    }

    /// The metrics of the garbage collection.
    pub fn collection(&self) -> CollectionMetrics {
        self.0.collection.clone()
    }

    /// The metrics of the disk cache.
    pub fn disk_cache(&self) -> DiskCacheMetrics {
        self.0.disk_cache.clone()
    }

    pub fn namespaces(&self) -> NamespaceMetrics {
        self.0.namespaces.clone()
    }

    pub fn tokens(&self) -> &TokenMetrics {
        &self.0.tokens
    }

    /// The metrics of retention and quotas.
    pub fn retention(&self) -> RetentionMetrics {
        self.0.retention.clone()
    }

    /// The metrics of pulls during an outage of the storage.
    pub fn last_known(&self) -> LastKnownMetrics {
        self.0.last_known.clone()
    }

    /// The metrics of damage in the storage.
    pub fn verify(&self) -> VerifyMetrics {
        self.0.verify.clone()
    }

    pub fn certificates(&self) -> CertificateMetrics {
        self.0.certificates.clone()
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
