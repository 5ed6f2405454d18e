//! Writes that expire, so that the store itself refuses late ones.
//!
//! A request is signed first, for a short time and by the store's own clock, as its last response told it. Then the lease is
//! checked, and then the request is sent. Each retry is signed and checked again.

use std::io;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};

use roadstead_storage_driver::{FencingToken, StoreError};
use roadstead_util::{Backoff, scaled};

use crate::hung_attempts::HungAttempts;
use crate::{
    Failure, FailureCause, ObjectService, ObjectWrite, RepeatedWrite, RetryPolicy,
    SignatureValidity, SignedRequest, StoreAttempts, list,
};

/// How long a signature is valid, by the store's clock.
pub const LIFETIME: Duration = Duration::from_secs(20);

/// How far the clocks of a store's servers may differ, and drift from ours between two responses.
pub const CLOCK_SKEW: Duration = Duration::from_secs(10);

/// After this time, the store refuses every request signed before.
pub const EXPIRY: Duration = LIFETIME.saturating_add(CLOCK_SKEW);

/// A store's responses have whole seconds.
const DATE_STEP: Duration = Duration::from_secs(1);

/// The timeout of one signed request.
pub const TIMEOUT: Duration = Duration::from_secs(10);

/// The refusal of a signature in a header whose date is too far from the store's time.
pub const TOO_SKEWED: &str = "RequestTimeTooSkewed";

/// The retries of a signed request: the pauses add up to about four seconds.
pub const RETRIES: RetryPolicy = RetryPolicy {
    retries: 5,
    backoff: Backoff::new(Duration::from_millis(250), Duration::from_secs(2)),
    total: Duration::MAX,
};

/// Why a fenced write failed.
#[derive(Debug, derive_more::From)]
pub enum FencedPutError {
    /// The lease has expired.
    Fenced,
    #[from]
    ByStore(Failure),
}

impl FencedPutError {
    pub fn writing(self) -> StoreError {
        match self {
            Self::Fenced => StoreError::Fenced,
            Self::ByStore(failure) => failure.writing(),
        }
    }
}

/// The store's time, or a moment earlier.
pub async fn store_time(service: &dyn ObjectService) -> Result<SystemTime, Failure> {
    if service.connection().time().is_none() {
        list::first_key(service, &service.bucket().keys.staging_prefix()).await?;
    }
    service.connection().time().ok_or_else(|| {
        let what = service.describe("sign", "");
        Failure::invalid(&what, "the store's answers have no date")
    })
}

/// The validity of a signature that begins now.
pub async fn validity(
    service: &dyn ObjectService,
    lifetime: Duration,
) -> Result<SignatureValidity, Failure> {
    let since = store_time(service).await?;
    Ok(SignatureValidity { since, lifetime })
}

/// Refuses links without a fence from now on. For a login that has signed a request.
pub fn require(service: &dyn ObjectService) {
    let required = &service.bucket().requires_fences;
    required.store(true, Ordering::SeqCst);
}

/// Whether links without a fence are refused.
pub fn is_required(service: &dyn ObjectService) -> bool {
    service.bucket().requires_fences.load(Ordering::SeqCst)
}

/// Sends one signed request. Each store words the refusal of an expired signature differently, so only the time tells it from a
/// lack of permission.
pub(crate) async fn send_expiring(
    service: &dyn ObjectService,
    key: &str,
    request: SignedRequest,
    validity: SignatureValidity,
) -> Result<(), Failure> {
    let sent = service.send_signed(key, request).await;

    let expiry = validity.since + validity.lifetime;
    let has_expired = service
        .connection()
        .time()
        .is_some_and(|now| now + DATE_STEP >= expiry);
    sent.map_err(|failure| {
        if has_expired && failure.is_write_refusal() {
            return Failure {
                kind: io::ErrorKind::TimedOut,
                ..failure.with_cause(FailureCause::Late)
            };
        }
        failure
    })
}

