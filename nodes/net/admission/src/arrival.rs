//! A request as far as its admission depends on it.

use std::net::IpAddr;

use roadstead_http_server::RequestHandle;

use crate::client::Client;

/// The demand that a request makes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestKind {
    /// Needs no slot, and is never refused.
    HealthCheck,
    /// Has its answer already, such as a challenge for a login. Needs no slot, but a loop of them is paced.
    Answered,
    /// Causes many requests to the storage.
    List,
    /// The download of a blob, or the start of an upload.
    Transfer,
    /// Continues an upload: it waits for its slot without a deadline.
    BegunUpload,
    Other,
}

/// A request that asks to be admitted.
#[derive(Debug)]
pub struct Arrival<'a> {
    pub client: &'a Client,
    /// The client's address, for exemptions.
    pub address: Option<IpAddr>,
    pub kind: RequestKind,
    pub handle: &'a RequestHandle,
    /// The concurrent requests that the process may have now.
    pub capacity: usize,
}

impl Arrival<'_> {
    /// The capacity, as far as the server has connections and open files for it.
    pub(crate) fn slots(&self) -> usize {
        let room = self.handle.request_limit().unwrap_or(usize::MAX);
        self.capacity.min(room).max(1)
    }
}
