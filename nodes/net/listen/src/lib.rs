//! Listening sockets, and TLS over them.
//!
//! This crate knows neither HTTP servers nor configuration files. [`bind()`] creates [`Listener`]s from an address, or
//! from sockets that systemd passes on ([`SystemdSockets`]). A listener accepts a [`Stream`] with its [`Peer`].
//! [`ServerTls`] serves a certificate that can be replaced while the server runs. [`read_prefix`] tells protocols apart
//! on any stream.

mod bind;
mod listener;
mod prefixed_stream;
mod stream;
mod tls;

pub use bind::{BindError, BindOptions, SystemdSockets, bind};
pub use listener::{Listener, Peer};
pub use prefixed_stream::{
    HTTP2_PREFACE, PrefixError, PrefixedStream, identifies_http, read_prefix,
};
pub use stream::Stream;
pub use tls::{
    AcceptError, ChallengeCertificate, ClientCertificate, KernelTlsStream, PLAIN_HTTP_ANSWER,
    PlainHttp, RecordReader, ServerTls, SuppliedCertificate, TlsError, TlsOptions, TlsStream,
};
