//! The `s3` driver: files as objects of a bucket, under the keys of the reference registry.
//!
//! A crate of its own, so that other crates compile without Amazon's SDK. An upload is written to objects beside the layout
//! ([`stage`]); then the store copies them to their place ([`publish`]).

mod assemble;
mod checksum;
mod completion;
mod connect;
mod credentials;
mod discards;
mod driver;
mod failure;
mod fence;
mod http;
mod keys;
mod list;
mod multipart;
mod part_copy;
mod plan;
mod presign;
mod probe;
mod publish;
mod read;
mod remove;
mod replace;
mod scan;
mod stage;
mod store;
mod unfinished;

pub use connect::S3ConnectError;
pub use driver::S3Driver;
pub use probe::ProbeError;
