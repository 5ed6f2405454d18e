//! Parts from objects in the bucket: copied by the store, or read and uploaded where it refuses.
//!
//! Stores differ in the copies they support. Amazon copies ranges only of objects above 5 MB, Garage nothing of objects
//! below 3 KiB, Cloudflare R2 ignores conditions on the source, and others do not copy parts at all.

use std::ops::Range;
use std::sync::atomic::Ordering;

use roadstead_objects::{
    Failure, LargeUpload, ObjectInfo, ObjectService as _, SentPart, all_ordered, range_header, read,
};

use crate::attempts::Pace;
use crate::failure::describe;
use crate::multipart::{self, part_number};
use crate::objects::etag;
use crate::plan::LEAST_PART;
use crate::publish::copy_source;
use crate::service::S3Service;

const COPY: &str = "UploadPartCopy";
/// Smaller parts are uploaded right away, without risking a refusal. Only the last part of an object is so small.
const SMALL: u64 = 64 << 10;

/// Makes a range of a source a part, on condition that the source has not changed. Where the store copies without that
/// condition, [`check`] has to follow.
pub(crate) async fn take(
    store: &S3Service,
    upload: &LargeUpload,
    index: u32,
    source: &ObjectInfo,
    range: Range<u64>,
) -> Result<SentPart, Failure> {
    let length = range.end - range.start;
    if source.size > LEAST_PART && length >= SMALL {
        let unconditionally = &store.copies_unconditionally;
        if !unconditionally.load(Ordering::Relaxed) {
            match copy(store, upload, index, source, &range, etag(&source.version)).await {
                Err(failure) if failure.is_unsupported() => {}
                copied => return copied,
            }
        }
        match copy(store, upload, index, source, &range, None).await {
            Err(failure) if failure.is_unsupported() => {}
            copied => return copied.inspect(|_| unconditionally.store(true, Ordering::Relaxed)),
        }
    }
    let _memory = store.bucket.reserve_memory(length).await;
    let content = read::range(store, source, range).await?;
    multipart::send(store, upload, index, content).await
}

async fn copy(
    store: &S3Service,
    LargeUpload { key, id }: &LargeUpload,
    index: u32,
    source: &ObjectInfo,
    range: &Range<u64>,
    if_match: Option<String>,
) -> Result<SentPart, Failure> {
    let part = store.clients.copying.upload_part_copy();
    let part = part.bucket(&store.name).key(key).upload_id(id);
    let part = part.copy_source(copy_source(store, source));
    let part = part.set_copy_source_if_match(if_match);
    let part = part.copy_source_range(range_header(range));
    let part = part.part_number(part_number(index));
    let copied = store.send(Pace::Long, COPY, &source.key, || part.clone().send());
    let copied = copied.await?;
    let tag = copied.copy_part_result.and_then(|result| result.e_tag);
    Ok(SentPart { index, tag })
}

/// Checks that the sources still have the entity tags they had before the copies. A staged object is written once, so equal
/// tags prove that the copies are right.
pub(crate) async fn check(store: &S3Service, sources: &[ObjectInfo]) -> Result<(), Failure> {
    let lookups = sources.iter().map(|source| store.head(&source.key));
    for (known, now) in sources.iter().zip(all_ordered(lookups.collect()).await?) {
        let is_same = known.version.is_empty() || now.version == known.version;
        if !is_same || now.size != known.size {
            let what = describe(COPY, &known.key);
            return Err(Failure::refused(
                &what,
                412,
                "",
                "the source changed meanwhile",
            ));
        }
    }
    Ok(())
}
