//! The parts of replication in one process.

mod catch_up;

use std::sync::Arc;

use parking_lot::Mutex;
use roadstead_config::Config;
use roadstead_config::ReplicationSettings;
use roadstead_content::{Content, RegistryError};
use roadstead_journal::{ActivityWatch, Journal};
use roadstead_oci::{Digest, Name};
use roadstead_tag_rules::RetentionRules;
use roadstead_tokens::AccessTokenCache;
use roadstead_util::Derived;

use crate::commands::RequestQueue;
use crate::copy::Copier;
use crate::deleted::Deletions;
use crate::peer::Peer;
use crate::read_through::ReadThrough;
use crate::records::Records;
use crate::status::StatusBoard;
use crate::status_view::StatusView;
use catch_up::CatchUp;

#[derive(Debug)]
pub struct Replication {
    pub settings: ReplicationSettings,
    pub commands: RequestQueue,
    pub copier: Copier,
    pub records: Records,
    pub read_through: ReadThrough,
    pub tokens: AccessTokenCache,
    pub(crate) content: Arc<Content>,
    pub(crate) peers: Vec<Arc<Peer>>,
    pub(crate) journal: Arc<Journal>,
    pub(crate) status: Arc<StatusBoard>,
    pub(crate) retention: Derived<Config, Option<RetentionRules>>,
    /// Is not due while an idle feed knows that no change is pending.
    pub(crate) feed_watch: Mutex<ActivityWatch>,
    catch_up: CatchUp,
}

impl Replication {
    /// `None` without the section `replication`.
    pub fn new(
        content: &Arc<Content>,
        records: Records,
        peers: Vec<Arc<Peer>>,
        tokens: &AccessTokenCache,
    ) -> Option<Arc<Self>> {
        let backend = &content.backend;
        let settings = backend.config.replication.clone()?;
        for peer in &settings.peers {
            for warning in crate::tokens::warnings(peer, &backend.config.auth) {
                tracing::warn!(peer = %peer.name, "replication: {warning}");
            }
        }
        let (journal, copier) = (Arc::clone(&backend.journal), Copier::new(content));
        let deletions = Deletions {
            records: records.clone(),
            journal: Arc::clone(&journal),
        };
        let status = Arc::new(StatusBoard::new(&settings, Arc::clone(&backend.store)));
        let view = StatusView::new(
            &backend.store,
            &backend.caches().lookups,
            records.clone(),
            Arc::clone(&status),
        );
        Some(Arc::new(Self {
            read_through: ReadThrough::new(peers.clone(), copier.clone(), deletions, Some(view)),
            status,
            tokens: tokens.clone(),
            retention: backend.policy.derive(|config| {
                let settings = config.retention.as_ref()?;
                Some(RetentionRules::new(&settings.rules))
            }),
            content: Arc::clone(content),
            settings,
            commands: RequestQueue::new(),
            copier,
            records,
            peers,
            journal,
            feed_watch: Mutex::default(),
            catch_up: CatchUp::begin(),
        }))
    }

    pub(crate) async fn has_manifest(
        &self,
        name: &Name,
        digest: &Digest,
    ) -> Result<bool, RegistryError> {
        let linked = self.content.backend.linked_manifest(name, digest).await?;
        Ok(linked.is_some())
    }
}
