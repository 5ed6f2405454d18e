//! An S3 bucket in memory, which is filled without requests. It checks no signatures.

mod content;
mod multipart;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use httpdate::fmt_http_date;
use parking_lot::Mutex;
use percent_encoding::percent_decode_str;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::response::time_for;
use crate::{MockServer, Request, Response};
use content::Content;
use multipart::Upload;

#[derive(Debug, Clone, Copy, Default)]
pub struct BucketOptions {
    /// Bytes a second for each connection: for all that is sent to the bucket, and for large objects of zeros that it sends.
    pub rate: Option<u64>,
    /// Before each response.
    pub delay: Duration,
    /// Entity tags look like MD5s and are none, as with SSE-KMS.
    pub is_encrypted: bool,
    /// Each listing begins at the first key, as in some Azure accounts.
    pub ignores_start: bool,
    /// A `DELETE` removes any version, whatever its `If-Match` says, as in `MinIO`.
    pub ignores_delete_conditions: bool,
    pub dialect: BucketDialect,
}

/// The answers in which stores differ.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum BucketDialect {
    #[default]
    Amazon,
    /// An expired signature gets 401, and a change with a condition 501.
    Backblaze,
    /// Signatures never expire, as behind a proxy that signs each request itself.
    WithoutExpiry,
}

#[derive(Debug)]
pub struct MockBucket {
    pub server: MockServer,
    objects: Arc<Mutex<Objects>>,
}

#[derive(Debug)]
struct Objects {
    options: BucketOptions,
    by_key: BTreeMap<String, Object>,
    uploads: BTreeMap<String, Upload>,
    begun_uploads: u64,
    traffic: BucketTraffic,
}

/// The requests of a bucket so far.
#[derive(Debug, Clone, Copy, Default)]
pub struct BucketTraffic {
    pub received_bytes: u64,
    /// Of objects, as far as they were asked for.
    pub sent_bytes: u64,
    pub most_parts_at_once: usize,
    parts_in_flight: usize,
}

#[derive(Debug)]
struct Object {
    content: Content,
    etag: String,
    modified: SystemTime,
}

impl MockBucket {
    #[expect(clippy::disallowed_methods, reason = "there is no runtime to stall")]
    pub fn start(options: BucketOptions) -> Self {
        let objects = Arc::new(Mutex::new(Objects {
            options,
            by_key: BTreeMap::new(),
            uploads: BTreeMap::new(),
            begun_uploads: 0,
            traffic: BucketTraffic::default(),
        }));
        let served = Arc::clone(&objects);
        let server = MockServer::start(move |request| {
            let delay = served.lock().begin(request);
            std::thread::sleep(delay);
            let body = Content::of(&request.body);
            let mut response = served.lock().respond(request, body);
            if request.header("connection") != Some("close") {
                response = response.keep_alive();
            }
            let response = response.header("Date", fmt_http_date(now()));
            response.header("x-amz-request-id", "1")
        });
        Self { server, objects }
    }

    pub fn set_delay(&self, delay: Duration) {
        self.objects.lock().options.delay = delay;
    }

    pub fn traffic(&self) -> BucketTraffic {
        self.objects.lock().traffic
    }

    pub fn contains(&self, key: &str) -> bool {
        self.objects.lock().by_key.contains_key(key)
    }

    pub fn put_zeros(&self, key: &str, length: u64) {
        self.objects.lock().put(key, Content::Zeros(length));
    }

    pub fn put(&self, key: &str, content: impl Into<Vec<u8>>) {
        self.objects.lock().put(key, Content::Bytes(content.into()));
    }
}

impl BucketDialect {
    fn refusal(self, request: &Request) -> Option<Response> {
        let is_expired = has_expired(request) == Some(true);
        let is_change = matches!(request.method.as_str(), "PUT" | "DELETE");
        let has_condition = ["if-match", "if-none-match"]
            .into_iter()
            .any(|name| request.header(name).is_some());
        match self {
            Self::Amazon if is_expired => Some(error(403, "AccessDenied")),
            Self::Backblaze if is_expired => Some(Response::new(401).body(
                "<Error><Code>UnauthorizedAccess</Code><Message>Request has expired</Message></Error>",
            )),
            Self::Backblaze if is_change && has_condition => Some(error(501, "NotImplemented")),
            _ => None,
        }
    }
}

impl Objects {
    /// Counts a request, and returns the time that it takes.
    fn begin(&mut self, request: &Request) -> Duration {
        let traffic = &mut self.traffic;
        traffic.received_bytes += request.body.len() as u64;
        traffic.parts_in_flight += usize::from(is_sent_part(request));
        traffic.most_parts_at_once = traffic.most_parts_at_once.max(traffic.parts_in_flight);
        self.options.delay + time_for(request.body.len() as u64, self.options.rate)
    }

    fn put(&mut self, key: &str, content: Content) -> String {
        let etag = content.etag(if self.options.is_encrypted { key } else { "" });
        let object = Object {
            content,
            etag: etag.clone(),
            modified: now(),
        };
        self.by_key.insert(key.to_owned(), object);
        etag
    }

