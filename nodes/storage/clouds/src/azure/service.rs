//! Requests on single objects, and listings.

use std::io;
use std::ops::Range;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use http::header::{IF_MATCH, RANGE};
use http::{HeaderValue, Method};
use roadstead_storage_driver::UrlMethod;

use super::sas::Permission;
use super::signed::header;
use super::{
    AzureService, BLOB_CONTENT_TYPE, BLOB_TYPE, COPY_SOURCE, MS_VERSION, SOURCE_IF_MATCH, VERSION,
    answers, is_altered, join, may_exist, may_write, tag,
};
use crate::call::{Call, OCTETS, escaped, value};
use crate::client::{Answer, StoreClient, TimeLimit};
use crate::connect::unanswered;
use crate::failure::Failure;
use crate::service::{
    LargeUpload, ListPage, NewContent, ObjectFacts, ObjectListing, ObjectService, Part,
    PutCondition, SignatureValidity, SignedPut, Source,
};

/// The most keys in one answer.
const PAGE: usize = 5000;
/// Bytes of a page: a name has at most 1 KiB, and as much is added.
const PAGE_SIZE: usize = 32 << 20;
/// Up to 50,000 parts make an object: 488 GiB.
const PART: usize = 10 << 20;
const PARALLEL: usize = 2;
/// Links are copied at once.
const COPIES: u32 = 100;
const COPY_PAUSE: Duration = Duration::from_millis(100);

const BLOCK: HeaderValue = HeaderValue::from_static("BlockBlob");
const APPEND: HeaderValue = HeaderValue::from_static("AppendBlob");

