//! The `s3` driver: S3 and compatible stores as a service of [`roadstead_objects`].
//!
//! A crate of its own, so that other crates compile without Amazon's SDK.

mod assemble;
mod attempts;
mod checksum;
mod completion;
mod connect;
mod credentials;
mod discards;
mod failure;
mod fence;
mod http;
mod listing;
mod multipart;
mod objects;
mod part_copy;
mod plan;
mod probe;
mod publish;
mod remove;
mod service;
mod sign;
mod unfinished;

pub use connect::{S3ConnectError, connect};
pub use probe::{ProbeError, probe};
