//! Logins that may read and write, but not sign URLs.

use std::io;
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_objects::{Failure, FailureCause};
use tokio::time::Instant;

/// After a refusal, no signature is requested until this time is over: an operator may have allowed it since.
const RETRY_AFTER: Duration = Duration::from_mins(1);

/// Whether the login can sign, as far as known.
#[derive(Debug)]
pub(crate) struct SigningRight {
    /// The role that a login without the right needs.
    role: &'static str,
    refused: Mutex<Option<Instant>>,
}

impl SigningRight {
    pub(crate) fn new(role: &'static str) -> Self {
        Self {
            role,
            refused: Mutex::default(),
        }
    }

    /// An error for some time after a refusal.
    pub(crate) fn check(&self, what: &str) -> Result<(), Failure> {
        let refused = *self.refused.lock();
        match refused {
            Some(refused) if refused.elapsed() < RETRY_AFTER => Err(self.missing(what)),
            _ => Ok(()),
        }
    }

    /// Remembers a refusal. The first one is logged.
    pub(crate) fn refused(&self, what: &str, error: &str) -> Failure {
        let mut refused = self.refused.lock();
        if refused.replace(Instant::now()).is_none() {
            tracing::warn!(
                error,
                "this login cannot sign URLs: this process sends all blobs itself, and garbage collection needs the \
                 registry to be stopped; grant it {}",
                self.role
            );
        }
        self.missing(what)
    }

    pub(crate) fn missing(&self, what: &str) -> Failure {
        let message = format!("this login cannot sign requests: grant it {}", self.role);
        Failure::lost(what, io::ErrorKind::PermissionDenied, message)
            .with_cause(FailureCause::Unsigned)
    }
}
