//! Work that one node does for all: garbage collection, eviction, retention, verification and repair, on a schedule or
//! on an operator's command.
//!
//! [`Jobs`] starts it in a server, and an [`AdminClient`] sends it an [`AdminCommand`].

mod admin;
mod collect;
mod dispatcher;
mod repair;
mod replication;
mod retention;
mod scheduler;
mod tasks;
mod verification;

pub use admin::client::{AdminClient, AdminError, OnReply};
pub use admin::codec::Codec;
pub use admin::mailbox::post_command;
pub use admin::retention::{
    ImageReference, InvalidRetentionCommand, RetentionCommand, RetentionFingerprint,
    RetentionReply, TagSelection,
};
pub use admin::socket::AdminSocket;
pub use admin::{AdminCommand, AdminReply, Envelope, Requester};
pub use dispatcher::Dispatcher;
pub use repair::Repairer;
pub use retention::run::{RetentionOutput, TagCount};
pub use retention::{
    RepositoryDecisions, RepositoryWalk, Retention, RetentionPlanner, ScheduledRun,
    UntaggedDecision, retention_differences, retention_fingerprint,
};
pub use scheduler::StopReason;
pub use tasks::Jobs;
