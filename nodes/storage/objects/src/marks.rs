//! Tells a store's answers from those of another server at its address: an ingress without a backend, a maintenance page.
//!
//! Stores differ, and the answer to a `HEAD` has no body. So the first answer of each kind shows whether this store marks
//! that kind as its own. From then on, an answer without a mark proves nothing.

use std::collections::HashMap;

use http::header::{CONTENT_LENGTH, CONTENT_TYPE, ETAG, LAST_MODIFIED};
use http::{HeaderMap, HeaderName, Method, Request, StatusCode};

/// The ids that Amazon, Azure, Google and most compatible stores give their answers.
const REQUEST_IDS: [&str; 4] = [
    "x-amz-request-id",
    "x-amz-id-2",
    "x-ms-request-id",
    "x-guploader-uploadid",
];
/// Parameters of S3's listings, whose parser refuses any other document.
const S3_LISTINGS: [&str; 3] = ["list-type", "uploads", "uploadId"];
/// Parameters of the other stores that select an operation.
const OPERATIONS: [&str; 5] = ["restype", "comp", "maxResults", "alt", "uploadType"];
/// Those of a listing of objects, in S3, Azure and Google's store.
const OBJECT_LISTINGS: [&str; 3] = ["list-type", "restype", "maxResults"];

/// Requests that a store answers alike.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct RequestKind {
    method: Method,
    operation: Option<&'static str>,
    is_copy: bool,
    /// For Google's JSON API.
    is_json: bool,
}

impl RequestKind {
    pub(crate) fn of<B>(request: &Request<B>) -> Self {
        let query = request.uri().query().unwrap_or_default();
        let is_asked = |name: &&str| {
            let mut pairs = query.split('&');
            pairs.any(|pair| pair.split('=').next() == Some(*name))
        };
        Self {
            method: request.method().clone(),
            operation: S3_LISTINGS.into_iter().chain(OPERATIONS).find(is_asked),
            is_copy: request.headers().contains_key("x-amz-copy-source"),
            is_json: request.uri().path().contains("/storage/v1/b/"),
        }
    }

    fn is_one_of(&self, operations: &[&str]) -> bool {
        self.method == Method::GET && self.operation.is_some_and(|it| operations.contains(&it))
    }

    fn is_marked(&self, status: StatusCode, headers: &HeaderMap) -> bool {
        let media_type = media_type(headers);
        // A web server has entity tags, too, but they are no checksums.
        let tag = text(headers, &ETAG).trim_start_matches("W/");
        let digits = tag.trim_matches('"').bytes();
        let is_object = digits.take_while(u8::is_ascii_hexdigit).count() >= 32
            || headers.contains_key("x-goog-generation")
            || (media_type.ends_with("/octet-stream") && has_version(headers));
        has_request_id(headers)
            || media_type.ends_with("/xml")
            || (self.is_json && media_type == "application/json")
            || (status.is_success() && is_object && media_type != "text/html")
    }

    /// Whether no store gives this answer without a mark.
    fn is_impossible(&self, status: StatusCode, headers: &HeaderMap) -> bool {
        if !status.is_success() {
            return self.is_one_of(&OBJECT_LISTINGS);
        }
        let is_page = status == StatusCode::OK
            && media_type(headers) == "text/html"
            && text(headers, &CONTENT_LENGTH) != "0";
        let is_read = self.method == Method::GET || self.method == Method::HEAD;
        is_page || (is_read && !has_version(headers) && !self.is_one_of(&S3_LISTINGS))
    }
}

/// What the answers of one store have shown.
#[derive(Debug, Default)]
pub(crate) struct StoreMarks {
    /// Whether all answers had a mark: by kind of request, and by whether they were a success or a 404.
    is_marked: HashMap<(RequestKind, bool), bool>,
    /// A 404 had a mark that needs no body, so those to other kinds of requests have one, too.
    marks_absence: bool,
    /// The last answer was another server's.
    pub(crate) is_displaced: bool,
}