    fn respond(&mut self, request: &Request, body: Content) -> Response {
        self.traffic.parts_in_flight -= usize::from(is_sent_part(request));
        let key = key_of(request.path());
        let object = self.by_key.get(&key);
        let differs = |wanted: &str| object.is_none_or(|it| it.etag != wanted);
        let ignores_condition =
            self.options.ignores_delete_conditions && request.method == "DELETE";
        if let Some(refusal) = self.options.dialect.refusal(request) {
            return refusal;
        }
        match request.method.as_str() {
            _ if !ignores_condition && request.header("if-match").is_some_and(differs) => {
                error(412, "PreconditionFailed")
            }
            "PUT" if object.is_some() && request.header("if-none-match").is_some() => {
                error(412, "PreconditionFailed")
            }
            _ if request
                .query()
                .split('&')
                .any(|it| it.starts_with("upload")) =>
            {
                self.multipart(&key, request, body)
                    .unwrap_or_else(|refusal| *refusal)
            }
            "GET" if key.is_empty() => self.list(request),
            "GET" | "HEAD" => {
                let Some(object) = object else {
                    return error(404, "NoSuchKey");
                };
                let range = request.header("range");
                let part = object.content.slice(range);
                if request.method == "GET" {
                    self.traffic.sent_bytes += part.length();
                }
                let response = Response::new(if range.is_some() { 206 } else { 200 })
                    .header("ETag", &object.etag)
                    .header("Last-Modified", fmt_http_date(object.modified));
                match part {
                    Content::Bytes(bytes) => response.body(bytes),
                    Content::Zeros(length) => response.zeros(length, self.options.rate),
                }
            }
            "PUT" => self.write(&key, request, body),
            "DELETE" => {
                self.by_key.remove(&key);
                Response::new(204)
            }
            "POST" if key.is_empty() => {
                for named in request.text().split("<Key>").skip(1) {
                    self.by_key
                        .remove(named.split('<').next().unwrap_or_default());
                }
                xml("DeleteResult", "")
            }
            _ => error(501, "NotImplemented"),
        }
    }

    fn write(&mut self, key: &str, request: &Request, body: Content) -> Response {
        let Some(source) = request.header("x-amz-copy-source") else {
            return Response::new(200).header("ETag", self.put(key, body));
        };
        let Some(source) = self.by_key.get(&key_of(source)) else {
            return error(404, "NoSuchKey");
        };
        if source.content.length() > multipart::LARGEST_PART {
            return error(400, "InvalidRequest");
        }
        let etag = self.put(key, source.content.clone());
        xml("CopyObjectResult", &format!("<ETag>{etag}</ETag>"))
    }

    fn list(&self, request: &Request) -> Response {
        let field = |name| request.field(name).unwrap_or_default();
        let (prefix, is_delimited) = (field("prefix"), field("delimiter") == "/");
        let mut last = field("continuation-token").max(field("marker"));
        if !self.options.ignores_start {
            last = last.max(field("start-after"));
        }
        let mut left = field("max-keys").parse().unwrap_or(1000_usize).min(1000);
        let mut page = String::new();
        for (key, object) in self.by_key.range(prefix.clone().max(last.clone())..) {
            let Some(rest) = key.strip_prefix(&prefix) else {
                break;
            };
            let directory = rest.split_once('/').filter(|_| is_delimited);
            let entry = directory.map_or_else(|| key.clone(), |it| format!("{prefix}{}/", it.0));
            if entry <= last {
                continue;
            }
            if left == 0 {
                let next = ["NextContinuationToken", "NextMarker"]
                    .map(|it| format!("<{it}>{last}</{it}>"));
                page.extend(next);
                return xml(
                    "ListBucketResult",
                    &(page + "<IsTruncated>true</IsTruncated>"),
                );
            }
            let (size, etag, time) = (
                object.content.length(),
                &object.etag,
                rfc3339(object.modified),
            );
            let _infallible = match directory {
                Some(_) => write!(
                    page,
                    "<CommonPrefixes><Prefix>{entry}</Prefix></CommonPrefixes>"
                ),
                None => write!(
                    page,
                    "<Contents><Key>{key}</Key><Size>{size}</Size><ETag>{etag}</ETag><LastModified>{time}</LastModified></Contents>"
                ),
            };
            (last, left) = (entry, left - 1);
        }
        xml(
            "ListBucketResult",
            &(page + "<IsTruncated>false</IsTruncated>"),
        )
    }
}

fn is_sent_part(request: &Request) -> bool {
    request.query().contains("partNumber=") && !request.body.is_empty()
}

/// `None` unless the request is signed in its URL.
fn has_expired(request: &Request) -> Option<bool> {
    let lifetime = Duration::from_secs(request.field("X-Amz-Expires")?.parse().ok()?);
    Some(request.field("X-Amz-Date")? < rfc3339(now() - lifetime).replace(['-', ':'], ""))
}

/// The path without the bucket's name.
fn key_of(path: &str) -> String {
    let path = percent_decode_str(path).decode_utf8_lossy();
    let parts = path.trim_start_matches('/').split_once('/');
    parts.unwrap_or_default().1.to_owned()
}

fn xml(root: &str, inner: &str) -> Response {
    Response::new(200).body(format!("<{root}>{inner}</{root}>"))
}

fn error(status: u16, code: &str) -> Response {
    Response::new(status).body(format!("<Error><Code>{code}</Code></Error>"))
}

fn rfc3339(time: SystemTime) -> String {
    OffsetDateTime::from(time).format(&Rfc3339).expect("a date")
}

/// In whole seconds.
fn now() -> SystemTime {
    let since = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    SystemTime::UNIX_EPOCH + Duration::from_secs(since.as_secs())
}
