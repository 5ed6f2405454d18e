//! Errors as HTTP responses: the only place that chooses their status and code.

use std::time::Duration;

use axum::body::Body;
use http::{HeaderName, Method, Response, StatusCode, header};
use roadstead_content::RegistryError;
use roadstead_http_server::body::BodyError;
use roadstead_http_server::responses::CLIENT_CLOSED;
use roadstead_images::Missing;
use roadstead_mirror::{MirrorError, PullError};
use roadstead_oci::{Digest, ErrorCode, ErrorDocument, ErrorEntry};
use roadstead_sharing::SharedError;
use roadstead_storage_driver::StoreError;
use roadstead_storage_driver::budget::{RequestBudget, StoreSetback};
use serde_json::{Value, json};

use crate::responses::{json as json_answer, method_list, set};

/// The time after which a client may repeat a request that failed through no fault of its own.
pub(crate) const RETRY_AFTER: Duration = Duration::from_secs(5);

/// Seconds for which a mirrored registry refuses pulls, if it does not say.
const LIMITED_FOR: u64 = 60;

const NO_LOGIN: &str = "the client has no login, and the mirror closes this repository to such clients: configure auth and \
    log in, or set the mirror's `anonymous` to `all`";

/// A response with errors.
#[derive(Debug, Clone)]
pub struct ErrorResponse {
    status: u16,
    entries: Vec<ErrorEntry>,
    headers: Vec<(HeaderName, String)>,
    /// Only for the log.
    missing: Option<Missing>,
    /// Only for the log: the content counts as missing because the client has no login.
    needs_login: bool,
    /// Only for the log: the policy has refused the request, although the status does not say so.
    is_denial: bool,
}

impl ErrorResponse {
    pub fn new(code: ErrorCode, detail: impl Into<Value>) -> Self {
        Self {
            status: code.status(),
            entries: vec![ErrorEntry::new(code, detail)],
            headers: Vec::new(),
            missing: None,
            needs_login: false,
            is_denial: false,
        }
    }

    #[must_use]
    pub fn with_status(self, status: StatusCode) -> Self {
        Self {
            status: status.as_u16(),
            ..self
        }
    }

    /// Replaces the code's message. docker shows that, and not the detail.
    pub(crate) fn with_message(self, message: &str) -> Self {
        let entries = self.entries.into_iter();
        Self {
            entries: entries
                .map(|entry| entry.with_message(message.to_owned()))
                .collect(),
            ..self
        }
    }

    fn with_missing(mut self, missing: Missing) -> Self {
        self.missing = Some(missing);
        match missing {
            Missing::Damaged => self.with_message(missing.explanation()),
            _ => self,
        }
    }

    /// The log names the client's lack of a login as the reason.
    pub(crate) fn for_lack_of_login(mut self) -> Self {
        self.needs_login = true;
        self
    }

    pub(crate) fn with_header(mut self, name: HeaderName, value: impl Into<String>) -> Self {
        self.headers.push((name, value.into()));
        self
    }

