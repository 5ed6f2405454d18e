//! Repeats the SDK's requests. Its own retries are off: they know nothing of a client's budget.

use std::error::Error;
use std::time::Duration;

use aws_sdk_s3::config::http::HttpResponse;
use aws_sdk_s3::error::{ProvideErrorMetadata, SdkError};
use roadstead_objects::{Failure, RetryPolicy, StoreAttempts};
use roadstead_util::Backoff;

use crate::connect::SMALL;
use crate::failure::{describe, failed};
use crate::service::S3Service;

/// The pauses add up to about four seconds.
const LONG: RetryPolicy = RetryPolicy {
    retries: 5,
    backoff: Backoff::new(Duration::from_millis(250), Duration::from_secs(2)),
    total: Duration::MAX,
};
/// Two attempts that time out.
const QUICK: RetryPolicy = RetryPolicy {
    total: Duration::from_secs(20),
    ..LONG
};

/// Refusals that a new signature may end. The SDK takes the store's time from those of a wrong clock, and expired credentials
/// are loaded again.
const SIGNATURE_ERRORS: [&str; 4] = [
    "RequestTimeTooSkewed",
    "SignatureDoesNotMatch",
    "ExpiredToken",
    "ExpiredTokenException",
];

/// How long the store may need for a request.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Pace {
    /// It answers from an index, or moves few bytes.
    Quick,
    Long,
}

impl Pace {
    pub(crate) fn of(bytes: u64) -> Self {
        if bytes <= SMALL {
            Self::Quick
        } else {
            Self::Long
        }
    }
}

impl S3Service {
    /// Sends a request until it succeeds, is refused, or has had its retries.
    pub(crate) async fn send<T, E, F>(
        &self,
        pace: Pace,
        operation: &str,
        key: &str,
        request: impl Fn() -> F,
    ) -> Result<T, Failure>
    where
        E: ProvideErrorMetadata + Error + 'static,
        F: Future<Output = Result<T, SdkError<E, HttpResponse>>>,
    {
        let attempt = || send_once(operation, key, &request);
        self.attempts(pace)
            .repeat(&describe(operation, key), attempt)
            .await
    }

    pub(crate) fn attempts(&self, pace: Pace) -> StoreAttempts<'_> {
        match pace {
            Pace::Quick => StoreAttempts::new(&self.clients.connection, QUICK),
            Pace::Long => StoreAttempts::long(self, LONG),
        }
    }
}

/// One attempt. It takes a second request if this machine's clock is wrong, or the credentials have expired.
pub(crate) async fn send_once<T, E, F>(
    operation: &str,
    key: &str,
    request: &impl Fn() -> F,
) -> Result<T, Failure>
where
    E: ProvideErrorMetadata + Error + 'static,
    F: Future<Output = Result<T, SdkError<E, HttpResponse>>>,
{
    let mut is_signed_again = false;
    loop {
        let failure = match request().await {
            Ok(output) => return Ok(output),
            Err(error) => failed(operation, key, &error),
        };
        if is_signed_again || !SIGNATURE_ERRORS.contains(&failure.code.as_str()) {
            return Err(failure);
        }
        is_signed_again = true;
    }
}
