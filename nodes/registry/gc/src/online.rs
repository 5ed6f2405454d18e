//! Garbage collection while the registry serves. One node at a time leads a collection, and all nodes take part in it.
//!
//! `online/DESIGN.md` explains the protocol between the nodes.

mod announcement;
mod collector;
mod computing;
mod coordinator;
mod eviction;
mod immediate;
mod open_pushes;
mod preview;
mod reaping;
mod removal;
mod report;
mod requests;
mod schedule;
mod survey;
mod unlinked;
mod unsaved_uses;

pub use collector::Collector;
pub use coordinator::Coordinator;
pub use immediate::{end_abandoned_uploads, open_uploads};
pub use preview::carry_out;

#[cfg(test)]
mod tests;
