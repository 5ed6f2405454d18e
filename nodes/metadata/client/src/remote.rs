//! The client of a raft group: finds the leader, retries within a budget, and keeps connections.

mod administration;
mod calls;
mod cluster_clock;
mod group_client;
mod last_known;
mod leader_clock;
mod node_list;
mod releases;
mod retry;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use roadstead_machine::{
    AccessTokens, ClusterId, CollectionStamp, CollectionState, Command, EMPTY_SESSION_LIFETIME,
    InvalidationReader, InvalidationUpdate, NodeId, Nodes, Outcome, Segment, SessionId,
    SessionStatus, Timestamp, decode_nodes, decode_outcome, decode_session_status, encode_command,
};
use roadstead_proto::metadata::v1 as wire;
use roadstead_util::{Clock, millis, random_bytes};
use tokio_util::sync::CancellationToken;
use tonic::Status;

pub use self::administration::AdminError;
use self::cluster_clock::ClusterClock;
pub use self::cluster_clock::{CLOCKS_APART, wrong_clocks};
pub use self::group_client::CLUSTER;
use self::group_client::{GroupClient, MemberClient};
pub use self::last_known::LastKnown;
use self::leader_clock::LeaderClock;
pub use self::node_list::{KnownView, nodes_digest};
pub use self::retry::LEADER;
use crate::boot_clock::BootClock;
use crate::lease_renewer::RENEW_WITHIN;
use crate::metered::{ProposalMeter, Proposals};
use crate::transport::{Connect, InvalidAddress};
use crate::{
    ClusterView, MemberAnswer, Metadata, Renewal, SigningSecret, SigningSecrets, Unavailable,
};

/// Longer than two elections, shorter than registry clients wait.
pub const BUDGET: Duration = Duration::from_secs(10);

/// Counters of a [`RemoteMetadata`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RemoteStats {
    /// Repeated calls.
    pub retries: u64,
    /// How often the leader changed.
    pub leader_changes: u64,
}

/// The metadata service of a raft group.
#[derive(derive_more::Debug)]
#[debug("RemoteMetadata")]
pub struct RemoteMetadata {
    group: Arc<GroupClient>,
    clock: Arc<LeaderClock>,
    is_open: AtomicBool,
    cluster_clock: Arc<ClusterClock>,
    proposals: Proposals,
    budget: Duration,
}

/// One attempt of a call with a single response. Each attempt makes its request anew.
macro_rules! unary {
    ($method:ident, $request:expr) => {
        |mut member: MemberClient| {
            let request = $request;
            async move { Ok(member.$method(request).await?.into_inner()) }
        }
    };
}

impl RemoteMetadata {
    /// Builds the client without connecting, so that a node can start while the service is away. Must be called in a
    /// runtime. One of `members` must run at the first call; the leader then reports the current ones. `budget` is the time
    /// for one call with its retries.
    pub fn over(
        connector: Arc<dyn Connect>,
        members: Vec<String>,
        budget: Duration,
        elapsed: BootClock,
    ) -> Result<Self, InvalidAddress> {
        Ok(Self {
            group: Arc::new(GroupClient::new(members, connector)?),
            cluster_clock: Arc::new(ClusterClock::new(Arc::clone(&elapsed))),
            clock: Arc::new(LeaderClock::new(elapsed)),
            is_open: AtomicBool::new(true),
            proposals: Proposals::default(),
            budget,
        })
    }

    /// A second client on the same connections, whose calls to the leader fail until [`Self::open`]. A node must first know
    /// that the service is the one of its storage: it could copy access tokens to another cluster, or accept those of another.
    #[must_use]
    pub fn closed(&self) -> Self {
        Self {
            group: Arc::clone(&self.group),
            clock: Arc::clone(&self.clock),
            is_open: AtomicBool::new(false),
            cluster_clock: Arc::clone(&self.cluster_clock),
            proposals: Proposals::default(),
            budget: self.budget,
        }
    }

    pub fn open(&self) {
        self.is_open.store(true, Ordering::Release);
    }

    fn leader(&self) -> Result<&GroupClient, Unavailable> {
        let open = self.is_open.load(Ordering::Acquire).then_some(&*self.group);
        open.ok_or_else(|| Unavailable::because("this node has not joined yet"))
    }

    async fn call<T, F>(&self, ask: impl Fn(MemberClient) -> F) -> Result<T, Unavailable>
    where
        F: Future<Output = Result<T, Status>>,
    {
        self.leader()?.call(self.budget, Duration::ZERO, ask).await
    }

    /// From now on only members of this cluster answer. A member that lost its disk may have formed a new group.
    pub fn set_cluster(&self, cluster: ClusterId) {
        self.group.set_cluster(cluster);
    }

    /// Counters since it was built.
    pub fn stats(&self) -> RemoteStats {
        self.group.stats()
    }

