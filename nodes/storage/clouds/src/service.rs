//! The operations that the driver needs from a store.

use std::fmt;
use std::ops::Range;
use std::time::{Duration, SystemTime};

use async_trait::async_trait;
use bytes::Bytes;
use http::HeaderMap;
use roadstead_storage_driver::UrlMethod;

use crate::client::{Answer, StoreClient};
use crate::failure::Failure;

/// The facts of an object.
#[derive(Clone, Debug)]
pub(crate) struct ObjectFacts {
    pub(crate) size: u64,
    /// Changes with each write, and is never given twice for one key.
    pub(crate) version: String,
    pub(crate) modified: Option<SystemTime>,
}

/// An object, and its facts at a certain time.
#[derive(Clone, Debug)]
pub(crate) struct Source {
    pub(crate) key: String,
    pub(crate) head: ObjectFacts,
}

/// The condition under which the store writes an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PutCondition {
    None,
    IsAbsent,
    HasVersion(String),
}

/// A listing; each request returns a page of it.
#[derive(Clone, Debug, Default)]
pub(crate) struct ObjectListing {
    pub(crate) prefix: String,
    /// Lists keys from this one on. A store may return earlier ones all the same.
    pub(crate) from: Option<String>,
    /// Returns one entry for all keys with a common directory.
    pub(crate) folded: bool,
    /// The most keys of a page. `None`: as many as the store allows.
    pub(crate) page: Option<usize>,
}

/// A page of a listing.
#[derive(Debug, Default)]
pub(crate) struct ListPage {
    pub(crate) objects: Vec<ListedObject>,
    /// Keys of directories, with their final slash.
    pub(crate) directories: Vec<String>,
    /// Continues the listing.
    pub(crate) next: Option<String>,
}

#[derive(Debug)]
pub(crate) struct ListedObject {
    pub(crate) source: Source,
    /// The MD5 of the content in Base64, where the store knows it.
    pub(crate) md5: Option<String>,
}

/// A large object that is being written.
#[derive(Clone, Debug)]
pub(crate) struct LargeUpload {
    pub(crate) key: String,
    /// The store's name for the upload, if it has one.
    pub(crate) id: String,
}

/// A part of a large object.
#[derive(Clone, Debug)]
pub(crate) struct Part {
    /// From 0 on.
    pub(crate) number: u32,
    /// The position of its first byte in the object.
    pub(crate) offset: u64,
    pub(crate) content: Bytes,
}

/// The content of a fenced write.
#[derive(Clone, Debug)]
pub(crate) enum NewContent {
    Bytes(Bytes),
    /// That of another object.
    Copy(Source),
}

/// A request that expires, before it is sent.
#[derive(Clone, Debug)]
pub(crate) struct SignedPut {
    pub(crate) url: String,
    pub(crate) headers: HeaderMap,
    pub(crate) content: Bytes,
}

/// The time for which a signature is valid, by the store's clock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SignatureValidity {
    pub(crate) since: SystemTime,
    pub(crate) time: Duration,
}

/// Requests to a store. Each is repeated after failures that may pass, except where its signature expires.
#[async_trait]
pub(crate) trait ObjectService: fmt::Debug + Send + Sync + 'static {
    /// The name under which configurations know the driver.
    fn name(&self) -> &'static str;

    fn client(&self) -> &StoreClient;

    /// The setting that a failed listing at the start is most likely due to, and its mistake.
    fn explain(&self, failure: &Failure) -> (&'static str, &'static str);

    async fn head(&self, key: &str) -> Result<ObjectFacts, Failure>;

    /// The whole object, or a range of one version.
    async fn get(&self, key: &str, part: Option<(&str, Range<u64>)>) -> Result<Answer, Failure>;

    /// Writes an object, and returns its version.
    async fn put(
        &self,
        key: &str,
        content: Bytes,
        condition: &PutCondition,
    ) -> Result<String, Failure>;

    /// Deletes an object, or only this version of it.
    async fn delete(&self, key: &str, version: Option<&str>) -> Result<(), Failure>;

    async fn list(&self, listing: &ObjectListing, next: Option<&str>) -> Result<ListPage, Failure>;

    async fn sign_put(
        &self,
        key: &str,
        content: &NewContent,
        condition: &PutCondition,
        valid: SignatureValidity,
    ) -> Result<SignedPut, Failure>;

    /// A URL with which a client reads the object.
    async fn sign_read(
        &self,
        key: &str,
        method: UrlMethod,
        valid: SignatureValidity,
    ) -> Result<String, Failure>;

    /// Some objects cannot be overwritten with bytes, because of their kind. This writes another one of that kind, to be copied
    /// over them.
    async fn put_of_other_kind(&self, key: &str, content: Bytes) -> Result<Source, Failure>;

    /// Waits until the object is no longer being copied from another one.
    async fn is_copied(&self, key: &str) -> Result<(), Failure>;

    /// Bytes of a part, except the last.
    fn part_size(&self) -> usize;

    /// Parts of one object that may be sent at a time.
    fn parallel_parts(&self) -> usize;

    async fn begin_large(&self, key: &str) -> Result<LargeUpload, Failure>;

    async fn send_part(&self, upload: &LargeUpload, part: Part) -> Result<(), Failure>;

    /// Sends the last part, makes the object, and returns its version.
    async fn complete(&self, upload: &LargeUpload, last: Part) -> Result<String, Failure>;

    /// Gives up a large object.
    async fn abort(&self, upload: &LargeUpload) -> Result<(), Failure>;

    /// Makes the concatenation of objects another one, without conditions on it. A source that has changed is an error.
    async fn join(&self, sources: &[Source], key: &str) -> Result<(), Failure>;
}
