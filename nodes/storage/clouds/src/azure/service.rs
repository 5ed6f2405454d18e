//! Requests on single objects, and listings.

use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use http::header::{IF_MATCH, RANGE};
use http::{HeaderValue, Method};
use roadstead_objects::{
    Bucket, Failure, FailureCause, LargeUpload, ListPage, ObjectBody, ObjectInfo, ObjectListing,
    ObjectService, ObjectWrite, Part, PutCondition, SentPart, SignatureValidity, SignedRequest,
    StoreConnection, escaped, range_header, signing,
};
use roadstead_storage_driver::{
    FencingToken, PublishAttempt, RemovalOutcome, StillAllowed, StoreError, StorePath, UrlMethod,
};

use super::sas::{Permission, SasSigner};
use super::signed::header;
use super::{
    AzureService, BLOB_CONTENT_TYPE, BLOB_TYPE, COPY_SOURCE, MS_VERSION, SOURCE_IF_MATCH, VERSION,
    answers, condition_headers, is_altered, join, may_exist, may_write, tag,
};
use crate::call::{Call, OCTETS, value};
use crate::fence;

/// The most keys in one answer.
const PAGE: usize = 5000;
/// Bytes of a page: a name has at most 1 KiB, and as much is added.
const PAGE_SIZE: usize = 32 << 20;

const BLOCK: HeaderValue = HeaderValue::from_static("BlockBlob");

#[async_trait]
impl ObjectService for AzureService {
    fn bucket(&self) -> &Bucket {
        &self.bucket
    }

    fn connection(&self) -> &StoreConnection {
        &self.client.connection
    }

    /// Only the key of the account may ask this in any case.
    async fn has_directories(&self) -> bool {
        let url = format!("{}?restype=account&comp=properties", self.object(""));
        let what = "azure get account information".to_owned();
        let answer = self.call(what, Call::new(Method::HEAD, url)).await;
        answer.is_ok_and(|answer| answer.header("x-ms-is-hns-enabled") == Some("true"))
    }

    async fn head(&self, key: &str) -> Result<ObjectInfo, Failure> {
        may_exist(key)?;
        let call = Call::new(Method::HEAD, self.object(key));
        let answer = self.call(format!("azure head {key}"), call);
        answers::head(key, &answer.await?)
    }

    async fn get(
        &self,
        key: &str,
        part: Option<(&str, Range<u64>)>,
    ) -> Result<ObjectBody, Failure> {
        may_exist(key)?;
        let mut call = Call::new(Method::GET, self.object(key));
        if let Some((version, range)) = part {
            call = call
                .header(RANGE, value(&range_header(&range)))
                .header(IF_MATCH, tag(version));
        }
        let what = format!("azure get {key}");
        let answer = self.call(what, call).await?;
        let version = answers::version(&answer).ok();
        Ok(answer.body(version))
    }

    async fn put(
        &self,
        key: &str,
        content: Bytes,
        condition: &PutCondition,
    ) -> Result<String, Failure> {
        may_write(key)?;
        let call = Call::new(Method::PUT, self.object(key));
        let call = call.checked_body(content.clone()).await;
        let call = call
            .header(BLOB_TYPE, BLOCK)
            .headers(condition_headers(condition));
        let call = call.header(BLOB_CONTENT_TYPE, OCTETS);
        match self.call(format!("azure put {key}"), call).await {
            Err(failure) if failure.cause == FailureCause::OtherKind => {
                Box::pin(self.replace_append_blob(key, content, condition)).await
            }
            answer => answers::version(&answer?),
        }
    }

    async fn delete(&self, key: &str, version: Option<&str>) -> Result<(), Failure> {
        may_exist(key)?;
        let mut call = Call::new(Method::DELETE, self.object(key));
        if let Some(version) = version {
            call = call.header(IF_MATCH, tag(version));
        }
        let deleted = self.call(format!("azure delete {key}"), call);
        deleted.await.map(drop)
    }

