//! The bucket: requests on single objects.

use std::collections::BTreeMap;
use std::fmt;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::SystemTime;

use aws_sdk_s3::Client;
use aws_sdk_s3::types::{ObjectCannedAcl, ServerSideEncryption, StorageClass};
use bytes::Bytes;
use lru::LruCache;
use parking_lot::{Mutex, MutexGuard};
use roadstead_config::{S3Encryption, S3Parts, S3Settings};
use roadstead_objects::{ObjectKeys, ObjectLocks};
use roadstead_storage_driver::{StagedUpload, StoreError};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::checksum;
use crate::completion;
use crate::connect::Clients;
use crate::discards::Discards;
use crate::failure::S3Failure;

/// The content type of all objects, as in the reference.
pub(crate) const CONTENT_TYPE: &str = "application/octet-stream";
/// Concurrent requests of one call.
pub(crate) const AT_ONCE: usize = 16;
/// Finished places in memory, so that publishing one needs no HEAD: 100 bytes each.
const REMEMBERED: NonZeroUsize = NonZeroUsize::new(4096).expect("is not zero");
/// The most memory for parts in flight, of all uploads together; or one part, if that is larger.
const IN_FLIGHT: u64 = 256 << 20;
const UNIT: u64 = 1 << 20;

/// Adds the configured attributes to a request that writes an object.
macro_rules! with_attributes {
    ($request:expr, $attributes:expr) => {{
        let attributes = &$attributes;
        $request
            .set_storage_class(attributes.class.clone())
            .set_acl(attributes.acl.clone())
            .set_server_side_encryption(attributes.encryption.clone())
            .set_ssekms_key_id(attributes.kms_key.clone())
    }};
}
pub(crate) use with_attributes;

/// Storage class, access and encryption of new objects.
#[derive(Clone, Debug)]
pub(crate) struct ObjectAttributes {
    pub(crate) class: Option<StorageClass>,
    pub(crate) acl: Option<ObjectCannedAcl>,
    pub(crate) encryption: Option<ServerSideEncryption>,
    pub(crate) kms_key: Option<String>,
}

/// The facts of an object that a HEAD returns.
#[derive(Clone, Debug)]
pub(crate) struct S3Head {
    pub(crate) size: u64,
    pub(crate) etag: Option<String>,
    pub(crate) modified: Option<SystemTime>,
}

/// A bucket.
pub(crate) struct Bucket {
    pub(crate) clients: Clients,
    pub(crate) name: String,
    pub(crate) keys: ObjectKeys,
    pub(crate) parts: S3Parts,
    pub(crate) attributes: ObjectAttributes,
    pub(crate) discards: Discards,
    pub(crate) object_locks: ObjectLocks,
    /// Incomplete places that a listing found, with their upload ids.
    left: Mutex<BTreeMap<String, String>>,
    /// Whether the store copies parts only without a condition on their source.
    copies_blindly: AtomicBool,
    places: Mutex<LruCache<String, S3Head>>,
    in_flight: Arc<Semaphore>,
    in_flight_units: u32,
}

impl Bucket {
    pub(crate) fn new(clients: Clients, settings: &S3Settings) -> Self {
        let (encryption, kms_key) = match &settings.encryption {
            S3Encryption::None => (None, None),
            S3Encryption::Aes256 => (Some(ServerSideEncryption::Aes256), None),
            S3Encryption::Kms(key) => (Some(ServerSideEncryption::AwsKms), Some(key.clone())),
        };
        let acl = settings.object_acl.as_str();
        let in_flight_units = units(IN_FLIGHT.max(settings.parts.chunk));
        Self {
            clients,
            name: settings.bucket.clone(),
            keys: ObjectKeys::new(&settings.root),
            parts: settings.parts,
            attributes: ObjectAttributes {
                class: settings.storage_class.as_deref().map(StorageClass::from),
                acl: (acl != "private").then(|| ObjectCannedAcl::from(acl)),
                encryption,
                kms_key,
            },
            discards: Discards::default(),
            object_locks: ObjectLocks::default(),
            left: Mutex::default(),
            copies_blindly: AtomicBool::new(false),
            places: Mutex::new(LruCache::new(REMEMBERED)),
            in_flight: Arc::new(Semaphore::new(in_flight_units as usize)),
            in_flight_units,
        }
    }