    async fn propose_now(&self, command: Command) -> Result<Outcome, Unavailable> {
        let encode = |command: &Command| encode_command(command).map_err(Unavailable::because);
        // A delayed attempt must not take effect after this call has failed: no caller would see its result.
        let until = self.leader_time().await?.plus(self.budget).0;
        let (deferred, proposers): (Vec<_>, Vec<_>) =
            self.proposals.deferred.take().into_iter().unzip();
        let request = wire::ProposeRequest {
            command: encode(&repeatable(command)?)?,
            until,
            deferred: deferred.iter().map(encode).collect::<Result<_, _>>()?,
            relays_tags: true,
        };
        let propose = unary!(propose, request.clone());
        let answer = match self.call(propose).await {
            Ok(answer) => answer,
            Err(error) => {
                // Their budget is spent as well.
                for proposer in proposers {
                    let _proposer_gone = proposer.send(Err(error.clone()));
                }
                return Err(error);
            }
        };
        self.clock.set(answer.present);
        for (proposer, outcome) in proposers.into_iter().zip(&answer.deferred) {
            let _proposer_gone = proposer.send(received(outcome));
        }
        received(&answer.outcome)
    }

    /// The leader's current time.
    async fn leader_time(&self) -> Result<Timestamp, Unavailable> {
        self.leader()?;
        if let Some(now) = self.clock.now() {
            return Ok(now);
        }
        let ask = unary!(present, wire::PresentRequest {});
        let present = self.call(ask).await?.present;
        self.clock.set(present);
        Ok(Timestamp(present))
    }
}

fn received(outcome: &[u8]) -> Result<Outcome, Unavailable> {
    if outcome.is_empty() {
        return Err(Unavailable::because(
            "the proposal expired before it was applied",
        ));
    }
    decode_outcome(outcome).map_err(Unavailable::because)
}

/// Makes a command safe to repeat. All are, except `Cancel`, which needs an id of its own.
fn repeatable(command: Command) -> Result<Command, Unavailable> {
    match command {
        Command::Cancel { origin } => {
            let proposal = random_bytes().map_err(Unavailable::because)?;
            Ok(Command::CancelOnce { origin, proposal })
        }
        Command::Append { .. }
        | Command::Seal { .. }
        | Command::Finish { .. }
        | Command::Purge { .. }
        | Command::AdoptSecret { .. }
        | Command::Open { .. }
        | Command::Abandon { .. }
        | Command::Renounce { .. }
        | Command::CancelOnce { .. }
        | Command::Cluster(_)
        | Command::Collect(_)
        | Command::Certificates(_)
        | Command::Invalidation(_)
        | Command::AccessTokens(_)
        | Command::SetTimeBack { .. } => Ok(command),
    }
}

#[async_trait]
impl Metadata for RemoteMetadata {
    async fn propose(&self, command: Command) -> Result<Outcome, Unavailable> {
        let send = |command| self.propose_now(command);
        self.proposals.propose(command, None, send).await
    }

    async fn propose_by(
        &self,
        command: Command,
        due: &CancellationToken,
    ) -> Result<Outcome, Unavailable> {
        let command = repeatable(command)?;
        let send = |command| self.propose_now(command);
        self.proposals.propose(command, Some(due), send).await
    }

    fn measure(&self, meter: ProposalMeter) {
        let _first = self.proposals.meter.set(meter);
    }

    async fn session(&self, id: SessionId) -> Result<Option<SessionStatus>, Unavailable> {
        let send = |command| self.propose_now(command);
        self.proposals.deferred.flush(id, send).await?;
        let ask = unary!(
            session,
            wire::SessionRequest {
                session: id.0.to_vec()
            }
        );
        let answer = self.call(ask).await?;
        self.clock.set(answer.present);
        if answer.standing.is_empty() {
            return Ok(None);
        }
        let status = decode_session_status(&answer.standing).map_err(Unavailable::because)?;
        Ok(Some(status))
    }

    async fn segments(&self, id: SessionId) -> Result<Vec<Segment>, Unavailable> {
        let ask = |member| calls::segments(member, id);
        self.call(ask).await
    }

    async fn open_sessions(&self) -> Result<usize, Unavailable> {
        let ask = unary!(open_sessions, wire::OpenSessionsRequest {});
        let answer = self.call(ask).await?;
        self.clock.set(answer.present);
        Ok(usize::try_from(answer.sessions).unwrap_or(usize::MAX))
    }

    async fn is_fresh(&self, opened: Timestamp) -> Result<bool, Unavailable> {
        self.leader()?;
        // Nearly every session is seconds old. The machine checks its age again with the first command.
        let surely = opened..opened.plus(EMPTY_SESSION_LIFETIME / 2);
        if self.clock.now().is_some_and(|now| surely.contains(&now)) {
            return Ok(true);
        }
        let ask = unary!(is_fresh, wire::IsFreshRequest { opened: opened.0 });
        let answer = self.call(ask).await?;
        self.clock.set(answer.present);
        Ok(answer.fresh)
    }