#[async_trait]
impl ObjectService for AzureService {
    fn name(&self) -> &'static str {
        "azure"
    }

    fn client(&self) -> &StoreClient {
        &self.client
    }

    fn explain(&self, failure: &Failure) -> (&'static str, &'static str) {
        match (failure.code(), failure.status()) {
            (_, None) if failure.mentions("no credentials") => ("credentials", unanswered(failure)),
            (_, None) => ("serviceurl", unanswered(failure)),
            ("ContainerNotFound" | "InvalidResourceName", _) => (
                "container",
                "there is no such container in this account: create it, or correct the name",
            ),
            (code, _) if code.starts_with("Authentication") || failure.mentions("authenticate") => {
                (
                    "accountkey",
                    "the store does not accept the login: its key is another, or this machine's clock is wrong",
                )
            }
            ("AuthorizationFailure", _) => (
                "accountname",
                "the account's firewall does not let this machine in",
            ),
            ("KeyBasedAuthenticationNotPermitted", _) => (
                "accountkey",
                "the account accepts no keys: write credentials.type: default_credentials",
            ),
            (_, Some(401 | 403)) => (
                "credentials",
                "the login may not list the container: it needs the role Storage Blob Data Contributor",
            ),
            _ => ("container", "the container cannot be listed"),
        }
    }

    async fn head(&self, key: &str) -> Result<ObjectFacts, Failure> {
        may_exist(key)?;
        let call = Call::new(Method::HEAD, self.object(key));
        let answer = self.call(format!("azure head {key}"), TimeLimit::Quick, call);
        answers::head(&answer.await?)
    }

    async fn get(&self, key: &str, part: Option<(&str, Range<u64>)>) -> Result<Answer, Failure> {
        may_exist(key)?;
        let mut call = Call::new(Method::GET, self.object(key));
        if let Some((version, range)) = part {
            let range = format!("bytes={}-{}", range.start, range.end.saturating_sub(1));
            call = call
                .header(RANGE, value(&range))
                .header(IF_MATCH, tag(version));
        }
        self.call(format!("azure get {key}"), TimeLimit::Quick, call)
            .await
    }

    async fn put(
        &self,
        key: &str,
        content: Bytes,
        condition: &PutCondition,
    ) -> Result<String, Failure> {
        may_write(key)?;
        let patience = TimeLimit::Sending(content.len() as u64);
        let call = Call::new(Method::PUT, self.object(key)).body(content);
        let call = call.header(BLOB_TYPE, BLOCK).headers(condition.headers());
        let call = call.header(BLOB_CONTENT_TYPE, OCTETS);
        answers::version(
            &self
                .call(format!("azure put {key}"), patience, call)
                .await?,
        )
    }

    async fn delete(&self, key: &str, version: Option<&str>) -> Result<(), Failure> {
        may_exist(key)?;
        let mut call = Call::new(Method::DELETE, self.object(key));
        if let Some(version) = version {
            call = call.header(IF_MATCH, tag(version));
        }
        let deleted = self.call(format!("azure delete {key}"), TimeLimit::Quick, call);
        deleted.await.map(drop)
    }

    async fn list(&self, listing: &ObjectListing, next: Option<&str>) -> Result<ListPage, Failure> {
        if is_altered(&listing.prefix) {
            return Ok(ListPage::default());
        }
        let most = listing.page.unwrap_or(PAGE).min(PAGE);
        let mut url = format!(
            "{}?restype=container&comp=list&maxresults={most}&prefix={}",
            self.object(""),
            escaped(&listing.prefix)
        );
        if listing.folded {
            url.push_str("&delimiter=%2F");
        }
        let what = format!("azure list {}", listing.prefix);
        let list = |url: String| async {
            let call = Call::new(Method::GET, url);
            let answer = self.call(what.clone(), TimeLimit::Quick, call).await?;
            answers::page(&what, &answer.bytes(PAGE_SIZE).await?)
        };
        match (next, &listing.from) {
            (Some(next), _) => list(format!("{url}&marker={}", escaped(next))).await,
            (None, Some(from)) => {
                let short = list(format!("{url}&startFrom={}", escaped(from))).await;
                match short {
                    // Not every account knows the parameter.
                    Err(failure) if failure.status() == Some(400) => list(url).await,
                    listed => listed,
                }
            }
            (None, None) => list(url).await,
        }
    }

    async fn sign_put(
        &self,
        key: &str,
        content: &NewContent,
        condition: &PutCondition,
        valid: SignatureValidity,
    ) -> Result<SignedPut, Failure> {
        may_write(key)?;
        let mut headers = condition.headers();
        headers.insert(MS_VERSION, HeaderValue::from_static(VERSION));
        let content = match content {
            NewContent::Bytes(bytes) => {
                headers.insert(BLOB_TYPE, BLOCK);
                headers.insert(BLOB_CONTENT_TYPE, OCTETS);
                bytes.clone()
            }
            NewContent::Copy(source) => {
                let from = self.signed(&source.key, Permission::Read, valid).await?;
                headers.insert(COPY_SOURCE, header(&from)?);
                headers.insert(SOURCE_IF_MATCH, tag(&source.head.version));
                Bytes::new()
            }
        };
        Ok(SignedPut {
            url: self.signed(key, Permission::Write, valid).await?,
            headers,
            content,
        })
    }

    async fn sign_read(
        &self,
        key: &str,
        _method: UrlMethod,
        valid: SignatureValidity,
    ) -> Result<String, Failure> {
        self.signed(key, Permission::Read, valid).await
    }

    /// Releases 2 and 3 of the reference wrote links as append blobs.
    async fn put_of_other_kind(&self, key: &str, content: Bytes) -> Result<Source, Failure> {
        let what = format!("azure append {key}");
        let create = Call::new(Method::PUT, self.object(key)).header(BLOB_TYPE, APPEND);
        let create = create.header(BLOB_CONTENT_TYPE, OCTETS);
        self.call(what.clone(), TimeLimit::Quick, create).await?;
        let size = content.len() as u64;
        let url = format!("{}?comp=appendblock", self.object(key));
        let append = Call::new(Method::PUT, url).body(content);
        let append = append.header(
            http::HeaderName::from_static("x-ms-blob-condition-appendpos"),
            HeaderValue::from_static("0"),
        );
        let answer = self.call(what.clone(), TimeLimit::Quick, append).await?;
        Ok(Source {
            key: key.to_owned(),
            head: ObjectFacts {
                size,
                version: answers::version(&answer)?,
                modified: None,
            },
        })
    }

    async fn is_copied(&self, key: &str) -> Result<(), Failure> {
        let what = format!("azure copy {key}");
        for _ in 0..COPIES {
            let call = Call::new(Method::HEAD, self.object(key));
            let answer = self.call(what.clone(), TimeLimit::Quick, call).await?;
            match answer.header("x-ms-copy-status") {
                Some("pending") => tokio::time::sleep(COPY_PAUSE).await,
                Some("aborted" | "failed") => return Err(Failure::odd(&what, "the copy failed")),
                _ => return Ok(()),
            }
        }
        Err(Failure::lost(
            &what,
            io::ErrorKind::TimedOut,
            "the copy does not end",
        ))
    }

    fn part_size(&self) -> usize {
        PART
    }

    fn parallel_parts(&self) -> usize {
        PARALLEL
    }

    /// Blocks belong to the object's name.
    async fn begin_large(&self, key: &str) -> Result<LargeUpload, Failure> {
        Ok(LargeUpload {
            key: key.to_owned(),
            id: String::new(),
        })
    }

    async fn send_part(&self, upload: &LargeUpload, part: Part) -> Result<(), Failure> {
        let id = join::numbered(part.number);
        self.put_block(&upload.key, &id, part.content).await
    }

    async fn complete(&self, upload: &LargeUpload, last: Part) -> Result<String, Failure> {
        let ids: Vec<String> = (0..=last.number).map(join::numbered).collect();
        self.send_part(upload, last).await?;
        self.put_block_list(&upload.key, &ids).await
    }

    /// Azure removes blocks that are no part of an object, after a week. Writing the object removes them at once.
    async fn abort(&self, upload: &LargeUpload) -> Result<(), Failure> {
        self.put(&upload.key, Bytes::new(), &PutCondition::None)
            .await?;
        self.delete(&upload.key, None).await
    }

    async fn join(&self, sources: &[Source], key: &str) -> Result<(), Failure> {
        self.join_sources(sources, key).await
    }
}
