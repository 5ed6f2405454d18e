//! Requests on single objects, and listings.

use std::ops::Range;

use async_trait::async_trait;
use bytes::Bytes;
use http::header::{CONTENT_RANGE, CONTENT_TYPE, LOCATION, RANGE};
use http::{HeaderMap, HeaderName, Method};
use roadstead_storage_driver::UrlMethod;

use super::GoogleService;
use super::answers::{FIELDS, Object, Objects, json};
use super::sign::IF_GENERATION;
use crate::call::{Call, OCTETS, escaped, value};
use crate::client::{Answer, StoreClient, TimeLimit};
use crate::connect::unanswered;
use crate::failure::Failure;
use crate::service::{
    LargeUpload, ListPage, NewContent, ObjectFacts, ObjectListing, ObjectService, Part,
    PutCondition, SignatureValidity, SignedPut, Source,
};

/// The most keys in one answer.
const PAGE: usize = 1000;

impl PutCondition {
    /// The generation that the object must have; 0 means none.
    fn generation(&self) -> Option<&str> {
        match self {
            Self::None => None,
            Self::IsAbsent => Some("0"),
            Self::HasVersion(version) => Some(version),
        }
    }
}

impl GoogleService {
    /// Sends bytes of an unfinished object; `total` ends it. Returns the object once it is complete.
    async fn send_range(
        &self,
        upload: &LargeUpload,
        part: &Part,
        total: Option<u64>,
    ) -> Result<Option<ObjectFacts>, Failure> {
        let what = format!("gcs send part {}", upload.key);
        let (mut offset, mut content) = (part.offset, part.content.clone());
        loop {
            let end = offset + content.len() as u64;
            let all = total.map_or_else(|| "*".to_owned(), |total| total.to_string());
            let range = match content.len() {
                0 => format!("bytes */{all}"),
                _ => format!("bytes {offset}-{}/{all}", end - 1),
            };
            let patience = TimeLimit::Sending(content.len() as u64);
            let call = Call::new(Method::PUT, upload.id.clone());
            let call = call.header(CONTENT_TYPE, OCTETS).body(content.clone());
            let call = call.header(CONTENT_RANGE, value(&range));
            let answer = self.call(what.clone(), patience, call).await?;
            if !answer.is_incomplete() {
                return json::<Object>(&what, answer).await?.head(&what).map(Some);
            }
            // The store may keep fewer bytes than it was sent.
            let kept = answer
                .header(RANGE.as_str())
                .and_then(|range| range.rsplit_once('-'));
            let kept = kept.and_then(|(_, last)| last.parse::<u64>().ok());
            let kept = kept.map_or(0, |last| last + 1);
            if kept >= end && total.is_none() {
                return Ok(None);
            }
            let sent = kept
                .checked_sub(offset)
                .and_then(|sent| usize::try_from(sent).ok());
            match sent {
                Some(sent) if sent > 0 && sent <= content.len() => {
                    offset = kept;
                    content = content.slice(sent..);
                }
                _ => return Err(Failure::odd(&what, "the store lost bytes of the upload")),
            }
        }
    }
}

