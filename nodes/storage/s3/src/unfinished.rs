//! Unfinished multipart uploads in the bucket, and their parts.

use std::time::SystemTime;

use aws_sdk_s3::types::MultipartUpload;

use crate::failure::S3Failure;
use crate::store::Bucket;

/// An uploaded part.
#[derive(Debug)]
pub(crate) struct UploadedPart {
    pub(crate) number: i32,
    pub(crate) size: u64,
    pub(crate) etag: Option<String>,
}

/// Unfinished uploads to one key, the latest first.
pub(crate) async fn uploads_to(store: &Bucket, key: &str) -> Result<Vec<String>, S3Failure> {
    const LIST: &str = "ListMultipartUploads";
    let list = store.clients.quick.list_multipart_uploads();
    let listed = list.bucket(&store.name).prefix(key).send().await;
    let listed = listed.map_err(|error| S3Failure::of(LIST, key, &error))?;
    let uploads = listed.uploads.unwrap_or_default().into_iter();
    let mut uploads: Vec<MultipartUpload> =
        uploads.filter(|upload| upload.key() == Some(key)).collect();
    uploads.sort_by_key(|upload| std::cmp::Reverse(upload.initiated));
    let ids = uploads.into_iter().filter_map(|upload| upload.upload_id);
    Ok(ids.collect())
}

/// Unfinished uploads below a prefix that began before this time.
pub(crate) async fn older(
    store: &Bucket,
    prefix: &str,
    before: SystemTime,
) -> Result<Vec<MultipartUpload>, S3Failure> {
    let (mut old, mut key, mut id) = (Vec::new(), None, None);
    loop {
        let list = store.clients.quick.list_multipart_uploads();
        let list = list.bucket(&store.name).prefix(prefix);
        let list = list.set_key_marker(key).set_upload_id_marker(id);
        let page = list.send().await;
        let page = page.map_err(|error| S3Failure::of("ListMultipartUploads", prefix, &error))?;
        let uploads = page.uploads.unwrap_or_default().into_iter();
        // Some stores ignore the prefix: other users' uploads must stay.
        let ours = uploads.filter(|upload| upload.key().is_some_and(|key| key.starts_with(prefix)));
        old.extend(ours.filter(|upload| is_older(upload, before)));
        if page.is_truncated != Some(true) {
            return Ok(old);
        }
        (key, id) = (page.next_key_marker, page.next_upload_id_marker);
    }
}

fn is_older(upload: &MultipartUpload, before: SystemTime) -> bool {
    let began = upload.initiated().copied();
    let began = began.and_then(|time| SystemTime::try_from(time).ok());
    began.is_some_and(|began| began < before)
}

/// The parts of an upload, in the order of their numbers.
pub(crate) async fn parts(
    store: &Bucket,
    key: &str,
    id: &str,
) -> Result<Vec<UploadedPart>, S3Failure> {
    const LIST: &str = "ListParts";
    let (mut parts, mut marker) = (Vec::new(), 0);
    loop {
        let list = store.clients.quick.list_parts();
        let list = list.bucket(&store.name).key(key).upload_id(id);
        let list = list.set_part_number_marker((marker > 0).then(|| marker.to_string()));
        let page = list.send().await;
        let page = page.map_err(|error| S3Failure::of(LIST, key, &error))?;
        for part in page.parts.unwrap_or_default() {
            let number = part.part_number;
            let size = part.size.and_then(|size| u64::try_from(size).ok());
            let (Some(number), Some(size)) = (number, size) else {
                return Err(S3Failure::odd(LIST, key, "has no number or no size"));
            };
            let etag = part.e_tag;
            parts.push(UploadedPart { number, size, etag });
        }
        let next = page.next_part_number_marker;
        let next = next.and_then(|next| next.parse::<u32>().ok());
        match next.filter(|next| page.is_truncated == Some(true) && *next > marker) {
            Some(next) => marker = next,
            None => return Ok(parts),
        }
    }
}
