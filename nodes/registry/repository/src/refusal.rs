//! Reasons for leaving a store, or a repository, uncollected: content that could reference anything.

use std::fmt;

use roadstead_oci::Digest;
use roadstead_storage_driver::{Put, StoreError};

/// A collection ended without removing anything more.
#[derive(Debug, thiserror::Error)]
pub enum CollectError {
    /// Found before the first removal.
    #[error("{path}: {refusal}; nothing was removed. {}", refusal.remedy())]
    Refused {
        path: String,
        refusal: CollectRefusal,
    },
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl CollectError {
    pub fn is_write_refused(&self) -> bool {
        matches!(self, Self::Store(error) if error.is_write_refused())
    }

    /// Turns a refusal into a damaged entry, for a reader that continues after it.
    pub fn into_entry(self) -> Result<DamagedEntry, StoreError> {
        match self {
            Self::Refused { path, refusal } => Ok(refusal.entry(&path)),
            Self::Store(error) => Err(error),
        }
    }
}

/// Content that cannot be read, and could reference anything.
#[derive(Debug, Clone, PartialEq, Eq, derive_more::Display)]
pub enum CollectRefusal {
    /// A directory is missing that each store has after its first push.
    #[display("no such directory; the storage of a registry has one")]
    MissingDirectory,
    /// Blobs without any repository: the repositories may be on another disk.
    #[display("contains no repository, although there are blobs")]
    NoRepositories,
    /// A directory whose name is neither a digest nor part of a repository's name.
    #[display("no registry creates a directory of this name")]
    UnknownName,
    /// A symbolic link without a target, a file in place of a directory, or a bucket's directory just after its last object.
    #[display("it is listed, but is no directory with content")]
    DanglingPath,
    /// A link without a digest in it, as a crash leaves it, or a directory in place of a link.
    #[display("not a file with a digest")]
    TornLink,
    /// A link to a manifest whose content is missing.
    #[display("the content of manifest {_0} is missing")]
    MissingManifest(Digest),
    /// The content of a manifest does not match its digest.
    #[display("the content of manifest {_0} is damaged")]
    DamagedManifest(Digest),
    /// A file or directory whose name differs in one byte from the name that the storage layout expects.
    #[display("one character differs from a name that belongs here")]
    Misnamed,
    /// A tag names a manifest to which the repository has no link.
    #[display("the tag names manifest {_0}, which the repository lacks")]
    TagWithoutManifest(Digest),
    /// The same for a manifest that an index names.
    #[display("an index names manifest {_0}, which the repository lacks")]
    UnlinkedManifest(Digest),
    /// A manifest names a layer whose content or link is missing.
    #[display("layer {_0} is missing")]
    MissingLayer(Digest),
    /// A list of removed tags that this version cannot read.
    #[display("not a list of removed tags")]
    DamagedList,
    /// A file with pull times that this version cannot read.
    #[display("not a file with pull times")]
    DamagedPullTimes,
    /// The target of `roadstead backup`. Its tags do not lead to the images of earlier backups.
    #[display("this storage holds backups, which need more layers than its tags show")]
    BackupTarget,
}

impl CollectRefusal {
    pub fn at(self, path: &impl ToString) -> CollectError {
        CollectError::Refused {
            path: path.to_string(),
            refusal: self,
        }
    }

    /// As [`at`](Self::at), but for damage that does not end the collection.
    pub fn entry(self, path: &impl ToString) -> DamagedEntry {
        DamagedEntry {
            path: path.to_string(),
            refusal: self,
            repair: None,
        }
    }

    /// Tells the operator what a collection that continues does about this damage.
    pub(crate) fn consequence(&self) -> &'static str {
        match self {
            Self::TagWithoutManifest(_) => "all that the tag may mean stays",
            Self::UnlinkedManifest(_) => "its layers stay",
            Self::MissingLayer(_) => "its images cannot be pulled",
            _ => "all content of this repository stays",
        }
    }

    pub(crate) fn remedy(&self) -> &'static str {
        match self {
            Self::MissingDirectory => {
                "Check that the storage is configured correctly and mounted, or that its copy is complete"
            }
            Self::NoRepositories => {
                "Check that all of the storage is mounted, or that its copy is complete; to delete every image, remove the blobs by hand"
            }
            Self::UnknownName => "Move the directory out of the storage, or rename it",
            Self::DanglingPath => {
                "If it is a symbolic link, restore its target, or remove it. A bucket may list an emptied directory for some minutes, so try again later"
            }
            Self::TornLink => {
                "Push the image again, which repairs the link, or remove the directory that contains it"
            }
            Self::MissingManifest(_) => {
                "Restore the file, push the image again, or delete the manifest through the registry's API"
            }
            Self::DamagedManifest(_) => {
                "Push the image again, which repairs it, or delete the manifest through the registry's API"
            }
            Self::Misnamed => "Correct the name, or move the entry out of the storage",
            Self::TagWithoutManifest(_) => "Push the image again, or delete the tag",
            Self::UnlinkedManifest(_) => {
                "Push the image again, or delete the index; `roadstead restore` mends a tagged one"
            }
            Self::MissingLayer(_) => "Push an image with this layer again",
            Self::DamagedPullTimes => {
                "Use the newest version that has served the storage, or remove the file's directory and mark the images in use again"
            }
            Self::BackupTarget => {
                "To free space, back up with a lower --keep. To give up these backups and use the storage only for a registry, remove its directory roadstead/snapshots"
            }
            Self::DamagedList => {
                "Use the newest version that has served the storage, or remove the file: its tags cannot be restored then"
            }
        }
    }
}

/// Damaged content that does not end a collection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DamagedEntry {
    pub path: String,
    pub refusal: CollectRefusal,
    /// Repairs the entry when written under a lease. Without a repair, what it may reference stays.
    pub repair: Option<Put>,
}

impl fmt::Display for DamagedEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            path,
            refusal,
            repair,
        } = self;
        write!(f, "{path}: {refusal}")?;
        if repair.is_none() {
            write!(f, "; {}. {}", refusal.consequence(), refusal.remedy())?;
        }
        Ok(())
    }
}
