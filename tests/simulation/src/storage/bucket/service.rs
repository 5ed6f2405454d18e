//! A process's client of the bucket. It replaces Amazon's SDK; the driver with its retries, fences and circuit breaker is the real one.

use std::convert::Infallible;
use std::io::ErrorKind;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use http::header::DATE;
use http::{Method, Request, Response};
use roadstead_http_client::TlsTrust;
use roadstead_objects::expiring_removals::{self, ExpiringRemovals};
use roadstead_objects::{
    Bucket, Failure, FailureCause, LargeUpload, ListPage, ObjectBody, ObjectDriver, ObjectInfo,
    ObjectKeys, ObjectListing, ObjectService, ObjectWrite, Part, PutCondition, RetryPolicy,
    SentPart, ServiceProfile, SignatureValidity, SignedRequest, StoreAttempts, StoreConnection,
    fence, signing,
};
use roadstead_storage_driver::{
    IsHeld, PublishAttempt, RemovalOutcome, StillAllowed, StoreError, StorePath, UrlMethod,
};
use tokio::time::timeout;

use super::{BucketAnswer, BucketRequest, Operation, Refusal, SharedBucket};
use crate::counts::{count_answer, count_request};
use crate::storage::traffic::{SharedTraffic, StorageRequest};
use crate::world::network::{self, Reply, Route};
use crate::world::trace::{self, Detail};
use crate::world::{Address, clock};

/// The properties and retries of the driver for S3.
const PROFILE: ServiceProfile = ServiceProfile {
    name: "s3aws",
    signing_role: "presigned requests",
    part_size: 5 << 20,
    most_parts: 10_000,
    needs_parts_in_order: false,
    most_sources: 10_000,
    has_strict_conditions: false,
    reports_missing_deletes: false,
    versions_are_checksums: true,
    largest_conditional_copy: 32 << 20,
};
const RETRIES: RetryPolicy = RetryPolicy {
    total: Duration::from_secs(20),
    ..fence::RETRIES
};

type BucketResponse = Response<Result<BucketAnswer, Refusal>>;

pub(crate) fn connect(
    from: Address,
    remote: &SharedBucket,
    traffic: &SharedTraffic,
) -> ObjectDriver {
    ObjectDriver::new(Arc::new(BucketClient {
        from,
        remote: Arc::clone(remote),
        traffic: Arc::clone(traffic),
        bucket: Bucket::new(PROFILE, ObjectKeys::new("")),
        connection: StoreConnection::new(TlsTrust::unverified(), None, fence::TIMEOUT),
    }))
}

#[derive(derive_more::Debug)]
#[debug("BucketClient({from})")]
struct BucketClient {
    from: Address,
    remote: SharedBucket,
    traffic: SharedTraffic,
    bucket: Bucket,
    connection: StoreConnection,
}

impl BucketClient {
    async fn send(&self, key: &str, operation: Operation) -> Result<BucketAnswer, Failure> {
        let what = self.describe(operation.name(), key);
        let request = BucketRequest {
            key: key.to_owned(),
            operation,
            expires: None,
        };

        let attempts = StoreAttempts::new(&self.connection, RETRIES);
        attempts
            .repeat(&what, || self.send_once(request.clone()))
            .await
    }

    async fn send_once(&self, request: BucketRequest) -> Result<BucketAnswer, Failure> {
        let what = self.describe(request.operation.name(), &request.key);
        let mut head = Request::new(String::new());
        if !request.operation.is_read() {
            *head.method_mut() = Method::PUT;
        }

        let route = Route {
            from: self.from,
            to: Address::Bucket,
        };
        let remote = Arc::clone(&self.remote);
        let traffic = Arc::clone(&self.traffic);
        let arrive = move |reply: Reply<BucketResponse>| {
            let arrived = StorageRequest::new(route.from, request.operation.name(), &request.key);
            let delay = traffic.lock().delay(&arrived);
            network::after(delay, move || {
                let fate = traffic.lock().fate(&arrived);
                let is_full = traffic.lock().faults.is_full;
                let answer = remote.lock().answer(&request, fate, is_full);
                reply.send(Ok(respond(route.from, &request, answer)));
            });
        };
        let sending = self
            .connection
            .send_by(head, |_head| network::call(route, arrive));

        match timeout(fence::TIMEOUT, sending).await {
            Ok(Ok(response)) => response
                .into_body()
                .map_err(|refusal| refusal.failure(&what)),
            Ok(Err(error)) => Err(Failure::lost(
                &what,
                ErrorKind::NotConnected,
                error.to_string(),
            )),
            Err(_elapsed) => Err(Failure::lost(&what, ErrorKind::TimedOut, "timed out")),
        }
    }
}