    async fn list(&self, listing: &ObjectListing, next: Option<&str>) -> Result<ListPage, Failure> {
        if is_altered(&listing.prefix) {
            return Ok(ListPage::default());
        }
        let most = listing.page_size.unwrap_or(PAGE).min(PAGE);
        let mut url = format!(
            "{}?restype=container&comp=list&maxresults={most}&prefix={}",
            self.object(""),
            escaped(&listing.prefix)
        );
        if listing.delimited {
            url.push_str("&delimiter=%2F");
        }
        let what = format!("azure list {}", listing.prefix);
        let list = |url: String| async {
            let call = Call::new(Method::GET, url);
            let answer = self.call(what.clone(), call).await?;
            answers::page(&what, &answer.bytes(PAGE_SIZE).await?)
        };
        match (next, &listing.after) {
            (Some(next), _) => list(format!("{url}&marker={}", escaped(next))).await,
            (None, Some(from)) => {
                let short = list(format!("{url}&startFrom={}", escaped(from))).await;
                match short {
                    // Not every account knows the parameter.
                    Err(failure) if failure.is_unsupported() => list(url).await,
                    listed => listed,
                }
            }
            (None, None) => list(url).await,
        }
    }

    async fn sign_put(
        &self,
        write: &ObjectWrite<'_>,
        valid: SignatureValidity,
    ) -> Result<SignedRequest, Failure> {
        may_write(write.key)?;
        let url = Box::pin(self.signed(write.key, Permission::Write, valid));
        let url = signing::link(self, write.key, url).await?;
        let call = Call::new(Method::PUT, url).headers(condition_headers(&write.condition));
        let call = call.header(MS_VERSION, HeaderValue::from_static(VERSION));
        let call = if let Some(source) = &write.copy_of {
            let from = self.signed(&source.key, Permission::Read, valid).await?;
            let call = call.header(COPY_SOURCE, header(&from)?);
            call.header(SOURCE_IF_MATCH, tag(&source.version))
        } else {
            let call = call
                .header(BLOB_TYPE, BLOCK)
                .header(BLOB_CONTENT_TYPE, OCTETS);
            call.checked_body(write.content.clone()).await
        };
        call.signed(&self.describe("fenced put", write.key))
    }

    async fn read_url(
        &self,
        key: &str,
        _method: UrlMethod,
        valid: SignatureValidity,
    ) -> Result<String, Failure> {
        self.signed(key, Permission::Read, valid).await
    }

    async fn forget_key(&self) -> bool {
        match &self.signer {
            SasSigner::Account(_) => false,
            SasSigner::Delegated(known) => known.lock().await.take().is_some(),
        }
    }

    async fn put_over_other_kind(
        &self,
        token: FencingToken<'_>,
        write: ObjectWrite<'_>,
        _failure: Failure,
    ) -> Result<(), StoreError> {
        self.put_over_append_blob(token, write).await
    }

    async fn send_signed(&self, key: &str, request: SignedRequest) -> Result<(), Failure> {
        let sent = self.client.send_signed("azure", key, request).await;
        if matches!(&sent, Err(failure) if failure.cause == FailureCause::Unsigned) {
            self.forget_key().await;
        }
        sent
    }

    async fn remove_fenced(
        &self,
        directories: &[StorePath],
        still: StillAllowed<'_>,
    ) -> Result<Vec<RemovalOutcome>, StoreError> {
        fence::remove(self, directories, still).await
    }

    async fn prove_fences(&self, key: &str) -> Result<(), StoreError> {
        fence::prove(self, key).await
    }

    /// Blocks belong to the object's name.
    async fn begin_large(&self, key: &str) -> Result<LargeUpload, Failure> {
        Ok(LargeUpload {
            key: key.to_owned(),
            id: String::new(),
        })
    }

    async fn send_part(&self, upload: &LargeUpload, part: Part) -> Result<SentPart, Failure> {
        let (index, id) = (part.index, join::numbered(part.index));
        self.put_block(&upload.key, &id, part.content).await?;
        Ok(SentPart { index, tag: None })
    }

    async fn complete(
        self: Arc<Self>,
        upload: LargeUpload,
        parts: Vec<SentPart>,
        _size: u64,
    ) -> Result<Option<String>, Failure> {
        let ids: Vec<String> = parts.iter().map(|it| join::numbered(it.index)).collect();
        self.put_block_list(&upload.key, &ids).await.map(Some)
    }

    /// Azure removes blocks that are no part of an object, after a week. Writing the object removes them at once.
    async fn abort(&self, upload: &LargeUpload) -> Result<(), Failure> {
        self.put(&upload.key, Bytes::new(), &PutCondition::None)
            .await?;
        self.delete(&upload.key, None).await
    }

    async fn join(
        self: Arc<Self>,
        sources: &[ObjectInfo],
        key: &str,
        _attempt: PublishAttempt,
    ) -> Result<(), Failure> {
        self.join_sources(sources, key).await
    }
}
