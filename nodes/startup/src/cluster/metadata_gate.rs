//! Keeps a node from calling the metadata service until that is known to be the one of its storage. Otherwise the node
//! could copy the storage's access tokens to another cluster, or accept those of another.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use roadstead_metadata_client::{
    AccessTokens, ClusterView, CollectionStamp, CollectionState, Command, DropTagsRequest,
    InvalidationUpdate, MemberAnswer, Metadata, NodeId, Outcome, PollTagsRequest, PollTagsResponse,
    RemoteMetadata, Renewal, Segment, SessionId, SessionStatus, SigningSecrets, Timestamp,
    Unavailable,
};
use roadstead_util::Clock;
use tokio_util::sync::CancellationToken;

#[derive(Debug)]
pub(super) struct MetadataGate {
    remote: Arc<RemoteMetadata>,
    is_open: AtomicBool,
}

impl MetadataGate {
    pub(super) fn closed(remote: Arc<RemoteMetadata>) -> Self {
        let is_open = AtomicBool::new(false);
        Self { remote, is_open }
    }

    pub(super) fn open(&self) {
        self.is_open.store(true, Ordering::Release);
    }

    fn remote(&self) -> Result<&RemoteMetadata, Unavailable> {
        if self.is_open.load(Ordering::Acquire) {
            return Ok(&self.remote);
        }
        Err(Unavailable::because("this node has not joined yet"))
    }
}

#[async_trait]
impl Metadata for MetadataGate {
    async fn propose(&self, command: Command) -> Result<Outcome, Unavailable> {
        self.remote()?.propose(command).await
    }

    async fn propose_by(
        &self,
        command: Command,
        due: &CancellationToken,
    ) -> Result<Outcome, Unavailable> {
        self.remote()?.propose_by(command, due).await
    }

    async fn session(&self, id: SessionId) -> Result<Option<SessionStatus>, Unavailable> {
        self.remote()?.session(id).await
    }

    async fn segments(&self, id: SessionId) -> Result<Vec<Segment>, Unavailable> {
        self.remote()?.segments(id).await
    }

    async fn open_sessions(&self) -> Result<usize, Unavailable> {
        self.remote()?.open_sessions().await
    }

    async fn is_fresh(&self, opened: Timestamp) -> Result<bool, Unavailable> {
        self.remote()?.is_fresh(opened).await
    }

    async fn unheld(&self, staging_keys: Vec<String>) -> Result<Vec<String>, Unavailable> {
        self.remote()?.unheld(staging_keys).await
    }

    async fn renew(&self, node: NodeId, epoch: u64) -> Result<Renewal, Unavailable> {
        self.remote()?.renew(node, epoch).await
    }

    async fn cluster_view(&self) -> Result<ClusterView, Unavailable> {
        self.remote()?.cluster_view().await
    }

    /// Always open: the web UI shows which members are missing.
    async fn members(&self) -> Vec<MemberAnswer> {
        self.remote.members().await
    }

    async fn secrets(&self) -> Result<SigningSecrets, Unavailable> {
        self.remote()?.secrets().await
    }

    async fn collection(
        &self,
        known: Option<CollectionStamp>,
        wait: Duration,
    ) -> Result<Option<CollectionState>, Unavailable> {
        self.remote()?.collection(known, wait).await
    }

    async fn invalidations(
        &self,
        known: Option<u64>,
        wait: Duration,
    ) -> Result<Option<InvalidationUpdate>, Unavailable> {
        self.remote()?.invalidations(known, wait).await
    }

    async fn access_tokens(
        &self,
        known: Option<u64>,
        wait: Duration,
    ) -> Result<Option<AccessTokens>, Unavailable> {
        self.remote()?.access_tokens(known, wait).await
    }

    async fn poll_tags(&self, poll: PollTagsRequest) -> Result<PollTagsResponse, Unavailable> {
        self.remote()?.poll_tags(poll).await
    }

    async fn drop_tags(&self, tags: DropTagsRequest) -> Result<(), Unavailable> {
        self.remote()?.drop_tags(tags).await
    }

    fn clock(&self) -> Clock {
        self.remote.clock()
    }

    async fn now(&self) -> Result<Timestamp, Unavailable> {
        self.remote()?.now().await
    }
}