/// The bucket's side of a request.
fn respond(
    from: Address,
    request: &BucketRequest,
    answer: Result<BucketAnswer, Refusal>,
) -> BucketResponse {
    let status = answer
        .as_ref()
        .err()
        .map_or(200, |refusal| refusal.status());

    let operation = request.operation.name();
    let body = request.operation.body();
    let counted = format!("bucket: {}: {operation}", subject_of(&request.key));
    count_request(&counted, body.len());
    if let Ok(answer) = &answer {
        let objects = answer.page.objects.iter().map(|object| &object.key);
        let listed: usize = objects
            .chain(&answer.page.directories)
            .map(String::len)
            .sum();
        count_answer(&counted, answer.content.len() + listed);
    }
    trace::mix((from, operation, &request.key, body.len()));
    trace::record(
        Detail::Requests,
        format_args!("      {from} {operation} {}: {status}", request.key),
    );

    let response = Response::builder()
        .status(status)
        .header(DATE, httpdate::fmt_http_date(clock::date()))
        .header("x-amz-request-id", "1");
    response.body(answer).expect("valid headers")
}

/// What a key belongs to, for the counts.
fn subject_of(key: &str) -> &'static str {
    const SUBJECTS: [(&str, &str); 7] = [
        ("docker/registry/v2/blobs/", "blobs"),
        ("docker/", "repositories"),
        ("roadstead/intents/", "history"),
        ("roadstead/journal/", "history"),
        ("roadstead/replication/notes/", "history"),
        ("roadstead/retention/pulls/0.", "pulls, appended"),
        ("roadstead/retention/pulls/", "pulls"),
    ];
    let found = SUBJECTS.iter().find(|(prefix, _)| key.starts_with(prefix));
    found.map_or("other records", |(_, subject)| subject)
}

impl Refusal {
    fn status(self) -> u16 {
        match self {
            Self::Absent => 404,
            Self::Changed => 412,
            Self::Expired | Self::Full => 403,
            Self::InternalError => 500,
        }
    }

    fn failure(self, what: &str) -> Failure {
        let refused = |code, message| Failure::refused(what, self.status(), code, message);
        match self {
            Self::Absent => refused("NoSuchKey", "").with_cause(FailureCause::Absent),
            Self::Changed => refused("PreconditionFailed", ""),
            Self::Expired => refused("AccessDenied", "Request has expired"),
            Self::Full => refused("QuotaExceeded", ""),
            Self::InternalError => refused("InternalError", ""),
        }
    }
}

fn sign(key: &str, operation: Operation, validity: SignatureValidity) -> SignedRequest {
    let mut signed = SignedRequest::default();
    signed.extensions_mut().insert(BucketRequest {
        key: key.to_owned(),
        operation,
        expires: Some(validity.since + validity.lifetime),
    });
    signed
}

#[async_trait]
impl ObjectService for BucketClient {
    fn bucket(&self) -> &Bucket {
        &self.bucket
    }

    fn connection(&self) -> &StoreConnection {
        &self.connection
    }

    async fn head(&self, key: &str) -> Result<ObjectInfo, Failure> {
        let info = self.send(key, Operation::Head).await?.info;
        Ok(ObjectInfo { md5: None, ..info })
    }

    async fn get(
        &self,
        key: &str,
        part: Option<(&str, Range<u64>)>,
    ) -> Result<ObjectBody, Failure> {
        let part = part.map(|(version, range)| (version.to_owned(), range));
        let answer = self.send(key, Operation::Get { part }).await?;

        let length = answer.content.len() as u64;
        let pieces = futures::stream::iter([Ok::<_, Infallible>(answer.content)]);
        let mut body = ObjectBody::new(self.describe("get", key), Some(length), pieces);
        body.version = Some(answer.info.version);
        Ok(body)
    }

