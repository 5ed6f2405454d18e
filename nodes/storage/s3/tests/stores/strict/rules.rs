//! Limits of other stores that Amazon's does not have, from their documentation or source. The services themselves were not
//! tested.

use std::time::Duration;

use http::HeaderMap;
use s3s::{S3Result, s3_error};

/// The limits of a store; Amazon's by default.
#[derive(Debug, Clone, Copy)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "each rule is independent of the others"
)]
pub(crate) struct Rules {
    /// `PutObject` and `UploadPart` need a checksum.
    pub(crate) locks_objects: bool,
    /// `DeleteObjects` needs `Content-MD5`; the newer checksums are headers that the store does not know.
    pub(crate) deletes_by_md5: bool,
    /// `ListMultipartUploads` takes its prefix for a whole key.
    pub(crate) lists_uploads_by_key: bool,
    /// A condition on the source of `UploadPartCopy` is not implemented.
    pub(crate) copies_parts_blindly: bool,
    /// `CopyObject` ignores `If-None-Match`.
    pub(crate) copies_over_objects: bool,
    /// `PutObject` takes one write a second to a key, and equal bytes keep their entity tag.
    pub(crate) limits_rewrites: bool,
    /// Bytes of the smallest object that `UploadPartCopy` copies from.
    pub(crate) least_source: usize,
    /// Replaced and removed objects stay, as versions.
    pub(crate) keeps_versions: bool,
    /// How long `CompleteMultipartUpload` takes. It is cancelled when the client disconnects.
    pub(crate) completes_in: Duration,
    /// How far the store's clock is ahead of this machine's.
    pub(crate) is_ahead: Duration,
}

const AMAZON: Rules = Rules {
    locks_objects: false,
    deletes_by_md5: false,
    lists_uploads_by_key: false,
    copies_parts_blindly: false,
    copies_over_objects: false,
    limits_rewrites: false,
    // Ranges can be copied from objects larger than 5 MB.
    least_source: (5 << 20) + 1,
    keeps_versions: false,
    completes_in: Duration::ZERO,
    is_ahead: Duration::ZERO,
};

/// A bucket with Object Lock and a default retention: it keeps versions, and wants checksums of what it is to keep.
pub(crate) const OBJECT_LOCK: Rules = Rules {
    locks_objects: true,
    keeps_versions: true,
    ..AMAZON
};

/// Cloudflare's table of its S3 API: no condition of `UploadPartCopy`, all on the source of `CopyObject`.
pub(crate) const R2: Rules = Rules {
    copies_over_objects: true,
    copies_parts_blindly: true,
    ..AMAZON
};

/// Cloudflare's page of limits. Apart from [`R2`], since each rewrite makes a test wait.
pub(crate) const THROTTLED_R2: Rules = Rules {
    limits_rewrites: true,
    ..R2
};

/// `handle_upload_part_copy` refuses objects that Garage keeps in its index: those below 3072 bytes.
pub(crate) const GARAGE: Rules = Rules {
    least_source: 3072,
    copies_over_objects: true,
    ..AMAZON
};

/// `MissingContentMD5`, until the releases of 2025. `ListMultipartUploads` is of one object in all releases.
pub(crate) const OLD_MINIO: Rules = Rules {
    deletes_by_md5: true,
    lists_uploads_by_key: true,
    copies_over_objects: true,
    ..AMAZON
};

/// The same, under `InvalidRequest`.
pub(crate) const ECS: Rules = Rules {
    deletes_by_md5: true,
    ..AMAZON
};

/// `DeleteMultipleObjects` needs `Content-MD5`.
pub(crate) const OSS: Rules = ECS;

pub(crate) const VERSIONED: Rules = Rules {
    keeps_versions: true,
    ..AMAZON
};

pub(crate) const SLOW: Rules = Rules {
    completes_in: Duration::from_millis(500),
    ..AMAZON
};

pub(crate) const AHEAD: Rules = Rules {
    is_ahead: Duration::from_mins(40),
    ..AMAZON
};

impl Default for Rules {
    fn default() -> Self {
        AMAZON
    }
}

/// All stores that a registry must support.
pub(crate) const ALL: [(&str, Rules); 9] = [
    ("Object Lock", OBJECT_LOCK),
    ("Cloudflare R2", R2),
    ("Garage", GARAGE),
    ("MinIO before 2025", OLD_MINIO),
    ("Dell ECS", ECS),
    ("Alibaba OSS", OSS),
    ("a versioned bucket", VERSIONED),
    ("a slow completion", SLOW),
    ("another clock", AHEAD),
];

impl Rules {
    /// Of what is to be kept.
    pub(crate) fn check_write(&self, headers: &HeaderMap) -> S3Result<()> {
        let has_checksum = headers.contains_key("content-md5") || newer(headers);
        if self.locks_objects && !has_checksum {
            return Err(s3_error!(
                InvalidRequest,
                "Content-MD5 OR x-amz-checksum- HTTP header is required for Put Object requests with Object Lock parameters"
            ));
        }
        self.check_known(headers)
    }

    pub(crate) fn check_removal(&self, headers: &HeaderMap) -> S3Result<()> {
        let has_md5 = headers.contains_key("content-md5");
        if !has_md5 && (self.deletes_by_md5 || !newer(headers)) {
            return Err(s3_error!(
                InvalidRequest,
                "Missing required header for this request: Content-MD5"
            ));
        }
        self.check_known(headers)
    }

    fn check_known(&self, headers: &HeaderMap) -> S3Result<()> {
        if self.deletes_by_md5 && newer(headers) {
            return Err(s3_error!(NotImplemented, "a header is not implemented"));
        }
        Ok(())
    }

    pub(crate) fn check_part_copy(&self, is_conditional: bool, source: usize) -> S3Result<()> {
        if self.copies_parts_blindly && is_conditional {
            let text = "Header 'x-amz-copy-source-if-match' with value '...' not implemented";
            return Err(s3_error!(NotImplemented, "{text}"));
        }
        if source < self.least_source {
            return Err(s3_error!(
                InvalidRequest,
                "Source object is too small (minimum part size is 5Mb)"
            ));
        }
        Ok(())
    }
}

fn newer(headers: &HeaderMap) -> bool {
    let mut names = headers.keys().map(http::HeaderName::as_str);
    names.any(|name| name.starts_with("x-amz-") && name.contains("checksum"))
}