    /// Waits for room in memory for a part of that size.
    pub(crate) async fn room(&self, bytes: u64) -> Result<OwnedSemaphorePermit, S3Failure> {
        let units = units(bytes).min(self.in_flight_units);
        Arc::clone(&self.in_flight)
            .acquire_many_owned(units)
            .await
            .map_err(|closed| S3Failure::odd("write", "", closed.to_string()))
    }

    pub(crate) async fn head(&self, key: &str) -> Result<S3Head, S3Failure> {
        let head = self.clients.quick.head_object();
        let head = head.bucket(&self.name).key(key).send().await;
        let head = head.map_err(|error| S3Failure::of("HeadObject", key, &error))?;
        let length = head
            .content_length
            .and_then(|size| u64::try_from(size).ok());
        let modified = head.last_modified.and_then(|time| time.try_into().ok());
        Ok(S3Head {
            size: length.ok_or_else(|| S3Failure::odd("HeadObject", key, "has no length"))?,
            etag: head.e_tag,
            modified,
        })
    }

    /// Writes an object, and returns its entity tag.
    pub(crate) async fn put(
        &self,
        client: &Client,
        key: &str,
        content: Bytes,
    ) -> Result<Option<String>, S3Failure> {
        let put = client.put_object().bucket(&self.name).key(key);
        let put = put.content_md5(checksum::of(&content).await);
        let put = put.content_type(CONTENT_TYPE).body(content.into());
        let put = with_attributes!(put, self.attributes).send().await;
        put.map(|put| put.e_tag)
            .map_err(|error| S3Failure::of("PutObject", key, &error))
    }

    /// Writes an object if none exists, and returns whether it did. False also if an earlier attempt of this request
    /// succeeded without an answer.
    pub(crate) async fn put_new(&self, key: &str, content: Bytes) -> Result<bool, S3Failure> {
        let client = &self.clients.quick;
        let put = client.put_object().bucket(&self.name).key(key);
        let put = put.content_md5(checksum::of(&content).await);
        let put = put.content_type(CONTENT_TYPE).body(content.clone().into());
        let put = with_attributes!(put, self.attributes)
            .if_none_match("*")
            .send()
            .await;
        let failure = match put {
            Ok(_) => return Ok(true),
            Err(error) => S3Failure::of("PutObject", key, &error),
        };
        match failure.status() {
            // Another object exists, or another request is writing one.
            Some(409 | 412) => Ok(false),
            // The store does not support conditions.
            _ if failure.is_not_implemented() => match self.head(key).await {
                Ok(_) => Ok(false),
                Err(failure) if failure.is_absent() => {
                    self.put(client, key, content).await.map(|_etag| true)
                }
                Err(failure) => Err(failure),
            },
            _ => Err(failure),
        }
    }

    pub(crate) fn copies_blindly(&self) -> bool {
        self.copies_blindly.load(Ordering::Relaxed)
    }

    /// Records that the store copies only without a condition.
    pub(crate) fn copy_blindly(&self) {
        self.copies_blindly.store(true, Ordering::Relaxed);
    }

    /// Remembers a place that this process finished.
    pub(crate) fn remember(&self, place: &str, size: u64, etag: Option<String>) {
        let head = S3Head {
            size,
            etag,
            modified: None,
        };
        self.places().put(place.to_owned(), head);
    }

    pub(crate) fn forget(&self, place: &str) {
        self.places().pop(place);
    }

    /// The facts of a place: remembered, or from the store.
    pub(crate) async fn place(
        self: &Arc<Self>,
        staged: &StagedUpload,
    ) -> Result<(String, S3Head), StoreError> {
        let key = self.keys.place(&staged.place).ok_or(StoreError::Damaged)?;
        let known = self.places().get(&staged.place).cloned();
        let head = match known {
            Some(head) => head,
            None => completion::head(self, &key)
                .await
                .map_err(S3Failure::joining)?,
        };
        if head.size != staged.length {
            return Err(StoreError::Damaged);
        }
        Ok((key, head))
    }

    pub(crate) fn left(&self) -> MutexGuard<'_, BTreeMap<String, String>> {
        self.left.lock()
    }

    pub(crate) fn places(&self) -> MutexGuard<'_, LruCache<String, S3Head>> {
        self.places.lock()
    }
}

fn units(bytes: u64) -> u32 {
    u32::try_from(bytes.div_ceil(UNIT)).unwrap_or(u32::MAX >> 4)
}

impl fmt::Debug for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Bucket")
            .field("name", &self.name)
            .field("keys", &self.keys)
            .finish_non_exhaustive()
    }
}
