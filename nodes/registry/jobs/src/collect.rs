//! Garbage collection while the registry serves. One node at a time leads a collection, and all nodes take part in it.
//!
//! `roadstead_garbage` finds the garbage; `collect/DESIGN.md` explains the protocol between the nodes.

mod collector;
mod coordinator;
mod eviction;
mod removal;
mod report;
mod requests;
mod schedule;
mod survey;
mod unlinked;

pub(crate) use collector::Collector;
pub(crate) use coordinator::Coordinator;

#[cfg(test)]
mod tests;
