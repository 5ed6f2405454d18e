//! Pulls from another registry, for the mirror: manifests, blobs, tags and referrers.
//!
//! [`UpstreamRegistry`] asks one registry with the credentials of the configuration or with none. It stores nothing,
//! and knows nothing of this registry's storage. `DESIGN.md` has the reasons for its behaviour.

mod access;
mod allowance;
mod bandwidth;
mod blob;
mod challenge;
mod document;
mod error;
mod exchange;
mod listing;
mod login;
mod manifest;
mod origin;
mod probe;
mod rate_limit;
mod realm;
mod refusal;
mod secrets;
mod token;

use std::sync::Arc;
use std::time::Duration;

use roadstead_config::{MirrorCredentials, MirrorSettings};

pub use blob::BlobDownload;
pub use error::{InvalidUpstream, PullError};
pub use exchange::LoginTrial;
pub use login::basic_login;
pub use login::docker::docker_login;
pub use manifest::{FetchedManifest, ResolvedManifest};
pub use rate_limit::retry_limited;

/// The limit for the head of each response, and for the body of a document. It is longer than clients wait: their next
/// attempt gets the result. Callers that have a cached copy set their own limit.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(40);

/// The credentials of a request to the other registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum PullIdentity {
    /// Those of the configuration.
    Configured,
    /// None: only public content.
    Anonymous,
}

/// Another registry. Cheap to clone; clones share connections, tokens and limits.
#[derive(Clone, Debug)]
pub struct UpstreamRegistry {
    exchange: Arc<exchange::Exchange>,
}

impl UpstreamRegistry {
    /// Prepares requests, without sending any. Reads the file of CA certificates, if there is one. Blocks.
    pub fn new(settings: &MirrorSettings) -> Result<Self, InvalidUpstream> {
        let exchange = Arc::new(exchange::Exchange::new(settings, None)?);
        Ok(Self { exchange })
    }

    /// Whether the last attempt to log in was refused.
    pub fn is_login_refused(&self) -> bool {
        self.exchange.authorizer.is_login_refused()
    }

    /// Uses this login from the next request on.
    pub fn replace_login(&self, login: &MirrorCredentials) {
        self.exchange.authorizer.replace_login(login);
    }

    /// As [`Self::new`], with another `User-Agent`. It must be printable ASCII.
    pub fn with_agent(
        settings: &MirrorSettings,
        agent: &'static str,
    ) -> Result<Self, InvalidUpstream> {
        let exchange = Arc::new(exchange::Exchange::new(settings, Some(agent))?);
        Ok(Self { exchange })
    }

    /// The pulls that the registry still allows, by its last response. `None` if it has set no limit.
    pub fn allowance(&self) -> Option<u64> {
        *self.exchange.allowance.lock()
    }
}

/// Ends a pull that takes too long.
pub async fn within<T>(
    limit: Duration,
    pull: impl Future<Output = Result<T, PullError>>,
) -> Result<T, PullError> {
    let pulled = tokio::time::timeout(limit, pull).await;
    pulled.map_err(|_elapsed| PullError::Unavailable(format!("no response within {limit:?}")))?
}

#[cfg(test)]
mod tests;
