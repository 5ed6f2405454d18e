//! Requests that expire, so that the store itself refuses late ones.
//!
//! A request is signed first, for a short time and by the store's own clock, as its last answer told it. Then the lease is
//! checked, and then the request is sent. Each retry is signed and checked again.

use std::time::{Duration, SystemTime};

use aws_sdk_s3::presigning::{PresignedRequest, PresigningConfig};
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use roadstead_storage_driver::{FencingToken, RemovalOutcome, StillAllowed, StoreError, StorePath};
use tokio::time::Instant;

use crate::checksum;
use crate::failure::S3Failure;
use crate::list::{PAGE, S3Listing};
use crate::replace::S3Condition;
use crate::store::{AT_ONCE, Bucket, CONTENT_TYPE, with_attributes};

/// How long a signature is valid, by the store's clock.
const VALID: Duration = Duration::from_secs(20);

/// How far the clocks of a store's servers may differ, and drift from ours between two answers.
const CLOCKS: Duration = Duration::from_secs(10);

/// After this time, the store refuses every request signed before.
pub(crate) const EXPIRY: Duration = VALID.saturating_add(CLOCKS);

/// Attempts per request, and the pause before the second; it doubles with each.
const TRIES: u32 = 5;
const BACKOFF: Duration = Duration::from_millis(250);

/// Keys removed per check of the fence.
const REMOVED_AT_ONCE: usize = 256;

/// A fenced request to one object.
#[derive(Debug, Clone)]
enum FencedAction {
    Put(Bytes, S3Condition),
    Delete,
}

impl FencedAction {
    fn name(&self) -> &'static str {
        match self {
            Self::Put(..) => "PutObject",
            Self::Delete => "DeleteObject",
        }
    }
}

/// A signed request that is not sent yet.
struct SignedRequest {
    request: PresignedRequest,
    act: FencedAction,
    key: String,
}

impl Bucket {
    /// The store's time, or a moment earlier.
    pub(crate) async fn time(&self) -> Result<SystemTime, S3Failure> {
        if self.clients.http.time().is_none() {
            let listing = S3Listing {
                prefix: self.keys.places(),
                page: 1,
                ..S3Listing::default()
            };
            listing.page(self, None).await?;
        }
        let time = self.clients.http.time();
        time.ok_or_else(|| S3Failure::odd("sign", "", "the store's answers have no date"))
    }

    async fn signed(
        &self,
        key: &str,
        act: FencedAction,
        since: SystemTime,
    ) -> Result<SignedRequest, S3Failure> {
        let odd = |error: String| S3Failure::odd("sign", key, error);
        let config = PresigningConfig::builder()
            .start_time(since)
            .expires_in(VALID);
        let config = config.build().map_err(|error| odd(error.to_string()))?;
        let client = &self.clients.quick;
        let request = match &act {
            FencedAction::Put(content, condition) => {
                let put = client.put_object().bucket(&self.name).key(key);
                let put = put.content_md5(checksum::of(content).await);
                let put = with_attributes!(put.content_type(CONTENT_TYPE), self.attributes);
                let signed = condition.on(put).presigned(config).await;
                signed.map_err(|error| S3Failure::of("sign", key, &error))?
            }
            FencedAction::Delete => {
                let delete = client.delete_object().bucket(&self.name).key(key);
                let signed = delete.presigned(config).await;
                signed.map_err(|error| S3Failure::of("sign", key, &error))?
            }
        };
        let key = key.to_owned();
        Ok(SignedRequest { request, act, key })
    }

    async fn send(&self, signed: SignedRequest) -> Result<(), S3Failure> {
        let SignedRequest { request, act, key } = signed;
        let operation = act.name();
        let body = match act {
            FencedAction::Put(content, _signed) => content,
            FencedAction::Delete => Bytes::new(),
        };
        let request = request.into_http_1x_request(body.into());
        let answered = self.clients.http.send_signed(request).await;
        let (status, body) = answered.map_err(|error| S3Failure::lost(operation, &key, &*error))?;
        match status {
            200..300 => Ok(()),
            404 if operation == "DeleteObject" => Ok(()),
            _ => Err(S3Failure::answered(operation, &key, status, &body)),
        }
    }
}

/// Why a fenced write failed.
pub(crate) enum S3FencedPutError {
    /// The lease has expired.
    Fenced,
    ByStore(S3Failure),
}

impl S3FencedPutError {
    pub(crate) fn writing(self) -> StoreError {
        match self {
            Self::Fenced => StoreError::Fenced,
            Self::ByStore(failure) => failure.writing(),
        }
    }
}

/// Writes one object if the condition holds, and only while the lease is held.
pub(crate) async fn put_one(
    store: &Bucket,
    token: FencingToken<'_>,
    key: &str,
    content: Bytes,
    condition: &S3Condition,
) -> Result<(), S3FencedPutError> {
    let mut wait = BACKOFF;
    for attempt in 1.. {
        let since = store.time().await.map_err(S3FencedPutError::ByStore)?;
        let act = FencedAction::Put(content.clone(), condition.clone());
        let signed = store.signed(key, act, since).await;
        let signed = signed.map_err(S3FencedPutError::ByStore)?;
        if !(token.is_held)() {
            return Err(S3FencedPutError::Fenced);
        }
        match store.send(signed).await {
            Ok(()) => return Ok(()),
            Err(failure) if attempt < TRIES && failure.may_pass() => {}
            Err(failure) => return Err(S3FencedPutError::ByStore(failure)),
        }
        tokio::time::sleep(wait).await;
        wait *= 2;
    }
    Ok(())
}

