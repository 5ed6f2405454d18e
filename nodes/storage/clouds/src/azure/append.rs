//! Links and manifests that releases 2 and 3 of the reference wrote as append blobs, which a block blob cannot overwrite.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderName, HeaderValue, Method};
use roadstead_objects::fence::FencedPutError;
use roadstead_objects::{
    Failure, ObjectInfo, ObjectService as _, ObjectWrite, PutCondition, read, replace,
};
use roadstead_storage_driver::{FencingToken, StoreError};

use super::signed::header;
use super::{AzureService, BLOB_CONTENT_TYPE, BLOB_TYPE, COPY_SOURCE, answers, condition_headers};
use crate::call::{Call, OCTETS};

/// Checks of a copy's status, and the pause between two. Links are copied at once.
const POLLS: u32 = 100;
const POLL_PAUSE: Duration = Duration::from_millis(100);

const APPEND: HeaderValue = HeaderValue::from_static("AppendBlob");
const APPEND_POSITION: HeaderName = HeaderName::from_static("x-ms-blob-condition-appendpos");

impl AzureService {
    /// Has the store copy a new append blob over the old one. Deleting that first would lose a tag if this process ended then.
    pub(super) async fn put_over_append_blob(
        &self,
        token: FencingToken<'_>,
        mut write: ObjectWrite<'_>,
    ) -> Result<(), StoreError> {
        let (key, temporary) = (write.key, self.temporary_key());
        let source = self.put_append_blob(&temporary, write.content.clone());
        write.copy_of = Some(source.await.map_err(Failure::writing)?);
        let mut written = replace::put_if(self, token, write, false).await;
        if written.is_ok() {
            written = self.wait_for_copy(key).await.map(drop).map_err(Into::into);
        }
        self.remove_temporary(&temporary).await;
        written.map_err(FencedPutError::writing)
    }

    /// The same without a fence, and so without signatures. Returns the new version.
    pub(super) async fn replace_append_blob(
        &self,
        key: &str,
        content: Bytes,
        condition: &PutCondition,
    ) -> Result<String, Failure> {
        // Unlike a link's, the time of a manifest's bytes means nothing.
        if *condition == PutCondition::None
            && key.starts_with(&self.bucket.keys.blobs())
            && let Some(version) = read::version_with(self, key, &content).await?
        {
            return Ok(version);
        }
        let temporary = self.temporary_key();
        self.put_append_blob(&temporary, content).await?;
        let copied = async {
            // Within an account, the authorization of this kind of copy covers its source.
            let source = header(&self.object(&temporary))?;
            let call = Call::new(Method::PUT, self.object(key)).header(COPY_SOURCE, source);
            let call = call.headers(condition_headers(condition));
            let what = format!("azure copy {key}");
            self.call(what, call).await?;
            self.wait_for_copy(key).await
        };
        let copied = copied.await;
        self.remove_temporary(&temporary).await;
        copied
    }

    fn temporary_key(&self) -> String {
        let id = uuid::Uuid::new_v4().simple();
        format!("{}link.{id}", self.bucket.keys.staging_prefix())
    }

    async fn remove_temporary(&self, key: &str) {
        if let Err(failure) = self.delete(key, None).await {
            tracing::debug!(?failure, "could not remove a temporary object");
        }
    }

    async fn put_append_blob(&self, key: &str, content: Bytes) -> Result<ObjectInfo, Failure> {
        let what = format!("azure append {key}");
        let create = Call::new(Method::PUT, self.object(key)).header(BLOB_TYPE, APPEND);
        let create = create.header(BLOB_CONTENT_TYPE, OCTETS);
        let created = self.call(what.clone(), create);
        let mut version = answers::version(&created.await?)?;
        let size = content.len() as u64;
        // Azure refuses an empty block.
        if size > 0 {
            let url = format!("{}?comp=appendblock", self.object(key));
            let append = Call::new(Method::PUT, url).checked_body(content).await;
            let append = append.header(APPEND_POSITION, HeaderValue::from_static("0"));
            let appended = self.call(what, append);
            version = answers::version(&appended.await?)?;
        }
        Ok(ObjectInfo {
            key: key.to_owned(),
            size,
            version,
            ..ObjectInfo::default()
        })
    }

    /// Returns the version of the copy.
    async fn wait_for_copy(&self, key: &str) -> Result<String, Failure> {
        let what = format!("azure copy {key}");
        for _ in 0..POLLS {
            let call = Call::new(Method::HEAD, self.object(key));
            let answer = self.call(what.clone(), call).await?;
            match answer.header("x-ms-copy-status") {
                Some("pending") => tokio::time::sleep(POLL_PAUSE).await,
                Some("aborted" | "failed") => {
                    return Err(Failure::invalid(&what, "the copy failed"));
                }
                _ => return answers::version(&answer),
            }
        }
        let message = "the copy does not end";
        Err(Failure::lost(&what, io::ErrorKind::TimedOut, message))
    }
}
