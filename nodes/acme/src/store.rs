//! Storage of the state, shared by several processes. One at a time may write.

mod cluster;
mod encryption;
mod file;
mod keys;
mod record_client;

use std::io;
use std::path::PathBuf;

use async_trait::async_trait;
use roadstead_metadata_client::SealedRecords;

pub(crate) use cluster::ClusterStore;
pub(crate) use file::DocumentFile;

use crate::document::{AcmeDocument, IssuedCertificate};
pub use encryption::{DecryptionError, Seal};

/// Stores the state. One process at a time holds the lease to order and to write.
#[async_trait]
pub(crate) trait DocumentStore: Send + Sync {
    /// Reads the state, and takes the lease if it is free. `adopted` is the version whose challenges this process answers
    /// and whose certificate it serves; 0 for none.
    async fn refresh(&self, adopted: u64) -> Result<StoredDocument, DocumentStoreError>;

    /// Writes if the lease of `term` is still valid. Returns the new version.
    async fn write(&self, term: u64, document: &AcmeDocument) -> Result<u64, DocumentStoreError>;

    /// Releases the lease.
    async fn leave(&self);

    /// The certificate in a copy of a cluster's records.
    fn certificate_in(&self, _copy: &SealedRecords) -> Option<IssuedCertificate> {
        None
    }
}

/// The stored state, as far as it is new to this process.
pub(crate) struct StoredDocument {
    pub(crate) version: u64,
    /// Only if this process has not adopted this version.
    pub(crate) document: Option<AcmeDocument>,
    /// The term of this process's lease to order certificates; `None` while another process holds it.
    pub(crate) lease: Option<u64>,
    /// Live processes that have not adopted this version.
    pub(crate) unaware: u32,
    pub(crate) key_change: KeyChange,
}

/// The remaining work of a change of the encryption key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum KeyChange {
    None,
    /// A later refresh continues it.
    Waiting,
    /// The holder of the lease has to write its state again.
    NeedsRewrite,
}

/// Why the state cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum DocumentStoreError {
    #[error("cachefile: {}", path.display())]
    File { path: PathBuf, source: io::Error },
    /// Another program's file stays as it is.
    #[error(
        "cachefile: {} is not empty, and was not written by roadstead; name another file, or a directory, or empty it",
        path.display()
    )]
    Foreign { path: PathBuf },
    #[error("cachefile: {} was written by a newer version", path.display())]
    Newer { path: PathBuf },
    /// This process lost the lease.
    #[error("another process holds the lease for ACME orders")]
    Fenced,
    /// A later attempt may succeed.
    #[error("{0}")]
    Unavailable(String),
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
    #[error(transparent)]
    Metadata(#[from] roadstead_metadata_client::Unavailable),
    #[error("the ACME state cannot be written: {0}")]
    Unwritable(String),
    /// Another process wrote it with another `encryptionkey` or `cluster.secret`.
    #[error(
        "the ACME state in the metadata service is encrypted with another key; encryptionkey (default: cluster.secret) must be the same for all processes"
    )]
    Sealed(#[from] DecryptionError),
}

#[cfg(test)]
mod tests;
