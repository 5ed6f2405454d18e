//! The features that one process serves.

use std::sync::Arc;

use roadstead_config::Config;
use roadstead_content::Content;
use roadstead_jobs::Retention;
use roadstead_logins::Logins;
use roadstead_metadata_client::Metadata;
use roadstead_mirror::{Mirrors, Upstreams};
use roadstead_telemetry::metrics::RetentionMetrics;
use roadstead_ui::Browser;
use roadstead_util::system_clock;

/// One of each feature, over the same content.
#[derive(Debug)]
pub struct Registry {
    pub content: Arc<Content>,
    pub mirrors: Mirrors,
    pub logins: Logins,
    pub retention: Retention,
    pub(crate) browser: Browser,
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
        Self {
            logins: Logins::new(log, &backend.store, writes),
            mirrors: Mirrors::open(&content, upstreams, system_clock()).await,
            retention: Retention::new(&content, metrics.clone()),
            browser: Browser::new(&content),
            metrics,
            content,
        }
    }

    pub fn config(&self) -> &Config {
        &self.content.backend.config
    }
}
