//! Looks host names up, and remembers their last addresses.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use crate::addresses::Addresses;

/// Enough for two name servers that are down: the C library gives each five seconds. The look-up itself goes on.
const TIMEOUT: Duration = Duration::from_secs(12);

/// Connections to a verified host within this time share an answer. A restarted pod is found that much later.
const FRESH_FOR: Duration = Duration::from_secs(2);

/// A connection that may take the last known addresses does so after this time: a small part of its caller's timeout.
const CLUSTER_PATIENCE: Duration = Duration::from_millis(200);
const PATIENCE: Duration = Duration::from_secs(2);

/// Bounds memory and threads, since other servers choose names by their redirects.
const MAX_NAMES: usize = 2048;

/// The texts of glibc and musl for `EAI_AGAIN`: no name server has answered. The standard library passes on only the text.
const TEMPORARY_FAILURES: [&str; 2] = ["Temporary failure in name resolution", "Try again"];

type LookUp = dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync;

/// Why a host has no address. The caller names the host.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DnsError {
    #[error("dns error: {0}")]
    Failed(String),
    #[error("dns error: no answer within {} s; check the name servers in /etc/resolv.conf", TIMEOUT.as_secs())]
    Silent,
}

/// Decides how long a connection waits for DNS, and whether it may take the last known addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HostKind {
    /// A member or a node that proves its identity on each connection. Its callers give up after a second.
    Cluster,
    /// Another server whose certificate is verified. A cloud service changes its addresses often.
    Verified,
    /// Only DNS identifies it. A stranger at its former address would get the requests, with their secrets.
    Unverified,
}

pub(crate) struct Resolver {
    names: Mutex<HashMap<String, watch::Sender<KnownName>>>,
    look_up: Arc<LookUp>,
}

#[derive(Debug, Default)]
struct KnownName {
    addresses: Vec<SocketAddr>,
    /// Since the last addresses were found, a look-up has said that the name does not exist.
    is_denied: bool,
    /// Of the last look-up.
    failure: Option<DnsError>,
    last_ended: Option<Instant>,
    last_duration: Duration,
    running_since: Option<Instant>,
    /// A connection to an unverified host has asked for the running look-up.
    is_awaited: bool,
}

impl Resolver {
    pub(crate) fn new(
        look_up: impl Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync + 'static,
    ) -> Self {
        Self {
            names: Mutex::default(),
            look_up: Arc::new(look_up),
        }
    }

    pub(crate) async fn look_up(
        &self,
        host: &str,
        port: u16,
        kind: HostKind,
    ) -> Result<Addresses, DnsError> {
        let host = host.trim_matches(['[', ']']);
        if let Ok(ip) = host.parse() {
            return Ok(SocketAddr::new(ip, port).into());
        }

        let mut known = self.refresh(host, kind)?;
        let wait = known.borrow().wait(kind);
        let is_unanswered = !wait.is_zero() && timeout(wait, known.changed()).await.is_err();
        if is_unanswered && kind == HostKind::Unverified {
            return Err(DnsError::Silent);
        }

        let known = known.borrow();
        if !known.has_addresses_for(kind) {
            return Err(known.failure.clone().unwrap_or(DnsError::Silent));
        }
        Ok(Addresses::new(&known.addresses, port))
    }

    pub(crate) fn is_waiting_for(&self, host: &str) -> bool {
        let names = self.names.lock();
        names.get(host).is_some_and(|known| {
            let known = known.borrow();
            known.running_since.is_some() && (known.is_awaited || !known.is_resolved())
        })
    }

    /// Starts a look-up if one is due. The receiver learns of its end.
    fn refresh(&self, host: &str, kind: HostKind) -> Result<watch::Receiver<KnownName>, DnsError> {
        let mut names = self.names.lock();
        if names.len() >= MAX_NAMES && !names.contains_key(host) {
            forget_oldest(&mut names)?;
        }

        let known = names.entry(host.to_owned()).or_default();
        let is_due = known.borrow().is_due(kind);
        if is_due {
            known.send_modify(|known| known.running_since = Some(Instant::now()));
            if let Err(error) = self.start_thread(host.to_owned(), known.clone()) {
                known.send_modify(|known| known.record(host, Err(error)));
            }
        }
        if kind == HostKind::Unverified {
            // Without a notification, which would read as the end of the look-up.
            known.send_if_modified(|known| {
                known.is_awaited = known.running_since.is_some();
                false
            });
        }
        Ok(known.subscribe())
    }

