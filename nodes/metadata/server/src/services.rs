//! The gRPC services of a member.

mod cluster;
mod last_known;
mod metadata;
mod peer;

pub(crate) use cluster::ClusterService;
pub(crate) use last_known::LastKnownState;
pub(crate) use metadata::MetadataService;
pub(crate) use peer::PeerService;

use roadstead_metadata_client::LEADER;
use tonic::Status;

use crate::propose::LeaderError;

/// The gRPC status; a trailer names the leader if it is known.
pub(crate) fn status_of(refusal: &LeaderError) -> Status {
    match refusal {
        LeaderError::NotLeader(leader) => {
            let mut status = Status::failed_precondition(refusal.to_string());
            if let Some(addr) = leader.as_ref().and_then(|addr| addr.parse().ok()) {
                status.metadata_mut().insert(LEADER, addr);
            }
            status
        }
        LeaderError::Unavailable(reason) => Status::unavailable(reason.clone()),
    }
}
