//! The changes that nodes append for the quotas. The name of a file has the change, so one listing reads them all.
//!
//! ```text
//! /roadstead/quotas/0.<milliseconds>.<id>.<hash of the repository>.<kind>.<content>.<bytes>      the name of the repository
//! ```
//! They sort before the count, so a bucket lists them before the count that has replaced them.

use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Algorithm, Digest, Name};

use roadstead_images::ContentId;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ChangeKind {
    /// A blob is about to be stored.
    Upload(ContentId, u64),
    /// An image has a blob that was stored already, and that the quota did not count.
    Reference(ContentId, u64),
    /// A manifest was pushed. Its blobs no longer count as uploads, even if it is deleted before the next count.
    Manifest(Digest, u64),
    /// Tags or manifests were removed, or this blob.
    Removal(Option<ContentId>),
}

#[derive(Debug, Clone)]
pub(super) struct Change {
    pub(super) file: String,
    pub(super) at: Timestamp,
    pub(super) repository: Name,
    pub(super) kind: ChangeKind,
}

pub(super) fn hash_of(repository: &Name) -> String {
    format!(
        "{:.32}",
        Digest::of(Algorithm::Sha256, repository.as_str().as_bytes()).hex()
    )
}

impl Change {
    pub(super) fn new(repository: &Name, kind: ChangeKind) -> Self {
        Self::with_id(repository, kind, super::now(), super::random())
    }

    pub(super) fn with_id(repository: &Name, kind: ChangeKind, at: Timestamp, id: [u8; 6]) -> Self {
        let ending = match &kind {
            ChangeKind::Upload(id, bytes) => format!("u.{id}.{bytes}"),
            ChangeKind::Reference(id, bytes) => format!("b.{id}.{bytes}"),
            ChangeKind::Manifest(digest, bytes) => {
                format!("m.{}-{}.{bytes}", digest.algorithm(), digest.hex())
            }
            ChangeKind::Removal(Some(id)) => format!("r.{id}.0"),
            ChangeKind::Removal(None) => "r.any.0".to_owned(),
        };
        Self {
            file: format!(
                "0.{}.{}.{}.{ending}",
                at.0,
                hex::encode(id),
                hash_of(repository)
            ),
            at,
            repository: repository.clone(),
            kind,
        }
    }

    pub(super) fn repository_hash(file: &str) -> Option<&str> {
        file.strip_prefix("0.")?.split('.').nth(2)
    }

    pub(super) fn parse(file: &str, repository: &Name) -> Option<Self> {
        let ["0", at, _id, _hash, kind, content, bytes] = file.split('.').collect::<Vec<_>>()[..]
        else {
            return None;
        };
        let bytes = bytes.parse().ok()?;
        let kind = match kind {
            "u" => ChangeKind::Upload(ContentId::parse(content)?, bytes),
            "b" => ChangeKind::Reference(ContentId::parse(content)?, bytes),
            "m" => ChangeKind::Manifest(content.replace('-', ":").parse().ok()?, bytes),
            "r" => ChangeKind::Removal(ContentId::parse(content)),
            _ => return None,
        };
        Some(Self {
            file: file.to_owned(),
            at: Timestamp(at.parse().ok()?),
            repository: repository.clone(),
            kind,
        })
    }

    pub(super) fn added(&self) -> Option<(ContentId, u64)> {
        match &self.kind {
            ChangeKind::Upload(id, bytes) | ChangeKind::Reference(id, bytes) => Some((*id, *bytes)),
            ChangeKind::Manifest(digest, bytes) => Some((ContentId::of(digest), *bytes)),
            ChangeKind::Removal(_) => None,
        }
    }

    pub(super) fn is_upload(&self) -> bool {
        matches!(self.kind, ChangeKind::Upload(..))
    }

    pub(super) fn is_removal(&self) -> bool {
        matches!(self.kind, ChangeKind::Removal(_))
    }
}
