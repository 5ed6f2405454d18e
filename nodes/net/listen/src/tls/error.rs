//! Errors of the TLS options.

use roadstead_pem::FileError;

/// Why TLS cannot be served. The message begins with the setting below `http.tls` that has to change.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TlsError {
    /// A file cannot be read, or lacks a certificate or key.
    #[error("{setting}: {error}")]
    File {
        /// The setting that names the file.
        setting: String,
        /// The problem of the file.
        error: FileError,
    },
    /// The TLS library rejects the combination.
    #[error("these settings cannot be combined")]
    Refused(#[source] rustls::Error),
    /// The process is shutting down.
    #[error("the process is shutting down")]
    Ending,
}

impl TlsError {
    pub(super) fn file(setting: &str, error: FileError) -> Self {
        let setting = setting.to_owned();
        Self::File { setting, error }
    }
}
