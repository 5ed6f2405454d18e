//! The operations on objects; those on multipart uploads are in [`uploads`](super::uploads).

use std::ops::Bound;
use std::sync::atomic::Ordering;

use bytes::{Bytes, BytesMut};
use futures::TryStreamExt as _;
use s3s::dto::*;
use s3s::{S3, S3Request, S3Response, S3Result, s3_error};

use super::state::{etag, matches, size};
use super::{Strict, index};

pub(super) async fn collect(body: Option<StreamingBlob>) -> S3Result<Bytes> {
    let mut all = BytesMut::new();
    if let Some(mut body) = body {
        while let Some(piece) = body
            .try_next()
            .await
            .map_err(|_broken| s3_error!(IncompleteBody))?
        {
            all.extend_from_slice(&piece);
        }
    }
    Ok(all.freeze())
}

/// An answer with only these fields.
macro_rules! answer {
    ($output:ident { $($field:ident: $value:expr),* $(,)? }) => {
        Ok(S3Response::new($output { $($field: $value,)* ..Default::default() }))
    };
}
pub(super) use answer;

#[async_trait::async_trait]
impl S3 for Strict {
    async fn put_object(
        &self,
        request: S3Request<PutObjectInput>,
    ) -> S3Result<S3Response<PutObjectOutput>> {
        self.0.rules.check_write(&request.headers)?;
        let content = collect(request.input.body).await?;
        let mut state = self.state();
        let is_there = state.objects.contains_key(&request.input.key);
        if request.input.if_none_match == Some(ETagCondition::Any) && is_there {
            return Err(s3_error!(PreconditionFailed));
        }
        if let Some(wanted) = &request.input.if_match {
            matches(&state.object(&request.input.key)?, Some(wanted))?;
        }
        let mut held = state.hold(content);
        if self.0.rules.limits_rewrites
            && let Some(before) = state.objects.get(&request.input.key)
        {
            if held.modified < before.modified + std::time::Duration::from_secs(1) {
                let mut refusal = s3_error!(ServiceUnavailable, "one write a second to an object");
                refusal.set_status_code(http::StatusCode::TOO_MANY_REQUESTS);
                return Err(refusal);
            }
            if held.content == before.content {
                held.etag.clone_from(&before.etag);
            }
        }
        state.write(request.input.key, held.clone())?;
        answer!(PutObjectOutput {
            e_tag: Some(etag(&held))
        })
    }

    async fn head_object(
        &self,
        request: S3Request<HeadObjectInput>,
    ) -> S3Result<S3Response<HeadObjectOutput>> {
        let held = self.state().object(&request.input.key)?;
        answer!(HeadObjectOutput {
            content_length: size(&held.content),
            e_tag: Some(etag(&held)),
            last_modified: Some(held.modified.into()),
        })
    }

    async fn get_object(
        &self,
        request: S3Request<GetObjectInput>,
    ) -> S3Result<S3Response<GetObjectOutput>> {
        let held = self.state().object(&request.input.key)?;
        matches(&held, request.input.if_match.as_ref())?;
        let (mut content, mut ranged) = (held.content.clone(), None);
        if let Some(range) = request.input.range {
            let range = range.check(content.len() as u64)?;
            let whole = content.len();
            ranged = Some(format!("bytes {}-{}/{whole}", range.start, range.end - 1));
            content = content.slice(index(range.start)..index(range.end));
        }
        let length = size(&content);
        answer!(GetObjectOutput {
            body: Some(StreamingBlob::from(s3s::Body::from(content))),
            content_length: length,
            content_range: ranged,
            e_tag: Some(etag(&held)),
            last_modified: Some(held.modified.into()),
        })
    }

    async fn copy_object(
        &self,
        request: S3Request<CopyObjectInput>,
    ) -> S3Result<S3Response<CopyObjectOutput>> {
        let keeps_target =
            request.headers.contains_key("if-none-match") && !self.0.rules.copies_over_objects;
        let (input, mut state) = (request.input, self.state());
        let wanted = input.copy_source_if_match.as_ref();
        let content = state.source(&input.copy_source, wanted)?.content;
        if keeps_target && state.objects.contains_key(&input.key) {
            return Err(s3_error!(PreconditionFailed));
        }

        let held = state.hold(content);
        state.write(input.key, held.clone())?;
        let result = CopyObjectResult {
            e_tag: Some(etag(&held)),
            ..Default::default()
        };
        answer!(CopyObjectOutput {
            copy_object_result: Some(result)
        })
    }

