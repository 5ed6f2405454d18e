//! Work that one node does for all: garbage collection, eviction, retention, verification and repair, on a schedule or
//! on an operator's command.
//!
//! [`Jobs`] starts it in a server, and an [`AdminClient`] sends it an [`AdminCommand`].

mod admin;
mod collect;
mod repair;
mod replication;
mod retention;
mod scheduler;
mod tasks;
mod verification;

pub use admin::client::{AdminClient, AdminError, OnReply};
pub use admin::dispatcher::Dispatcher;
pub use admin::mailbox::post_command;
pub use admin::socket::AdminSocket;
pub use admin::{AdminCommand, AdminReply, Requester, SocketKind};
pub use repair::Repairer;
pub use retention::run::{RetentionOutput, TagCount};
pub use retention::{
    ImageReference, InvalidRetentionCommand, RepositoryDecisions, RepositoryWalk, Retention,
    RetentionCommand, RetentionFingerprint, RetentionPlanner, ScheduledRun, TagSelection,
    UntaggedDecision, retention_differences,
};
pub use roadstead_garbage::CollectOptions;
pub use scheduler::StopReason;
pub use tasks::Jobs;
