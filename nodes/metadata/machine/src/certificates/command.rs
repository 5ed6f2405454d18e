//! Commands about shared certificates, and their outcomes.

use serde::{Deserialize, Serialize};

use super::{CertificateStatus, RecordId};
use crate::cluster::NodeId;

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, derive_more::Debug)]
pub enum CertificateCommand {
    /// A process is alive, and has adopted the version `seen`. It becomes the holder if the record has none.
    #[debug("Follow({record:?} by {process}, seen {seen})")]
    Follow {
        record: RecordId,
        process: NodeId,
        seen: u64,
        /// Identifies the key with which the process seals documents.
        key: u64,
    },
    /// Replaces the document.
    #[debug("Write({record:?} in term {term})")]
    Write {
        record: RecordId,
        term: u64,
        document: Vec<u8>,
        status: CertificateStatus,
    },
    /// A process stops following.
    #[debug("Leave({record:?} by {process})")]
    Leave { record: RecordId, process: NodeId },
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, derive_more::Debug)]
pub enum CertificateOutcome {
    #[debug("Followed(version {version}, term {term:?}, {unaware} unaware)")]
    Followed {
        version: u64,
        /// The term, if the process is the holder.
        term: Option<u64>,
        /// The document, if the process has not adopted its version.
        document: Option<Vec<u8>>,
        /// Other followers that have not adopted this version.
        unaware: u32,
        /// Other followers that seal with another key.
        with_other_key: u32,
    },
    /// The document's new version.
    #[debug("Written(version {version})")]
    Written { version: u64 },
    /// The term has ended.
    #[debug("Fenced")]
    Fenced,
    /// There are [`MAX_RECORDS`](super::MAX_RECORDS) or [`MAX_FOLLOWERS`](super::MAX_FOLLOWERS), or the document or status is too large.
    #[debug("TooMuch")]
    TooMuch,
    #[debug("Left")]
    Left,
}

impl CertificateCommand {
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Follow { .. } => "follow_certificates",
            Self::Write { .. } => "write_certificates",
            Self::Leave { .. } => "leave_certificates",
        }
    }
}

impl CertificateOutcome {
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Followed { .. } => "followed",
            Self::Written { .. } => "written",
            Self::Fenced => "fenced",
            Self::TooMuch => "too_much",
            Self::Left => "left",
        }
    }
}
