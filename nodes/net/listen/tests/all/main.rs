//! The crate against real clients: openssl, curl, and connections of this process.

#![expect(
    clippy::unwrap_used,
    clippy::panic,
    reason = "a failing helper fails its test"
)]

mod activation;
mod ca;
mod clients;
mod handshake;
mod pairs;
mod reload;
mod server;
mod sockets;
mod supplied;
mod tools;
