//! The failures of requests to S3, and their causes.

use std::error::Error;
use std::io;

use aws_sdk_s3::config::http::HttpResponse;
use aws_sdk_s3::error::{ProvideErrorMetadata, SdkError};
use roadstead_objects::{Failure, FailureCause};
use roadstead_util::error_chain;

/// The operation whose answers have no body, and so no error code.
pub(crate) const HEAD_OBJECT: &str = "HeadObject";

/// The name of a request in errors.
pub(crate) fn describe(operation: &str, key: &str) -> String {
    format!("S3 {operation} {key}")
}

/// Converts the error of a request of the SDK.
pub(crate) fn failed<E>(operation: &str, key: &str, error: &SdkError<E, HttpResponse>) -> Failure
where
    E: ProvideErrorMetadata + Error + 'static,
{
    let (what, metadata) = (describe(operation, key), error.meta());
    let message = match error {
        SdkError::ServiceError(_) => metadata.message().unwrap_or_default().to_owned(),
        _ => error_chain(error),
    };
    if let Some(response) = error.raw_response() {
        let code = metadata.code().unwrap_or_default();
        let status = response.status().as_u16();
        let mut refused = classified(Failure::refused(&what, status, code, &message));
        if operation == HEAD_OBJECT && status == 400 {
            refused.cause = FailureCause::Unexplained;
        }
        return refused.with_retry_after(response.headers().get("retry-after"));
    }
    let kind = match error {
        SdkError::TimeoutError(_) => io::ErrorKind::TimedOut,
        SdkError::DispatchFailure(_) => io::ErrorKind::NotConnected,
        _ => io::ErrorKind::Other,
    };
    let is_unsent = match error {
        SdkError::DispatchFailure(it) => !it.is_timeout() && !it.is_io() && it.as_other().is_none(),
        SdkError::ConstructionFailure(_) => true,
        _ => false,
    };
    let failure = Failure::lost(&what, kind, message);
    if is_unsent {
        // The providers of credentials have retries of their own.
        return failure.with_cause(FailureCause::Credentials);
    }
    failure
}

/// The response makes no sense, or broke off.
pub(crate) fn invalid(operation: &str, key: &str, message: impl Into<String>) -> Failure {
    Failure::invalid(&describe(operation, key), message)
}

/// Adds the cause that status and code mean.
pub(crate) fn classified(failure: Failure) -> Failure {
    let cause = match (failure.status, failure.code.as_str()) {
        (Some(404), "" | "NoSuchKey" | "NotFound") => FailureCause::Absent,
        _ => FailureCause::Other,
    };
    failure.with_cause(cause)
}

/// The upload has ended: by an earlier attempt of this request, or by another request.
pub(crate) fn is_ended_upload(failure: &Failure) -> bool {
    failure.status == Some(404) && matches!(failure.code.as_str(), "" | "NoSuchUpload")
}

#[cfg(test)]
mod tests {
    use aws_runtime::retries::classifiers::{THROTTLING_ERRORS, TRANSIENT_ERRORS};

    use super::*;

    #[test]
    fn each_code_that_amazons_sdk_retries_is_retried() {
        let answer = |code: &str| classified(Failure::refused("put", 400, code, ""));
        for code in THROTTLING_ERRORS {
            assert!(answer(code).is_throttled(), "{code}");
        }
        for code in THROTTLING_ERRORS.iter().chain(TRANSIENT_ERRORS) {
            assert!(answer(code).is_transient(), "{code}");
        }
    }
}
