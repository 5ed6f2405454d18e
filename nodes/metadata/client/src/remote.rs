//! The client of a raft group: finds the leader, retries within a budget, and keeps connections.

mod calls;
mod cluster_clock;
mod group_client;
mod last_known;
mod leader_clock;
mod releases;
mod retry;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::future::join_all;
use roadstead_machine::{
    AccessTokens, ClusterId, CollectionStamp, CollectionState, Command, EMPTY_SESSION_LIFETIME,
    InvalidationUpdate, NodeId, Outcome, Segment, SessionId, SessionStatus, Timestamp,
    decode_nodes, decode_outcome, decode_session_status, encode_command,
};
use roadstead_proto::metadata::v1 as wire;
use roadstead_util::{Clock, random_bytes};
use tokio_util::sync::CancellationToken;

use self::cluster_clock::ClusterClock;
pub use self::cluster_clock::{CLOCKS_APART, wrong_clocks};
pub use self::group_client::CLUSTER;
use self::group_client::{GroupClient, MemberClient};
pub use self::last_known::LastKnown;
use self::leader_clock::LeaderClock;
pub use self::retry::LEADER;
use self::retry::admin_error;
use crate::boot_clock::BootClock;
use crate::deferred::DeferredProposals;
use crate::lease_keeper::RENEW_WITHIN;
use crate::transport::{ClusterIdentity, Connect, InvalidAddress};
use crate::{
    ClusterView, MemberAnswer, Metadata, Renewal, SigningSecret, SigningSecrets, Unavailable,
};

/// Members, credentials and retry budget.
#[derive(Debug, Clone)]
pub struct RemoteOptions {
    /// `host:port` of members, of which at least one must be running at the first call. The leader then reports the
    /// current members.
    pub members: Vec<String>,
    pub identity: ClusterIdentity,
    /// Time for one call with its retries. An election takes less.
    pub budget: Duration,
}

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
    group: GroupClient,
    clock: LeaderClock,
    cluster_clock: Arc<ClusterClock>,
    deferred: DeferredProposals,
    budget: Duration,
}

impl RemoteMetadata {
    /// Builds the client without connecting, so that a node can start while the service is away. Must be called in a
    /// runtime.
    pub fn build(options: RemoteOptions, elapsed: BootClock) -> Result<Self, InvalidAddress> {
        let RemoteOptions {
            members,
            identity,
            budget,
        } = options;
        Self::over(Arc::new(identity), members, budget, elapsed)
    }

    /// As [`Self::build`], with any connector.
    pub fn over(
        connector: Arc<dyn Connect>,
        members: Vec<String>,
        budget: Duration,
        elapsed: BootClock,
    ) -> Result<Self, InvalidAddress> {
        Ok(Self {
            group: GroupClient::new(members, connector)?,
            cluster_clock: Arc::new(ClusterClock::new(Arc::clone(&elapsed))),
            clock: LeaderClock::new(elapsed),
            deferred: DeferredProposals::default(),
            budget,
        })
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
        let (deferred, proposers): (Vec<_>, Vec<_>) = self.deferred.take().into_iter().unzip();
        let request = wire::ProposeRequest {
            command: encode(&repeatable(command)?)?,
            until,
            deferred: deferred.iter().map(encode).collect::<Result<_, _>>()?,
            relays_tags: true,
        };
        let propose = |mut member: MemberClient| {
            let request = request.clone();
            async move { Ok(member.propose(request).await?.into_inner()) }
        };
        let answer = match self.group.call(self.budget, propose).await {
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
        if let Some(now) = self.clock.now() {
            return Ok(now);
        }
        let ask = |mut member: MemberClient| async move {
            let answer = member.present(wire::PresentRequest {}).await?;
            Ok(answer.into_inner().present)
        };
        let present = self.group.call(self.budget, ask).await?;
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
        | Command::AccessTokens(_) => Ok(command),
    }
}

#[async_trait]
impl Metadata for RemoteMetadata {
    async fn propose(&self, command: Command) -> Result<Outcome, Unavailable> {
        match self.deferred.defer_finish(&command).await {
            Some(outcome) => outcome,
            None => self.propose_now(command).await,
        }
    }

