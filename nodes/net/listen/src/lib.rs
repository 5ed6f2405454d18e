//! Listening sockets, and TLS over them.
//!
//! This crate knows neither HTTP servers nor configuration files. [`bind()`] creates [`Listener`]s from an address, or
//! from sockets that systemd passes on ([`SystemdSockets`]). A listener accepts a [`Stream`] with its [`Peer`].
//! [`ServerTls`] serves a certificate that can be replaced while the server runs.

mod bind;
mod listener;
mod prefixed_stream;
mod stream;
mod tls;

pub use bind::{BindError, BindOptions, SystemdSockets, bind};
pub use listener::{Listener, Peer};
pub use prefixed_stream::PrefixedStream;
pub use stream::Stream;
pub use tls::{
    AcceptError, ChallengeCertificate, KernelTlsStream, NODE_TLS_MARK, NodeTls, PLAIN_HTTP_ANSWER,
    PlainHttp, RecordReader, ServerTls, SuppliedCertificate, TlsError, TlsOptions, TlsStream,
};