#[async_trait]
impl ObjectService for GoogleService {
    fn name(&self) -> &'static str {
        "gcs"
    }

    fn client(&self) -> &StoreClient {
        &self.client
    }

    fn explain(&self, failure: &Failure) -> (&'static str, &'static str) {
        match failure.status() {
            None if failure.mentions("no credentials") => ("credentials", unanswered(failure)),
            None => ("bucket", unanswered(failure)),
            Some(401) => (
                "credentials",
                "the store does not accept the login: its key was deleted, or this machine's clock is wrong",
            ),
            Some(403) => (
                "credentials",
                "the login may not list the bucket: it needs the role Storage Object User",
            ),
            Some(404) => ("bucket", "there is no such bucket"),
            _ => ("bucket", "the bucket cannot be listed"),
        }
    }

    async fn head(&self, key: &str) -> Result<ObjectFacts, Failure> {
        let what = format!("gcs head {key}");
        let call = Call::new(Method::GET, format!("{}?fields={FIELDS}", self.object(key)));
        let answer = self.call(what.clone(), TimeLimit::Quick, call).await?;
        json::<Object>(&what, answer).await?.head(&what)
    }

    async fn get(&self, key: &str, part: Option<(&str, Range<u64>)>) -> Result<Answer, Failure> {
        let url = format!("{}?alt=media", self.object(key));
        let call = match part {
            None => Call::new(Method::GET, url),
            Some((version, range)) => {
                let range = format!("bytes={}-{}", range.start, range.end.saturating_sub(1));
                let call = Call::new(Method::GET, format!("{url}&generation={version}"));
                call.header(RANGE, value(&range))
            }
        };
        self.call(format!("gcs get {key}"), TimeLimit::Quick, call)
            .await
    }

    async fn put(
        &self,
        key: &str,
        content: Bytes,
        condition: &PutCondition,
    ) -> Result<String, Failure> {
        let what = format!("gcs put {key}");
        let mut url = self.upload("media", key);
        if let Some(generation) = condition.generation() {
            url.extend(["&ifGenerationMatch=", generation]);
        }
        let patience = TimeLimit::Sending(content.len() as u64);
        let call = Call::new(Method::POST, url)
            .header(CONTENT_TYPE, OCTETS)
            .body(content);
        let answer = self.call(what.clone(), patience, call).await?;
        Ok(json::<Object>(&what, answer).await?.head(&what)?.version)
    }

    async fn delete(&self, key: &str, version: Option<&str>) -> Result<(), Failure> {
        let mut url = self.object(key);
        if let Some(version) = version {
            url.extend(["?ifGenerationMatch=", version]);
        }
        let call = Call::new(Method::DELETE, url);
        let deleted = self.call(format!("gcs delete {key}"), TimeLimit::Quick, call);
        deleted.await.map(drop)
    }

    async fn list(&self, listing: &ObjectListing, next: Option<&str>) -> Result<ListPage, Failure> {
        let what = format!("gcs list {}", listing.prefix);
        let most = listing.page.unwrap_or(PAGE).min(PAGE);
        let mut url = format!(
            "{}?maxResults={most}&prefix={}&fields=items({FIELDS}),prefixes,nextPageToken",
            self.object(""),
            escaped(&listing.prefix)
        );
        if listing.folded {
            url.push_str("&delimiter=%2F");
        }
        if let Some(from) = &listing.from {
            url.extend(["&startOffset=", &escaped(from)]);
        }
        if let Some(next) = next {
            url.extend(["&pageToken=", &escaped(next)]);
        }
        let call = Call::new(Method::GET, url);
        let answer = self.call(what.clone(), TimeLimit::Quick, call).await?;
        json::<Objects>(&what, answer).await?.page(&what)
    }

    async fn sign_put(
        &self,
        key: &str,
        content: &NewContent,
        condition: &PutCondition,
        valid: SignatureValidity,
    ) -> Result<SignedPut, Failure> {
        let NewContent::Bytes(content) = content else {
            return Err(Failure::odd("gcs sign", "objects are all of one kind"));
        };
        let generation = condition.generation().map(value);
        let url = self
            .signed(Method::PUT, key, generation.clone(), valid)
            .await?;
        let mut headers = HeaderMap::new();
        headers.insert(CONTENT_TYPE, OCTETS);
        headers.extend(generation.map(|generation| (IF_GENERATION, generation)));
        Ok(SignedPut {
            url,
            headers,
            content: content.clone(),
        })
    }

    async fn sign_read(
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

    async fn put_of_other_kind(&self, _key: &str, _content: Bytes) -> Result<Source, Failure> {
        Err(Failure::odd("gcs put", "objects are all of one kind"))
    }

    async fn is_copied(&self, _key: &str) -> Result<(), Failure> {
        Ok(())
    }

    fn part_size(&self) -> usize {
        self.part_size
    }

    /// The store takes the bytes of an object in their order.
    fn parallel_parts(&self) -> usize {
        1
    }

    async fn begin_large(&self, key: &str) -> Result<LargeUpload, Failure> {
        let call = Call::new(Method::POST, self.upload("resumable", key));
        let kind = HeaderName::from_static("x-upload-content-type");
        let call = call.header(kind, OCTETS);
        let begun = self.call(format!("gcs begin {key}"), TimeLimit::Quick, call);
        Ok(LargeUpload {
            key: key.to_owned(),
            id: begun.await?.required(LOCATION.as_str())?.to_owned(),
        })
    }

    async fn send_part(&self, upload: &LargeUpload, part: Part) -> Result<(), Failure> {
        self.send_range(upload, &part, None).await.map(drop)
    }

    async fn complete(&self, upload: &LargeUpload, last: Part) -> Result<String, Failure> {
        let total = last.offset + last.content.len() as u64;
        match self.send_range(upload, &last, Some(total)).await? {
            Some(head) if head.size == total => Ok(head.version),
            _ => Err(Failure::odd(
                "gcs send part",
                "the object has another length",
            )),
        }
    }

    /// The store answers with a status of its own, 499.
    async fn abort(&self, upload: &LargeUpload) -> Result<(), Failure> {
        let call = Call::new(Method::DELETE, upload.id.clone());
        let aborted = self.call(format!("gcs abort {}", upload.key), TimeLimit::Quick, call);
        match aborted.await {
            Err(failure) if !matches!(failure.status(), Some(404 | 410 | 499)) => Err(failure),
            _ => Ok(()),
        }
    }

    async fn join(&self, sources: &[Source], key: &str) -> Result<(), Failure> {
        self.join_sources(sources, key).await
    }
}