    async fn propose_by(
        &self,
        command: Command,
        due: &CancellationToken,
    ) -> Result<Outcome, Unavailable> {
        let command = repeatable(command)?;
        match self.deferred.defer(&command, due.cancelled()).await {
            Some(outcome) => outcome,
            None => self.propose_now(command).await,
        }
    }

    async fn session(&self, id: SessionId) -> Result<Option<SessionStatus>, Unavailable> {
        self.deferred.flush(id, |it| self.propose_now(it)).await?;
        let ask = |mut member: MemberClient| async move {
            let session = id.0.to_vec();
            let reply = member.session(wire::SessionRequest { session }).await?;
            Ok(reply.into_inner())
        };
        let answer = self.group.call(self.budget, ask).await?;
        self.clock.set(answer.present);
        if answer.standing.is_empty() {
            return Ok(None);
        }
        let status = decode_session_status(&answer.standing).map_err(Unavailable::because)?;
        Ok(Some(status))
    }

    async fn segments(&self, id: SessionId) -> Result<Vec<Segment>, Unavailable> {
        let ask = |member| calls::segments(member, id);
        self.group.call(self.budget, ask).await
    }

    async fn open_sessions(&self) -> Result<usize, Unavailable> {
        let ask = |mut member: MemberClient| async move {
            let reply = member.open_sessions(wire::OpenSessionsRequest {}).await?;
            Ok(reply.into_inner())
        };
        let answer = self.group.call(self.budget, ask).await?;
        self.clock.set(answer.present);
        Ok(usize::try_from(answer.sessions).unwrap_or(usize::MAX))
    }

    async fn is_fresh(&self, opened: Timestamp) -> Result<bool, Unavailable> {
        // Nearly every session is seconds old. The machine checks its age again with the first command.
        let surely = opened..opened.plus(EMPTY_SESSION_LIFETIME / 2);
        if self.clock.now().is_some_and(|now| surely.contains(&now)) {
            return Ok(true);
        }
        let ask = |mut member: MemberClient| async move {
            let opened = opened.0;
            let reply = member.is_fresh(wire::IsFreshRequest { opened }).await?;
            Ok(reply.into_inner())
        };
        let answer = self.group.call(self.budget, ask).await?;
        self.clock.set(answer.present);
        Ok(answer.fresh)
    }

    async fn unheld(&self, staging_keys: Vec<String>) -> Result<Vec<String>, Unavailable> {
        let staging_keys = Arc::new(staging_keys);
        let ask = |member| calls::unheld(member, Arc::clone(&staging_keys));
        self.group.call(self.budget, ask).await
    }

    async fn renew(&self, node: NodeId, epoch: u64) -> Result<Renewal, Unavailable> {
        let ask = |mut member: MemberClient| async move {
            let node = node.0.to_vec();
            let reply = member.renew(wire::RenewRequest { node, epoch }).await?;
            Ok(reply.into_inner())
        };
        // The lease keeper gives up after this time, and would not log the reason of a later failure.
        let budget = self.budget.min(RENEW_WITHIN);
        let answer = self.group.call(budget, ask).await?;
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
        let ask = |mut member: MemberClient| async move {
            Ok(member.nodes(wire::NodesRequest {}).await?.into_inner())
        };
        let answer = self.group.call(self.budget, ask).await?;
        self.clock.set(answer.present);
        self.group.set_members(answer.members);
        let renewed = answer.heard.into_iter().filter_map(|one| {
            let node = one.node.as_slice().try_into().ok()?;
            Some((NodeId(node), Duration::from_millis(one.ago)))
        });
        Ok(ClusterView {
            nodes: decode_nodes(&answer.nodes).map_err(Unavailable::because)?,
            authentication: answer.authentication,
            last_renewed: renewed.collect(),
        })
    }

    async fn members(&self) -> Vec<MemberAnswer> {
        self.status().await
    }

