//! HTTP requests to servers outside the registry: the store, notification endpoints, certificate authorities, token
//! servers, trace collectors.
//!
//! [`Client`] connects through the HTTP or SOCKS proxy that the environment names, by the rules of Go's HTTP client, which
//! the CNCF registry uses, and verifies certificates against those of the machine or of a CA bundle ([`TlsTrust`]).
//! Connections between the processes of a cluster never use a proxy and are opened elsewhere.

mod client;
mod connector;
mod host_limit;
mod proxies;
mod redirect;
mod response_limit;
mod secret_file;
mod tcp;
mod trust;
mod url;

use std::sync::OnceLock;

pub use client::{Client, ClientOptions, RequestError, drain, reach};
pub use host_limit::limit_connections_per_host;
pub use hyper::body::Incoming;
pub use proxies::{OutgoingProxy, Proxies, Variables};
pub use redirect::redirect_target;
pub use secret_file::read_secret;
pub use trust::{
    InvalidIdentity, NoSystemCertificates, TlsTrust, add_system_certificates, trusting_roots,
    verify_chain,
};
pub use url::ServerUrl;

/// The environment belongs to the process, and so do its proxies.
static PROCESS_PROXIES: OnceLock<Proxies> = OnceLock::new();

/// Sets the proxies for all clients that are built from now on. Only the first call counts.
pub fn use_proxies(proxies: Proxies) {
    let _set_before = PROCESS_PROXIES.set(proxies);
}

/// The proxies of this process: none before [`use_proxies`].
pub fn proxies() -> &'static Proxies {
    PROCESS_PROXIES.get_or_init(Proxies::default)
}
