//! Status of a member, and changes of the group.

use openraft::rt::WatchReceiver as _;
use roadstead_metadata_client::transport::SecretUse;
use roadstead_proto::metadata::v1 as wire;
use roadstead_proto::metadata::v1::cluster_server::Cluster;
use tonic::{Request, Response, Status};

use crate::membership::incarnation;
use crate::raft_member::RaftMember;
use crate::status::status;
use crate::types::Member;

/// More than a group has members, so that the nodes can still outvote those.
const SAMPLED_CLOCKS: usize = 15;

/// Takes the middle of equal parts of the sorted clocks, so that a majority stays one.
fn sample(mut clocks: Vec<wire::NodeClock>) -> Vec<wire::NodeClock> {
    clocks.sort_by_key(|node| node.clock);
    let parts = clocks.len().min(SAMPLED_CLOCKS);
    (0..parts)
        .map(|part| clocks[(2 * part + 1) * clocks.len() / (2 * parts)].clone())
        .collect()
}

#[async_trait::async_trait]
impl Cluster for RaftMember {
    async fn status(
        &self,
        request: Request<wire::StatusRequest>,
    ) -> Result<Response<wire::StatusResponse>, Status> {
        // Each node compares its clock every two seconds. With a list of all nodes, that would grow with their square.
        if let Some(node) = request.get_ref().node.clone() {
            return Ok(Response::new(wire::StatusResponse {
                nodes: Vec::new(),
                lost_nodes: Vec::new(),
                changes: None,
                node_clocks: sample(self.last_known.exchange_clocks(Some(node))),
                ..status(self)
            }));
        }

        Ok(Response::new(wire::StatusResponse {
            secret: SecretUse::status(&request),
            waiting: self.waiting_reason(),
            degraded_nodes: self.last_known.degraded_nodes(),
            reports: self.last_known.reports(request.get_ref()),
            node_clocks: self.last_known.exchange_clocks(None),
            ..status(self)
        }))
    }

    /// The change continues if its caller disconnects: a partial change is worse than none.
    async fn add_member(
        &self,
        request: Request<wire::AddMemberRequest>,
    ) -> Result<Response<wire::AddMemberResponse>, Status> {
        let wire::AddMemberRequest { id, addr } = request.into_inner();
        let group = self.group.clone();
        finish(async move { group.add(id, addr).await }).await?;
        Ok(Response::new(wire::AddMemberResponse {}))
    }

    async fn remove_member(
        &self,
        request: Request<wire::RemoveMemberRequest>,
    ) -> Result<Response<wire::RemoveMemberResponse>, Status> {
        let id = request.into_inner().id;
        let group = self.group.clone();
        finish(async move { group.remove(id).await }).await?;
        Ok(Response::new(wire::RemoveMemberResponse {}))
    }

    async fn rejoin(
        &self,
        request: Request<wire::RejoinRequest>,
    ) -> Result<Response<wire::RejoinResponse>, Status> {
        let rejoin = request.into_inner();
        self.network.contacts.record_call_from(rejoin.id);
        let member = Member {
            addr: rejoin.addr,
            incarnation: incarnation(&rejoin.incarnation)?,
        };
        let group = self.group.clone();
        finish(async move { group.rejoin(rejoin.id, member).await }).await?;
        Ok(Response::new(wire::RejoinResponse {}))
    }

    async fn retire(
        &self,
        request: Request<wire::RetireRequest>,
    ) -> Result<Response<wire::RetireResponse>, Status> {
        if request.into_inner().incarnation == self.store.incarnation() {
            let leader = self
                .network
                .contacts
                .leader(&self.raft.metrics().borrow_watched());
            if leader.is_some() {
                return Err(Status::already_exists("its group has a leader again"));
            }
            self.retired.cancel();
            return Err(Status::unavailable("this member starts again"));
        }
        Ok(Response::new(wire::RetireResponse {}))
    }
}

async fn finish(
    change: impl Future<Output = Result<(), Status>> + Send + 'static,
) -> Result<(), Status> {
    let done = tokio::spawn(change).await;
    done.map_err(|error| Status::internal(error.to_string()))?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_of_clocks_keeps_their_shares() {
        for (nodes, sampled, wrong) in [(0, 0, 0), (3, 3, 1), (15, 15, 5), (99, 15, 5)] {
            let clocks = (0..nodes).map(|node| wire::NodeClock {
                clock: u64::from(node % 3 == 0),
                ..wire::NodeClock::default()
            });
            let sample = sample(clocks.collect());
            assert_eq!(sample.len(), sampled);
            assert_eq!(sample.iter().filter(|node| node.clock == 1).count(), wrong);
        }
    }
}
