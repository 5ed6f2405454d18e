//! Checks of a request before the store looks at its bucket: the time by the store's clock, and `Content-MD5`.

use std::time::{Duration, SystemTime};

use aws_smithy_types::date_time::Format;
use aws_smithy_types::{DateTime, base64};
use bytes::Bytes;
use http::header::{CONTENT_LENGTH, DATE};
use http::{HeaderValue, Request, Response, StatusCode, Uri};
use http_body_util::BodyExt as _;
use md5::{Digest as _, Md5};
use s3s::service::S3Service;
use s3s::{Body, HttpError, HttpResponse};

use super::now;

/// The largest clock difference that a signature may have.
const TOLERANCE: Duration = Duration::from_mins(15);

#[derive(Clone)]
pub(crate) struct CheckedService {
    pub(crate) service: S3Service,
    /// How far the store's clock is ahead.
    pub(crate) ahead: Duration,
}

impl CheckedService {
    pub(crate) async fn call(
        self,
        request: Request<hyper::body::Incoming>,
    ) -> Result<HttpResponse, HttpError> {
        let time = now() + self.ahead;
        let (parts, body) = request.into_parts();
        let body = body.collect().await;
        let body = body.map_err(|broken| HttpError::from_std_error(broken.into()))?;
        let body = body.to_bytes();
        let md5 = parts.headers.get("content-md5");
        let in_header = parts.headers.get("x-amz-date");
        let in_header = in_header.and_then(|date| date.to_str().ok());
        let refused = if md5.is_some_and(|md5| md5 != &base64::encode(Md5::digest(&body))) {
            Some((StatusCode::BAD_REQUEST, "BadDigest", "not its MD5"))
        } else if parts.method == http::Method::PUT && !parts.headers.contains_key(CONTENT_LENGTH) {
            // Ceph wants it also for a copied part, which has no body.
            Some((StatusCode::LENGTH_REQUIRED, "MissingContentLength", ""))
        } else {
            untimely(time, in_header, &parts.uri)
        };
        let mut response = if let Some((status, code, message)) = refused {
            refusal(status, code, message)
        } else {
            let request = Request::from_parts(parts, Body::from(body));
            self.service.call(request).await?
        };
        let date = DateTime::from(time).fmt(Format::HttpDate).expect("a date");
        let date = HeaderValue::from_str(&date).expect("a header's value");
        response.headers_mut().insert(DATE, date);
        Ok(response)
    }
}

type Refusal = (StatusCode, &'static str, &'static str);

fn untimely(time: SystemTime, in_header: Option<&str>, uri: &Uri) -> Option<Refusal> {
    let query = |name: &str| {
        let mut pairs = uri.query()?.split('&');
        pairs.find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))
    };
    let refused = |code, message| Some((StatusCode::FORBIDDEN, code, message));
    if let Some(date) = query("X-Amz-Date") {
        let signed = parse(date);
        let expires = query("X-Amz-Expires").and_then(|seconds| seconds.parse().ok());
        let expires = Duration::from_secs(expires.expect("says how long it is good for"));
        if signed > time + TOLERANCE {
            return refused("AccessDenied", "Request is not valid yet");
        }
        if signed + expires < time {
            return refused("AccessDenied", "Request has expired");
        }
        return None;
    }
    let signed = parse(in_header?);
    if signed + TOLERANCE < time || time + TOLERANCE < signed {
        return refused("RequestTimeTooSkewed", "The difference is too large");
    }
    None
}

/// `20261218T042336Z`.
fn parse(date: &str) -> SystemTime {
    let at = |range| date.get(range).expect("a date");
    let (year, month, day) = (at(0..4), at(4..6), at(6..8));
    let (hour, minute, second) = (at(9..11), at(11..13), at(13..15));
    let text = format!("{year}-{month}-{day}T{hour}:{minute}:{second}Z");
    let date = DateTime::from_str(&text, Format::DateTime).expect("a date");
    date.try_into().expect("a time")
}

fn refusal(status: StatusCode, code: &str, message: &str) -> HttpResponse {
    let text = format!("<Error><Code>{code}</Code><Message>{message}</Message></Error>");
    let response = Response::builder().status(status);
    let response = response.header(CONTENT_LENGTH, text.len());
    let body = Body::from(Bytes::from(text));
    response.body(body).expect("a response")
}
