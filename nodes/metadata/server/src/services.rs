//! The gRPC services of a member.

mod cluster;
mod last_known;
mod metadata;
mod peer;

pub(crate) use last_known::LastKnownState;
