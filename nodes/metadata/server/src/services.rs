//! The gRPC services of a member.

mod cluster;
mod last_known;
mod metadata;
mod peer;

pub(crate) use cluster::ClusterService;
pub(crate) use last_known::LastKnownState;
pub(crate) use metadata::MetadataService;
pub(crate) use peer::PeerService;
