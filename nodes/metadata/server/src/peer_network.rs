//! Raft calls to the other members. Snapshots have a connection of their own, so that they delay no heartbeat.

mod addresses;

use std::collections::HashMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use futures::stream;
use openraft::error::{
    Fatal, NetworkError, RPCError, RaftError, ReplicationClosed, StreamingError, Unreachable,
};
use openraft::network::{Backoff, RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::storage::Snapshot;
use openraft::{AnyError, OptionalSend};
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

use crate::commit_notice::SentCommands;
use crate::contacts::Contacts;
use crate::lagging_follower::{FollowerLag, is_just_behind};
#[cfg(test)]
use crate::simulation::{Mutant, is};
use crate::store::MemberStore;
use crate::types::{Incarnation, Member, Raft, TypeConfig, Vote, decode, encode};

/// Pause between attempts to reach an unavailable member.
const RETRY_AFTER: Duration = Duration::from_millis(200);

/// Bytes of a snapshot in one message.
const PIECE: usize = 1 << 20;

/// An outdated member takes part until it is asked, which costs an election at most: its raft is the same.
const RELEASE_EVERY: Duration = Duration::from_secs(1);

/// A connection and a round trip on a busy machine.
const RELEASE_WITHIN: Duration = Duration::from_secs(2);

type CallError = RPCError<u64, Member, RaftError<u64>>;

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
    /// The ids of the members from before 1.1.0, by address. They get no raft call, and theirs are refused.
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
            let metrics = raft.server_metrics().borrow().clone();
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
            acknowledged: None,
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
    /// The last call, if the member acknowledged commands in it.
    acknowledged: Option<SentCommands>,
    lag: FollowerLag,
}

#[expect(clippy::result_large_err, reason = "openraft's signature")]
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
    RPCError::Unreachable(Unreachable::new(&AnyError::error(status.message())))
}

#[expect(clippy::result_large_err, reason = "openraft's signature")]
fn answer<T: DeserializeOwned>(
    called: Result<tonic::Response<wire::RaftResponse>, Status>,
) -> Result<T, CallError> {
    let response = called
        .map_err(|status| away(&status))?
        .into_inner()
        .response;
    decode(&response).map_err(|error| RPCError::Network(NetworkError::new(&error)))
}

impl RaftNetwork<TypeConfig> for PeerConnection {
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<AppendEntriesResponse<u64>, CallError> {
        let last = self.acknowledged.take();
        if last.is_some_and(|last| last.answers(&rpc)) {
            return Ok(AppendEntriesResponse::Success);
        }
        let (request, commands) = (self.request(&rpc)?, SentCommands::of(&rpc));
        let may_lag = is_just_behind(&rpc, request.request.len())
            && self.network.store.first_follower() == Some(self.to.id);
        let next_batch = may_lag.then(|| self.lag.next_batch()).flatten();
        let response = self.append(request).await?;
        if response.is_success() {
            self.acknowledged = commands;
            if let Some(next_batch) = next_batch {
                sleep_until(next_batch).await;
            }
        }
        Ok(response)
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<u64>,
        _option: RPCOption,
    ) -> Result<VoteResponse<u64>, CallError> {
        let request = self.request(&rpc)?;
        answer(async { self.client(Lane::Raft)?.vote(request).await }.await)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot<TypeConfig>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<u64>, StreamingError<TypeConfig, Fatal<u64>>> {
        let sent = timeout(option.hard_ttl(), self.send(vote, snapshot));
        let unreachable = |status: &Status| {
            StreamingError::Unreachable(Unreachable::new(&AnyError::error(status.message())))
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

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(RETRY_AFTER))
    }
}

impl PeerConnection {
    async fn append(
        &self,
        request: wire::RaftRequest,
    ) -> Result<AppendEntriesResponse<u64>, CallError> {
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
        snapshot: Snapshot<TypeConfig>,
    ) -> Result<SnapshotResponse<u64>, Status> {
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
