//! A bucket of S3: each operation of the driver, as one request or by the module that has its work.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, SystemTime};

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream;
use parking_lot::Mutex;
use roadstead_config::{S3Parts, S3Settings};
use roadstead_objects::{
    Bucket, CONTENT_TYPE, Failure, LargeUpload, ListPage, ObjectBody, ObjectInfo, ObjectKeys,
    ObjectListing, ObjectService, ObjectWrite, Part, PutCondition, SentPart, ServiceProfile,
    SignatureValidity, SignedRequest, StoreConnection, expiring_removals, range_header,
};
use roadstead_storage_driver::{
    IsHeld, PublishAttempt, RemovalOutcome, StillAllowed, StoreError, StorePath, UrlMethod, layout,
};

use crate::assemble::BlobAssembly;
use crate::attempts::Pace;
use crate::connect::Clients;
use crate::credentials::time_left;
use crate::discards::Discards;
use crate::failure::{HEAD_OBJECT, describe, invalid, is_ended_upload};
use crate::objects::{ObjectAttributes, etag, length, with_attributes};
use crate::plan::MOST_PARTS;
use crate::publish::ExistingTarget;
use crate::{
    completion, discards, fence, listing, multipart, objects, publish, remove, sign, unfinished,
};

/// A bucket of S3, or of a compatible store.
#[derive(derive_more::Debug)]
#[debug("S3Service({}, {:?})", self.name, self.bucket)]
pub(crate) struct S3Service {
    pub(crate) bucket: Bucket,
    pub(crate) clients: Clients,
    pub(crate) name: String,
    pub(crate) parts: S3Parts,
    pub(crate) attributes: ObjectAttributes,
    pub(crate) discards: Discards,
    /// The upload ids of the incomplete staged objects that the last listing found, by key.
    pub(crate) incomplete: Mutex<BTreeMap<String, String>>,
    /// Whether the store copies parts only without a condition on their source.
    pub(crate) copies_unconditionally: AtomicBool,
    /// Whether the store has sent a truncated listing without a token.
    pub(crate) lists_by_marker: AtomicBool,
    /// Whether the store takes fenced requests only with the signature in a header.
    pub(crate) signs_in_header: AtomicBool,
}

impl S3Service {
    pub(crate) fn new(clients: Clients, settings: &S3Settings) -> Self {
        let profile = ServiceProfile {
            name: "s3aws",
            signing_role: "presigned requests",
            part_size: usize::try_from(settings.parts.chunk).unwrap_or(usize::MAX),
            most_parts: MOST_PARTS,
            needs_parts_in_order: false,
            most_sources: MOST_PARTS as usize,
            has_strict_conditions: false,
            reports_missing_deletes: false,
            versions_are_checksums: true,
            largest_conditional_copy: publish::largest_copy(settings.parts),
        };
        Self {
            bucket: Bucket::new(profile, ObjectKeys::new(&settings.root)),
            clients,
            name: settings.bucket.clone(),
            parts: settings.parts,
            attributes: ObjectAttributes::new(settings),
            discards: Discards::default(),
            incomplete: Mutex::default(),
            copies_unconditionally: AtomicBool::new(false),
            lists_by_marker: AtomicBool::new(false),
            signs_in_header: AtomicBool::new(false),
        }
    }
}

#[async_trait]
impl ObjectService for S3Service {
    fn bucket(&self) -> &Bucket {
        &self.bucket
    }

    fn connection(&self) -> &StoreConnection {
        &self.clients.connection
    }

    fn describe(&self, operation: &str, key: &str) -> String {
        let operation = match operation {
            "get" => "GetObject",
            "put" => "PutObject",
            "delete" => "DeleteObject",
            other => other,
        };
        describe(operation, key)
    }

    async fn head(&self, key: &str) -> Result<ObjectInfo, Failure> {
        let head = self.clients.quick.head_object();
        let head = head.bucket(&self.name).key(key);
        let head = self.send(Pace::Quick, HEAD_OBJECT, key, || head.clone().send());
        let head = head.await?;
        Ok(ObjectInfo {
            key: key.to_owned(),
            size: length(head.content_length)
                .ok_or_else(|| invalid(HEAD_OBJECT, key, "has no length"))?,
            version: head.e_tag.unwrap_or_default(),
            modified: head.last_modified.and_then(|time| time.try_into().ok()),
            md5: None,
        })
    }

    async fn get(
        &self,
        key: &str,
        part: Option<(&str, Range<u64>)>,
    ) -> Result<ObjectBody, Failure> {
        const GET: &str = "GetObject";
        let mut get = self.clients.quick.get_object().bucket(&self.name);
        if let Some((version, range)) = part {
            get = get.set_if_match(etag(version)).range(range_header(&range));
        }
        let got = self.send(Pace::Quick, GET, key, || get.clone().key(key).send());
        let got = got.await?;
        let length =
            length(got.content_length).ok_or_else(|| invalid(GET, key, "has no length"))?;
        let pieces = stream::unfold(got.body, |mut body| async move {
            body.next().await.map(|piece| (piece, body))
        });
        let mut body = ObjectBody::new(describe(GET, key), Some(length), pieces);
        body.version = Some(got.e_tag.unwrap_or_default());
        body.modified = got.last_modified.and_then(|time| time.try_into().ok());
        Ok(body)
    }

    async fn put(
        &self,
        key: &str,
        content: Bytes,
        condition: &PutCondition,
    ) -> Result<String, Failure> {
        objects::put(self, &self.clients.quick, key, content, condition).await
    }

