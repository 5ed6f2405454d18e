//! Stored segments of uploads whose commit has an unknown outcome: the metadata service failed in between. Once it
//! responds again, this process asks whether an upload holds them, and discards the others.

use std::time::Duration;

use parking_lot::Mutex;
use roadstead_images::RegistryError;
use roadstead_metadata_client::{Command, Metadata, Outcome, Segment};

use super::Uploads;

/// The most segments that are remembered. Further ones are left to the purge of old uploads.
const CAPACITY: usize = 10_000;

const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// The staging keys of the segments in the store.
#[derive(Debug, Default)]
pub(crate) struct UnresolvedSegments(Mutex<Vec<String>>);

impl UnresolvedSegments {
    fn add(&self, staging_key: String) {
        let mut staging_keys = self.0.lock();
        if staging_keys.len() < CAPACITY {
            staging_keys.push(staging_key);
        }
    }

    fn take(&self) -> Vec<String> {
        std::mem::take(&mut *self.0.lock())
    }
}

impl Uploads {
    /// Discards the segments that turn out to belong to no upload. Never returns.
    pub async fn resolve_segments(&self) {
        loop {
            tokio::time::sleep(RETRY_INTERVAL).await;
            match self.resolve_once().await {
                Ok(0) => {}
                Ok(segments) => {
                    tracing::info!(segments, "discarded stored segments that no upload holds");
                }
                Err(error) => {
                    tracing::debug!(%error, "could not check which uploads hold stored segments");
                }
            }
        }
    }

    /// Proposes a command that adds a stored segment to an upload.
    pub(crate) async fn propose_segment(
        &self,
        command: Command,
        segment: Option<&Segment>,
    ) -> Result<Outcome, RegistryError> {
        let proposed = self.backend.metadata.propose(command).await;
        if let (Err(_), Some(segment)) = (&proposed, segment) {
            tracing::debug!(target: "recovery", "keeping a chunk with an unknown commit");
            self.unresolved.add(segment.staging_key.clone());
        }
        let proposed = proposed.map_err(RegistryError::from);
        proposed.inspect_err(|it| self.backend.write_failed(it))
    }

    /// Returns the number of discarded segments.
    async fn resolve_once(&self) -> Result<usize, RegistryError> {
        let staging_keys = self.unresolved.take();
        if staging_keys.is_empty() {
            return Ok(0);
        }
        let discarded = self.discard_unheld(&staging_keys).await;
        if discarded.is_err() {
            for staging_key in staging_keys {
                self.unresolved.add(staging_key);
            }
        }
        discarded
    }

    async fn discard_unheld(&self, staging_keys: &[String]) -> Result<usize, RegistryError> {
        let unheld = renounce(&*self.backend.metadata, staging_keys.to_vec()).await?;
        self.backend.store.discard(&unheld).await?;
        Ok(unheld.len())
    }
}

