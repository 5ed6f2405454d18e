//! A metadata service whose first answer to each command is lost: the node asks again, as the client of a group does.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use roadstead_metadata_client::{
    AccessTokens, ClusterView, CollectionStamp, CollectionState, Command, InvalidationUpdate,
    LocalMetadata, MemberAnswer, Metadata, NodeId, Outcome, Renewal, Segment, SessionId,
    SessionStatus, SigningSecrets, Timestamp, Unavailable,
};

#[derive(Debug)]
pub(super) struct RepeatingMetadata(pub(super) Arc<LocalMetadata>);

#[async_trait]
impl Metadata for RepeatingMetadata {
    async fn propose(&self, command: Command) -> Result<Outcome, Unavailable> {
        let _lost = self.0.propose(command.clone()).await?;
        self.0.propose(command).await
    }
    async fn members(&self) -> Vec<MemberAnswer> {
        self.0.members().await
    }
    async fn access_tokens(
        &self,
        known: Option<u64>,
        wait: Duration,
    ) -> Result<Option<AccessTokens>, Unavailable> {
        self.0.access_tokens(known, wait).await
    }
    async fn session(&self, id: SessionId) -> Result<Option<SessionStatus>, Unavailable> {
        self.0.session(id).await
    }
    async fn segments(&self, id: SessionId) -> Result<Vec<Segment>, Unavailable> {
        self.0.segments(id).await
    }
    async fn open_sessions(&self) -> Result<usize, Unavailable> {
        self.0.open_sessions().await
    }
    async fn is_fresh(&self, opened: Timestamp) -> Result<bool, Unavailable> {
        self.0.is_fresh(opened).await
    }
    async fn unheld(&self, staging_keys: Vec<String>) -> Result<Vec<String>, Unavailable> {
        self.0.unheld(staging_keys).await
    }
    async fn renew(&self, node: NodeId, epoch: u64) -> Result<Renewal, Unavailable> {
        self.0.renew(node, epoch).await
    }
    async fn cluster_view(&self) -> Result<ClusterView, Unavailable> {
        self.0.cluster_view().await
    }
    async fn secrets(&self) -> Result<SigningSecrets, Unavailable> {
        self.0.secrets().await
    }
    async fn collection(
        &self,
        known: Option<CollectionStamp>,
        wait: Duration,
    ) -> Result<Option<CollectionState>, Unavailable> {
        self.0.collection(known, wait).await
    }
    async fn invalidations(
        &self,
        reader: roadstead_metadata_client::InvalidationReader,
        known: Option<u64>,
        wait: Duration,
    ) -> Result<Option<InvalidationUpdate>, Unavailable> {
        self.0.invalidations(reader, known, wait).await
    }
    async fn now(&self) -> Result<Timestamp, Unavailable> {
        self.0.now().await
    }
}
