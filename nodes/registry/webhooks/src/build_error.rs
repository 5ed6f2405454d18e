//! Failures at the start.

use roadstead_http_client::NoSystemCertificates;

use crate::outbox::QueueOpenError;

/// The reason why notifications cannot start.
#[derive(Debug, thiserror::Error)]
pub enum NotificationBuildError {
    /// Mistakes in settings, each with its key.
    #[error("{}", .0.join("; "))]
    Mistakes(Vec<String>),
    /// The file cannot be opened.
    #[error(transparent)]
    Open(#[from] QueueOpenError),
    /// The certificate of an `https` endpoint cannot be verified.
    #[error("notifications: cannot verify https endpoints: {0}")]
    Trust(#[from] NoSystemCertificates),
}

impl NotificationBuildError {
    /// Whether another process has the file open.
    pub fn is_in_use(&self) -> bool {
        matches!(self, Self::Open(error) if error.is_in_use())
    }
}
