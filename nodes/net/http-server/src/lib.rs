//! The HTTP server of the registry and the gateway.
//!
//! [`serve`] accepts connections, limits their number and drains them: HTTP/1.0, 1.1 and 2, with TLS or without.
//! [`ClientOrigin`] is the client's address and the URL it asked for, behind trusted proxies too; [`body::Body`] is a
//! request's body.

mod accept;
mod acme_challenge;
mod attempt_budget;
pub mod body;
mod client_origin;
mod readiness;
mod receipt;
pub mod responses;
mod sendfile;
mod tcp_keepalive;
mod unsent;
mod workers;
mod write_gate;

pub use accept::{
    Answer, Arrival, DrainOutcome, FileBody, HttpService, RequestHandle, ServerOptions,
    WaitingRequest, routed, serve,
};
pub use acme_challenge::acme_challenge_router;
pub use attempt_budget::{
    ATTEMPT_BUDGET, AttemptBudget, AttemptTurn, LONGEST_PENDING, REQUEST_DEADLINE,
    SHORTEST_DEADLINE, STORAGE_FAILURE, StorageFailure,
};
pub use axum::Router;
pub use client_origin::{
    ClientOrigin, ConnectionInfo, client_network, forwarded_prefix, is_trusted_peer, names_its_host,
};
pub use readiness::{GATEWAY_AGENT, PROBE_AGENT, Readiness};
pub use receipt::node_proof::{
    NODE_CHALLENGE, NODE_PROOF, NodeChallenge, NodeIdentity, answer_challenge,
};
pub use receipt::{
    ACME_STATE_TYPE, GATEWAY_REPORT, GatewayReport, NEW_SECRET_RECEIPT, RECEIPT, ReceiptKey,
    ReceiptRequest,
};
pub use roadstead_listen::NODE_TLS_MARK;
pub use tcp_keepalive::enable_tcp_keepalive;
pub use unsent::{MANY_UNSENT, limit_unsent};
pub use workers::Workers;
pub use write_gate::WriteGate;
