//! Certificates by ACME (RFC 8555): one process orders, all processes respond to challenges and serve the certificate.
//!
//! ```text
//!            ┌───────────── store: a file, or the metadata service ────────────┐
//!            │  state: account, order, challenges, certificate, next attempt   │
//!            └──────▲──────────────────────────────────────────────────┬───────┘
//!    write, fenced  │                                                   │ refresh, every few seconds
//!    by the term    │                                                   ▼
//!        holder of the lease: order                every process: adopt (respond to challenges, serve the certificate)
//! ```
//! Each step is stored before its request to the authority, so that another process can continue the order. DESIGN.md has the
//! reasons.

mod challenge_responses;
mod client;
mod document;
mod order;
mod renewal;
mod renewal_info;
mod service;
mod store;

use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use instant_acme::ExternalAccountKey;
use roadstead_config::{ExternalAccount, LetsEncryptSettings};
use roadstead_http_client::NoSystemCertificates;
use roadstead_metadata_client::{Metadata, SealedRecords};
use roadstead_pem::FileError;
use roadstead_telemetry::metrics::CertificateMetrics;
use roadstead_util::Clock;

pub use challenge_responses::ChallengeResponses;
pub use service::Acme;
pub use store::{DecryptionError, DocumentStoreError, Seal};

/// The certificate to order, and the storage for account, order and certificate.
#[derive(Clone, derive_more::Debug)]
#[debug("Options({setting:?}, {:?}, {storage:?})", settings.hosts)]
pub struct AcmeOptions {
    /// The section of the configuration, for messages: `http.tls.letsencrypt`.
    pub setting: &'static str,
    pub settings: LetsEncryptSettings,
    pub storage: AcmeStorage,
    pub clock: Clock,
    pub metrics: CertificateMetrics,
}

/// Where account, order and certificate are stored.
#[derive(Clone, derive_more::Debug)]
pub enum AcmeStorage {
    /// A file, or a directory. Several processes may share it.
    Path(PathBuf),
    /// The metadata service of a cluster, encrypted with a key that is derived from this secret.
    #[debug("Cluster")]
    Cluster {
        metadata: Arc<dyn Metadata>,
        secret: Vec<u8>,
        /// The former secret, while the processes change to the new one.
        previous_secret: Option<Vec<u8>>,
        /// For a start without a quorum.
        copies: Vec<Arc<dyn CopySource>>,
    },
}

/// A source of a cluster's encrypted records that needs no quorum. They may be old: their certificate is served, and
/// nothing else depends on them.
#[async_trait]
pub trait CopySource: Send + Sync {
    /// For the log: "the storage".
    fn name(&self) -> &'static str;

    /// Empty if the source has none, or does not answer.
    async fn read(&self) -> Vec<SealedRecords>;
}

/// The key that binds the ACME account to a customer's account at the authority (RFC 8555, section 7.3.4).
pub fn external_key(account: &ExternalAccount) -> Result<ExternalAccountKey, AcmeError> {
    let key = URL_SAFE_NO_PAD.decode(account.key.expose().trim_end_matches('='));
    let key = key.map_err(|_encoding| AcmeError::ExternalKey)?;
    Ok(ExternalAccountKey::new(account.key_id.clone(), &key))
}

/// Why the ACME task cannot start. An unreachable authority is no reason: it is retried.
#[derive(Debug, thiserror::Error)]
pub enum AcmeError {
    #[error(transparent)]
    Store(#[from] DocumentStoreError),
    #[error("directoryca: {0}")]
    DirectoryCa(FileError),
    #[error(transparent)]
    Trust(#[from] NoSystemCertificates),
    /// Without the value, which is secret.
    #[error("eab.key: not valid base64url")]
    ExternalKey,
}
