//! Writes that expire, so that the store itself refuses late ones.
//!
//! A request is signed first, for a short time and by the store's own clock, as its last answer told it. Then the lease is
//! checked, and then the request is sent. Each retry is signed and checked again.

use std::time::Duration;

use bytes::Bytes;
use http::Method;
use roadstead_storage_driver::{FencingToken, StoreError, StorePath};
use tokio::time::Instant;

use crate::call::Call;
use crate::failure::Failure;
use crate::service::{NewContent, PutCondition, SignatureValidity, SignedPut};
use crate::store::Store;

/// How long a signature is valid, by the store's clock.
const VALID: Duration = Duration::from_secs(20);

/// How far the clocks of a store's servers may differ, and drift from ours between two answers.
const CLOCKS: Duration = Duration::from_secs(10);

/// After this time, the store refuses every request signed before.
pub(crate) const EXPIRY: Duration = VALID.saturating_add(CLOCKS);

/// For a signature that has to expire. The store's time is known up to a second.
const SHORT: Duration = Duration::from_secs(3);

/// For one request, until the answer is complete.
const TIME_LIMIT: Duration = Duration::from_secs(10);

/// Attempts per request, and the pause before the second; it doubles with each.
const TRIES: u32 = 5;
const BACKOFF: Duration = Duration::from_millis(250);

const PUT: &str = "fenced put";

/// Why a fenced write failed.
#[derive(Debug)]
pub(crate) enum FencedPutError {
    /// The lease has expired.
    Fenced,
    ByStore(Failure),
}

impl From<Failure> for FencedPutError {
    fn from(failure: Failure) -> Self {
        Self::ByStore(failure)
    }
}

impl FencedPutError {
    pub(crate) fn writing(self) -> StoreError {
        match self {
            Self::Fenced => StoreError::Fenced,
            Self::ByStore(failure) => failure.writing(),
        }
    }
}

async fn send(store: &Store, key: &str, signed: SignedPut) -> Result<(), Failure> {
    let what = format!("{} {PUT} {key}", store.service.name());
    let call = Call::new(Method::PUT, signed.url).headers(signed.headers);
    let request = call.body(signed.content).request(&what)?;
    let client = store.service.client();
    client.once(&what, TIME_LIMIT, request).await.map(drop)
}

/// Writes one object if the condition holds, and only while the lease is held.
pub(crate) async fn put_one(
    store: &Store,
    token: FencingToken<'_>,
    key: &str,
    content: &NewContent,
    condition: &PutCondition,
) -> Result<(), FencedPutError> {
    let (mut left, mut wait) = (TRIES, BACKOFF);
    loop {
        let valid = SignatureValidity {
            since: store.time().await?,
            time: VALID,
        };
        let signed = store.service.sign_put(key, content, condition, valid);
        let signed = signed.await;
        if !(token.is_held)() {
            return Err(FencedPutError::Fenced);
        }
        left -= 1;
        let sent = match (signed, content) {
            // A single registry that cannot sign: its collections run while it is stopped.
            (Err(failure), NewContent::Bytes(bytes))
                if failure.is_unsigned() && !store.relies_on_fences() =>
            {
                let put = store.service.put(key, bytes.clone(), condition);
                put.await.map(drop)
            }
            (Err(failure), _) => Err(failure),
            (Ok(signed), _) => send(store, key, signed).await,
        };
        match sent {
            Ok(()) => return Ok(()),
            // A slow request may arrive after its expiry: a new signature helps.
            Err(failure) if left > 0 && (failure.may_pass() || has_expired(&failure)) => {}
            Err(failure) => return Err(failure.into()),
        }
        tokio::time::sleep(wait).await;
        wait *= 2;
    }
}

fn has_expired(failure: &Failure) -> bool {
    matches!(failure.status(), Some(400 | 403))
        && ["AuthenticationFailed", "ExpiredToken"].contains(&failure.code())
}

/// Refuses links without a fence from now on, if this login can sign them.
pub(crate) async fn require(store: &Store) -> Result<(), Failure> {
    let valid = SignatureValidity {
        since: store.time().await?,
        time: VALID,
    };
    let key = format!("{}signed", store.keys.places());
    let content = NewContent::Bytes(Bytes::new());
    let signed = store
        .service
        .sign_put(&key, &content, &PutCondition::None, valid);
    signed.await?;
    store.rely_on_fences();
    Ok(())
}

/// Tests whether the store refuses what comes too late: expired writes, and removals of an earlier version.
pub(crate) async fn prove(store: &Store) -> Result<(), StoreError> {
    // A new key each time: collections may run every minute, and a store may keep every version.
    let path = format!("/roadstead/fence/{}", uuid::Uuid::new_v4());
    let path: StorePath = path.parse().map_err(|_malformed| StoreError::Damaged)?;
    let key = store.keys.file(&path);
    let sign = async |content: &'static str, time| {
        let since = store.time().await?;
        let (content, valid) = (
            NewContent::Bytes(content.into()),
            SignatureValidity { since, time },
        );
        let signed = store
            .service
            .sign_put(&key, &content, &PutCondition::None, valid);
        signed.await
    };
    let short = sign("too late", SHORT).await;
    let short = short.map_err(|failure| unfit("cannot fence late writes", Some(failure)))?;
    store.rely_on_fences();
    let signed_at = Instant::now();
    let mut versions = Vec::new();
    for content in ["in time", "newer"] {
        let sent = match sign(content, VALID).await {
            Ok(signed) => send(store, &key, signed).await,
            Err(failure) => Err(failure),
        };
        sent.map_err(|failure| {
            unfit(
                "refuses requests that are signed in their URL",
                Some(failure),
            )
        })?;
        let head = store.service.head(&key).await.map_err(Failure::writing)?;
        versions.push(head.version);
    }
    let older = versions.first().map(String::as_str);
    match store.service.delete(&key, older).await {
        Err(failure) if failure.is_changed() || failure.is_absent() => {}
        Ok(()) => return Err(unfit("ignores the version in a request to delete", None)),
        Err(failure) => return Err(failure.writing()),
    }
    tokio::time::sleep_until(signed_at + SHORT + Duration::from_secs(1)).await;
    if is_taken(store, &key, short.clone()).await? {
        // Another server of the store may have a clock that is behind.
        tokio::time::sleep(CLOCKS).await;
        if is_taken(store, &key, short).await? {
            return Err(unfit("takes requests that have expired", None));
        }
    }
    let deleted = store.service.delete(&key, None).await;
    deleted.map_err(Failure::writing)
}

async fn is_taken(store: &Store, key: &str, signed: SignedPut) -> Result<bool, StoreError> {
    match send(store, key, signed).await {
        Ok(()) => Ok(true),
        Err(failure) if matches!(failure.status(), Some(400 | 403)) => Ok(false),
        Err(failure) => Err(failure.writing()),
    }
}

fn unfit(reason: &str, failure: Option<Failure>) -> StoreError {
    let what = format!(
        "the store {reason}: garbage collection cannot run while the registry takes pushes"
    );
    let source = match failure {
        Some(failure) => std::io::Error::other(failure.other()),
        None => std::io::ErrorKind::Unsupported.into(),
    };
    StoreError::Io { what, source }
}