    async fn delete_object(
        &self,
        request: S3Request<DeleteObjectInput>,
    ) -> S3Result<S3Response<DeleteObjectOutput>> {
        let mut state = self.state();
        if let Some(held) = state.objects.get(&request.input.key) {
            matches(held, request.input.if_match.as_ref())?;
        }
        state.remove(&request.input.key)?;
        answer!(DeleteObjectOutput {})
    }

    async fn delete_objects(
        &self,
        request: S3Request<DeleteObjectsInput>,
    ) -> S3Result<S3Response<DeleteObjectsOutput>> {
        self.0.rules.check_removal(&request.headers)?;
        let objects = request.input.delete.objects;
        if objects.len() > 1000 {
            return Err(s3_error!(MalformedXML));
        }
        for object in objects {
            self.state().remove(&object.key)?;
        }
        answer!(DeleteObjectsOutput {})
    }

    /// Keys and common prefixes, in the order of both; each counts as one.
    async fn list_objects_v2(
        &self,
        request: S3Request<ListObjectsV2Input>,
    ) -> S3Result<S3Response<ListObjectsV2Output>> {
        let (input, state) = (request.input, self.state());
        let prefix = input.prefix.unwrap_or_default();
        let most = match self.0.page.load(Ordering::Relaxed) {
            0 => 1000,
            page => page,
        };
        let most = most.min(
            input
                .max_keys
                .map_or(1000, |keys| index(keys.unsigned_abs())),
        );
        let mut last = input
            .continuation_token
            .or(input.start_after)
            .unwrap_or_default();
        let (mut contents, mut folded, mut more) = (Vec::new(), Vec::<CommonPrefix>::new(), false);
        let from = (Bound::Included(prefix.clone()), Bound::Unbounded);
        for (key, held) in state.objects.range::<String, _>(from) {
            let Some(rest) = key.strip_prefix(&prefix) else {
                break;
            };
            let cut = input.delimiter.as_deref().and_then(|cut| rest.find(cut));
            let told = cut.and_then(|at| key.get(..=prefix.len() + at));
            let told = told.unwrap_or(key);
            if told <= last.as_str() {
                continue;
            }
            if contents.len() + folded.len() == most {
                more = true;
                break;
            }
            told.clone_into(&mut last);
            match cut {
                Some(_) => folded.push(CommonPrefix {
                    prefix: Some(told.to_owned()),
                }),
                None => contents.push(Object {
                    key: Some(key.clone()),
                    last_modified: Some(held.modified.into()),
                    size: size(&held.content),
                    ..Default::default()
                }),
            }
        }
        answer!(ListObjectsV2Output {
            contents: Some(contents),
            common_prefixes: Some(folded),
            is_truncated: Some(more),
            next_continuation_token: more.then_some(last),
        })
    }

    async fn create_multipart_upload(
        &self,
        request: S3Request<CreateMultipartUploadInput>,
    ) -> S3Result<S3Response<CreateMultipartUploadOutput>> {
        self.create_multipart_upload_here(request)
    }

    async fn upload_part(
        &self,
        request: S3Request<UploadPartInput>,
    ) -> S3Result<S3Response<UploadPartOutput>> {
        self.upload_part_here(request).await
    }

    async fn upload_part_copy(
        &self,
        request: S3Request<UploadPartCopyInput>,
    ) -> S3Result<S3Response<UploadPartCopyOutput>> {
        self.upload_part_copy_here(request).await
    }

    async fn complete_multipart_upload(
        &self,
        request: S3Request<CompleteMultipartUploadInput>,
    ) -> S3Result<S3Response<CompleteMultipartUploadOutput>> {
        self.complete_multipart_upload_here(request).await
    }

    async fn abort_multipart_upload(
        &self,
        request: S3Request<AbortMultipartUploadInput>,
    ) -> S3Result<S3Response<AbortMultipartUploadOutput>> {
        self.abort_multipart_upload_here(&request)
    }

    async fn list_parts(
        &self,
        request: S3Request<ListPartsInput>,
    ) -> S3Result<S3Response<ListPartsOutput>> {
        self.list_parts_here(request)
    }

    async fn list_multipart_uploads(
        &self,
        request: S3Request<ListMultipartUploadsInput>,
    ) -> S3Result<S3Response<ListMultipartUploadsOutput>> {
        self.list_multipart_uploads_here(request)
    }
}
