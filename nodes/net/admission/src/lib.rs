//! Admission: shares a process among its clients, in a registry, a node and a gateway alike.
//!
//! A request of a [`Client`] asks [`Admission`] for a [`Permit`], and holds it until its response is sent. Without
//! overload it gets one at once. Otherwise it waits, and may get a [`Refusal`]. A gateway, which verifies no credentials,
//! remembers in [`KnownCredentials`] to which clients the nodes have assigned them.

mod admission;
mod arrival;
mod client;
mod known_credentials;
mod pace;
mod passes;
mod rate;
mod refusal;
mod report;
mod slots;

pub use admission::{Admission, Permit};
pub use arrival::{Arrival, RequestKind};
pub use client::{CLIENT, Client, IDENTIFY};
pub use known_credentials::{Credential, KnownCredentials};
pub use refusal::{REFUSED, Refusal};