    async fn put(
        &self,
        key: &str,
        content: Bytes,
        condition: &PutCondition,
    ) -> Result<String, Failure> {
        let condition = condition.clone();
        Ok(self
            .send(key, Operation::Put { content, condition })
            .await?
            .info
            .version)
    }

    async fn list(&self, listing: &ObjectListing, next: Option<&str>) -> Result<ListPage, Failure> {
        let mut page = listing.clone();
        page.after = next.map(str::to_owned).or(page.after);
        Ok(self
            .send(&listing.prefix, Operation::List(page))
            .await?
            .page)
    }

    async fn read_url(
        &self,
        key: &str,
        _method: UrlMethod,
        _valid: SignatureValidity,
    ) -> Result<String, Failure> {
        Err(signing::unsigned(
            key,
            "the simulated bucket has no URLs".to_owned(),
        ))
    }

    async fn delete(&self, key: &str, version: Option<&str>) -> Result<(), Failure> {
        let version = version.map(str::to_owned);
        self.send(key, Operation::Delete { version })
            .await
            .map(drop)
    }

    async fn delete_version(
        &self,
        key: &str,
        version: &str,
        is_held: IsHeld<'_>,
    ) -> Result<(), Failure> {
        expiring_removals::remove_version(self, key, version, is_held).await
    }

    async fn sign_put(
        &self,
        write: &ObjectWrite<'_>,
        validity: SignatureValidity,
    ) -> Result<SignedRequest, Failure> {
        let operation = Operation::Put {
            content: write.content.clone(),
            condition: write.condition.clone(),
        };
        Ok(sign(write.key, operation, validity))
    }

    async fn send_signed(&self, _key: &str, mut signed: SignedRequest) -> Result<(), Failure> {
        let request = signed
            .extensions_mut()
            .remove()
            .expect("this client has signed it");
        self.send_once(request).await.map(drop)
    }

    async fn remove_fenced(
        &self,
        directories: &[StorePath],
        still: StillAllowed<'_>,
    ) -> Result<Vec<RemovalOutcome>, StoreError> {
        expiring_removals::remove(self, directories, still).await
    }

    async fn prove_fences(&self, key: &str) -> Result<(), StoreError> {
        expiring_removals::prove(self, key).await
    }

    async fn begin_large(&self, key: &str) -> Result<LargeUpload, Failure> {
        Ok(LargeUpload {
            key: key.to_owned(),
            id: String::new(),
        })
    }

    async fn send_part(&self, upload: &LargeUpload, part: Part) -> Result<SentPart, Failure> {
        let Part { index, content, .. } = part;
        self.send(&upload.key, Operation::PutPart { index, content })
            .await?;
        Ok(SentPart { index, tag: None })
    }

    async fn complete(
        self: Arc<Self>,
        upload: LargeUpload,
        _parts: Vec<SentPart>,
        _size: u64,
    ) -> Result<Option<String>, Failure> {
        Ok(Some(
            self.send(&upload.key, Operation::Complete)
                .await?
                .info
                .version,
        ))
    }

    async fn abort(&self, upload: &LargeUpload) -> Result<(), Failure> {
        self.send(&upload.key, Operation::Abort).await.map(drop)
    }

    async fn join(
        self: Arc<Self>,
        sources: &[ObjectInfo],
        key: &str,
        _attempt: PublishAttempt,
    ) -> Result<(), Failure> {
        let copy = Operation::Copy {
            sources: sources.to_vec(),
            condition: PutCondition::None,
        };
        self.send(key, copy).await.map(drop)
    }

    async fn copy_if_absent(&self, source: &ObjectInfo, key: &str) -> Result<(), Failure> {
        let copy = Operation::Copy {
            sources: vec![source.clone()],
            condition: PutCondition::IsAbsent,
        };
        self.send(key, copy).await.map(drop)
    }
}

#[async_trait]
impl ExpiringRemovals for BucketClient {
    async fn sign_delete(
        &self,
        key: &str,
        version: Option<&str>,
        validity: SignatureValidity,
    ) -> Result<SignedRequest, Failure> {
        let version = version.map(str::to_owned);
        Ok(sign(key, Operation::Delete { version }, validity))
    }

    async fn explain_refusal(&self, failure: Failure) -> StoreError {
        failure.into_error()
    }
}
