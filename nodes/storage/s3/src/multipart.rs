//! The parts of a multipart upload, and its completion.

use aws_sdk_s3::types::{CompletedMultipartUpload, CompletedPart};
use bytes::Bytes;
use roadstead_objects::{Failure, LargeUpload, ObjectService as _, SentPart};

use crate::attempts::Pace;
use crate::checksum;
use crate::failure::{invalid, is_ended_upload};
use crate::plan::MOST_PARTS;
use crate::service::S3Service;

/// S3 numbers parts from 1 on.
pub(crate) fn part_number(index: u32) -> i32 {
    index.cast_signed().saturating_add(1)
}

pub(crate) async fn send(
    store: &S3Service,
    LargeUpload { key, id }: &LargeUpload,
    index: u32,
    content: Bytes,
) -> Result<SentPart, Failure> {
    const UPLOAD: &str = "UploadPart";
    if index >= MOST_PARTS {
        let too_many = "would have more than 10000 parts";
        return Err(invalid(UPLOAD, key, too_many));
    }
    let checksum = checksum::of(&content).await;
    let request = || {
        let part = store.clients.bulk.upload_part();
        let part = part.bucket(&store.name).key(key).upload_id(id);
        let part = part.content_md5(&checksum).part_number(part_number(index));
        part.body(content.clone().into()).send()
    };
    let tag = store.send(Pace::Long, UPLOAD, key, request).await?.e_tag;
    Ok(SentPart { index, tag })
}

/// Completes the object, and returns its entity tag.
pub(crate) async fn complete(
    store: &S3Service,
    LargeUpload { key, id }: &LargeUpload,
    mut parts: Vec<SentPart>,
    size: u64,
) -> Result<String, Failure> {
    parts.sort_by_key(|part| part.index);
    let parts = parts.into_iter().map(|SentPart { index, tag }| {
        let part = CompletedPart::builder().part_number(part_number(index));
        part.set_e_tag(tag).build()
    });
    let parts = CompletedMultipartUpload::builder().set_parts(Some(parts.collect()));
    let complete = store.clients.copying.complete_multipart_upload();
    let complete = complete.bucket(&store.name).key(key).upload_id(id);
    let complete = complete.multipart_upload(parts.build());
    let request = || complete.clone().send();
    let completed = store.send(Pace::Long, "CompleteMultipartUpload", key, request);
    let failure = match completed.await {
        Ok(completed) => return Ok(completed.e_tag.unwrap_or_default()),
        Err(failure) => failure,
    };
    // An earlier attempt may have succeeded without a response.
    if is_ended_upload(&failure)
        && let Ok(object) = store.head(key).await
        && object.size == size
    {
        return Ok(object.version);
    }
    Err(failure)
}