    async fn list(&self, listing: &ObjectListing, next: Option<&str>) -> Result<ListPage, Failure> {
        listing::list(self, listing, next).await
    }

    async fn read_url(
        &self,
        key: &str,
        method: UrlMethod,
        valid: SignatureValidity,
    ) -> Result<String, Failure> {
        sign::read_url(self, key, method, valid).await
    }

    async fn login_outlasts(&self, lifetime: Duration) -> bool {
        let credentials = self.clients.credentials.current().await;
        credentials.is_ok_and(|it| time_left(&it) >= lifetime)
    }

    /// Removes an object, or only this version of it where the store supports that.
    async fn delete(&self, key: &str, version: Option<&str>) -> Result<(), Failure> {
        let mut if_match = version.and_then(etag);
        loop {
            let is_conditional = if_match.is_some();
            let delete = self.clients.quick.delete_object().bucket(&self.name);
            let delete = delete.key(key).set_if_match(if_match.take());
            let deleted = self.send(Pace::Quick, "DeleteObject", key, || delete.clone().send());
            match deleted.await {
                Err(failure) if is_conditional && failure.is_not_implemented() => {}
                deleted => return deleted.map(drop),
            }
        }
    }

    async fn delete_version(
        &self,
        key: &str,
        version: &str,
        is_held: IsHeld<'_>,
    ) -> Result<(), Failure> {
        expiring_removals::remove_version(self, key, version, is_held).await
    }

    async fn delete_all(&self, keys: &[String]) -> Result<(), Failure> {
        remove::objects(self, keys).await
    }

    async fn sign_put(
        &self,
        write: &ObjectWrite<'_>,
        validity: SignatureValidity,
    ) -> Result<SignedRequest, Failure> {
        sign::put(self, write, validity).await
    }

    async fn send_signed(&self, key: &str, request: SignedRequest) -> Result<(), Failure> {
        fence::send(self, key, request).await
    }

    async fn remove_fenced(
        &self,
        directories: &[StorePath],
        still: StillAllowed<'_>,
    ) -> Result<Vec<RemovalOutcome>, StoreError> {
        expiring_removals::remove(self, directories, still).await
    }

    async fn prove_fences(&self, key: &str) -> Result<(), StoreError> {
        expiring_removals::prove(self, key).await
    }

    async fn put_part_sized(&self, key: &str, content: Bytes) -> Result<String, Failure> {
        let client = self.clients.for_sending(content.len());
        objects::put(self, client, key, content, &PutCondition::None).await
    }

    async fn begin_large(&self, key: &str) -> Result<LargeUpload, Failure> {
        const CREATE: &str = "CreateMultipartUpload";
        let create = self.clients.quick.create_multipart_upload();
        let create = create.bucket(&self.name).key(key);
        let create = with_attributes!(create, self.attributes);
        let created = self.send(Pace::Quick, CREATE, key, || create.clone().send());
        let id = created.await?.upload_id;
        Ok(LargeUpload {
            key: key.to_owned(),
            id: id.ok_or_else(|| invalid(CREATE, key, "has no upload id"))?,
        })
    }

    async fn send_part(&self, upload: &LargeUpload, part: Part) -> Result<SentPart, Failure> {
        multipart::send(self, upload, part.index, part.content).await
    }

    async fn complete(
        self: Arc<Self>,
        upload: LargeUpload,
        parts: Vec<SentPart>,
        size: u64,
    ) -> Result<Option<String>, Failure> {
        completion::begin(self, upload, parts, size).await
    }

    /// Aborts an upload. An upload that has ended is no error.
    async fn abort(&self, upload: &LargeUpload) -> Result<(), Failure> {
        let LargeUpload { key, id } = upload;
        let abort = self.clients.quick.abort_multipart_upload();
        let abort = abort.bucket(&self.name).key(key).upload_id(id);
        let request = || abort.clone().send();
        let aborted = self.send(Pace::Quick, "AbortMultipartUpload", key, request);
        match aborted.await {
            Err(failure) if !is_ended_upload(&failure) => Err(failure),
            _ => Ok(()),
        }
    }

    async fn head_staged(&self, key: &str) -> Result<ObjectInfo, Failure> {
        completion::head(self, key).await
    }

    async fn incomplete(&self, before: SystemTime) -> Result<Vec<String>, Failure> {
        completion::incomplete(self, before).await
    }

    async fn incomplete_bytes(&self) -> Result<u64, Failure> {
        unfinished::bytes(self).await
    }

    async fn abort_reference_uploads(&self, before: SystemTime) -> Result<(), Failure> {
        let prefix = self.bucket.keys.directory(&layout::repositories());
        for upload in unfinished::older(self, &prefix, before).await? {
            self.abort(&upload).await?;
        }
        Ok(())
    }

    async fn discard(self: Arc<Self>, keys: &[String]) -> Result<(), Failure> {
        discards::discard(&self, keys).await
    }

    async fn join(
        self: Arc<Self>,
        sources: &[ObjectInfo],
        key: &str,
        attempt: PublishAttempt,
    ) -> Result<(), Failure> {
        publish::join(&self, sources, key, attempt).await
    }

    async fn copy_if_absent(&self, source: &ObjectInfo, key: &str) -> Result<(), Failure> {
        publish::copy(self, source, key, ExistingTarget::Keep).await
    }

    async fn join_as_large(
        self: Arc<Self>,
        sources: &[ObjectInfo],
        key: &str,
    ) -> Result<(), Failure> {
        BlobAssembly::of(&self, sources, key).attempt_alone().await
    }

    async fn sweep(&self, before: SystemTime) -> Result<usize, Failure> {
        remove::sweep(self, before).await
    }
}
