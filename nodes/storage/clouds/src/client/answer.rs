//! The responses of a store.

use std::io;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use http::header::CONTENT_LENGTH;
use http::{HeaderMap, Response, StatusCode};
use http_body_util::BodyExt as _;
use roadstead_http_client::Incoming;
use roadstead_objects::{Failure, FailureCause, ObjectBody, RunningMd5, xml_element};
use roadstead_util::jitter;
use serde_json::Value;

/// The limit of an error's body.
const ERROR: usize = 64 << 10;

/// Codes of objects under a retention policy or a hold.
const RETAINED: [&str; 7] = [
    "BlobImmutableDueToPolicy",
    "BlobImmutableDueToLegalHold",
    "ContainerImmutableDueToPolicy",
    // Google's.
    "retentionPolicyNotMet",
    "RetentionPolicyNotMet",
    "objectUnderActiveHold",
    "ObjectUnderActiveHold",
];
/// Google also refuses those with the code `forbidden`, and this text.
const RETAINED_TEXT: &str = " and cannot be deleted";

/// Codes of a missing container or bucket.
const NO_BUCKET: [&str; 2] = ["ContainerNotFound", "NoSuchBucket"];
/// Google's JSON API has one code for a missing bucket and a missing object. Only the beginning of the message is free of names.
const NO_BUCKET_TEXT: &str = "The specified bucket does not exist";

/// Headers that only the stores send.
const REQUEST_IDS: [&str; 2] = ["x-ms-request-id", "x-guploader-uploadid"];

/// Google takes one write a second to a name: the pause after a 429 is a random time between a second and this.
const AFTER_LIMIT: Duration = Duration::from_millis(1500);

/// Google's answer to bytes of an unfinished object.
const INCOMPLETE: StatusCode = StatusCode::PERMANENT_REDIRECT;

/// The store's answer to a successful request.
#[derive(Debug)]
pub(crate) struct Answer {
    what: String,
    status: StatusCode,
    headers: HeaderMap,
    body: Incoming,
}

impl Answer {
    pub(super) fn new(what: &str, response: Response<Incoming>) -> Self {
        let (head, body) = response.into_parts();
        Self {
            what: what.to_owned(),
            status: head.status,
            headers: head.headers,
            body,
        }
    }

    pub(super) fn is_success(&self) -> bool {
        self.status.is_success() || self.is_incomplete()
    }

    /// The store waits for more bytes of the object.
    pub(crate) fn is_incomplete(&self) -> bool {
        self.status == INCOMPLETE
    }

    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// A header that every answer of this kind has.
    pub(crate) fn required(&self, name: &str) -> Result<&str, Failure> {
        let header = self.header(name);
        header.ok_or_else(|| Failure::invalid(&self.what, format!("the answer has no {name}")))
    }

    /// Bytes of the body.
    pub(crate) fn length(&self) -> Result<u64, Failure> {
        let length = self.required(CONTENT_LENGTH.as_str())?;
        length
            .parse()
            .map_err(|_invalid| Failure::invalid(&self.what, "the answer has no valid length"))
    }

    /// The body, which is that version of an object.
    pub(crate) fn body(self, version: Option<String>) -> ObjectBody {
        let length = self.length().ok();
        let mut body = ObjectBody::new(self.what, length, self.body.into_data_stream());
        body.version = version;
        body
    }

    /// The body, up to this length.
    pub(crate) async fn bytes(self, limit: usize) -> Result<Bytes, Failure> {
        self.body(None).bytes(limit).await
    }

    pub(super) async fn refusal(self, is_get: bool) -> Failure {
        let (what, status) = (self.what.clone(), self.status.as_u16());
        let code = self.header("x-ms-error-code").map(str::to_owned);
        let retry_after = self.header("retry-after").map(str::to_owned);
        let is_marked = code.is_some() || REQUEST_IDS.iter().any(|id| self.header(id).is_some());
        let body = self.bytes(ERROR).await.unwrap_or_default();
        let body = String::from_utf8_lossy(&body);
        if status == 404 && !is_marked && !is_stores_404(&body, is_get) {
            let message = "the answer (404 Not Found) is not the store's: another server, such as a proxy, answers at its address";
            return Failure::lost(&what, io::ErrorKind::NotConnected, message);
        }
        let (known, message) = error_of(&body);
        // Azure adds lines with the request's id and time.
        let message = message.lines().next().unwrap_or_default();
        let refused = refusal(&what, status, &code.unwrap_or(known), message);
        let mut refused = refused.with_retry_after(retry_after.as_deref());
        if status == 429 {
            let least = jitter(AFTER_LIMIT, 0.7..1.0);
            refused.retry_after = refused.retry_after.max(Some(least));
        }
        refused
    }
}

