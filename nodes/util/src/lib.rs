//! Small mechanisms that several crates need, one of each. Nothing here knows the registry.

mod size;

pub use size::format_size;
