//! Work that one node does for all: garbage collection, eviction, retention, verification and repair.

mod collect;
mod repair;
mod retention;
mod verification;

pub use collect::coordinator::StopReason;
pub use collect::{
    CollectObservers, Collector, DONE, FAILED, GcCommand, GcRequest, StoreRequest,
    StoreRequestError, cancel_collection, request_cancellation,
};
pub use repair::Repairer;
pub use retention::run::{RetentionOutput, TagCount};
pub use retention::{
    ImageReference, InvalidRetentionCommand, RepositoryDecisions, RepositoryWalk, Retention,
    RetentionCommand, RetentionFingerprint, RetentionPlanner, TagSelection, UntaggedDecision,
    retention_differences,
};
pub use verification::Verification;
