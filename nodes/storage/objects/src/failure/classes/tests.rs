use roadstead_storage_driver::StoreError;

use crate::Failure;
use crate::fence::{is_accepted, may_retry};

fn answer(status: u16, code: &str) -> Failure {
    Failure::refused("put", status, code, "")
}

#[test]
fn a_transient_answer_proves_nothing_about_the_store() {
    for (status, code) in [
        (400, "ThrottlingException"),
        (400, "IncompleteBody"),
        (400, "Md5Mismatch"),
        (403, "rateLimitExceeded"),
        (409, "PriorRequestNotComplete"),
        (413, ""),
        (503, "ServerBusy"),
    ] {
        let failure = answer(status, code);
        assert!(failure.is_transient(), "{failure:?}");
        assert!(!failure.is_write_refusal(), "{failure:?}");
        assert!(!failure.is_unsupported(), "{failure:?}");
        assert!(!failure.is_conflict(), "{failure:?}");

        let proof = is_accepted(Err(failure));
        assert!(matches!(proof, Err(StoreError::Io { .. })), "{proof:?}");
    }
}

#[test]
fn any_refusal_of_an_expired_request_proves_the_fence() {
    for (status, code) in [
        (400, "ExpiredToken"),
        (401, "UnauthorizedAccess"),
        (403, "AccessDenied"),
        (410, "Gone"),
    ] {
        let expired = Failure::refused("put", status, code, "Request has expired");
        assert!(may_retry(&expired), "{expired:?}");
        assert!(!is_accepted(Err(expired)).unwrap(), "{status}");
    }

    // These have other reasons than the signature.
    for (status, code) in [
        (403, "QuotaExceeded"),
        (404, ""),
        (405, ""),
        (412, "PreconditionFailed"),
        (501, "NotImplemented"),
    ] {
        is_accepted(Err(answer(status, code))).unwrap_err();
    }
}

#[test]
fn a_size_limit_is_named_and_told_from_a_quota() {
    for limited in [answer(413, ""), answer(400, "EntityTooLarge")] {
        let error = limited.writing();
        assert!(!error.is_write_refused(), "{error}");
        assert!(error.to_string().contains("limits the size"), "{error}");
    }

    let full = Failure::refused("put", 413, "EntityTooLarge", "Upload exceeds quota.");
    assert!(!full.is_transient());
    assert!(full.writing().is_full());
}
