//! The operations on a bucket: their use, and the permission that each needs.

use std::io::ErrorKind;

use roadstead_objects::{Failure, FailureCause};
use roadstead_storage_driver::StoreError;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Operation {
    Write,
    Read,
    SignedWrite,
    Multipart,
    Copy,
    Join,
    PartCopy,
    ConditionalReplace,
    ConditionalWrite,
    Abort,
    ListUploads,
    Collection,
    Delete,
}

impl Operation {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Write => "write",
            Self::Read => "read",
            Self::SignedWrite => "signed write",
            Self::Multipart => "multipart upload",
            Self::Copy => "copy",
            Self::Join => "join",
            Self::PartCopy => "part copy",
            Self::ConditionalReplace => "conditional replace",
            Self::ConditionalWrite => "conditional write",
            Self::Abort => "abort upload",
            Self::ListUploads => "list uploads",
            Self::Collection => "garbage collection",
            Self::Delete => "delete",
        }
    }

    /// What the registry does with it.
    pub(super) fn purpose(self) -> &'static str {
        match self {
            Self::Write => "stores layers and manifests",
            Self::Read => "serves pulls",
            Self::SignedWrite => "stores tags and links",
            Self::Multipart => "stores large layers",
            Self::Copy => "moves an uploaded layer into place",
            Self::Join => "assembles a layer from its chunks",
            Self::PartCopy => "moves a large layer into place",
            Self::ConditionalReplace => "keeps a late write from moving a tag back",
            Self::ConditionalWrite => "keeps a late write from replacing a newer tag",
            Self::Abort => "removes the parts of abandoned uploads",
            Self::ListUploads => "finds the parts of abandoned uploads",
            Self::Collection => "frees space while the registry runs",
            Self::Delete => "removes staged uploads, deleted images and garbage",
        }
    }

    /// The remedy for a denial by the store with this driver.
    fn permission(self, driver: &str) -> &'static str {
        match (driver, self) {
            ("azure", Self::Read) => {
                "assign the role Storage Blob Data Reader, or for pushes Storage Blob Data Contributor"
            }
            ("azure", Self::SignedWrite | Self::Collection) => {
                "assign the roles Storage Blob Data Contributor and, on the account, Storage Blob Delegator"
            }
            ("azure", _) => "assign the role Storage Blob Data Contributor",
            ("gcs", Self::Read) => "grant storage.objects.get (role Storage Object User)",
            ("gcs", Self::Delete) => "grant storage.objects.delete (role Storage Object User)",
            ("gcs", Self::SignedWrite | Self::Collection) => {
                "grant storage.objects.create (role Storage Object User) and, without a key, the role Service Account Token Creator on the account itself"
            }
            ("gcs", Self::Copy | Self::Join) => {
                "grant storage.objects.get and storage.objects.create (role Storage Object User)"
            }
            ("gcs", _) => "grant storage.objects.create (role Storage Object User)",
            (_, Self::Write) => "allow s3:PutObject, and with objectacl s3:PutObjectAcl",
            (_, Self::Read) => "allow s3:GetObject",
            (_, Self::SignedWrite) => "allow s3:PutObject for presigned requests, too",
            (_, Self::ConditionalWrite) => "allow s3:PutObject with the header If-None-Match",
            (_, Self::Multipart) => {
                "allow s3:PutObject for CreateMultipartUpload, UploadPart and CompleteMultipartUpload"
            }
            (_, Self::Copy) => "allow s3:GetObject and s3:PutObject for CopyObject",
            (_, Self::Join) => "allow s3:GetObject and s3:PutObject",
            (_, Self::PartCopy) => "allow s3:GetObject and s3:PutObject for UploadPartCopy",
            (_, Self::ConditionalReplace) => {
                "allow s3:GetObject, and s3:PutObject with the header If-Match"
            }
            (_, Self::Abort) => "allow s3:AbortMultipartUpload",
            (_, Self::ListUploads) => "allow s3:ListBucketMultipartUploads",
            (_, Self::Collection) => {
                "allow s3:PutObject and s3:DeleteObject for presigned requests"
            }
            (_, Self::Delete) => "allow s3:DeleteObject",
        }
    }
}

/// Why an operation has failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Refusal {
    pub(super) error: String,
    pub(super) kind: RefusalKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RefusalKind {
    Denied,
    /// For another reason than a permission, such as a disabled account.
    Blocked,
    Full,
    /// The store, or a proxy before it, limits the size of requests.
    TooLarge,
    /// The store lacks the operation, or carries it out wrongly.
    Unsupported,
    /// No answer, or that of a busy store: it proves nothing about the operation.
    Unavailable,
}

impl From<Failure> for Refusal {
    fn from(failure: Failure) -> Self {
        let kind = match (failure.cause, failure.status) {
            _ if failure.names_lack_of_space() => RefusalKind::Full,
            _ if failure.is_too_large() => RefusalKind::TooLarge,
            (FailureCause::Unsigned, _) => RefusalKind::Denied,
            _ if failure.is_transient() => RefusalKind::Unavailable,
            _ if failure.is_not_implemented() => RefusalKind::Unsupported,
            _ if failure.lacks_permission() => RefusalKind::Denied,
            (_, Some(401 | 403)) => RefusalKind::Blocked,
            (_, None) => RefusalKind::Unavailable,
            _ => RefusalKind::Unsupported,
        };
        let error = failure.into_error().to_string();
        Self { error, kind }
    }
}

/// For the proof of the fences, which sends several requests.
impl From<StoreError> for Refusal {
    fn from(error: StoreError) -> Self {
        let kind = match &error {
            StoreError::Full(_) => RefusalKind::Full,
            StoreError::ReadOnly(_) => RefusalKind::Denied,
            StoreError::Io { source, .. } => match source.kind() {
                ErrorKind::Unsupported => RefusalKind::Unsupported,
                ErrorKind::PermissionDenied | ErrorKind::Other => RefusalKind::Denied,
                _ => RefusalKind::Unavailable,
            },
            _ => RefusalKind::Unavailable,
        };
        let error = error.to_string();
        Self { error, kind }
    }
}

impl Refusal {
    pub(super) fn unsupported(error: &str) -> Self {
        Self {
            error: error.to_owned(),
            kind: RefusalKind::Unsupported,
        }
    }

    pub(super) fn remedy(&self, operation: Operation, driver: &str) -> &'static str {
        match self.kind {
            RefusalKind::Denied if driver == "s3aws" && self.error.contains("kms:") => {
                "allow kms:GenerateDataKey and kms:Decrypt on the key"
            }
            RefusalKind::Denied => operation.permission(driver),
            RefusalKind::Blocked => {
                "the store's answer has the reason: check the account, its billing, and its network and retention rules"
            }
            RefusalKind::Full => "make room in the store, or raise its quota",
            RefusalKind::TooLarge => {
                "raise the limit for request bodies above chunksize, at each proxy before the store (nginx: client_max_body_size)"
            }
            RefusalKind::Unsupported if operation == Operation::Collection => {
                "the store and each proxy before it must refuse expired signatures and outdated conditions: correct or upgrade them"
            }
            RefusalKind::Unsupported => {
                "check the settings in storage, and that the store and each proxy before it support this request"
            }
            RefusalKind::Unavailable => {
                "the store fails or is slow: try again, or allow more time with --timeout"
            }
        }
    }
}
