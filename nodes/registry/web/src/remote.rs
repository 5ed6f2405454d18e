//! The bytes of `roadstead --server`: a form with the words of a command line, and lines of JSON in response.
//!
//! A client and a server may be of different releases: add events, and change none.

use std::convert::Infallible;
use std::time::Duration;

use axum::BoxError;
use axum::body::{Body, Bytes, HttpBody};
use futures::{StreamExt as _, future, stream};
use http::{HeaderName, HeaderValue, Request, header};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize};

/// Marks the request and its response. No form or link can send it.
pub const COMMAND_HEADER: HeaderName = HeaderName::from_static("roadstead-command");

/// Asks for the line of progress: the client has a terminal.
pub const PROGRESS_HEADER: HeaderName = HeaderName::from_static("roadstead-progress");

/// Without it, nginx and gateways hold back the progress.
pub(crate) const UNBUFFERED: HeaderName = HeaderName::from_static("x-accel-buffering");

/// The field for each word.
pub(crate) const WORD: &str = "word";

/// Far below the idle timeouts of proxies, which are 30 s or more.
pub(crate) const HEARTBEAT: Duration = Duration::from_secs(5);

/// A client gives up after this time without a byte.
pub const SILENCE: Duration = Duration::from_mins(1);

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CommandEvent {
    Stdout(String),
    Stderr(String),
    /// Replaces the line of progress, or ends it if it is empty.
    Progress(String),
    Heartbeat,
    /// The last event.
    Exit(u8),
}

/// The body has no announced length, so that a gateway sends it once only: a second restoration would undo the first.
pub fn request(server: &str, login: HeaderValue, words: &[String]) -> http::Result<Request<Body>> {
    let field = |word: &String| format!("{WORD}={}&", utf8_percent_encode(word, NON_ALPHANUMERIC));
    let form: String = words.iter().map(field).collect();
    let body = stream::once(future::ok::<_, Infallible>(form));
    Request::post(format!("{}/ui/-/command", server.trim_end_matches('/')))
        .header(header::AUTHORIZATION, login)
        .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
        .header(COMMAND_HEADER, "1")
        .body(Body::from_stream(body))
}

/// Passes on each line of a response, until its end, a failure or a [`SILENCE`].
pub async fn read_lines<B>(body: B, mut on_line: impl FnMut(&[u8]))
where
    B: HttpBody<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
{
    let (mut pieces, mut line) = (Body::new(body).into_data_stream(), Vec::new());
    while let Ok(Some(Ok(piece))) = tokio::time::timeout(SILENCE, pieces.next()).await {
        for part in piece.split_inclusive(|byte| *byte == b'\n') {
            line.extend_from_slice(part);
            if part.ends_with(b"\n") {
                on_line(&std::mem::take(&mut line));
            }
        }
    }
    on_line(&line);
}