/// Writes one object if the condition holds, and only while the lease is held.
pub(crate) async fn put_one(
    service: &dyn ObjectService,
    token: FencingToken<'_>,
    write: &ObjectWrite<'_>,
    hung: &mut HungAttempts,
) -> Result<(), FencedPutError> {
    let what = service.describe("put", write.key);
    let mut attempts = StoreAttempts::new(service.connection(), RETRIES);
    let (mut repeated, mut was_refused) = (RepeatedWrite::new(service, write), false);
    loop {
        let validity = validity(service, scaled(LIFETIME)).await?;
        let signed = service.sign_put(write, validity).await;
        if !(token.is_held)() {
            return Err(FencedPutError::Fenced);
        }
        let sent = match signed {
            Ok(signed) => {
                let sending = send_expiring(service, write.key, signed, validity);
                hung.send(&mut attempts, &what, sending).await
            }
            Err(failure) => Err(failure),
        };
        let Err(failure) = sent else {
            return Ok(());
        };
        // A single registry without working signatures: its collections run while it is stopped. One refusal by the store
        // may be due to an expired signature, or to a revoked key.
        if failure.cause == FailureCause::Unsigned && !is_required(service) {
            if !(token.is_held)() {
                return Err(FencedPutError::Fenced);
            }
            if failure.status.is_none() || was_refused {
                attempts.settle();
                let put = service.put(write.key, write.content.clone(), &write.condition);
                return Ok(put.await.map(drop)?);
            }
            was_refused = true;
        }
        if !may_retry(&failure) {
            return Err(failure.into());
        }
        tracing::debug!(target: "recovery", "signing a failed write again");
        let written = Box::pin(repeated.pause(&mut attempts, failure)).await?;
        if written.is_some() {
            return Ok(());
        }
    }
}

/// Sends a signed request of a proof of the fences, and a new one after each failure that `is_retried`.
pub async fn send_for_proof<F>(
    service: &dyn ObjectService,
    key: &str,
    is_retried: fn(&Failure) -> bool,
    sign: impl Fn() -> F,
) -> Result<(), Failure>
where
    F: Future<Output = Result<SignedRequest, Failure>>,
{
    let what = service.describe("put", key);
    let mut attempts = StoreAttempts::new(service.connection(), RETRIES);
    loop {
        let sending = service.send_signed(key, sign().await?);
        match attempts.once(&what, sending).await {
            Err(failure) if is_retried(&failure) => attempts.pause(failure).await?,
            sent => return sent,
        }
    }
}

/// A retry with a new signature may succeed: the failure is transient, the request arrived after its expiry, or its key was
/// revoked.
pub fn may_retry(failure: &Failure) -> bool {
    let is_about_signature = failure.cause == FailureCause::Unsigned
        || failure.message.to_ascii_lowercase().contains(" expired")
        || matches!(failure.code.as_str(), "ExpiredToken" | TOO_SKEWED);
    failure.is_transient() || (failure.is_refusal() && is_about_signature)
}

/// Whether the store accepted a request that it should refuse as expired. Stores refuse it with various statuses.
pub fn is_accepted(sent: Result<(), Failure>) -> Result<bool, StoreError> {
    // These concern the object, the route or the space, and so say nothing about the signature.
    let has_other_reason = |failure: &Failure| {
        failure.is_answer()
            || matches!(failure.status, Some(404 | 405))
            || failure.names_lack_of_space()
    };
    match sent {
        Ok(()) => Ok(true),
        Err(failure) if failure.is_refusal() && !has_other_reason(&failure) => Ok(false),
        Err(failure) => Err(failure.writing()),
    }
}

/// The error of a store whose fences do not hold. A transient failure does not show that.
pub fn unfit(reason: &str, mut failure: Option<Failure>) -> StoreError {
    if let Some(transient) = failure.take_if(|it| it.is_transient()) {
        return transient.into_error();
    }
    let what = format!(
        "the store {reason}: garbage collection cannot run while the registry takes pushes"
    );
    let source = match failure {
        Some(failure) => io::Error::other(failure.into_error()),
        None => io::ErrorKind::Unsupported.into(),
    };
    StoreError::Io { what, source }
}
