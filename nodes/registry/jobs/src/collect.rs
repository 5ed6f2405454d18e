//! Garbage collection while the registry serves. One node at a time leads a collection, and all nodes take part in it.
//!
//! `roadstead_garbage` finds the garbage; `collect/DESIGN.md` explains the protocol between the nodes.

mod collector;
pub(crate) mod coordinator;
mod eviction;
mod removal;
mod report;
mod request_queue;
mod store_requests;
mod unlinked;

pub use collector::Collector;
pub(crate) use collector::next_request;
pub(crate) use coordinator::StopReason;
pub use report::CollectObservers;
pub use request_queue::{DONE, FAILED, GcCommand, GcRequest};
pub use store_requests::request_cancellation;
pub use store_requests::{StoreRequest, StoreRequestError, cancel_collection};

#[cfg(test)]
mod tests;
