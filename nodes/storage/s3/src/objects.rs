//! Requests on single objects.

use std::ops::Range;

use aws_sdk_s3::Client;
use aws_sdk_s3::operation::put_object::builders::PutObjectFluentBuilder;
use aws_sdk_s3::types::{ObjectCannedAcl, ServerSideEncryption, StorageClass};
use bytes::Bytes;
use futures::stream;
use roadstead_config::{S3Encryption, S3Settings};
use roadstead_objects::{
    CONTENT_TYPE, Failure, ObjectBody, ObjectInfo, PutCondition, range_header,
};

use crate::attempts::Pace;
use crate::checksum;
use crate::failure::{describe, invalid};
use crate::service::S3Service;

/// The most keys in one response, and in one deletion.
pub(crate) const PAGE: usize = 1000;

/// Adds the content type and the configured attributes to a request that writes an object.
macro_rules! with_attributes {
    ($request:expr, $attributes:expr) => {{
        let attributes = &$attributes;
        $request
            .content_type(CONTENT_TYPE)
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

impl ObjectAttributes {
    pub(crate) fn new(settings: &S3Settings) -> Self {
        let (encryption, kms_key) = match &settings.encryption {
            S3Encryption::None => (None, None),
            S3Encryption::Aes256 => (Some(ServerSideEncryption::Aes256), None),
            S3Encryption::Kms(key) => (Some(ServerSideEncryption::AwsKms), Some(key.clone())),
        };
        let acl = settings.object_acl.as_str();
        Self {
            class: settings.storage_class.as_deref().map(StorageClass::from),
            acl: (acl != "private").then(|| ObjectCannedAcl::from(acl)),
            encryption,
            kms_key,
        }
    }
}

/// A version as a condition: none in a store without entity tags.
pub(crate) fn etag(version: &str) -> Option<String> {
    (!version.is_empty()).then(|| version.to_owned())
}

/// A length that the store told.
pub(crate) fn length(length: Option<i64>) -> Option<u64> {
    u64::try_from(length?).ok()
}

pub(crate) async fn head(store: &S3Service, key: &str) -> Result<ObjectInfo, Failure> {
    const HEAD: &str = "HeadObject";
    let head = store.clients.quick.head_object();
    let head = head.bucket(&store.name).key(key);
    let head = store.send(Pace::Quick, HEAD, key, || head.clone().send());
    let head = head.await?;
    Ok(ObjectInfo {
        key: key.to_owned(),
        size: length(head.content_length).ok_or_else(|| invalid(HEAD, key, "has no length"))?,
        version: head.e_tag.unwrap_or_default(),
        modified: head.last_modified.and_then(|time| time.try_into().ok()),
        md5: None,
    })
}

pub(crate) async fn get(
    store: &S3Service,
    key: &str,
    part: Option<(&str, Range<u64>)>,
) -> Result<ObjectBody, Failure> {
    const GET: &str = "GetObject";
    let mut get = store.clients.quick.get_object().bucket(&store.name);
    if let Some((version, range)) = part {
        get = get.set_if_match(etag(version)).range(range_header(&range));
    }
    let got = store.send(Pace::Quick, GET, key, || get.clone().key(key).send());
    let got = got.await?;
    let length = length(got.content_length).ok_or_else(|| invalid(GET, key, "has no length"))?;
    let pieces = stream::unfold(got.body, |mut body| async move {
        body.next().await.map(|piece| (piece, body))
    });
    let mut body = ObjectBody::new(describe(GET, key), Some(length), pieces);
    body.version = Some(got.e_tag.unwrap_or_default());
    Ok(body)
}

/// A `PutObject` for this content, without its body.
pub(crate) async fn put_request(
    store: &S3Service,
    client: &Client,
    key: &str,
    content: &Bytes,
    condition: &PutCondition,
) -> PutObjectFluentBuilder {
    let checksum = checksum::of(content).await;
    let put = client.put_object().bucket(&store.name).key(key);
    let put = with_attributes!(put.content_md5(checksum), store.attributes);
    match condition {
        PutCondition::None => put,
        PutCondition::IsAbsent => put.if_none_match("*"),
        PutCondition::HasVersion(version) => put.set_if_match(etag(version)),
    }
}

/// Writes an object, and returns its entity tag.
pub(crate) async fn put(
    store: &S3Service,
    client: &Client,
    key: &str,
    content: Bytes,
    condition: &PutCondition,
) -> Result<String, Failure> {
    let put = || async {
        let put = put_request(store, client, key, &content, condition).await;
        put.body(content.clone().into()).send().await
    };
    let pace = Pace::of(content.len() as u64);
    let put = store.send(pace, "PutObject", key, put).await?;
    Ok(put.e_tag.unwrap_or_default())
}