/// Returns the segments that no upload holds. No upload can add them afterwards.
pub(crate) async fn renounce(
    metadata: &dyn Metadata,
    staging_keys: Vec<String>,
) -> Result<Vec<String>, RegistryError> {
    match metadata.propose(Command::Renounce { staging_keys }).await? {
        Outcome::Unheld { staging_keys } => Ok(staging_keys),
        _other => Ok(Vec::new()),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::time::SystemTime;

    use async_trait::async_trait;
    use roadstead_config::Config;
    use roadstead_metadata_client::{
        AccessTokens, ClusterView, CollectionStamp, CollectionState, InvalidationUpdate,
        LocalMetadata, LogLocation, MemberAnswer, Metadata, NodeId, Renewal, SessionId,
        SessionStatus, SigningSecrets, Timestamp, Unavailable,
    };
    use roadstead_oci::{Algorithm, Name};
    use roadstead_storage_driver::{MemoryDriver, UploadStore as _};
    use roadstead_util::system_clock;

    use super::*;
    use crate::content::Content;
    use crate::uploads::Chunk;
    use crate::uploads::session::UploadSession;
    use roadstead_http_server::body::Body;

    /// A metadata service that fails, before or after it has logged a command.
    #[derive(Debug)]
    struct FailingMetadata {
        local: LocalMetadata,
        fails: AtomicBool,
        logs: bool,
    }

    #[async_trait]
    impl Metadata for FailingMetadata {
        async fn propose(&self, command: Command) -> Result<Outcome, Unavailable> {
            let fails = self.fails.load(Ordering::Relaxed);
            if fails && self.logs {
                self.local.propose(command).await?;
            } else if !fails {
                return self.local.propose(command).await;
            }
            Err(Unavailable::because("the disk is gone"))
        }
        async fn session(&self, id: SessionId) -> Result<Option<SessionStatus>, Unavailable> {
            self.local.session(id).await
        }
        async fn segments(&self, id: SessionId) -> Result<Vec<Segment>, Unavailable> {
            self.local.segments(id).await
        }
        async fn open_sessions(&self) -> Result<usize, Unavailable> {
            self.local.open_sessions().await
        }
        async fn is_fresh(&self, opened: Timestamp) -> Result<bool, Unavailable> {
            self.local.is_fresh(opened).await
        }
        async fn unheld(&self, staging_keys: Vec<String>) -> Result<Vec<String>, Unavailable> {
            self.local.unheld(staging_keys).await
        }
        async fn renew(&self, node: NodeId, epoch: u64) -> Result<Renewal, Unavailable> {
            self.local.renew(node, epoch).await
        }
        async fn cluster_view(&self) -> Result<ClusterView, Unavailable> {
            self.local.cluster_view().await
        }
        async fn members(&self) -> Vec<MemberAnswer> {
            self.local.members().await
        }
        async fn secrets(&self) -> Result<SigningSecrets, Unavailable> {
            self.local.secrets().await
        }
        async fn collection(
            &self,
            known: Option<CollectionStamp>,
            wait: Duration,
        ) -> Result<Option<CollectionState>, Unavailable> {
            self.local.collection(known, wait).await
        }
        async fn invalidations(
            &self,
            reader: roadstead_metadata_client::InvalidationReader,
            known: Option<u64>,
            wait: Duration,
        ) -> Result<Option<InvalidationUpdate>, Unavailable> {
            self.local.invalidations(reader, known, wait).await
        }
        async fn access_tokens(
            &self,
            known: Option<u64>,
            wait: Duration,
        ) -> Result<Option<AccessTokens>, Unavailable> {
            self.local.access_tokens(known, wait).await
        }
        async fn now(&self) -> Result<Timestamp, Unavailable> {
            self.local.now().await
        }
    }

    async fn append(
        registry: &Arc<Content>,
        upload: UploadSession,
    ) -> Result<UploadSession, RegistryError> {
        let pieces = futures::stream::iter([Ok("bytes".into())]);
        let body = Body::new(pieces, Duration::from_secs(1), false);
        registry.uploads.append(upload, Chunk::of(body)).await
    }

    async fn after_a_failure(logs: bool) -> (usize, u64) {
        let store = MemoryDriver::new();
        let metadata = Arc::new(FailingMetadata {
            local: LocalMetadata::open(LogLocation::Memory, system_clock()).unwrap(),
            fails: AtomicBool::new(false),
            logs,
        });
        let service: Arc<dyn Metadata> = Arc::<FailingMetadata>::clone(&metadata);
        let registry = Content::open(Arc::new(store.clone()), service, Config::default());
        let registry = registry.await.unwrap();
        let name: Name = "unresolved".parse().unwrap();
        let upload = registry
            .uploads
            .open(&name, Algorithm::Sha256)
            .await
            .unwrap();
        metadata.fails.store(true, Ordering::Relaxed);
        assert!(append(&registry, upload.clone()).await.is_err());
        assert!(registry.uploads.resolve_once().await.is_err());
        let later = SystemTime::from(Timestamp(u64::MAX / 4));
        assert_eq!(
            store.staged(later, None, 9).await.unwrap().len(),
            1,
            "the outcome is unknown"
        );
        metadata.fails.store(false, Ordering::Relaxed);
        registry.uploads.resolve_once().await.unwrap();
        let id = upload.origin.session.to_string();
        let status = registry.uploads.status(&name, &id).await.unwrap();
        (
            store.staged(later, None, 9).await.unwrap().len(),
            status.state.offset,
        )
    }

    #[tokio::test]
    async fn segments_of_a_lost_command_are_discarded() {
        assert_eq!(after_a_failure(false).await, (0, 0));
    }

    #[tokio::test]
    async fn segments_of_a_logged_command_stay() {
        assert_eq!(after_a_failure(true).await, (1, 5));
    }
}
