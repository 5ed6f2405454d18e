//! Raft calls to the other members. Snapshots have a connection of their own, so that they delay no heartbeat.

mod addresses;

use std::collections::HashMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use futures::stream::{self, BoxStream};
use futures::{FutureExt as _, Stream};
use openraft::OptionalSend;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{
    Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential,
};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::rt::WatchReceiver as _;
use parking_lot::Mutex;
use roadstead_metadata_client::transport::{Connect, MemberConnection};
use roadstead_proto::PEER_MESSAGE_BYTES;
use roadstead_proto::metadata::v1 as wire;
use roadstead_proto::metadata::v1::cluster_client::ClusterClient;
use roadstead_proto::metadata::v1::peer_client::PeerClient;
use roadstead_telemetry::metrics::MemberMetrics;
use roadstead_util::{OutdatedProcess, is_outdated};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::{sleep, sleep_until, timeout};
use tonic::Status;

use crate::commit_notice::without_commit_notices;
use crate::contacts::Contacts;
use crate::lagging_follower::{FollowerLag, is_just_behind};
use crate::peer_messages::{AppendAnswer, VoteCall};
#[cfg(test)]
use crate::simulation::{Mutant, is};
use crate::store::MemberStore;
use crate::types::{Incarnation, Member, Raft, Snapshot, TypeConfig, Vote, decode, encode};

/// Pause between attempts to reach an unavailable member.
const RETRY_AFTER: Duration = Duration::from_millis(200);

/// Bytes of a snapshot in one message.
const PIECE: usize = 1 << 20;

/// An outdated member takes part until it is asked, which costs an election at most: its raft is the same.
const RELEASE_EVERY: Duration = Duration::from_secs(1);

/// A connection and a round trip on a busy machine.
const RELEASE_WITHIN: Duration = Duration::from_secs(2);

type CallError = RPCError<TypeConfig>;

/// The purpose of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Lane {
    Raft,
    Snapshots,
}

/// Connections to all members, opened on demand.
#[derive(Debug, Clone)]
pub(crate) struct PeerNetwork {
    connector: Arc<dyn Connect>,
    store: MemberStore,
    metrics: MemberMetrics,
    connections: Arc<Mutex<HashMap<(String, Lane), MemberConnection>>>,
    /// The ids of the outdated members, by address. They get no raft call, and theirs are refused.
    outdated: Arc<Mutex<HashMap<String, u64>>>,
    /// The recorded and the present address of each member that has moved.
    moves: Arc<Mutex<HashMap<Incarnation, (String, String)>>>,
    pub(crate) contacts: Contacts,
}

pub(crate) fn addressee(id: u64, member: &Member) -> wire::Addressee {
    let incarnation = member.incarnation.to_vec();
    wire::Addressee { id, incarnation }
}

fn refusal_of(member: u64) -> Status {
    Status::invalid_argument(OutdatedProcess(format!("member {member}")).to_string())
}

impl PeerNetwork {
    pub(crate) fn new(
        connector: Arc<dyn Connect>,
        store: MemberStore,
        metrics: MemberMetrics,
    ) -> Self {
        Self {
            connector,
            store,
            metrics,
            connections: Arc::default(),
            outdated: Arc::default(),
            moves: Arc::default(),
            contacts: Contacts::default(),
        }
    }

    pub(crate) fn connection(&self, addr: &str, lane: Lane) -> Result<MemberConnection, Status> {
        #[cfg(test)]
        let lane = if is(Mutant::SharedConnection) {
            Lane::Raft
        } else {
            lane
        };
        let mut connections = self.connections.lock();
        let key = (addr.to_owned(), lane);
        if let Some(connection) = connections.get(&key) {
            return Ok(connection.clone());
        }
        let made = self.connector.connect(addr)?;
        connections.insert(key, made.clone());
        Ok(made)
    }

    /// Asks the member at an address for its release. Without an answer, the last one counts.
    pub(crate) async fn ask_release(&self, addr: &str) -> Option<()> {
        let mut member = ClusterClient::new(self.connection(addr, Lane::Raft).ok()?);
        let asking = timeout(
            RELEASE_WITHIN,
            member.status(wire::StatusRequest::default()),
        );
        let status = asking.await.ok()?.ok()?.into_inner();
        let mut outdated = self.outdated.lock();
        if !is_outdated(&status.version) {
            outdated.remove(addr);
        } else if outdated.insert(addr.to_owned(), status.id).is_none() {
            tracing::error!(addr, "{}", refusal_of(status.id).message());
        }
        Some(())
    }

    /// Keeps the releases of the other members known, since raft's calls name none. Never ends.
    pub(crate) async fn follow_releases(self, raft: Raft) {
        loop {
            let metrics = raft.server_metrics().borrow_watched().clone();
            let others = metrics
                .membership_config
                .nodes()
                .filter(|it| *it.0 != metrics.id);
            let others: Vec<String> = others.map(|(_, member)| member.addr.clone()).collect();
            self.outdated.lock().retain(|addr, _| others.contains(addr));
            join_all(others.iter().map(|addr| self.ask_release(addr))).await;
            sleep(RELEASE_EVERY).await;
        }
    }

    /// Refuses a raft call with the vote of an outdated member.
    pub(crate) fn check_caller(&self, vote: &Vote) -> Result<(), Status> {
        let caller = vote.leader_id.node_id;
        if self.outdated.lock().values().any(|id| *id == caller) {
            return Err(refusal_of(caller));
        }
        Ok(())
    }

