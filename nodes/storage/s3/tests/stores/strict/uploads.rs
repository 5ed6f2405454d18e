//! The operations on multipart uploads.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use bytes::BytesMut;
use s3s::dto::*;
use s3s::{S3Request, S3Response, S3Result, s3_error};

use super::service::{answer, collect};
use super::state::{Refuse, Upload, etag, size};
use super::{PART, Strict, index, now};

impl Strict {
    pub(super) fn create_multipart_upload_here(
        &self,
        request: S3Request<CreateMultipartUploadInput>,
    ) -> S3Result<S3Response<CreateMultipartUploadOutput>> {
        let mut state = self.state();
        state.count += 1;
        let id = format!("u{}", state.count);
        let upload = Upload {
            key: request.input.key,
            refuse: None,
            parts: BTreeMap::new(),
            began: now(),
        };
        state.uploads.insert(id.clone(), upload);
        answer!(CreateMultipartUploadOutput {
            upload_id: Some(id)
        })
    }

    pub(super) async fn upload_part_here(
        &self,
        request: S3Request<UploadPartInput>,
    ) -> S3Result<S3Response<UploadPartOutput>> {
        let input = request.input;
        self.0.rules.check_write(&request.headers)?;
        let content = collect(input.body).await?;
        let mut state = self.state();
        let held = state.hold(content);
        let upload = state.upload(&input.upload_id)?;
        upload.parts.insert(input.part_number, held.clone());
        answer!(UploadPartOutput {
            e_tag: Some(etag(&held))
        })
    }

    pub(super) async fn upload_part_copy_here(
        &self,
        request: S3Request<UploadPartCopyInput>,
    ) -> S3Result<S3Response<UploadPartCopyOutput>> {
        let (input, mut held) = (request.input, self.0.held.subscribe());
        self.0.asked.fetch_add(1, Ordering::Relaxed);
        let lost = held.borrow().lost;
        let goes =
            held.wait_for(|held| held.lost > lost || !held.parts.contains(&input.part_number));
        if goes.await.expect("the sender is alive").lost > lost {
            return Err(s3_error!(RequestTimeout));
        }
        let mut state = self.state();
        let wanted = input.copy_source_if_match.as_ref();
        let held = state.source(&input.copy_source, wanted)?;
        let rules = &self.0.rules;
        rules.check_part_copy(wanted.is_some(), held.content.len())?;
        let range = input.copy_source_range.unwrap_or_default();
        let range = Range::parse(&range).map_err(|_odd| s3_error!(InvalidArgument))?;
        let range = range.check(held.content.len() as u64)?;
        let held = state.hold(held.content.slice(index(range.start)..index(range.end)));
        let upload = state.upload(&input.upload_id)?;
        upload.parts.insert(input.part_number, held.clone());
        self.0.copies.fetch_add(1, Ordering::Relaxed);
        let result = CopyPartResult {
            e_tag: Some(etag(&held)),
            ..Default::default()
        };
        answer!(UploadPartCopyOutput {
            copy_part_result: Some(result)
        })
    }

    pub(super) async fn complete_multipart_upload_here(
        &self,
        request: S3Request<CompleteMultipartUploadInput>,
    ) -> S3Result<S3Response<CompleteMultipartUploadOutput>> {
        self.0.completions.fetch_add(1, Ordering::Relaxed);
        tokio::time::sleep(self.0.rules.completes_in).await;
        let (input, mut state) = (request.input, self.state());
        let upload = state.upload(&input.upload_id)?;
        match upload.refuse {
            Some(Refuse::Unknown) => return Err(s3_error!(InvalidPart)),
            Some(Refuse::Broken) => return Err(s3_error!(InvalidRequest)),
            None => {}
        }
        let (mut all, mut sizes) = (BytesMut::new(), Vec::new());
        let named = input.multipart_upload.and_then(|parts| parts.parts);
        for part in named.unwrap_or_default() {
            let held = part
                .part_number
                .and_then(|number| upload.parts.get(&number));
            let known = held.filter(|held| {
                part.e_tag
                    .as_ref()
                    .is_some_and(|etag| etag.value() == held.etag)
            });
            let known = known.ok_or_else(|| s3_error!(InvalidPart))?;
            sizes.push(known.content.len());
            all.extend_from_slice(&known.content);
        }
        let (last, others) = sizes.split_last().ok_or_else(|| s3_error!(MalformedXML))?;
        if others
            .iter()
            .any(|size| *size != others[0] || *size < index(PART) || last > size)
        {
            return Err(s3_error!(InvalidPart, "parts are not equal, or too small"));
        }
        let held = state.hold(all.freeze());
        state.write(input.key, held.clone())?;
        state.uploads.remove(&input.upload_id);
        let (relaxed, less) = (Ordering::Relaxed, |n: usize| n.checked_sub(1));
        if self.0.lose.try_update(relaxed, relaxed, less).is_ok() {
            return Err(s3_error!(InternalError, "the answer is lost"));
        }
        answer!(CompleteMultipartUploadOutput {
            e_tag: Some(etag(&held))
        })
    }

    pub(super) fn abort_multipart_upload_here(
        &self,
        request: &S3Request<AbortMultipartUploadInput>,
    ) -> S3Result<S3Response<AbortMultipartUploadOutput>> {
        let mut state = self.state();
        state.upload(&request.input.upload_id)?;
        state.uploads.remove(&request.input.upload_id);
        answer!(AbortMultipartUploadOutput {})
    }

    pub(super) fn list_parts_here(
        &self,
        request: S3Request<ListPartsInput>,
    ) -> S3Result<S3Response<ListPartsOutput>> {
        let (input, mut state) = (request.input, self.state());
        let upload = state.upload(&input.upload_id)?;
        let after = input.part_number_marker.unwrap_or_default();
        // Pages are shorter than in any store.
        let page = || upload.parts.range(after + 1..).take(2);
        let last = page().last().map(|(number, _)| *number);
        let more = last.is_some_and(|last| upload.parts.range(last + 1..).next().is_some());
        let parts = page().map(|(number, held)| Part {
            part_number: Some(*number),
            size: size(&held.content),
            e_tag: Some(etag(held)),
            ..Default::default()
        });
        answer!(ListPartsOutput {
            parts: Some(parts.collect()),
            is_truncated: Some(more),
            next_part_number_marker: last.filter(|_| more),
        })
    }

    pub(super) fn list_multipart_uploads_here(
        &self,
        request: S3Request<ListMultipartUploadsInput>,
    ) -> S3Result<S3Response<ListMultipartUploadsOutput>> {
        let prefix = request.input.prefix.unwrap_or_default();
        let state = self.state();
        let ours = state.uploads.iter().filter(|(_, upload)| {
            let is_prefixed = upload.key.starts_with(&prefix);
            is_prefixed && (!self.0.rules.lists_uploads_by_key || upload.key == prefix)
        });
        let uploads = ours.map(|(id, upload)| MultipartUpload {
            key: Some(upload.key.clone()),
            upload_id: Some(id.clone()),
            initiated: Some(upload.began.into()),
            ..Default::default()
        });
        answer!(ListMultipartUploadsOutput {
            uploads: Some(uploads.collect())
        })
    }
}
