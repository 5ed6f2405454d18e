//! Links that releases 2 and 3 of the reference wrote as append blobs, which a block blob cannot overwrite.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderName, HeaderValue, Method};
use roadstead_objects::fence::FencedPutError;
use roadstead_objects::{Failure, ObjectInfo, ObjectService as _, ObjectWrite, replace};
use roadstead_storage_driver::{FencingToken, StoreError};

use super::{AzureService, BLOB_CONTENT_TYPE, BLOB_TYPE, answers};
use crate::call::{Call, OCTETS};
use crate::client::RequestTimeout;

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
        let (key, id) = (write.key, uuid::Uuid::new_v4().simple());
        let temporary = format!("{}link.{id}", self.bucket.keys.staging_prefix());
        let source = self.put_append_blob(&temporary, write.content.clone());
        write.copy_of = Some(source.await.map_err(Failure::writing)?);
        let mut written = replace::put_if(self, token, write, false).await;
        if written.is_ok() {
            written = self.wait_for_copy(key).await.map_err(Into::into);
        }
        if let Err(failure) = self.delete(&temporary, None).await {
            tracing::debug!(?failure, "could not remove a temporary object");
        }
        written.map_err(FencedPutError::writing)
    }

    async fn put_append_blob(&self, key: &str, content: Bytes) -> Result<ObjectInfo, Failure> {
        let what = format!("azure append {key}");
        let create = Call::new(Method::PUT, self.object(key)).header(BLOB_TYPE, APPEND);
        let create = create.header(BLOB_CONTENT_TYPE, OCTETS);
        self.call(what.clone(), RequestTimeout::Quick, create)
            .await?;
        let size = content.len() as u64;
        let url = format!("{}?comp=appendblock", self.object(key));
        let append = Call::new(Method::PUT, url).body(content);
        let append = append.header(APPEND_POSITION, HeaderValue::from_static("0"));
        let answer = self.call(what, RequestTimeout::Quick, append).await?;
        Ok(ObjectInfo {
            key: key.to_owned(),
            size,
            version: answers::version(&answer)?,
            ..ObjectInfo::default()
        })
    }

    async fn wait_for_copy(&self, key: &str) -> Result<(), Failure> {
        let what = format!("azure copy {key}");
        for _ in 0..POLLS {
            let call = Call::new(Method::HEAD, self.object(key));
            let answer = self.call(what.clone(), RequestTimeout::Quick, call).await?;
            match answer.header("x-ms-copy-status") {
                Some("pending") => tokio::time::sleep(POLL_PAUSE).await,
                Some("aborted" | "failed") => {
                    return Err(Failure::invalid(&what, "the copy failed"));
                }
                _ => return Ok(()),
            }
        }
        let message = "the copy does not end";
        Err(Failure::lost(&what, io::ErrorKind::TimedOut, message))
    }
}