impl StoreMarks {
    /// Whether the answer may be taken for the store's; learns from it if so. Nothing is learned from an answer without a
    /// mark while the store `is_failing`.
    pub(crate) fn admit(
        &mut self,
        kind: RequestKind,
        (status, headers): (StatusCode, &HeaderMap),
        is_failing: bool,
    ) -> bool {
        let is_marked = kind.is_marked(status, headers);
        let is_absent = status == StatusCode::NOT_FOUND;
        if !status.is_success() && !is_absent {
            // A proxy before a working store refuses requests, too.
            let is_about_request = matches!(status.as_u16(), 400 | 405..=428 | 501);
            return is_marked || !is_about_request || !self.is_displaced;
        }
        let is_impossible = kind.is_impossible(status, headers);
        let is_parsed = kind.is_one_of(&S3_LISTINGS) && !is_absent;
        self.marks_absence |=
            is_absent && is_marked && (kind.method == Method::HEAD || has_request_id(headers));
        let key = (kind, is_absent);
        let needs_mark = match self.is_marked.get(&key) {
            Some(true) => true,
            _ if is_parsed => false,
            Some(false) => self.is_displaced,
            None => self.is_displaced || is_failing || (is_absent && self.marks_absence),
        };
        self.is_displaced = !is_marked && (needs_mark || is_impossible);
        if !self.is_displaced {
            self.is_marked.entry(key).or_insert(is_marked);
        }
        !self.is_displaced
    }
}

fn text<'a>(headers: &'a HeaderMap, name: &HeaderName) -> &'a str {
    let value = headers.get(name).and_then(|value| value.to_str().ok());
    value.unwrap_or_default()
}

fn media_type(headers: &HeaderMap) -> String {
    let media_type = text(headers, &CONTENT_TYPE).split(';').next();
    media_type.unwrap_or_default().trim().to_ascii_lowercase()
}

fn has_request_id(headers: &HeaderMap) -> bool {
    REQUEST_IDS.iter().any(|name| headers.contains_key(*name))
}

fn has_version(headers: &HeaderMap) -> bool {
    headers.contains_key(ETAG) || headers.contains_key(LAST_MODIFIED)
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    type Header = (&'static str, &'static str);

    const ID: Header = ("x-amz-request-id", "1");
    const XML: Header = ("content-type", "application/xml");
    const HTML: Header = ("content-type", "text/html; charset=UTF-8");
    const JSON: Header = ("content-type", "application/json");
    const LIST: &str = "GET /b?list-type=2";

    fn admits(marks: &mut StoreMarks, line: &str, status: u16, headers: &[Header]) -> bool {
        let (method, target) = line.split_once(' ').unwrap();
        let request = Request::builder().method(method).uri(target).body(());
        let mut map = HeaderMap::new();
        for (name, value) in headers {
            map.insert(*name, HeaderValue::from_static(value));
        }
        let status = StatusCode::from_u16(status).unwrap();
        marks.admit(RequestKind::of(&request.unwrap()), (status, &map), false)
    }

    #[test]
    fn some_answers_are_no_stores() {
        for (line, status, headers) in [
            (LIST, 404, &[JSON][..]),
            (LIST, 200, &[HTML]),
            ("GET /b/k", 200, &[HTML, ("etag", "\"65a1-2f\"")]),
            ("HEAD /b/k", 200, &[]),
            ("PUT /b/k", 200, &[HTML]),
            ("GET /c?restype=container&comp=list", 200, &[JSON]),
            ("GET /storage/v1/b/b/o?maxResults=1", 404, &[]),
        ] {
            let is_admitted = admits(&mut StoreMarks::default(), line, status, headers);
            assert!(!is_admitted, "{line} {status}");
        }
    }

    #[test]
    fn a_mark_that_the_store_has_sent_is_required() {
        let marks = &mut StoreMarks::default();
        assert!(admits(marks, "HEAD /b/k", 404, &[ID]));
        assert!(admits(marks, "PUT /b/k", 413, &[HTML]));
        assert!(!admits(marks, "DELETE /b/k", 404, &[JSON]));
        assert!(!admits(marks, "PUT /b/k", 405, &[HTML]));
        assert!(admits(marks, "GET /b/k", 200, &[ID, HTML]));
        assert!(!admits(marks, "HEAD /b/k", 404, &[]));
    }

    #[test]
    fn a_store_without_marks_is_believed_unless_another_server_has_just_answered() {
        let marks = &mut StoreMarks::default();
        assert!(admits(marks, "GET /b/k", 404, &[XML]));
        assert!(admits(marks, "HEAD /b/k", 404, &[]));
        assert!(!admits(marks, "GET /b/k", 404, &[]));
        assert!(!admits(marks, "HEAD /b/k", 404, &[]));
        assert!(admits(marks, LIST, 200, &[]));
        assert!(admits(marks, "HEAD /b/k", 404, &[]));
    }
}
