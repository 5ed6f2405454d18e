//! Requests on single objects, and listings.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use http::header::{CONTENT_TYPE, LOCATION, RANGE};
use http::{HeaderName, Method};
use roadstead_objects::{
    Bucket, Failure, FailureCause, LargeUpload, ListPage, ObjectBody, ObjectInfo, ObjectListing,
    ObjectService, ObjectWrite, Part, PutCondition, SentPart, SignatureValidity, SignedRequest,
    StoreConnection, escaped, range_header, signing,
};
use roadstead_storage_driver::{
    PublishAttempt, RemovalOutcome, StillAllowed, StoreError, StorePath, UrlMethod,
};

use super::answers::{FIELDS, Objects, json, object};
use super::sign::IF_GENERATION;
use super::upload::required_generation;
use super::{GoogleService, LoginRights};
use crate::call::{Call, OCTETS, value};
use crate::fence;

/// The most keys in one answer.
const PAGE: usize = 1000;

/// Google rotates the keys with which it signs for an account, and promises that a signature works for this long.
const ROTATED_AFTER: Duration = Duration::from_hours(12);

#[async_trait]
impl ObjectService for GoogleService {
    fn bucket(&self) -> &Bucket {
        &self.bucket
    }

    fn connection(&self) -> &StoreConnection {
        &self.client.connection
    }

    async fn head(&self, key: &str) -> Result<ObjectInfo, Failure> {
        let what = format!("gcs head {key}");
        let call = Call::new(Method::GET, format!("{}?fields={FIELDS}", self.object(key)));
        let answer = self.call(what.clone(), call).await?;
        object(&what, key, answer).await
    }

    async fn get(
        &self,
        key: &str,
        part: Option<(&str, Range<u64>)>,
    ) -> Result<ObjectBody, Failure> {
        let url = format!("{}?alt=media", self.object(key));
        let call = match part {
            None => Call::new(Method::GET, url),
            Some((version, range)) => {
                let call = Call::new(Method::GET, format!("{url}&generation={version}"));
                call.header(RANGE, value(&range_header(&range)))
            }
        };
        let what = format!("gcs get {key}");
        let answer = self.call(what, call).await?;
        let version = answer.header("x-goog-generation").map(str::to_owned);
        Ok(answer.body(version))
    }

    async fn put(
        &self,
        key: &str,
        content: Bytes,
        condition: &PutCondition,
    ) -> Result<String, Failure> {
        let write = ObjectWrite::new(key, content, condition.clone());
        self.put_whole(&write).await
    }

    async fn delete(&self, key: &str, version: Option<&str>) -> Result<(), Failure> {
        let mut url = self.object(key);
        if let Some(version) = version {
            url.extend(["?ifGenerationMatch=", version]);
        }
        let call = Call::new(Method::DELETE, url);
        let deleted = self.call(format!("gcs delete {key}"), call);
        deleted.await.map(drop)
    }

    async fn list(&self, listing: &ObjectListing, next: Option<&str>) -> Result<ListPage, Failure> {
        let what = format!("gcs list {}", listing.prefix);
        let most = listing.page_size.unwrap_or(PAGE).min(PAGE);
        let mut url = format!(
            "{}?maxResults={most}&prefix={}&fields=items({FIELDS}),prefixes,nextPageToken",
            self.object(""),
            escaped(&listing.prefix)
        );
        if listing.delimited {
            url.push_str("&delimiter=%2F");
        }
        if let Some(from) = &listing.after {
            url.extend(["&startOffset=", &escaped(from)]);
        }
        if let Some(next) = next {
            url.extend(["&pageToken=", &escaped(next)]);
        }
        let call = Call::new(Method::GET, url);
        let answer = self.call(what.clone(), call).await;
        // Whatever its text, the 404 of a listing is about the bucket.
        let answer = answer.map_err(|failure| match failure.cause {
            FailureCause::Absent => failure.with_cause(FailureCause::Other),
            _ => failure,
        })?;
        json::<Objects>(&what, answer).await?.page(&what)
    }

    async fn sign_put(
        &self,
        write: &ObjectWrite<'_>,
        valid: SignatureValidity,
    ) -> Result<SignedRequest, Failure> {
        let generation = required_generation(&write.condition).map(value);
        let url = self.signed(Method::PUT, write.key, generation.clone(), valid);
        let url = signing::link(self, write.key, Box::pin(url)).await?;
        let mut call = Call::new(Method::PUT, url).header(CONTENT_TYPE, OCTETS);
        if let Some(generation) = generation {
            call = call.header(IF_GENERATION, generation);
        }
        let what = self.describe("fenced put", write.key);
        call.checked_body(write.content.clone()).await.signed(&what)
    }

    async fn read_url(
        &self,
        key: &str,
        method: UrlMethod,
        valid: SignatureValidity,
    ) -> Result<String, Failure> {
        let method = match method {
            UrlMethod::Get => Method::GET,
            UrlMethod::Head => Method::HEAD,
        };
        self.signed(method, key, None, valid).await
    }

    async fn login_outlasts(&self, lifetime: Duration) -> bool {
        self.rights != LoginRights::SignedByGoogle || lifetime <= ROTATED_AFTER
    }

    async fn send_signed(&self, key: &str, request: SignedRequest) -> Result<(), Failure> {
        self.client.send_signed("gcs", key, request).await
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

    async fn begin_large(&self, key: &str) -> Result<LargeUpload, Failure> {
        let call = Call::new(Method::POST, self.upload("resumable", key));
        let kind = HeaderName::from_static("x-upload-content-type");
        let call = call.header(kind, OCTETS);
        let begun = self.call(format!("gcs begin {key}"), call);
        Ok(LargeUpload {
            key: key.to_owned(),
            id: begun.await?.required(LOCATION.as_str())?.to_owned(),
        })
    }

    /// The last part makes the object: its tag is the object's version.
    async fn send_part(&self, upload: &LargeUpload, part: Part) -> Result<SentPart, Failure> {
        let total = part
            .is_last
            .then_some(part.offset + part.content.len() as u64);
        let object = self.send_range(upload, &part, total).await?;
        let object = object.filter(|object| Some(object.size) == total);
        Ok(SentPart {
            index: part.index,
            tag: object.map(|object| object.version),
        })
    }

    async fn complete(
        self: Arc<Self>,
        _upload: LargeUpload,
        mut parts: Vec<SentPart>,
        _size: u64,
    ) -> Result<Option<String>, Failure> {
        let version = parts.pop().and_then(|last| last.tag).map(Some);
        version.ok_or_else(|| Failure::invalid("gcs send part", "the object has another length"))
    }

    /// The store answers with a status of its own, 499.
    async fn abort(&self, upload: &LargeUpload) -> Result<(), Failure> {
        self.checksums.lock().remove(&upload.key);
        let call = Call::new(Method::DELETE, upload.id.clone());
        let aborted = self.call(format!("gcs abort {}", upload.key), call);
        match aborted.await {
            Err(failure) if !matches!(failure.status, Some(404 | 410 | 499)) => Err(failure),
            _ => Ok(()),
        }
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
