//! The responses of a store.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use http::header::CONTENT_LENGTH;
use http::{HeaderMap, Response, StatusCode};
use http_body_util::BodyExt as _;
use roadstead_http_client::Incoming;
use roadstead_objects::{Failure, FailureCause, ObjectBody, xml_element};
use serde_json::Value;

/// The limit of an error's body.
const ERROR: usize = 64 << 10;

/// Codes of requests that these credentials may never send, or that the store refuses until an operator acts.
const READ_ONLY: [&str; 8] = [
    "AuthorizationPermissionMismatch",
    "AuthorizationFailure",
    "InsufficientAccountPermissions",
    "AccountIsDisabled",
    "BlobImmutableDueToPolicy",
    "ContainerImmutableDueToPolicy",
    // Google's.
    "forbidden",
    "retentionPolicyNotMet",
];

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

    pub(super) async fn refusal(self) -> Failure {
        let (what, status) = (self.what.clone(), self.status.as_u16());
        let code = self.header("x-ms-error-code").map(str::to_owned);
        let retry_after = self.header("retry-after").map(str::to_owned);
        let body = self.bytes(ERROR).await.unwrap_or_default();
        let body = String::from_utf8_lossy(&body);
        let (known, message) = error_of(&body);
        // Azure adds lines with the request's id and time.
        let message = message.lines().next().unwrap_or_default();
        let refused = refusal(&what, status, &code.unwrap_or(known), message);
        refused.with_retry_after(retry_after.as_deref())
    }
}

/// The store refused a request.
pub(crate) fn refusal(what: &str, status: u16, code: &str, message: &str) -> Failure {
    let is_about_bucket = code.starts_with("Container") || message.contains("bucket");
    let cause = match code {
        _ if status == 404 && !is_about_bucket => FailureCause::Absent,
        _ if READ_ONLY.contains(&code) => FailureCause::ReadOnly,
        "InvalidBlobType" => FailureCause::OtherKind,
        // The blocks have ids of another length.
        "InvalidBlobOrBlock" | "InvalidBlockId" => FailureCause::OtherBlocks,
        _ => FailureCause::Other,
    };
    Failure::refused(what, status, code, message).with_cause(cause)
}

/// Code and message of an error, in XML or in Google's JSON.
fn error_of(body: &str) -> (String, String) {
    let error: Value = serde_json::from_str(body).unwrap_or_default();
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    if error.is_object() {
        let error = &error["error"];
        return (text(&error["errors"][0]["reason"]), text(&error["message"]));
    }
    let element = |name| xml_element(body, name).to_owned();
    (element("Code"), element("Message"))
}

/// A checksum of a listing.
pub(crate) fn decode_md5(md5: &str) -> Option<[u8; 16]> {
    BASE64_STANDARD.decode(md5).ok()?.try_into().ok()
}
