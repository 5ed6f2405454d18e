//! The responses of a store.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::stream::BoxStream;
use futures::{StreamExt as _, stream};
use http::header::CONTENT_LENGTH;
use http::{HeaderMap, Response, StatusCode};
use http_body_util::BodyExt as _;
use roadstead_http_client::Incoming;
use serde_json::Value;

use crate::failure::Failure;

/// The limit of an error's body.
const ERROR: usize = 64 << 10;
/// A connection without a byte for so long counts as dead.
const STALLED: Duration = Duration::from_secs(30);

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
        header.ok_or_else(|| Failure::odd(&self.what, format!("the answer has no {name}")))
    }

    /// Bytes of the body.
    pub(crate) fn length(&self) -> Result<u64, Failure> {
        let length = self.required(CONTENT_LENGTH.as_str())?;
        length
            .parse()
            .map_err(|_invalid| Failure::odd(&self.what, "the answer has no valid length"))
    }

    pub(crate) fn stream(self) -> BoxStream<'static, Result<Bytes, Failure>> {
        let Self { what, body, .. } = self;
        let pieces = stream::try_unfold(
            (what, body.into_data_stream()),
            |(what, mut body)| async move {
                match tokio::time::timeout(STALLED, body.next()).await {
                    Ok(None) => Ok(None),
                    Ok(Some(Ok(piece))) => Ok(Some((piece, (what, body)))),
                    Ok(Some(Err(error))) => Err(Failure::odd(&what, error.to_string())),
                    Err(_elapsed) => Err(Failure::odd(&what, "stalled")),
                }
            },
        );
        pieces.boxed()
    }

    /// The body, up to this length.
    pub(crate) async fn bytes(self, limit: usize) -> Result<Bytes, Failure> {
        let what = self.what.clone();
        let (mut all, mut body) = (BytesMut::new(), self.stream());
        while let Some(piece) = body.next().await {
            let piece = piece?;
            if piece.len() > limit - all.len() {
                return Err(Failure::odd(&what, "the answer is longer than expected"));
            }
            all.extend_from_slice(&piece);
        }
        Ok(all.freeze())
    }

    pub(super) async fn refusal(self) -> Failure {
        let (what, status) = (self.what.clone(), self.status.as_u16());
        let code = self.header("x-ms-error-code").map(str::to_owned);
        let body = self.bytes(ERROR).await.unwrap_or_default();
        let body = String::from_utf8_lossy(&body);
        let (known, message) = error_of(&body);
        // Azure adds lines with the request's id and time.
        let message = message.lines().next().unwrap_or_default().to_owned();
        Failure::answered(&what, status, code.unwrap_or(known), message)
    }
}

/// Code and message of an error, in XML or in Google's JSON.
fn error_of(body: &str) -> (String, String) {
    let error: Value = serde_json::from_str(body).unwrap_or_default();
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    if error.is_object() {
        let error = &error["error"];
        return (text(&error["errors"][0]["reason"]), text(&error["message"]));
    }
    let within = |name: &str| {
        let (_, rest) = body.split_once(&format!("<{name}>"))?;
        Some(rest.split_once("</")?.0.trim().to_owned())
    };
    let within = |name| within(name).unwrap_or_default();
    (within("Code"), within("Message"))
}
