//! The drivers `azure` and `gcs`: files as objects of a container or bucket, under the keys of the reference registry.
//!
//! [`service`] is what the driver asks of a store; [`azure`] and [`google`] send it. Everything else is common: an upload is written to
//! objects beside the layout ([`stage`]); then the store copies them to their place ([`publish`]).

mod azure;
mod call;
mod client;
mod connect;
mod driver;
mod failure;
mod fence;
mod google;
mod list;
mod publish;
mod read;
mod remove;
mod replace;
mod service;
mod signing;
mod stage;
mod store;

pub use connect::CloudConnectError;
pub use driver::CloudDriver;
pub use google::LoginFault;
