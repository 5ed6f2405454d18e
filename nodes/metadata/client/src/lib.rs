//! Access to the metadata service.
//!
//! [`Metadata`] is the interface. [`LocalMetadata`] runs the machine in this process, with its log on the local disk;
//! [`RemoteMetadata`] calls the raft group.

mod address;
mod boot_clock;
mod deferred;
mod journal;
mod lease;
mod lease_renewer;
mod local;
mod metered;
mod remote;
mod sealed_records;
mod secrets;
mod setting_change;
mod tag_relay;
pub mod transport;

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use async_trait::async_trait;
pub use roadstead_machine::{
    AccessTokenCommand, AccessTokenId, AccessTokenOutcome, AccessTokenRecord, AccessTokens,
    CertificateCommand, CertificateOutcome, CertificateStatus, ClusterCommand, ClusterId,
    ClusterOutcome, CollectCommand, CollectOutcome, CollectionRun, CollectionStamp,
    CollectionState, Command, CondemnedList, ConfigFingerprint, EMPTY_SESSION_LIFETIME, GcObject,
    InvalidationCommand, InvalidationId, InvalidationOutcome, InvalidationReader,
    InvalidationUpdate, ListFile, MAX_CONDEMNED, MAX_GC_OBJECTS, Node, NodeId, Nodes, Outcome,
    RecordId, Revocation, SET_BACK_FROM, SINGLE_NODE_EPOCH, Segment, SessionId, SessionOrigin,
    SessionStatus, StoredAccessToken, Timestamp,
};
use roadstead_util::{Clock, system_clock};
use tokio_util::sync::CancellationToken;

pub use address::HasEnded;
pub use boot_clock::{BootClock, boot_clock};
pub use deferred::MAX_DEFERRED;
pub use lease::Lease;
pub use lease_renewer::{
    EpochHook, JoinError, LEASE, LEASE_MARGIN, LeaseHooks, LeaseRenewer, NodeDescription, Renewal,
    SecretsHook,
};
pub use local::{LocalMetadata, LogLocation, LogOpenError, read_state};
pub use metered::{ProposalMeter, ProposalSample};
pub use remote::{
    AdminError, BUDGET, CLOCKS_APART, CLUSTER, KnownView, LEADER, LastKnown, RemoteMetadata,
    RemoteStats, nodes_digest, wrong_clocks,
};
pub use roadstead_machine::{
    AUTH_ALLOWED_FOR, EncodeError, MAX_ACCESS_TOKEN_TEXT, MAX_ACCESS_TOKENS, NO_AUTH, SecretId,
    decode_access_tokens, decode_command, decode_nodes, decode_outcome, encode_access_tokens,
    encode_command, encode_nodes, encode_outcome, is_weaker_auth,
};
pub use roadstead_proto::metadata::v1::{
    AnnounceRequest, Certificate, DropTagsRequest, Member, PollTagsRequest, PollTagsResponse,
    RelayPosition, SecretStatus, SettingChanges, StatusResponse,
};
pub use sealed_records::SealedRecords;
pub use secrets::{SigningSecret, SigningSecrets};
pub use setting_change::{AuthStatus, ChangeHooks, PreviousSecret};
pub use tag_relay::{
    ChangedTag, MAX_CHANGED_TAGS, TAG_LEASE, TAG_LEASE_WAIT, TagUpdate, follow_tags, relay_tags,
};

/// The metadata service.
#[async_trait]
pub trait Metadata: Send + Sync + fmt::Debug {
    /// Logs a command and returns its outcome. The command is durable then.
    async fn propose(&self, command: Command) -> Result<Outcome, Unavailable>;

    /// As [`Self::propose`] when `due` is cancelled. Another proposal may take the command along before, which saves a
    /// call and a sync. So it may take effect even if it is never due.
    async fn propose_by(
        &self,
        command: Command,
        due: &CancellationToken,
    ) -> Result<Outcome, Unavailable> {
        due.cancelled().await;
        self.propose(command).await
    }

    /// Reports each later proposal of this client. Only the first call has an effect.
    fn measure(&self, _meter: ProposalMeter) {}

    /// The status of a recorded session; never older than any earlier answer to this client.
    async fn session(&self, id: SessionId) -> Result<Option<SessionStatus>, Unavailable>;

    /// The segments that a session still owns, in order.
    async fn segments(&self, id: SessionId) -> Result<Vec<Segment>, Unavailable>;

    /// Number of recorded sessions that have not ended.
    async fn open_sessions(&self) -> Result<usize, Unavailable>;

