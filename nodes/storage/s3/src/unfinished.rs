//! Unfinished multipart uploads in the bucket, and their parts.

use std::time::SystemTime;

use aws_sdk_s3::types::MultipartUpload;
use roadstead_objects::list::ListProgress;
use roadstead_objects::{Failure, LargeUpload, SentPart};
use roadstead_storage_driver::layout;

use crate::attempts::Pace;
use crate::failure::{invalid, is_ended_upload};
use crate::listing::given;
use crate::objects::length;
use crate::service::S3Service;

fn identify(upload: MultipartUpload) -> Option<LargeUpload> {
    let (key, id) = upload.key.zip(upload.upload_id)?;
    Some(LargeUpload { key, id })
}

/// Unfinished uploads to one key, the latest first.
pub(crate) async fn uploads_to(store: &S3Service, key: &str) -> Result<Vec<LargeUpload>, Failure> {
    let mut uploads = uploads(store, key, |upload| upload.key() == Some(key)).await?;
    uploads.sort_by_key(|upload| std::cmp::Reverse(upload.initiated));
    Ok(uploads.into_iter().filter_map(identify).collect())
}

/// Unfinished uploads below a prefix that began before this time.
pub(crate) async fn older(
    store: &S3Service,
    prefix: &str,
    before: SystemTime,
) -> Result<Vec<LargeUpload>, Failure> {
    let old = uploads(store, prefix, |upload| is_older(upload, before)).await?;
    Ok(old.into_iter().filter_map(identify).collect())
}

/// The bytes in the parts of staged objects, and of the reference's uploads.
pub(crate) async fn bytes(store: &S3Service) -> Result<u64, Failure> {
    let (keys, mut bytes) = (&store.bucket.keys, 0);
    let of_reference = keys.directory(&layout::repositories());
    for prefix in [keys.staging_prefix(), of_reference] {
        let found = uploads(store, &prefix, |_| true).await?;
        for upload in found.into_iter().filter_map(identify) {
            match parts(store, &upload).await {
                Err(failure) if is_ended_upload(&failure) => {}
                parts => bytes += parts?.iter().map(|(_, size)| size).sum::<u64>(),
            }
        }
    }
    Ok(bytes)
}

async fn uploads(
    store: &S3Service,
    prefix: &str,
    is_wanted: impl Fn(&MultipartUpload) -> bool,
) -> Result<Vec<MultipartUpload>, Failure> {
    let (mut wanted, mut key, mut id) = (Vec::new(), None, None);
    let mut progress = ListProgress::default();
    loop {
        let list = store.clients.quick.list_multipart_uploads();
        let list = list.bucket(&store.name).prefix(prefix);
        let list = list.set_key_marker(key).set_upload_id_marker(id);
        let request = || list.clone().send();
        let page = store.send(Pace::Quick, "ListMultipartUploads", prefix, request);
        let page = page.await?;
        let last = page.uploads().last().cloned().and_then(identify);
        let uploads = page.uploads.unwrap_or_default().into_iter();
        // Some stores ignore the prefix: other users' uploads must stay.
        let ours = uploads.filter(|upload| upload.key().is_some_and(|key| key.starts_with(prefix)));
        wanted.extend(ours.filter(&is_wanted));
        if page.is_truncated != Some(true) {
            return Ok(wanted);
        }
        let is_empty = last.is_none();
        (key, id) = match (given(page.next_upload_id_marker), last) {
            (None, Some(last)) => (Some(last.key), Some(last.id)),
            (id, _) => (given(page.next_key_marker), id),
        };
        let marker: String = key.iter().chain(&id).map(String::as_str).collect();
        progress.advance(prefix, &marker, is_empty)?;
    }
}

fn is_older(upload: &MultipartUpload, before: SystemTime) -> bool {
    let began = upload.initiated().copied();
    let began = began.and_then(|time| SystemTime::try_from(time).ok());
    began.is_some_and(|began| began < before)
}

/// The parts of an upload with their sizes, in order.
pub(crate) async fn parts(
    store: &S3Service,
    LargeUpload { key, id }: &LargeUpload,
) -> Result<Vec<(SentPart, u64)>, Failure> {
    const LIST: &str = "ListParts";
    let (mut parts, mut marker) = (Vec::new(), 0);
    loop {
        let list = store.clients.quick.list_parts();
        let list = list.bucket(&store.name).key(key).upload_id(id);
        let list = list.set_part_number_marker((marker > 0).then(|| marker.to_string()));
        let page = store.send(Pace::Quick, LIST, key, || list.clone().send());
        let page = page.await?;
        for part in page.parts.unwrap_or_default() {
            let index = part
                .part_number
                .and_then(|number| u32::try_from(number).ok()?.checked_sub(1));
            let (Some(index), Some(size)) = (index, length(part.size)) else {
                return Err(invalid(LIST, key, "has no number or no size"));
            };
            let tag = part.e_tag;
            parts.push((SentPart { index, tag }, size));
        }
        if page.is_truncated != Some(true) {
            return Ok(parts);
        }
        let named = page.next_part_number_marker.and_then(|it| it.parse().ok());
        let last = parts.last().map(|(part, _)| part.index + 1);
        let next = named.max(last).filter(|next| *next > marker);
        marker = next.ok_or_else(|| invalid(LIST, key, "is incomplete, and does not continue"))?;
    }
}
