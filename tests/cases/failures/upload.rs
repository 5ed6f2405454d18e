//! An upload whose client continues after any failure as the specification requires: it queries the offset, and sends
//! the missing bytes. Along the way it checks that the acknowledged offset never decreases.

use roadstead_oci::Digest;
use roadstead_tests::{Answer, Repository};

use super::record::{Kind, Record};

pub(super) struct Upload<'a> {
    pub(super) record: &'a Record,
    pub(super) repository: &'a Repository,
    pub(super) bytes: &'a [u8],
    pub(super) digest: &'a Digest,
    /// Requests that carry data. With a single one, the closing request carries it.
    pub(super) chunks: usize,
}

/// The client's view of the upload.
struct UploadProgress {
    location: String,
    /// Acknowledged bytes.
    offset: usize,
    /// A chunk was sent without a response, so it may still be stored.
    is_unanswered: bool,
}

/// Pushes a blob. `None` when the clients were stopped, or after an error, which is recorded. Otherwise the number of
/// closing requests, of which only the last was answered.
pub(super) fn push(upload: &Upload<'_>) -> Option<usize> {
    let mut at = open(upload)?;
    if upload.chunks > 1 {
        let size = upload.bytes.len().div_ceil(upload.chunks);
        while at.offset < upload.bytes.len() {
            let end = upload.bytes.len().min(at.offset + size);
            if !chunk(upload, &mut at, end) {
                return None;
            }
        }
    }
    close(upload, &at)
}

fn open(upload: &Upload<'_>) -> Option<UploadProgress> {
    let path = upload.repository.path("blobs/uploads/");
    let shown = format!("POST {path}");
    while !upload.record.is_stopped() {
        let call = upload.repository.client().call("POST", &path);
        let Some(answer) = upload.record.ask(Kind::Push, &shown, call) else {
            upload.record.pause();
            continue;
        };
        if answer.status != 202 {
            wrong(upload, &shown, &answer);
            return None;
        }
        return Some(UploadProgress {
            location: path_of(answer.location()),
            offset: 0,
            is_unanswered: false,
        });
    }
    None
}

/// Sends the data up to `end`.
fn chunk(upload: &Upload<'_>, at: &mut UploadProgress, end: usize) -> bool {
    let shown = format!("PATCH {} from {} to {end}", at.location, at.offset);
    let call = upload
        .repository
        .client()
        .call("PATCH", &at.location)
        .header("content-type", "application/octet-stream")
        .body(&upload.bytes[at.offset..end]);
    let Some(answer) = upload.record.ask(Kind::Push, &shown, call) else {
        at.is_unanswered = true;
        return ask_where(upload, at);
    };
    match answer.status {
        202 if reached(&answer) == end => {
            at.offset = end;
            at.location = path_of(answer.location());
            true
        }
        // An earlier unanswered chunk was stored after all.
        416 if at.is_unanswered && reached(&answer) > at.offset => go_on(upload, at, &answer),
        _other => {
            wrong(upload, &shown, &answer);
            false
        }
    }
}

/// Continues at the upload's offset.
fn ask_where(upload: &Upload<'_>, at: &mut UploadProgress) -> bool {
    let path = at.location.split('?').next().unwrap_or_default().to_owned();
    let shown = format!("GET {path}");
    while !upload.record.is_stopped() {
        upload.record.pause();
        let call = upload.repository.client().call("GET", &path);
        let Some(answer) = upload.record.ask(Kind::Push, &shown, call) else {
            continue;
        };
        if answer.status != 204 {
            wrong(upload, &shown, &answer);
            return false;
        }
        return go_on(upload, at, &answer);
    }
    false
}

fn go_on(upload: &Upload<'_>, at: &mut UploadProgress, answer: &Answer) -> bool {
    let reached = reached(answer);
    if reached < at.offset || reached > upload.bytes.len() {
        let was = at.offset;
        let words = format!("{}: at {reached}, after {was}", answer.request);
        upload.record.wrong(words);
        return false;
    }
    at.offset = reached;
    at.location = path_of(answer.location());
    true
}

/// Closes the upload with the remaining data, and retries until that is acknowledged.
fn close(upload: &Upload<'_>, at: &UploadProgress) -> Option<usize> {
    let mut tries = 0;
    let path = format!("{}&digest={}", at.location, upload.digest);
    let shown = format!("PUT {path}");
    while !upload.record.is_stopped() {
        let call = upload
            .repository
            .client()
            .call("PUT", &path)
            .header("content-type", "application/octet-stream")
            .body(&upload.bytes[at.offset..]);
        tries += 1;
        match upload.record.ask(Kind::Push, &shown, call) {
            None => upload.record.pause(),
            Some(answer) if answer.status == 201 => return Some(tries),
            Some(answer) => {
                wrong(upload, &shown, &answer);
                return None;
            }
        }
    }
    None
}

fn wrong(upload: &Upload<'_>, shown: &str, answer: &Answer) {
    let text = answer.text();
    let range = answer.header("range").unwrap_or_default();
    upload
        .record
        .wrong(format!("{shown}: {} {range} {text}", answer.status));
}

/// The number of bytes in an upload. `0-0` means none, because no chunk here has a single byte.
pub(super) fn reached(answer: &Answer) -> usize {
    let range = answer.header("range").unwrap_or_default();
    let last = range.split('-').nth(1).and_then(|last| last.parse().ok());
    match last {
        None | Some(0) => 0,
        Some(last) => last + 1,
    }
}

/// The path and query of a `Location`.
pub(super) fn path_of(location: &str) -> String {
    let at = location.find("/v2/").expect("a path of the API");
    location.split_at(at).1.to_owned()
}
