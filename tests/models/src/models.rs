//! Models of the protocols, explored state by state with their production code.

pub mod collection;
pub mod hot_tags;
pub mod moving;
pub mod replication;
