//! The jobs of a server: garbage collection, eviction, retention, replication, compaction, verification and repair.
//!
//! [`Jobs`] starts them, and the [`Dispatcher`] passes each command of an operator to its job or feature.

mod compaction;
mod dispatcher;
mod intent_search;
mod missing_tags;
mod namespace_usage;
mod repair;
mod replication;
mod tasks;
mod verification;

pub use dispatcher::{Dispatcher, StatusSource};
pub use tasks::Jobs;