    async fn unheld(&self, staging_keys: Vec<String>) -> Result<Vec<String>, Unavailable> {
        let staging_keys = Arc::new(staging_keys);
        let ask = |member| calls::unheld(member, Arc::clone(&staging_keys));
        self.call(ask).await
    }

    async fn renew(&self, node: NodeId, epoch: u64) -> Result<Renewal, Unavailable> {
        let ask = unary!(
            renew,
            wire::RenewRequest {
                node: node.0.to_vec(),
                epoch
            }
        );
        // The lease renewer gives up after this time, and would not log the reason of a later failure.
        let budget = self.budget.min(RENEW_WITHIN);
        let answer = self.leader()?.call(budget, Duration::ZERO, ask).await?;
        self.clock.set(answer.present);
        self.group.set_members(answer.members);
        Ok(if answer.held {
            Renewal::Held {
                is_draining: answer.draining,
                secret_since: Timestamp(answer.secret_since),
                signs_with_previous: answer.signs_with_previous,
                is_superseded: answer.superseded,
            }
        } else {
            Renewal::Lost
        })
    }

    async fn cluster_view(&self) -> Result<ClusterView, Unavailable> {
        let mut known = KnownView::default();
        self.refresh_view(&mut known).await?;
        Ok(known.view)
    }

    async fn oldest_node_and(&self, epoch: u64) -> Result<Nodes, Unavailable> {
        let request = wire::NodesRequest {
            oldest_and: Some(epoch),
            known: None,
        };
        let answer = self.call(unary!(nodes, request.clone())).await?;
        self.clock.set(answer.present);
        decode_nodes(&answer.nodes).map_err(Unavailable::because)
    }

    async fn members(&self) -> Vec<MemberAnswer> {
        self.status().await
    }

    async fn secrets(&self) -> Result<SigningSecrets, Unavailable> {
        let ask = unary!(secrets, wire::SecretsRequest {});
        let answer = self.call(ask).await?;
        self.clock.set(answer.present);
        let all = answer.secrets.into_iter().map(|one| SigningSecret {
            bytes: one.secret,
            age: Duration::from_millis(one.age),
            good_for: one.good_for.map(Duration::from_millis),
        });
        Ok(SigningSecrets {
            all: all.collect(),
            since: Timestamp(answer.since),
        })
    }

    async fn collection(
        &self,
        known: Option<CollectionStamp>,
        wait: Duration,
    ) -> Result<Option<CollectionState>, Unavailable> {
        let ask = |member| calls::collection(member, known, wait);
        self.leader()?.call(self.budget, wait, ask).await
    }

    async fn invalidations(
        &self,
        reader: InvalidationReader,
        known: Option<u64>,
        wait: Duration,
    ) -> Result<Option<InvalidationUpdate>, Unavailable> {
        let ask = |member| calls::invalidations(member, reader, known, wait);
        self.leader()?.call(self.budget, wait, ask).await
    }

    async fn access_tokens(
        &self,
        known: Option<u64>,
        wait: Duration,
    ) -> Result<Option<AccessTokens>, Unavailable> {
        let ask = |member| calls::access_tokens(member, known, wait);
        self.leader()?.call(self.budget, wait, ask).await
    }

    async fn poll_tags(
        &self,
        poll: wire::PollTagsRequest,
    ) -> Result<wire::PollTagsResponse, Unavailable> {
        let ask = unary!(poll_tags, poll);
        let wait = Duration::from_millis(poll.wait);
        self.leader()?.call(self.budget, wait, ask).await
    }

    async fn drop_tags(&self, tags: wire::DropTagsRequest) -> Result<(), Unavailable> {
        let ask = unary!(drop_tags, tags.clone());
        self.call(ask).await.map(drop)
    }

    async fn wake_nodes(&self) -> Result<(), Unavailable> {
        let ask = unary!(wake_nodes, wire::WakeNodesRequest {});
        self.call(ask).await.map(drop)
    }

    async fn wakeups(&self, known: u64, wait: Duration) -> Result<u64, Unavailable> {
        let request = wire::WakeupsRequest {
            known,
            wait: millis(wait),
        };
        let ask = unary!(wakeups, request);
        Ok(self.leader()?.call(self.budget, wait, ask).await?.count)
    }

    fn clock(&self) -> Clock {
        let clock = Arc::clone(&self.cluster_clock);
        Arc::new(move || clock.now())
    }

    async fn now(&self) -> Result<Timestamp, Unavailable> {
        self.leader_time().await
    }

    async fn now_for_ages(&self) -> Result<Timestamp, Unavailable> {
        Ok(self.cluster_clock.unless_ahead(self.now().await?))
    }
}
