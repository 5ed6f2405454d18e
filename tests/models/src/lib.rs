//! Models of the cluster's protocols, explored state by state with the production machine.

pub mod collection;
pub mod hot_tags;
pub mod moving;
