//! The operations that the driver needs from a store.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use async_trait::async_trait;
use bytes::Bytes;
use roadstead_storage_driver::{
    FencingToken, IsHeld, PublishAttempt, RemovalOutcome, StillAllowed, StoreError, StorePath,
    UrlMethod,
};

use crate::failure::optional;
use crate::{Bucket, Failure, ObjectBody, StoreConnection, all_unordered};

/// The content type of all objects, as in the reference.
pub const CONTENT_TYPE: &str = "application/octet-stream";

/// An object at a certain time.
#[derive(Clone, Debug, Default)]
pub struct ObjectInfo {
    pub key: String,
    pub size: u64,
    /// An entity tag or a generation. Empty in a store that has neither.
    pub version: String,
    pub modified: Option<SystemTime>,
    /// The MD5 of the content, where a listing tells it.
    pub md5: Option<[u8; 16]>,
}

/// The condition under which the store writes an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PutCondition {
    None,
    IsAbsent,
    HasVersion(String),
}

/// A listing; each request returns a page of it.
#[derive(Clone, Debug, Default)]
pub struct ObjectListing {
    pub prefix: String,
    /// Lists keys after this one. A store may return it, and earlier ones, all the same.
    pub after: Option<String>,
    /// Returns one entry for all keys with a common directory.
    pub delimited: bool,
    /// The most keys of a page. `None`: as many as the store allows.
    pub page_size: Option<usize>,
}

/// A page of a listing.
#[derive(Debug, Default)]
pub struct ListPage {
    pub objects: Vec<ObjectInfo>,
    /// Keys of directories, with their final slash.
    pub directories: Vec<String>,
    /// Continues the listing; `None` only if it is complete. Empty if the store gives no way to continue.
    pub next: Option<String>,
}

/// An object that is being written in parts.
#[derive(Clone, Debug)]
pub struct LargeUpload {
    pub key: String,
    /// The store's name for the upload, if it has one.
    pub id: String,
}

/// A part of a large object.
#[derive(Clone, Debug)]
pub struct Part {
    /// From 0 on.
    pub index: u32,
    /// The position of its first byte in the object.
    pub offset: u64,
    pub content: Bytes,
    pub is_last: bool,
}

/// A part that the store has.
#[derive(Clone, Debug)]
pub struct SentPart {
    pub index: u32,
    /// The store's name for the part, which completing the object needs.
    pub tag: Option<String>,
}

/// A fenced write of a small object.
#[derive(Clone, Debug)]
pub struct ObjectWrite<'a> {
    pub key: &'a str,
    pub content: Bytes,
    pub condition: PutCondition,
    /// An object with this content, to be copied instead. Only [`ObjectService::put_over_other_kind`] sets it.
    pub copy_of: Option<ObjectInfo>,
}

impl<'a> ObjectWrite<'a> {
    pub fn new(key: &'a str, content: Bytes, condition: PutCondition) -> Self {
        Self {
            key,
            content,
            condition,
            copy_of: None,
        }
    }
}

/// A request that expires, before it is sent.
pub type SignedRequest = http::Request<Bytes>;

/// The time for which a signature is valid, by the store's clock.
#[derive(Clone, Copy, Debug)]
pub struct SignatureValidity {
    pub since: SystemTime,
    pub lifetime: Duration,
}

/// A range as the value of a header.
pub fn range_header(range: &Range<u64>) -> String {
    format!("bytes={}-{}", range.start, range.end.saturating_sub(1))
}

