//! The parts that the simulations of the cluster and of the metadata service share: seeded randomness, and a disk that crashes.

pub mod chance;
pub mod disk;