/// Removes the content of directories while `still` allows it.
pub(crate) async fn remove(
    store: &Bucket,
    directories: &[StorePath],
    still: StillAllowed<'_>,
) -> Result<Vec<RemovalOutcome>, StoreError> {
    if !still().await {
        return Err(StoreError::Fenced);
    }
    for some in directories.chunks(REMOVED_AT_ONCE) {
        let listed: Vec<_> = some
            .iter()
            .map(|directory| below(store, directory))
            .collect();
        let mut listed = stream::iter(listed).buffer_unordered(AT_ONCE);
        let mut keys = Vec::new();
        while let Some(below) = listed.next().await {
            keys.extend(below.map_err(S3Failure::other)?);
        }
        for some in keys.chunks(REMOVED_AT_ONCE) {
            remove_keys(store, some.to_vec(), still).await?;
        }
    }
    Ok(vec![RemovalOutcome::Removed; directories.len()])
}

async fn below(store: &Bucket, directory: &StorePath) -> Result<Vec<String>, S3Failure> {
    let listing = S3Listing {
        prefix: store.keys.directory(directory),
        page: PAGE,
        ..S3Listing::default()
    };
    let (mut keys, mut token) = (Vec::new(), None);
    loop {
        let page = listing.page(store, token).await?;
        let found = page.contents.unwrap_or_default().into_iter();
        keys.extend(found.filter_map(|object| object.key));
        token = page.next_continuation_token;
        if token.is_none() {
            return Ok(keys);
        }
    }
}

/// Signs all requests, checks the fence, and sends them. A request without an answer may still take effect: then this
/// returns only after its expiry, so that it cannot remove newer files.
async fn remove_keys(
    store: &Bucket,
    mut keys: Vec<String>,
    still: StillAllowed<'_>,
) -> Result<(), StoreError> {
    let (mut wait, mut lost) = (BACKOFF, None);
    for attempt in 1.. {
        let since = store.time().await.map_err(S3Failure::writing)?;
        let mut all = Vec::with_capacity(keys.len());
        for key in &keys {
            let signed = store.signed(key, FencedAction::Delete, since).await;
            all.push(signed.map_err(S3Failure::writing)?);
        }
        if !still().await {
            return Err(StoreError::Fenced);
        }
        let sent: Vec<_> = all
            .into_iter()
            .map(|signed| async {
                let key = signed.key.clone();
                store.send(signed).await.map_err(|failure| (key, failure))
            })
            .collect();
        let mut sent = stream::iter(sent).buffer_unordered(AT_ONCE);
        keys.clear();
        while let Some(sent) = sent.next().await {
            match sent {
                Ok(()) => {}
                Err((key, failure)) if attempt < TRIES && failure.may_pass() => {
                    if failure.status().is_none() {
                        lost = Some(Instant::now());
                    }
                    keys.push(key);
                }
                Err((_, failure)) => return Err(failure.writing()),
            }
        }
        if keys.is_empty() {
            break;
        }
        tokio::time::sleep(wait).await;
        wait *= 2;
    }
    if let Some(lost) = lost {
        tokio::time::sleep_until(lost + EXPIRY).await;
    }
    Ok(())
}

/// Tests whether the store accepts signed requests, and refuses expired ones.
pub(crate) async fn prove(store: &Bucket) -> Result<(), StoreError> {
    // A new key each time: collections may run every minute, and a bucket may keep every version.
    let path = format!("{PROOF}/{}", uuid::Uuid::new_v4());
    let path: StorePath = path.parse().map_err(|_malformed| StoreError::Damaged)?;
    let key = store.keys.file(&path);
    let now = store.time().await.map_err(S3Failure::writing)?;
    let (taken, late) = ("in time".into(), "too late".into());
    let write = store
        .signed(&key, FencedAction::Put(taken, S3Condition::None), now)
        .await;
    let taken = store.send(write.map_err(S3Failure::writing)?).await;
    taken.map_err(|failure| {
        unfit(
            "refuses requests that are signed in their URL",
            Some(failure),
        )
    })?;
    for late in [
        FencedAction::Put(late, S3Condition::None),
        FencedAction::Delete,
    ] {
        let expired = store.signed(&key, late, now - EXPIRY).await;
        match store.send(expired.map_err(S3Failure::writing)?).await {
            Err(failure) if matches!(failure.status(), Some(400 | 403)) => {}
            Ok(()) => return Err(unfit("takes requests that have expired", None)),
            Err(failure) => return Err(failure.writing()),
        }
    }
    let delete = store.signed(&key, FencedAction::Delete, now).await;
    let deleted = store.send(delete.map_err(S3Failure::writing)?).await;
    deleted.map_err(|failure| {
        unfit(
            "refuses removals that are signed in their URL",
            Some(failure),
        )
    })
}

const PROOF: &str = "/roadstead/fence";

fn unfit(reason: &str, failure: Option<S3Failure>) -> StoreError {
    let what = format!(
        "the store {reason}: garbage collection cannot run while the registry takes pushes"
    );
    let source = match failure {
        Some(failure) => std::io::Error::other(failure.other()),
        None => std::io::ErrorKind::Unsupported.into(),
    };
    StoreError::Io { what, source }
}
