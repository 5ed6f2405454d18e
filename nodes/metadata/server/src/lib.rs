//! A member of the metadata service: openraft around the metadata machine, its disk, its connections to other members,
//! and its gRPC services.
//!
//! [`Server::build`] opens the disk, [`Server::run`] serves until the member is drained or its disk fails.

mod bootstrap;
mod callers;
mod commit_notice;
mod contacts;
mod election;
mod hand_over;
mod import;
mod lagging_follower;
mod leases;
mod lost_nodes;
mod membership;
mod monitor;
mod peer_messages;
mod peer_network;
mod propose;
mod raft_config;
mod raft_member;
mod read_barrier;
mod server;
mod services;
#[cfg(test)]
#[path = "../tests/simulation/simulation.rs"]
mod simulation;
mod status;
mod step_down;
mod store;
mod tag_relay;
mod types;

pub use bootstrap::{FoundingCheck, MemberList};
pub use monitor::MemberMonitor;
pub use server::{MemberEnvironment, MemberFailure, MemberOptions, MemberStartError, Server};
pub use store::{MemberStoreError, WriteDelay};
pub use types::EncodingError;