    fn start_thread(&self, host: String, known: watch::Sender<KnownName>) -> io::Result<()> {
        let look_up = Arc::clone(&self.look_up);
        let thread = std::thread::Builder::new().name("dns".to_owned());
        let started = thread.spawn(move || {
            let found = look_up(&host);
            known.send_modify(|known| known.record(&host, found));
        });
        started.map(drop)
    }
}

fn forget_oldest(names: &mut HashMap<String, watch::Sender<KnownName>>) -> Result<(), DnsError> {
    let idle = names
        .iter()
        .filter(|(_, known)| known.borrow().running_since.is_none());
    let oldest = idle.min_by_key(|(_, known)| known.borrow().last_ended);
    let Some(host) = oldest.map(|(host, _)| host.clone()) else {
        return Err(DnsError::Failed(format!(
            "{MAX_NAMES} other names are waiting for an answer"
        )));
    };

    names.remove(&host);
    Ok(())
}

impl KnownName {
    fn is_resolved(&self) -> bool {
        !self.addresses.is_empty() && !self.is_denied
    }

    /// A denial may be false: with `hosts: files dns myhostname` in `nsswitch.conf`, an outage of DNS reads like one.
    fn has_addresses_for(&self, kind: HostKind) -> bool {
        match kind {
            HostKind::Cluster => !self.addresses.is_empty(),
            HostKind::Verified => self.is_resolved(),
            HostKind::Unverified => self.is_resolved() && self.failure.is_none(),
        }
    }

    fn is_due(&self, kind: HostKind) -> bool {
        let is_fresh = match kind {
            HostKind::Cluster | HostKind::Verified => {
                self.is_resolved() && self.has_ended_within(FRESH_FOR)
            }
            // A container's address can pass to another within a second. Only a slow answer is worth keeping for a moment,
            // since its callers may have given up.
            HostKind::Unverified => {
                let fresh_for = self.last_duration.min(FRESH_FOR);
                self.has_addresses_for(kind) && self.has_ended_within(fresh_for)
            }
        };
        self.running_since.is_none() && !is_fresh
    }

    fn has_ended_within(&self, time: Duration) -> bool {
        self.last_ended.is_some_and(|ended| ended.elapsed() < time)
    }

    fn wait(&self, kind: HostKind) -> Duration {
        let Some(began) = self.running_since else {
            return Duration::ZERO;
        };
        let patience = match kind {
            HostKind::Cluster if self.has_addresses_for(kind) => CLUSTER_PATIENCE,
            HostKind::Verified if self.has_addresses_for(kind) => PATIENCE,
            HostKind::Cluster | HostKind::Verified | HostKind::Unverified => return TIMEOUT,
        };
        patience.saturating_sub(began.elapsed())
    }

    fn record(&mut self, host: &str, found: io::Result<Vec<SocketAddr>>) {
        let began = self.running_since.take();
        self.last_duration = began.map_or(Duration::ZERO, |began| began.elapsed());
        self.is_awaited = false;
        self.last_ended = Some(Instant::now());

        match found {
            Ok(addresses) => {
                self.addresses = addresses;
                self.is_denied = false;
                self.failure = None;
            }
            Err(error) => {
                if !is_temporary(&error) {
                    self.is_denied = true;
                } else if self.failure.is_none() && !self.addresses.is_empty() {
                    tracing::warn!(host, %error, "DNS does not resolve a host name; only connections that verify the host's identity use its last known addresses");
                }
                self.failure = Some(DnsError::Failed(error.to_string()));
            }
        }
    }
}

/// An error of the system, such as too many open files, says nothing about the name either.
fn is_temporary(error: &io::Error) -> bool {
    let text = error.to_string();
    error.raw_os_error().is_some() || TEMPORARY_FAILURES.iter().any(|words| text.contains(words))
}

#[cfg(test)]
mod tests;