/// Requests to a store. Each is retried after transient failures, except where its signature expires.
#[async_trait]
pub trait ObjectService: fmt::Debug + Send + Sync + 'static {
    fn bucket(&self) -> &Bucket;

    fn connection(&self) -> &StoreConnection;

    /// The name of a request in errors. `operation` is `get`, `put`, `delete` or `sign`.
    fn describe(&self, operation: &str, key: &str) -> String {
        format!("{} {operation} {key}", self.bucket().profile.name)
    }

    /// Whether the store says that it keeps directories as objects of their own.
    async fn has_directories(&self) -> bool {
        false
    }

    async fn head(&self, key: &str) -> Result<ObjectInfo, Failure>;

    /// The whole object, or a range of one version.
    async fn get(&self, key: &str, part: Option<(&str, Range<u64>)>)
    -> Result<ObjectBody, Failure>;

    /// Writes a small object, and returns its version.
    async fn put(
        &self,
        key: &str,
        content: Bytes,
        condition: &PutCondition,
    ) -> Result<String, Failure>;

    async fn list(&self, listing: &ObjectListing, next: Option<&str>) -> Result<ListPage, Failure>;

    /// A URL that permits reading. [`redirect`](crate::signing::redirect) checks that such URLs work.
    async fn read_url(
        &self,
        key: &str,
        method: UrlMethod,
        valid: SignatureValidity,
    ) -> Result<String, Failure>;

    /// Whether a URL would be valid for this time. In S3 it ends with the credentials that have signed it.
    async fn login_outlasts(&self, _lifetime: Duration) -> bool {
        true
    }

    /// Drops a key that the store has given, and may have revoked since. Returns whether there was one.
    async fn forget_key(&self) -> bool {
        false
    }

    /// Deletes an object, or only this version of it.
    async fn delete(&self, key: &str, version: Option<&str>) -> Result<(), Failure>;

    /// Deletes this version of an object. An object that is written after this has returned stays, even if an attempt has hung.
    /// The default suits a store that gives each write a new version.
    async fn delete_version(
        &self,
        key: &str,
        version: &str,
        is_held: IsHeld<'_>,
    ) -> Result<(), Failure> {
        Failure::unless_held(is_held)?;
        self.delete(key, Some(version)).await
    }

    /// Deletes objects, with a request for each. Missing ones are no error.
    async fn delete_each(&self, keys: &[String]) -> Result<(), Failure> {
        let mut deletions = Vec::with_capacity(keys.len());
        for key in keys {
            deletions.push(async move { optional(self.delete(key, None).await) });
        }
        all_unordered(deletions).await.map(drop)
    }

    /// As [`delete_each`](Self::delete_each), with as few requests as the store allows.
    async fn delete_all(&self, keys: &[String]) -> Result<(), Failure> {
        self.delete_each(keys).await
    }

    async fn sign_put(
        &self,
        write: &ObjectWrite<'_>,
        validity: SignatureValidity,
    ) -> Result<SignedRequest, Failure>;

    /// Sends a signed request for this object, without retries.
    async fn send_signed(&self, key: &str, request: SignedRequest) -> Result<(), Failure>;

    /// Repeats a fenced write that failed because of [the object's kind](crate::FailureCause::OtherKind).
    async fn put_over_other_kind(
        &self,
        _token: FencingToken<'_>,
        _write: ObjectWrite<'_>,
        failure: Failure,
    ) -> Result<(), StoreError> {
        Err(failure.writing())
    }

    /// See [`FencedWrites::remove_fenced`](roadstead_storage_driver::FencedWrites::remove_fenced).
    async fn remove_fenced(
        &self,
        directories: &[StorePath],
        still: StillAllowed<'_>,
    ) -> Result<Vec<RemovalOutcome>, StoreError>;

    /// Tests with an object of this key whether the store refuses late writes and removals.
    async fn prove_fences(&self, key: &str) -> Result<(), StoreError>;

    /// Writes an object of at most one part, and returns its version.
    async fn put_part_sized(&self, key: &str, content: Bytes) -> Result<String, Failure> {
        self.put(key, content, &PutCondition::None).await
    }

    async fn begin_large(&self, key: &str) -> Result<LargeUpload, Failure>;

    async fn send_part(&self, upload: &LargeUpload, part: Part) -> Result<SentPart, Failure>;

    /// Makes the parts, in order, an object of this size. Returns its version, or `None` while the store still assembles it.
    async fn complete(
        self: Arc<Self>,
        upload: LargeUpload,
        parts: Vec<SentPart>,
        size: u64,
    ) -> Result<Option<String>, Failure>;

    /// Gives up a large object.
    async fn abort(&self, upload: &LargeUpload) -> Result<(), Failure>;

    /// As [`head`](Self::head), for a staged object: that may still have to be completed.
    async fn head_staged(&self, key: &str) -> Result<ObjectInfo, Failure> {
        self.head(key).await
    }

    /// The keys of staged objects that began before this time and were never completed, where the store keeps their parts.
    async fn incomplete(&self, _before: SystemTime) -> Result<Vec<String>, Failure> {
        Ok(Vec::new())
    }

    /// The bytes of such parts, also of the reference's uploads.
    async fn incomplete_bytes(&self) -> Result<u64, Failure> {
        Ok(0)
    }

    /// Removes the parts of the reference's uploads that began before this time. Some stores do that themselves.
    async fn abort_reference_uploads(&self, _before: SystemTime) -> Result<(), Failure> {
        Ok(())
    }

    /// Removes staged objects, incomplete ones included.
    async fn discard(self: Arc<Self>, keys: &[String]) -> Result<(), Failure> {
        self.delete_all(keys).await
    }

    /// Makes the concatenation of objects, none of them empty, another one. A source that has changed is an error.
    async fn join(
        self: Arc<Self>,
        sources: &[ObjectInfo],
        key: &str,
        attempt: PublishAttempt,
    ) -> Result<(), Failure>;

    /// Copies an object with one request, unless `key` exists or the source has changed. A store may ignore the first
    /// condition.
    async fn copy_if_absent(&self, _source: &ObjectInfo, key: &str) -> Result<(), Failure> {
        let what = self.describe("put", key);
        Err(Failure::invalid(
            &what,
            "the driver has no conditional copy",
        ))
    }

    /// As [`join`](Self::join), with the requests for a large blob, whatever the size. For a check of the store.
    async fn join_as_large(
        self: Arc<Self>,
        sources: &[ObjectInfo],
        key: &str,
    ) -> Result<(), Failure> {
        self.join(sources, key, PublishAttempt::First).await
    }

    /// Removes unfinished publications that began before this time, and returns their number. Some stores do that themselves.
    async fn sweep(&self, _before: SystemTime) -> Result<usize, Failure> {
        Ok(0)
    }
}
