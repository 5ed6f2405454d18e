//! The HTTP/1.1 server of all tests: a function turns each [`Request`] into a [`Response`].
//!
//! Each connection has a thread, so the server needs no runtime, and a paused clock does not affect it. Servers in other
//! processes get their ports from [`free_port`].

mod bucket;
mod ports;
mod request;
mod response;
mod server;
#[cfg(test)]
mod tests;

pub use bucket::{BucketDialect, BucketOptions, BucketTraffic, MockBucket};
pub use ports::{free_port, free_ports};
pub use request::Request;
pub use response::Response;
pub use server::{Connection, MockServer};
