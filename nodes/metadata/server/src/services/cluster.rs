//! Status of a member, and changes of the group.

use std::sync::Arc;

use roadstead_metadata_client::transport::SecretUse;
use roadstead_proto::metadata::v1 as wire;
use roadstead_proto::metadata::v1::cluster_server::Cluster;
use roadstead_util::Clock;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

use crate::bootstrap::Admission;
use crate::contacts::Contacts;
use crate::membership::{MembershipAdmin, incarnation};
use crate::services::LastKnownState;
use crate::status::status;
use crate::store::MemberStore;
use crate::types::{Member, Raft};

#[derive(Clone)]
pub(crate) struct ClusterService {
    pub(crate) raft: Raft,
    pub(crate) store: MemberStore,
    pub(crate) contacts: Contacts,
    pub(crate) group: MembershipAdmin,
    pub(crate) admission: Arc<Admission>,
    pub(crate) retired: CancellationToken,
    pub(crate) last_known: LastKnownState,
    pub(crate) started: Instant,
    pub(crate) clock: Clock,
}

#[async_trait::async_trait]
impl Cluster for ClusterService {
    async fn status(
        &self,
        request: Request<wire::StatusRequest>,
    ) -> Result<Response<wire::StatusResponse>, Status> {
        let clock = (self.clock)().into();
        Ok(Response::new(wire::StatusResponse {
            secret: SecretUse::status(&request),
            waiting: self.admission.waiting.lock().clone(),
            degraded_nodes: self.last_known.degraded_nodes(),
            reports: self.last_known.reports(request.get_ref()),
            node_clocks: self.last_known.exchange_clocks(request.into_inner().node),
            ..status(&self.raft, &self.store, &self.contacts, self.started, clock)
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
        self.contacts.record_call_from(rejoin.id);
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
            if self
                .contacts
                .leader(&self.raft.metrics().borrow())
                .is_some()
            {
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
