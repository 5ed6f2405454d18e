//! The content of the bucket.

use std::collections::BTreeMap;
use std::time::SystemTime;

use bytes::Bytes;
use s3s::dto::{CopySource, ETag, ETagCondition};
use s3s::{S3Result, s3_error};

use super::now;

/// The most versions of a key, in a bucket that keeps them. `MinIO` stops at 10,000.
const MOST_VERSIONS: usize = 100;

#[derive(Default)]
pub(super) struct State {
    pub(super) objects: BTreeMap<String, Held>,
    pub(super) uploads: BTreeMap<String, Upload>,
    pub(super) count: usize,
    /// The number of versions per key, deletion markers included. `None` in a bucket without versions.
    pub(super) versions: Option<BTreeMap<String, usize>>,
}

#[derive(Clone)]
pub(super) struct Held {
    pub(super) content: Bytes,
    pub(super) etag: String,
    pub(super) modified: SystemTime,
}

pub(super) struct Upload {
    pub(super) key: String,
    pub(super) refuse: Option<Refuse>,
    pub(super) parts: BTreeMap<i32, Held>,
    pub(super) began: SystemTime,
}

/// How the store refuses a completion.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Refuse {
    /// It claims that a part differs from its listing.
    Unknown,
    /// With another error.
    Broken,
}

impl State {
    pub(super) fn hold(&mut self, content: Bytes) -> Held {
        self.count += 1;
        Held {
            content,
            etag: format!("e{}", self.count),
            modified: now(),
        }
    }

    /// Stores an object under a key.
    pub(super) fn write(&mut self, key: String, held: Held) -> S3Result<()> {
        self.add_version(&key)?;
        self.objects.insert(key, held);
        Ok(())
    }

    pub(super) fn remove(&mut self, key: &str) -> S3Result<()> {
        self.add_version(key)?;
        self.objects.remove(key);
        Ok(())
    }

    fn add_version(&mut self, key: &str) -> S3Result<()> {
        let Some(versions) = &mut self.versions else {
            return Ok(());
        };
        let versions = versions.entry(key.to_owned()).or_default();
        if *versions == MOST_VERSIONS {
            let text =
                "You've exceeded the limit on the number of versions you can create on this object";
            return Err(s3_error!(InvalidRequest, "{text}"));
        }
        *versions += 1;
        Ok(())
    }

    pub(super) fn object(&self, key: &str) -> S3Result<Held> {
        let held = self.objects.get(key).cloned();
        held.ok_or_else(|| s3_error!(NoSuchKey))
    }

    /// The source of a copy, if it satisfies the copy's condition.
    pub(super) fn source(
        &self,
        source: &CopySource,
        wanted: Option<&ETagCondition>,
    ) -> S3Result<Held> {
        let CopySource::Bucket { key, .. } = source else {
            return Err(s3_error!(InvalidArgument));
        };
        let held = self.object(key)?;
        matches(&held, wanted)?;
        Ok(held)
    }

    pub(super) fn upload(&mut self, id: &str) -> S3Result<&mut Upload> {
        let upload = self.uploads.get_mut(id);
        upload.ok_or_else(|| s3_error!(NoSuchUpload))
    }
}

pub(super) fn matches(held: &Held, wanted: Option<&ETagCondition>) -> S3Result<()> {
    match wanted {
        Some(ETagCondition::ETag(etag)) if etag.value() != held.etag => {
            Err(s3_error!(PreconditionFailed))
        }
        _ => Ok(()),
    }
}

pub(super) fn etag(held: &Held) -> ETag {
    ETag::Strong(held.etag.clone())
}

pub(super) fn size(bytes: &Bytes) -> Option<i64> {
    i64::try_from(bytes.len()).ok()
}