/// Whether a store gives a 404 with this body. Google's downloads call their plain text `text/html`, as a proxy does its
/// page, so the headers do not tell. Emulators answer `Not Found`.
fn is_stores_404(body: &str, is_get: bool) -> bool {
    let (code, message) = error_of(body);
    match body.trim() {
        "" => !is_get,
        "Not Found" => true,
        text => text.starts_with("No such object") || !code.is_empty() || !message.is_empty(),
    }
}

/// The store refused a request.
pub(crate) fn refusal(what: &str, status: u16, code: &str, message: &str) -> Failure {
    let is_about_bucket = NO_BUCKET.contains(&code) || message.starts_with(NO_BUCKET_TEXT);
    let is_retained =
        RETAINED.contains(&code) || (status == 403 && message.contains(RETAINED_TEXT));
    let failure = Failure::refused(what, status, code, message);
    let cause = match code {
        _ if status == 404 && !is_about_bucket => FailureCause::Absent,
        _ if is_retained => FailureCause::Retained,
        _ if failure.is_throttled() || status == 500 => FailureCause::Busy,
        "InvalidBlobType" => FailureCause::OtherKind,
        // The blocks have ids of another length.
        "InvalidBlobOrBlock" | "InvalidBlockId" => FailureCause::OtherBlocks,
        _ => FailureCause::Other,
    };
    failure.with_cause(cause)
}

/// Code and message of an error: in XML, in Google's JSON, or in the plain text of Google's downloads.
fn error_of(body: &str) -> (String, String) {
    let error: Value = serde_json::from_str(body).unwrap_or_default();
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    if error.is_object() {
        let error = &error["error"];
        return (text(&error["errors"][0]["reason"]), text(&error["message"]));
    }
    // Other plain text may be a proxy's, and repeat a signed URL.
    if body.starts_with(NO_BUCKET_TEXT) {
        return (String::new(), NO_BUCKET_TEXT.to_owned());
    }
    let element = |name| xml_element(body, name).to_owned();
    (element("Code"), element("Message"))
}

/// The checksum of a request's body, as both stores want it.
pub(crate) async fn encoded_md5(content: &Bytes) -> String {
    BASE64_STANDARD.encode(RunningMd5::of(content).await)
}

/// A checksum of a listing.
pub(crate) fn decode_md5(md5: &str) -> Option<[u8; 16]> {
    BASE64_STANDARD.decode(md5).ok()?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cause(status: u16, body: &str) -> FailureCause {
        let (code, message) = error_of(body);
        refusal("get", status, &code, &message).cause
    }

    fn json(reason: &str, message: &str) -> String {
        let error = serde_json::json!({"message": message, "errors": [{"reason": reason}]});
        serde_json::json!({ "error": error }).to_string()
    }

    #[test]
    fn no_name_makes_a_missing_object_a_missing_bucket() {
        let xml = |code| format!("<Error><Code>{code}</Code><Message>x</Message></Error>");
        let object = format!("No such object: my-bucket/{NO_BUCKET_TEXT}/bitbucket");
        for body in [json("notFound", &object), object, xml("NoSuchKey")] {
            assert_eq!(cause(404, &body), FailureCause::Absent, "{body}");
        }
        let bucket = format!("{NO_BUCKET_TEXT}.");
        let in_json = json("notFound", &bucket);
        for body in [
            in_json,
            bucket,
            xml("NoSuchBucket"),
            xml("ContainerNotFound"),
        ] {
            assert_eq!(cause(404, &body), FailureCause::Other, "{body}");
        }
    }

    #[test]
    fn a_retention_policy_is_told_from_a_missing_permission() {
        let retained = "Object 'b/o' is subject to bucket's retention policy and cannot be deleted, overwritten or archived";
        let denied = "a@b does not have storage.objects.delete access to b/retention-policy.";
        let cause = |message| cause(403, &json("forbidden", message));
        assert_eq!(cause(retained), FailureCause::Retained);
        assert_eq!(cause(denied), FailureCause::Other);
    }

    #[test]
    fn a_rate_limit_is_told_from_a_missing_permission() {
        let limited = json("userRateLimitExceeded", "Too many requests.");
        assert_eq!(cause(403, &limited), FailureCause::Busy);
    }

    #[test]
    fn the_404_of_a_proxy_is_not_the_stores() {
        let xml = "<?xml version='1.0'?><Error><Code>NoSuchKey</Code></Error>";
        for body in [
            json("notFound", "x").as_str(),
            xml,
            "No such object: b/o",
            "Not Found\n",
            NO_BUCKET_TEXT,
        ] {
            assert!(is_stores_404(body, true), "{body}");
        }
        let page = "<html><body><h1>404 Not Found</h1>nginx</body></html>";
        for body in [page, "404 page not found", r#"{"message": "no route"}"#, ""] {
            assert!(!is_stores_404(body, true), "{body}");
        }
        assert!(is_stores_404("", false));
    }
}
