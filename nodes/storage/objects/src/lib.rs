//! The driver for object stores: files as objects of a bucket, under the keys of the reference registry.
//!
//! [`ObjectDriver`] is the same for all stores; an [`ObjectService`] sends the requests of one. An upload is written to a staged
//! object beside the layout ([`stage`]); then the store copies it to the blob's key ([`publish`]).

mod breaker;
mod bucket;
mod checksum;
mod connection;
mod download;
mod driver;
pub mod expiring_removals;
mod failure;
pub mod fence;
mod hung_attempts;
mod join;
mod keys;
pub mod list;
mod marks;
mod names;
mod probe;
mod publish;
pub mod read;
mod remove;
pub mod replace;
mod retries;
mod rewrites;
mod scan;
mod service;
pub mod signing;
mod stage;

pub use bucket::{AT_ONCE, Bucket, ServiceProfile, all_ordered, all_unordered};
pub use checksum::RunningMd5;
pub use connection::StoreConnection;
pub use driver::ObjectDriver;
pub use failure::{Failure, FailureCause, xml_element};
pub use keys::{ObjectKeys, escaped, escaped_path};
pub use probe::{learn_marks, probe_key};
pub use read::ObjectBody;
pub use retries::{RetryPolicy, StoreAttempts, without_retries};
pub use rewrites::RepeatedWrite;
pub use service::{
    CONTENT_TYPE, LargeUpload, ListPage, ObjectInfo, ObjectListing, ObjectService, ObjectWrite,
    Part, PutCondition, SentPart, SignatureValidity, SignedRequest, range_header,
};
pub use stage::part_tasks::PartTasks;