    pub(crate) fn status(&self) -> StatusCode {
        StatusCode::from_u16(self.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
    }

    pub fn into_response(self) -> Response<Body> {
        let status = self.status();
        let reported = self.entries.first().map(|entry| self.logged(entry));
        let mut response = json_answer(&ErrorDocument {
            errors: self.entries,
        });
        *response.status_mut() = status;
        for (name, value) in self.headers {
            set(&mut response, name, value);
        }
        if let Some(reported) = reported {
            response.extensions_mut().insert(reported);
        }
        response
    }

    fn logged(&self, entry: &ErrorEntry) -> LoggedError {
        let no_login = self.needs_login.then_some(NO_LOGIN);
        LoggedError {
            // The spelling of the CNCF registry's log: `manifest unknown`.
            code: entry.code().to_ascii_lowercase().replace('_', " "),
            message: entry.message().to_owned(),
            detail: match entry.detail() {
                Value::Null => None,
                Value::String(text) => Some(text.clone()),
                other => Some(other.to_string()),
            },
            cause: self.missing.map(Missing::cause),
            explanation: no_login.or_else(|| self.missing.map(Missing::explanation)),
            is_denial: self.is_denial,
        }
    }
}

/// The first error of a response, for the log.
#[derive(Debug, Clone)]
pub struct LoggedError {
    pub(crate) code: String,
    pub(crate) message: String,
    pub detail: Option<String>,
    pub(crate) cause: Option<&'static str>,
    /// Why the content is missing, with the remedy.
    pub(crate) explanation: Option<&'static str>,
    pub(crate) is_denial: bool,
}

pub(crate) fn unsupported(why: &str) -> Response<Body> {
    ErrorResponse::new(ErrorCode::Unsupported, why).into_response()
}

pub fn read_only() -> Response<Body> {
    unsupported("the registry is read-only")
}

/// The response while a health check fails.
pub(crate) fn unhealthy() -> Response<Body> {
    let detail = "health check failed: please see /debug/health";
    unavailable(detail).into_response()
}

/// This node cannot check the credentials that the cluster requires.
pub(crate) fn superseded() -> Response<Body> {
    let detail = "the cluster has another kind of auth than this node, which waits for its restart: try again";
    unavailable(detail).into_response()
}

/// Without a lease, other nodes may treat this one as gone.
pub fn no_lease() -> Response<Body> {
    let detail = "this node cannot reach the cluster's metadata service: try again";
    unavailable(detail).into_response()
}

/// The server has started during an outage of its storage, and has not claimed it yet.
pub(crate) fn start_postponed() -> Response<Body> {
    let detail = "the registry's storage has been unavailable since its start: try again";
    unavailable(detail).into_response()
}

/// The store cannot tell whether it has the content. A gateway may try another node.
pub(crate) fn store_outage() -> ErrorResponse {
    if let Some(budget) = RequestBudget::current() {
        budget.failed(StoreSetback::default());
    }
    unavailable("the registry's storage failed")
}

pub(crate) fn internal() -> Response<Body> {
    ErrorResponse::new(ErrorCode::Unknown, Value::Null).into_response()
}

impl From<RegistryError> for ErrorResponse {
    fn from(error: RegistryError) -> Self {
        let detail = error.to_string();
        match error {
            RegistryError::NameUnknown(name) => {
                Self::new(ErrorCode::NameUnknown, json!({ "name": name.as_str() }))
            }
            RegistryError::ManifestUnknown { why, .. } => {
                Self::new(ErrorCode::ManifestUnknown, detail).with_missing(why)
            }
            RegistryError::BlobUnknown { digest, why, .. } => {
                Self::new(ErrorCode::BlobUnknown, digest.to_string()).with_missing(why)
            }
            RegistryError::UploadUnknown(why) => {
                Self::new(ErrorCode::BlobUploadUnknown, detail).with_missing(why)
            }
            RegistryError::UploadInvalid(_) => Self::new(ErrorCode::BlobUploadInvalid, detail),
            RegistryError::RangeInvalid { .. } => Self::new(ErrorCode::RangeInvalid, detail),
            RegistryError::SizeInvalid => Self::new(ErrorCode::SizeInvalid, detail),
            RegistryError::BlobTooLarge { .. } => Self::new(ErrorCode::SizeInvalid, detail.clone())
                .with_message(&detail)
                .with_status(StatusCode::PAYLOAD_TOO_LARGE),
            RegistryError::DigestInvalid(_) => Self::new(ErrorCode::DigestInvalid, detail),
            RegistryError::ManifestInvalid(_) | RegistryError::ManifestRefused(_) => {
                Self::new(ErrorCode::ManifestInvalid, detail)
            }
            RegistryError::ManifestTooLarge { .. } => Self::new(ErrorCode::ManifestInvalid, detail)
                .with_status(StatusCode::PAYLOAD_TOO_LARGE),
            RegistryError::ReferencesUnknown(digests) => Self::unknown_references(&digests),
            RegistryError::ReferencesDamaged(digests) => {
                Self::unknown_references(&digests).with_message(&detail)
            }
            RegistryError::TooManyTags { .. } => {
                Self::new(ErrorCode::ManifestInvalid, detail).with_status(StatusCode::URI_TOO_LONG)
            }
            RegistryError::TagImmutable { tag, current, .. }
            | RegistryError::TagTaken { tag, current, .. }
            | RegistryError::TagRestorable { tag, current, .. } => {
                let about = json!({ "tag": tag.as_str(), "digest": current.to_string() });
                Self {
                    is_denial: true,
                    ..Self::new(ErrorCode::TagInvalid, about).with_message(&detail)
                }
            }
            RegistryError::Blocked(blocked) => {
                let about = json!({ "digest": blocked.digest.to_string() });
                Self::new(ErrorCode::Denied, about).with_message(&detail)
            }
            RegistryError::TagUndeletable { .. } => {
                Self::new(ErrorCode::Denied, detail.clone()).with_message(&detail)
            }
            RegistryError::QuotaExceeded(_) => Self::new(ErrorCode::Denied, detail),
            RegistryError::Unsupported(_) | RegistryError::SwitchedOff(_) => {
                Self::new(ErrorCode::Unsupported, detail)
            }
            RegistryError::Body(BodyError::Aborted) => Self {
                status: CLIENT_CLOSED,
                ..Self::new(ErrorCode::BlobUploadInvalid, detail)
            },
            RegistryError::Body(BodyError::Idle(_)) => {
                Self::new(ErrorCode::BlobUploadInvalid, detail)
                    .with_status(StatusCode::REQUEST_TIMEOUT)
            }
            RegistryError::Store(error) => Self::store(&error),
            RegistryError::Metadata(_) | RegistryError::Busy(_) => unavailable(detail),
        }
    }
}

impl From<StoreError> for ErrorResponse {
    fn from(error: StoreError) -> Self {
        RegistryError::Store(error).into()
    }
}

impl SharedError for ErrorResponse {
    fn for_caller(&self) -> Self {
        self.clone()
    }
}

impl From<MirrorError> for ErrorResponse {
    fn from(error: MirrorError) -> Self {
        match error {
            MirrorError::Upstream(error) => Self::upstream(&error),
            MirrorError::Registry(error) => error.into(),
        }
    }
}

impl ErrorResponse {
    fn unknown_references(digests: &[Digest]) -> Self {
        let code = ErrorCode::ManifestBlobUnknown;
        let entries = digests
            .iter()
            .map(|digest| ErrorEntry::new(code, json!({ "digest": digest.to_string() })));
        Self {
            entries: entries.collect(),
            ..Self::new(code, Value::Null)
        }
    }