    pub(crate) fn peer(
        &self,
        addr: &str,
        lane: Lane,
    ) -> Result<PeerClient<MemberConnection>, Status> {
        if let Some(id) = self.outdated.lock().get(addr) {
            return Err(refusal_of(*id));
        }
        Ok(PeerClient::new(self.connection(addr, lane)?)
            .max_decoding_message_size(PEER_MESSAGE_BYTES)
            .max_encoding_message_size(PEER_MESSAGE_BYTES))
    }
}

impl RaftNetworkFactory<TypeConfig> for PeerNetwork {
    type Network = PeerConnection;

    async fn new_client(&mut self, target: u64, node: &Member) -> PeerConnection {
        PeerConnection {
            network: self.clone(),
            member: node.clone(),
            to: addressee(target, node),
            lag: FollowerLag::default(),
        }
    }
}

/// The connection to one member.
#[derive(Debug)]
pub(crate) struct PeerConnection {
    network: PeerNetwork,
    member: Member,
    to: wire::Addressee,
    lag: FollowerLag,
}

impl PeerConnection {
    fn request(&self, request: &impl Serialize) -> Result<wire::RaftRequest, CallError> {
        let request =
            encode(request).map_err(|error| RPCError::Network(NetworkError::new(&error)))?;
        let to = Some(self.to.clone());
        Ok(wire::RaftRequest { to, request })
    }

    fn client(&self, lane: Lane) -> Result<PeerClient<MemberConnection>, Status> {
        self.network.peer(&self.network.locate(&self.member), lane)
    }
}

/// The member is unavailable, or has another identity: openraft retries later.
fn away(status: &Status) -> CallError {
    RPCError::Unreachable(Unreachable::from_string(status.message()))
}

/// openraft ends no call by itself, and sends nothing else on its stream meanwhile. It repeats this one at once.
async fn within<T>(
    limit: Duration,
    call: impl Future<Output = Result<T, CallError>>,
) -> Result<T, CallError> {
    let late = |elapsed| RPCError::Network(NetworkError::new(&elapsed));
    timeout(limit, call).await.map_err(late)?
}

fn answer<T: DeserializeOwned>(
    called: Result<tonic::Response<wire::RaftResponse>, Status>,
) -> Result<T, CallError> {
    let response = called
        .map_err(|status| away(&status))?
        .into_inner()
        .response;
    decode(&response).map_err(|error| RPCError::Network(NetworkError::new(&error)))
}

impl RaftNetworkV2<TypeConfig> for PeerConnection {
    type SnapshotData = Vec<u8>;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, CallError> {
        let request = self.request(&rpc)?;
        let may_lag = is_just_behind(&rpc, request.request.len())
            && self.network.store.first_follower() == Some(self.to.id);
        let next_batch = may_lag.then(|| self.lag.next_batch()).flatten();

        let answer = within(option.hard_ttl(), self.append(request)).await?;
        if answer == AppendAnswer::Success
            && let Some(next_batch) = next_batch
        {
            sleep_until(next_batch).await;
        }

        let unfit = || RPCError::Network(NetworkError::from_string("a conflict before the log"));
        answer.result_of(&rpc).ok_or_else(unfit)
    }

    fn stream_append<S>(
        &mut self,
        calls: S,
        option: RPCOption,
    ) -> BoxFuture<'_, Result<BoxStream<'_, Result<AppendResult<TypeConfig>, CallError>>, CallError>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        stream_append_sequential(self, without_commit_notices(calls), option)
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, CallError> {
        let request = self.request(&VoteCall::from(rpc))?;
        let call = async { self.client(Lane::Raft)?.vote(request).await };
        within(option.hard_ttl(), call.map(answer)).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let sent = timeout(option.hard_ttl(), self.send(vote, snapshot));
        let unreachable = |status: &Status| {
            StreamingError::Unreachable(Unreachable::from_string(status.message()))
        };
        tokio::select! {
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = sent => match sent {
                Ok(Ok(response)) => Ok(response),
                Ok(Err(status)) => Err(unreachable(&status)),
                Err(_elapsed) => Err(unreachable(&Status::deadline_exceeded("sending the snapshot took too long"))),
            },
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(RETRY_AFTER)))
    }
}

impl PeerConnection {
    async fn append(&self, request: wire::RaftRequest) -> Result<AppendAnswer, CallError> {
        let (contacts, id) = (&self.network.contacts, self.to.id);
        contacts.record_append(id, &self.member.addr);
        let mut called = async { self.client(Lane::Raft)?.append(request).await }.await;
        match &mut called {
            Ok(response) => {
                let callers = response.get_mut().callers.take();
                contacts.record_answer(id, &self.member.addr, callers.unwrap_or_default());
            }
            Err(status) => contacts.record_failure(id, status),
        }
        answer(called)
    }

    async fn send(
        &self,
        vote: Vote,
        snapshot: Snapshot,
    ) -> Result<SnapshotResponse<TypeConfig>, Status> {
        let Snapshot { meta, snapshot } = snapshot;
        let unfit = |error: crate::types::EncodingError| Status::internal(error.to_string());
        let first = wire::SnapshotPiece {
            to: Some(self.to.clone()),
            request: encode(&(vote, meta)).map_err(unfit)?,
            content: Vec::new(),
        };
        let rest = (0..snapshot.len())
            .step_by(PIECE)
            .map(move |at| wire::SnapshotPiece {
                content: snapshot[at..snapshot.len().min(at + PIECE)].to_vec(),
                ..wire::SnapshotPiece::default()
            });
        let pieces = stream::iter(std::iter::once(first).chain(rest));
        self.network.metrics.snapshot_sent();
        let mut client = self.client(Lane::Snapshots)?;
        let response = client.snapshot(pieces).await?.into_inner().response;
        decode(&response).map_err(unfit)
    }
}