    async fn secrets(&self) -> Result<SigningSecrets, Unavailable> {
        let ask = |mut member: MemberClient| async move {
            let reply = member.secrets(wire::SecretsRequest {}).await?;
            Ok(reply.into_inner())
        };
        let answer = self.group.call(self.budget, ask).await?;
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
        self.group.call_long(self.budget, wait, ask).await
    }

    async fn invalidations(
        &self,
        known: Option<u64>,
        wait: Duration,
    ) -> Result<Option<InvalidationUpdate>, Unavailable> {
        let ask = |member| calls::invalidations(member, known, wait);
        self.group.call_long(self.budget, wait, ask).await
    }

    async fn access_tokens(
        &self,
        known: Option<u64>,
        wait: Duration,
    ) -> Result<Option<AccessTokens>, Unavailable> {
        let ask = |member| calls::access_tokens(member, known, wait);
        self.group.call_long(self.budget, wait, ask).await
    }

    async fn poll_tags(
        &self,
        poll: wire::PollTagsRequest,
    ) -> Result<wire::PollTagsResponse, Unavailable> {
        let ask = |mut member: MemberClient| async move {
            Ok(member.poll_tags(poll).await?.into_inner())
        };
        let wait = Duration::from_millis(poll.wait);
        self.group.call_long(self.budget, wait, ask).await
    }

    async fn drop_tags(&self, tags: wire::DropTagsRequest) -> Result<(), Unavailable> {
        let ask = |mut member: MemberClient| {
            let tags = tags.clone();
            async move { member.drop_tags(tags).await.map(drop) }
        };
        self.group.call(self.budget, ask).await
    }

    fn clock(&self) -> Clock {
        let clock = Arc::clone(&self.cluster_clock);
        Arc::new(move || clock.now())
    }

    async fn now(&self) -> Result<Timestamp, Unavailable> {
        self.leader_time().await
    }
}

/// Why a change or a status of the group failed.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{0}")]
pub struct AdminError(pub String);

/// Administration of the group.
impl RemoteMetadata {
    /// The status of each configured member, and of further members that those report.
    pub async fn status(&self) -> Vec<(String, Result<wire::StatusResponse, AdminError>)> {
        self.status_within(group_client::STATUS_WITHIN).await
    }

    /// The same, with this time for each answer.
    pub async fn status_within(
        &self,
        within: Duration,
    ) -> Vec<(String, Result<wire::StatusResponse, AdminError>)> {
        let mut all = self.ask_each(self.group.members(), within).await;
        let answers = all.iter().filter_map(|(_, answer)| answer.as_ref().ok());
        let known = answers.flat_map(|status| status.members.iter().map(|member| &member.addr));
        let queried: BTreeSet<&String> = all.iter().map(|(addr, _)| addr).collect();
        let more: BTreeSet<String> = known
            .filter(|addr| !queried.contains(addr))
            .cloned()
            .collect();
        all.extend(self.ask_each(more, within).await);
        all
    }

    /// All at once, since an unavailable member costs the whole timeout.
    async fn ask_each(
        &self,
        members: impl IntoIterator<Item = String>,
        within: Duration,
    ) -> Vec<(String, Result<wire::StatusResponse, AdminError>)> {
        let queries = members.into_iter().map(async |addr| {
            let answer = self.group.ask_status(&addr, within).await;
            (addr, answer.map_err(|status| admin_error(&status)))
        });
        join_all(queries).await
    }

    /// Adds a blank member that runs at `addr`.
    pub async fn add(&self, id: u64, addr: &str) -> Result<(), AdminError> {
        let addr = addr.to_owned();
        self.group
            .administer(self.budget, move |mut cluster| {
                let addr = addr.clone();
                async move {
                    let request = wire::AddMemberRequest { id, addr };
                    cluster.add_member(request).await.map(|_done| ())
                }
            })
            .await
    }

    /// Removes a member from the group.
    pub async fn remove(&self, id: u64) -> Result<(), AdminError> {
        self.group
            .administer(self.budget, move |mut cluster| async move {
                let request = wire::RemoveMemberRequest { id };
                cluster.remove_member(request).await.map(|_done| ())
            })
            .await
    }
}
