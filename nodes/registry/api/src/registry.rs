//! The features that one process serves.

use std::sync::Arc;

use roadstead_config::Config;
use roadstead_content::Content;
use roadstead_jobs::Jobs;
use roadstead_last_known::{LastKnown, StartListing, StartListings};
use roadstead_metadata_client::Metadata;
use roadstead_mirror::{Mirrors, Upstreams};
use roadstead_replication::{Peer, Records, Replication};
use roadstead_retention::Retention;
use roadstead_telemetry::metrics::{LastKnownMetrics, Metrics, RetentionMetrics};
use roadstead_tokens::{AccessTokenCache, Logins};
use roadstead_util::system_clock;
use tokio_util::sync::CancellationToken;

/// One of each feature, over the same content.
#[derive(Debug)]
pub struct Registry {
    pub content: Arc<Content>,
    pub mirrors: Mirrors,
    pub logins: Logins,
    pub retention: Retention,
    pub last_known: LastKnown,
    /// `None` without the section `replication`.
    pub replication: Option<Arc<Replication>>,
    pub records: Records,
    pub(crate) metrics: RetentionMetrics,
}

impl Registry {
    /// `read_only_log` is for a registry that must not write to its storage: a copy of its log, with access tokens.
    pub async fn new(
        content: Arc<Content>,
        upstreams: &Upstreams,
        metrics: RetentionMetrics,
        read_only_log: Option<Arc<dyn Metadata>>,
    ) -> Self {
        let backend = &content.backend;
        let writes = read_only_log.is_none();
        let log = read_only_log.unwrap_or_else(|| Arc::clone(&backend.metadata));
        let records = Records::new(Arc::clone(&backend.store));
        let mut retention = Retention::new(&content, metrics.clone());
        retention.share_records(&records);
        Self {
            logins: Logins::new(log, &backend.store, writes),
            mirrors: Mirrors::open(&content, upstreams, system_clock()).await,
            retention,
            last_known: LastKnown::default(),
            replication: None,
            records,
            metrics,
            content,
        }
    }

    /// Does nothing without the section `replication`.
    #[must_use]
    pub fn with_replication(mut self, peers: Vec<Arc<Peer>>) -> Self {
        let tokens = &self.logins.access_tokens;
        self.replication = Replication::new(&self.content, self.records.clone(), peers, tokens);
        self
    }

    /// Records what a bucket confirms, and serves that while the bucket fails. Call [`LastKnown::stop`] at the end.
    pub async fn with_last_known(self, metrics: LastKnownMetrics) -> Arc<Self> {
        let (tokens, mirrors) = (&self.logins.access_tokens, &self.mirrors);
        let listings = StartListings {
            tokens: listing(
                tokens,
                AccessTokenCache::stored_names,
                AccessTokenCache::begin_without_storage,
            ),
            short_names: listing(mirrors, Mirrors::short_names, Mirrors::assume_short_names),
            mirror_logins: listing(mirrors, Mirrors::logins, Mirrors::assume_logins),
        };
        let last_known = Box::pin(LastKnown::start(&self.content, metrics, listings)).await;
        Arc::new(Self { last_known, ..self })
    }

    pub fn jobs(&self, metrics: &Metrics, drain: &CancellationToken) -> Jobs {
        let jobs = Jobs::new(&self.content, &self.mirrors, metrics, drain);
        jobs.with_replication(self.replication.clone(), &self.records)
    }

    /// The configuration of the start.
    pub fn config(&self) -> &Config {
        &self.content.backend.config
    }

    /// The same with the quotas, immutable tags, retention and access rules that are in force.
    pub fn policy(&self) -> Arc<Config> {
        self.content.backend.policy.get()
    }
}

/// Lets the last-known content keep the names that a feature has listed over a restart.
fn listing<T: Clone + Send + Sync + 'static>(
    feature: &T,
    names: fn(&T) -> Option<Vec<String>>,
    restore: fn(&T, &[String]),
) -> StartListing {
    let (listed, restored) = (feature.clone(), feature.clone());
    StartListing {
        names: Box::new(move || names(&listed)),
        restore: Box::new(move |names| restore(&restored, names)),
    }
}