    /// Content that a mirror does not have. The log has the cause, which may name hosts that clients do not know.
    fn upstream(error: &PullError) -> Self {
        match error {
            PullError::RateLimited { retry_after } => {
                let seconds = retry_after.map_or(LIMITED_FOR, |wait| wait.as_secs().max(1));
                let detail = "the mirrored registry limits the number of pulls";
                Self::new(ErrorCode::TooManyRequests, detail)
                    .with_header(header::RETRY_AFTER, seconds.to_string())
            }
            PullError::LoginRefused(_) => {
                unavailable("the mirrored registry refuses the mirror's login")
            }
            PullError::Invalid(_) => unavailable("the mirrored registry sent wrong content"),
            PullError::Refused(reason) => {
                let message = format!("the mirrored registry refuses the request: {reason}");
                Self::new(ErrorCode::Denied, reason.as_str()).with_message(&message)
            }
            PullError::OtherHost(_) => unavailable(
                "the mirrored registry redirects to a host that fails or is blocked; the mirror's log names it",
            ),
            PullError::NotFound
            | PullError::Denied(_)
            | PullError::Unavailable(_)
            | PullError::Failed(_) => unavailable("the mirrored registry is unavailable"),
        }
    }

    /// Tells clients what helps them to inform an operator; the log has the rest.
    fn store(error: &StoreError) -> Self {
        let budget = RequestBudget::current();
        if budget.as_ref().is_some_and(RequestBudget::is_abandoned) {
            tracing::debug!(%error, "a storage operation ended with its client");
        } else if error.is_outage() {
            tracing::debug!(%error, "a storage operation was refused during an outage");
        } else {
            tracing::error!(%error, "a storage operation failed");
        }
        // A lost lease is no failure of the storage.
        if let Some(budget) = budget.filter(|_| !matches!(error, StoreError::Fenced)) {
            budget.failed(StoreSetback::default());
        }
        match error {
            StoreError::Full(_) => unavailable("the registry's storage is full"),
            StoreError::ReadOnly(_) => unavailable("the registry's storage is read-only"),
            StoreError::Vanished => unavailable("the registry's storage has disappeared"),
            StoreError::Fenced => unavailable("the node lost its lease during the request"),
            StoreError::NotBegun => {
                unavailable("the registry's storage was emptied during the request")
            }
            StoreError::Damaged => Self::new(
                ErrorCode::BlobUploadUnknown,
                "the upload's bytes are lost: push the blob again",
            ),
            StoreError::NotFound(_) | StoreError::TooLarge { .. } | StoreError::Io { .. } => {
                unavailable("the registry's storage failed")
            }
        }
    }
}

pub(crate) fn unavailable(detail: impl Into<Value>) -> ErrorResponse {
    ErrorResponse::new(ErrorCode::Unavailable, detail)
        .with_header(header::RETRY_AFTER, RETRY_AFTER.as_secs().to_string())
}

/// An error becomes a response with its status and code.
pub(crate) type HandlerResult = Result<Response<Body>, ErrorResponse>;

pub(crate) fn invalid_name(text: &str) -> ErrorResponse {
    ErrorResponse::new(ErrorCode::NameInvalid, json!({ "name": text }))
}

pub(crate) fn valid_digest(text: &str) -> Result<Digest, ErrorResponse> {
    text.parse::<Digest>()
        .map_err(|malformed| ErrorResponse::new(ErrorCode::DigestInvalid, malformed.to_string()))
}

pub fn method_not_allowed(allowed: &[Method]) -> Response<Body> {
    let mut response = unsupported("this path does not support the method");
    set(&mut response, header::ALLOW, method_list(allowed));
    response
}
