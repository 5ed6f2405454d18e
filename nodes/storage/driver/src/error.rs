//! Errors of stores, typed by remedy.

use std::io;

use crate::{PathError, StoreOutage, StorePath};

/// An error of a driver. Its text includes the cause, which is not a [`source`](std::error::Error::source) as well: a caller
/// that prints all sources would repeat it.
#[derive(Debug, derive_more::Display)]
pub enum StoreError {
    /// No file and no directory at this path. Any other error leaves open whether there is one.
    #[display("{_0}: not found")]
    NotFound(StorePath),
    /// A small file exceeds the caller's limit.
    #[display("{path}: larger than {limit} bytes")]
    TooLarge { path: StorePath, limit: usize },
    /// The store is full. Remedy: make room.
    #[display("the storage is full: {_0}")]
    Full(io::Error),
    /// The store takes no writes.
    #[display("the storage is read-only: {_0}")]
    ReadOnly(io::Error),
    /// The root directory, or a disk below it, was removed or replaced under the running process.
    #[display(
        "the storage root is gone, or a disk that was mounted below it: mount it again, or restart"
    )]
    Vanished,
    /// The writer's lease has expired, or its epoch has ended.
    #[display("the lease for this write has expired")]
    Fenced,
    /// The store does not know the epoch, and no request ended it: its holder has to begin it again, or to take another.
    #[display("the storage was emptied, or another disk was mounted in it, while it was served")]
    NotBegun,
    /// Segments of an upload are missing, or differ from their record.
    #[display("stored parts of an upload are missing or damaged")]
    Damaged,
    /// Any other failure.
    #[display("{what}: {source}")]
    Io { what: String, source: io::Error },
}

impl std::error::Error for StoreError {}

impl From<PathError> for StoreError {
    fn from(error: PathError) -> Self {
        Self::other("naming a file".to_owned(), error)
    }
}

impl StoreError {
    /// A failure of the action `what` that fits no other variant.
    pub fn other(what: String, cause: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
        let source = io::Error::other(cause);
        Self::Io { what, source }
    }

    /// A failed system call of the action `what`.
    pub(crate) fn io(what: impl Into<String>, source: impl Into<io::Error>) -> Self {
        let (what, source) = (what.into(), source.into());
        Self::Io { what, source }
    }

    /// Whether the circuit breaker refused the call: the outage itself is in the log already.
    pub fn is_outage(&self) -> bool {
        matches!(self, Self::Io { what, .. } if what == StoreOutage::NAME)
    }

    /// An error of the same kind and text, for another caller of the same read.
    #[must_use]
    pub fn duplicate(&self) -> Self {
        let copy = |error: &io::Error| io::Error::new(error.kind(), error.to_string());
        match self {
            Self::NotFound(path) => Self::NotFound(path.clone()),
            Self::TooLarge { path, limit } => Self::TooLarge {
                path: path.clone(),
                limit: *limit,
            },
            Self::Full(error) => Self::Full(copy(error)),
            Self::ReadOnly(error) => Self::ReadOnly(copy(error)),
            Self::Vanished => Self::Vanished,
            Self::Fenced => Self::Fenced,
            Self::NotBegun => Self::NotBegun,
            Self::Damaged => Self::Damaged,
            Self::Io { what, source } => Self::Io {
                what: what.clone(),
                source: copy(source),
            },
        }
    }

    pub fn is_full(&self) -> bool {
        matches!(self, Self::Full(_))
    }

    /// Whether the store works, but takes no writes until an operator acts.
    pub fn is_write_refused(&self) -> bool {
        matches!(self, Self::Full(_) | Self::ReadOnly(_))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_cause_is_printed_once() {
        let cause = || io::Error::other("cause");
        let (what, source) = ("writing".to_owned(), cause());
        for error in [
            StoreError::Full(cause()),
            StoreError::ReadOnly(cause()),
            StoreError::Io { what, source },
        ] {
            let (mut text, mut next) = (String::new(), Some(&error as &dyn std::error::Error));
            while let Some(error) = next {
                text = format!("{text}: {error}");
                next = error.source();
            }
            assert_eq!(text.matches("cause").count(), 1, "{text}");
        }
    }
}
