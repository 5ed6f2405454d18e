//! Raft calls from other members. Each call names the incarnation of the receiver's disk. A member that lost its disk
//! refuses them, so it never votes without the log that it had acknowledged.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use openraft::raft::{AppendEntriesRequest, VoteResponse};
use openraft::rt::WatchReceiver as _;
use roadstead_proto::metadata::v1 as wire;
use roadstead_proto::metadata::v1::peer_server::Peer;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tonic::{Request, Response, Status, Streaming};

use crate::election::{VoterState, answer_pre_vote};
use crate::peer_messages::{AppendAnswer, VoteCall};
use crate::raft_member::RaftMember;
#[cfg(test)]
use crate::simulation::{Mutant, is};
use crate::types::{Snapshot, SnapshotMeta, TypeConfig, Vote, decode, encode};

/// Bytes of a snapshot at most: it is held in memory.
const SNAPSHOT_BYTES: usize = 1 << 30;

impl RaftMember {
    fn check(&self, to: Option<&wire::Addressee>) -> Result<(), Status> {
        let to = to.ok_or_else(|| Status::invalid_argument("the addressee is missing"))?;
        if to.id != self.store.id() {
            let text = format!("this is member {}, not {}", self.store.id(), to.id);
            return Err(Status::failed_precondition(text));
        }
        #[cfg(test)]
        if is(Mutant::IgnoresIncarnation) {
            return Ok(());
        }
        if to.incarnation != self.store.incarnation() {
            let text = if self.store.is_blank() {
                "blank"
            } else {
                "another disk"
            };
            return Err(Status::failed_precondition(text));
        }
        Ok(())
    }

    fn received<T: DeserializeOwned>(
        &self,
        request: Request<wire::RaftRequest>,
    ) -> Result<T, Status> {
        let wire::RaftRequest { to, request } = request.into_inner();
        self.check(to.as_ref())?;
        parse(&request)
    }
}

fn parse<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Status> {
    decode(bytes).map_err(|error| Status::invalid_argument(error.to_string()))
}

fn answer(response: &impl Serialize) -> Result<Response<wire::RaftResponse>, Status> {
    let response = encode(response).map_err(|error| Status::internal(error.to_string()))?;
    let callers = None;
    Ok(Response::new(wire::RaftResponse { response, callers }))
}

fn failed(error: impl std::fmt::Display) -> Status {
    Status::unavailable(error.to_string())
}

#[async_trait::async_trait]
impl Peer for RaftMember {
    async fn identify(
        &self,
        request: Request<wire::IdentifyRequest>,
    ) -> Result<Response<wire::IdentifyResponse>, Status> {
        let wire::IdentifyRequest {
            from,
            addr,
            invites,
        } = request.into_inner();
        let group = Arc::clone(&self.raft.metrics().borrow_watched().membership_config);
        if let Some(from) = from
            && let Some(caller) = group.membership().get_node(&from.id)
            && from.incarnation == caller.incarnation
        {
            self.network.follow(caller, addr).await?;
        }
        if invites == self.store.incarnation() {
            self.admission.is_invited.store(true, Ordering::Relaxed);
        }
        let addresses = group.nodes().map(|(_, it)| self.network.locate(it));
        Ok(Response::new(wire::IdentifyResponse {
            id: self.store.id(),
            incarnation: self.store.incarnation().to_vec(),
            blank: self.store.is_blank(),
            machines: self.settings.list.machines(),
            invited: self.admission.is_invited.load(Ordering::Relaxed),
            hangs: self.store.hangs(),
            addresses: addresses.collect(),
        }))
    }

    async fn append(
        &self,
        request: Request<wire::RaftRequest>,
    ) -> Result<Response<wire::RaftResponse>, Status> {
        let rpc: AppendEntriesRequest<TypeConfig> = self.received(request)?;
        self.network.check_caller(&rpc.vote)?;
        let last = rpc.last_log_id();
        let appended = self.raft.append_entries(rpc).await.map_err(failed)?;
        let appended = AppendAnswer::of(&appended, last);
        if !matches!(appended, AppendAnswer::HigherVote(_)) {
            self.network.contacts.record_call_from_leader();
        }
        let mut response = answer(&appended)?;
        response.get_mut().callers = Some(self.callers.recent());
        Ok(response)
    }

    async fn pre_vote(
        &self,
        request: Request<wire::PreVoteRequest>,
    ) -> Result<Response<wire::PreVoteResponse>, Status> {
        let request = request.into_inner();
        self.check(request.to.as_ref())?;
        let answered = answer_pre_vote(&self.raft, &self.network, request).await;
        answered.map(Response::new)
    }

    async fn vote(
        &self,
        request: Request<wire::RaftRequest>,
    ) -> Result<Response<wire::RaftResponse>, Status> {
        let rpc: VoteCall = self.received(request)?;
        self.network.check_caller(&rpc.vote)?;
        // openraft's lease may have run out, and a request may arrive long after its pre-vote.
        if let Some(state) = VoterState::of(&self.raft).await
            && state.leads
        {
            return answer(&VoteResponse::<TypeConfig>::new(
                state.vote,
                state.last_log,
                false,
            ));
        }
        answer(&self.raft.vote(rpc.into()).await.map_err(failed)?)
    }

    async fn snapshot(
        &self,
        request: Request<Streaming<wire::SnapshotPiece>>,
    ) -> Result<Response<wire::RaftResponse>, Status> {
        let mut pieces = request.into_inner();
        let first = pieces.message().await?;
        let first = first.ok_or_else(|| Status::invalid_argument("an empty snapshot"))?;
        self.check(first.to.as_ref())?;
        let (vote, meta): (Vote, SnapshotMeta) = parse(&first.request)?;
        self.network.check_caller(&vote)?;
        let mut snapshot = first.content;
        while let Some(piece) = pieces.message().await? {
            if snapshot.len() + piece.content.len() > SNAPSHOT_BYTES {
                return Err(Status::resource_exhausted("the snapshot is too large"));
            }
            snapshot.extend_from_slice(&piece.content);
        }
        let snapshot = Snapshot { meta, snapshot };
        let installed = self.raft.install_full_snapshot(vote, snapshot).await;
        answer(&installed.map_err(failed)?)
    }

    async fn stand(
        &self,
        request: Request<wire::StandRequest>,
    ) -> Result<Response<wire::StandResponse>, Status> {
        let wire::StandRequest { to, term } = request.into_inner();
        self.check(to.as_ref())?;
        let vote = self.raft.server_metrics().borrow_watched().vote;
        let has_successor =
            vote.is_committed() && term.is_some_and(|term| term < vote.leader_id.term);
        if !has_successor {
            self.raft.trigger().elect(false).await.map_err(failed)?;
        }
        Ok(Response::new(wire::StandResponse {}))
    }
}