    /// Whether the token of a session without a record is still valid, if it was opened at this time.
    async fn is_fresh(&self, opened: Timestamp) -> Result<bool, Unavailable>;

    /// The staging keys that no session holds.
    async fn unheld(&self, staging_keys: Vec<String>) -> Result<Vec<String>, Unavailable>;

    /// Renews a lease for another [`LEASE`]. Only a leader answers whose quorum confirmed it after the request came.
    async fn renew(&self, node: NodeId, epoch: u64) -> Result<Renewal, Unavailable>;

    /// The nodes that hold leases.
    async fn cluster_view(&self) -> Result<ClusterView, Unavailable>;

    /// At least the node with the oldest lease, and the one with this epoch while it holds its lease. All nodes ask often which
    /// one leads, so this answer does not grow with their number.
    async fn oldest_node_and(&self, _epoch: u64) -> Result<Nodes, Unavailable> {
        Ok(self.cluster_view().await?.nodes)
    }

    /// The status of each member of the service; none if it runs in this process.
    async fn members(&self) -> Vec<MemberAnswer>;

    /// The signing secrets, if the cluster generates them.
    async fn secrets(&self) -> Result<SigningSecrets, Unavailable>;

    /// The state of garbage collection, never older than any earlier answer to this client. If it is still `known`,
    /// waits for a change for up to `wait`, and then returns `None`.
    async fn collection(
        &self,
        known: Option<CollectionStamp>,
        wait: Duration,
    ) -> Result<Option<CollectionState>, Unavailable>;

    /// Cache invalidations since the version `known`, never older than any earlier answer to this client; `None` if there
    /// are none. First waits for up to `wait` for a change that concerns the reader.
    async fn invalidations(
        &self,
        reader: InvalidationReader,
        known: Option<u64>,
        wait: Duration,
    ) -> Result<Option<InvalidationUpdate>, Unavailable>;

    /// All access tokens, never older than any earlier answer to this client. If their version is still `known`, waits
    /// for a change for up to `wait`, and then returns `None`.
    async fn access_tokens(
        &self,
        known: Option<u64>,
        wait: Duration,
    ) -> Result<Option<AccessTokens>, Unavailable>;

    /// The tags that nodes have changed: see [`follow_tags`].
    async fn poll_tags(&self, _poll: PollTagsRequest) -> Result<PollTagsResponse, Unavailable> {
        Err(Unavailable::because("it relays no tags"))
    }

    /// Has all nodes drop tags: see [`relay_tags`].
    async fn drop_tags(&self, _tags: DropTagsRequest) -> Result<(), Unavailable> {
        Err(Unavailable::because("it relays no tags"))
    }

    /// Tells the nodes that a command waits in the storage. The call may be lost, so they also look for commands unasked.
    async fn wake_nodes(&self) -> Result<(), Unavailable> {
        Err(Unavailable::because("it relays no wake-ups"))
    }

    /// A number that changes with each [`Self::wake_nodes`]. If it is still `known`, waits for a change for up to `wait`.
    async fn wakeups(&self, _known: u64, _wait: Duration) -> Result<u64, Unavailable> {
        Err(Unavailable::because("it relays no wake-ups"))
    }

    /// The time of day by which tokens are issued and checked. The nodes of a cluster agree on it.
    fn clock(&self) -> Clock {
        system_clock()
    }

    /// The current time of the log.
    async fn now(&self) -> Result<Timestamp, Unavailable>;

    /// The time by which ages are measured: that of the log, unless it is ahead of the clocks. So a clock that was
    /// ahead makes no file and no upload older.
    async fn now_for_ages(&self) -> Result<Timestamp, Unavailable> {
        self.now().await
    }
}

/// A member's address, and its status if it answers.
pub type MemberAnswer = (String, Result<StatusResponse, AdminError>);

/// The nodes that hold leases, and their shared settings.
#[derive(Debug, Clone, Default)]
pub struct ClusterView {
    pub nodes: Nodes,
    /// The kind of `auth` in force (`"none"` without); absent before the first node joined.
    pub authentication: Option<String>,
    /// The id of the cluster's storage; absent before the first node joined.
    pub storage: Option<String>,
    /// Time since each node last asked the current leader for its lease.
    pub last_renewed: BTreeMap<NodeId, Duration>,
}

/// A call failed, and whether its command took effect is unknown. The client may retry later.
#[derive(Debug, Clone, thiserror::Error)]
#[error("the metadata service is unavailable: {reason}")]
pub struct Unavailable {
    reason: String,
}

impl Unavailable {
    pub fn because(reason: impl fmt::Display) -> Self {
        Self {
            reason: reason.to_string(),
        }
    }
}
