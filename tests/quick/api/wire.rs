//! Raw HTTP that no library would send: the registry answers or closes the connection, and keeps running.

use roadstead_tests::Registry;
use roadstead_tests::client::path_of;
use roadstead_tests::raw::Raw;

use super::steps::{blob, put, roadstead, session_of, sha256};

/// Checks that the registry still answers, and has not panicked.
#[track_caller]
pub(super) fn has_no_violation(registry: &Registry) {
    registry.client().get("/v2/").expect_status(200);
    let log = registry.log();
    assert!(!log.contains("panicked"), "{log}");
    assert!(!log.contains(" 500"), "{log}");
}

/// The response before the connection closes, if any. It is neither a 2xx nor a 5xx.
#[track_caller]
fn is_turned_away(registry: &Registry, bytes: &[u8]) {
    for response in Raw::to(registry).send(bytes).close_half().answers() {
        let shown = String::from_utf8_lossy(bytes);
        assert!(
            (400..500).contains(&response.status),
            "{shown:.80}: {}",
            response.head
        );
    }
}

#[test]
fn an_invalid_request_line_is_refused() {
    let registry = roadstead();
    let long = format!("GET /{} HTTP/1.1\r\nHost: x\r\n\r\n", "a".repeat(300_000));
    let lines: [&[u8]; 20] = [
        b"\r\n\r\n",
        b"\0\0\0\0",
        b"GET\r\n\r\n",
        b"GET /v2/\r\n\r\n",
        b"GET /v2/ HTTP/9.9\r\n\r\n",
        b"GET /v2/ HTTP/1.1 HTTP/1.1\r\nHost: x\r\n\r\n",
        b"GET  /v2/ HTTP/1.1\r\nHost: x\r\n\r\n",
        b"GET v2 HTTP/1.1\r\nHost: x\r\n\r\n",
        b"GET /v2/ \xff\xff HTTP/1.1\r\nHost: x\r\n\r\n",
        b"G\0T /v2/ HTTP/1.1\r\nHost: x\r\n\r\n",
        b"GET /v2/\0 HTTP/1.1\r\nHost: x\r\n\r\n",
        b"GET /v2/<> HTTP/1.1\r\nHost: x\r\n\r\n",
        b"(){} /v2/ HTTP/1.1\r\nHost: x\r\n\r\n",
        b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03 a TLS client's hello",
        b"PRI * HTTP/2.0\r\n\r\nXX\r\n\r\n",
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\xff\xff\xff\xff\xff\xff\xff\xff\xff",
        b"SSH-2.0-OpenSSH_10.0\r\n",
        b"CONNECT example.com:443 HTTP/1.1\r\nHost: example.com\r\n\r\n",
        b"{\"schemaVersion\":2}",
        long.as_bytes(),
    ];
    for line in lines {
        is_turned_away_or_http2(&registry, line);
    }
    has_no_violation(&registry);
}

/// An HTTP/2 preface gets HTTP/2 frames, or no response.
#[track_caller]
fn is_turned_away_or_http2(registry: &Registry, bytes: &[u8]) {
    if bytes.starts_with(b"PRI") {
        let response = Raw::to(registry).send(bytes).close_half().receive();
        assert!(!response.starts_with(b"HTTP/1.1 2"));
    } else {
        is_turned_away(registry, bytes);
    }
}

#[test]
fn invalid_headers_are_refused() {
    let registry = roadstead();
    let many = "X-A: b\r\n".repeat(2000);
    let large = format!("X-A: {}\r\n", "b".repeat(600_000));
    for headers in [
        "no colon\r\n",
        ": no name\r\n",
        "Na me: x\r\n",
        "X-A : x\r\n",
        "X-A: a\0b\r\n",
        "X-A: a\rb\r\n",
        "Content-Length: x\r\n",
        "Content-Length: -1\r\n",
        "Content-Length: 1e3\r\n",
        "Content-Length: 99999999999999999999999\r\n",
        "Content-Length: 1\r\nContent-Length: 2\r\n",
        "Content-Length: 1, 2\r\n",
        "Transfer-Encoding: nonsense\r\n",
        "Transfer-Encoding: chunked, gzip\r\n",
        many.as_str(),
        large.as_str(),
    ] {
        let request = format!("POST /v2/a/blobs/uploads/ HTTP/1.1\r\nHost: x\r\n{headers}\r\n");
        is_turned_away(&registry, request.as_bytes());
    }
    has_no_violation(&registry);
}

/// RFC 9112, section 3.2: a request without exactly one `Host` is invalid.
#[test]
fn an_http_1_1_request_needs_exactly_one_host() {
    let registry = roadstead();
    for hosts in ["", "Host: a\r\nHost: b\r\n"] {
        let request = format!("GET /v2/ HTTP/1.1\r\nConnection: close\r\n{hosts}\r\n");
        let response = Raw::to(&registry).send(request.as_bytes()).answer();
        assert_eq!(response.status, 400, "{}", response.head);
    }
}

/// nginx speaks HTTP/1.0 to its backends, and so do old scripts.
#[test]
fn an_http_1_0_request_needs_no_host() {
    let registry = roadstead();
    let response = Raw::to(&registry).send(b"GET /v2/ HTTP/1.0\r\n\r\n");
    let response = response.answer();
    assert_eq!(
        (response.status, response.body.as_slice()),
        (200, b"{}".as_slice())
    );
    let response = Raw::to(&registry)
        .send(b"POST /v2/a/blobs/uploads/ HTTP/1.0\r\nContent-Length: 0\r\n\r\n")
        .answer();
    assert_eq!(response.status, 202);
    let location = "/v2/a/blobs/uploads/";
    let line = response
        .head
        .lines()
        .find(|line| line.starts_with("Location: "));
    let line = line.expect("a Location");
    assert!(line.starts_with(&format!("Location: {location}")), "{line}");
    let digest = sha256(b"blob");
    let whole =
        format!("POST {location}?digest={digest} HTTP/1.0\r\nContent-Length: 4\r\n\r\nblob");
    let response = Raw::to(&registry).send(whole.as_bytes()).answer();
    assert_eq!(response.status, 201);
    let blob = format!("GET /v2/a/blobs/{digest} HTTP/1.0\r\n\r\n");
    let response = Raw::to(&registry).send(blob.as_bytes()).answer();
    assert_eq!(response.body, b"blob");
}

/// Responses come in request order, and a refused request does not end the others.
#[test]
fn requests_may_be_pipelined() {
    let registry = roadstead();
    let repository = registry.repository("pipe");
    put(&repository, "tag");
    let digest = blob(&repository, b"blob");
    let request = |method: &str, path: &str, more: &str| {
        format!("{method} {path} HTTP/1.1\r\nHost: x\r\n{more}\r\n")
    };
    let body = |body: &str| format!("Content-Length: {}\r\n", body.len());
    let blob_path = repository.path(&format!("blobs/{digest}"));
    let all = [
        request("GET", "/v2/", ""),
        request("GET", "/v2/absent/tags/list", ""),
        request("GET", &blob_path, ""),
        request("PUT", "/v2/pipe/manifests/t", &body("{}")) + "{}",
        request("POST", "/v2/pipe/blobs/uploads/?digest=x", &body("unread")) + "unread",
        request("GET", "/v2/pipe/tags/list", ""),
        request("DELETE", &blob_path, ""),
        request("GET", &blob_path, "Connection: close\r\n"),
    ];
    let response = Raw::to(&registry).send(all.concat().as_bytes()).answers();
    let statuses: Vec<u16> = response.iter().map(|one| one.status).collect();
    assert_eq!(statuses, [200, 404, 200, 400, 400, 200, 202, 404]);
    assert_eq!(response[2].body, b"blob");
}

/// A truncated or invalidly framed body does not count as complete.
#[test]
fn an_invalid_chunked_body_stores_no_blob() {
    let registry = roadstead();
    let digest = sha256(b"blob");
    let path = format!("/v2/framed/blobs/uploads/?digest={digest}");
    let head = format!(
        "POST {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\nTransfer-Encoding: chunked\r\n\r\n"
    );
    for body in [
        "4\r\nblob\r\n",
        "4\r\nblob\r\n0\r\n",
        "4\r\nblob",
        "5\r\nblob\r\n0\r\n\r\n",
        "3\r\nblob\r\n0\r\n\r\n",
        "-4\r\nblob\r\n0\r\n\r\n",
        "x\r\nblob\r\n0\r\n\r\n",
        "\r\nblob\r\n0\r\n\r\n",
        "ffffffffffffffffff\r\nblob\r\n0\r\n\r\n",
        "4\nblob\n0\n\n",
        "4;\r\r\nblob\r\n0\r\n\r\n",
    ] {
        let request = format!("{head}{body}");
        for response in Raw::to(&registry)
            .send(request.as_bytes())
            .close_half()
            .answers()
        {
            assert!(
                (400..500).contains(&response.status),
                "{body:?}: {}",
                response.head
            );
        }
        let absent = registry.repository("framed").blob(&digest);
        absent.expect_status(404);
    }
    let right = format!("{head}2;x=y\r\nbl\r\n2\r\nob\r\n0\r\nTrailer: x\r\n\r\n");
    let response = Raw::to(&registry).send(right.as_bytes()).answer();
    assert_eq!(response.status, 201);
    has_no_violation(&registry);
}

/// With both `Content-Length` and `Transfer-Encoding`, the framing counts or the request is refused.
#[test]
fn a_request_cannot_be_smuggled_in_a_body() {
    let registry = roadstead();
    let repository = registry.repository("smuggled");
    put(&repository, "tag");
    let hidden = "DELETE /v2/smuggled/manifests/tag HTTP/1.1\r\nHost: x\r\n\r\n";
    let within = format!("{:x}\r\n{hidden}\r\n0\r\n\r\n", hidden.len());
    for (headers, body) in [
        (
            "Content-Length: 4\r\nTransfer-Encoding: chunked\r\n",
            within.as_str(),
        ),
        (
            "Transfer-Encoding: chunked\r\nContent-Length: 4\r\n",
            within.as_str(),
        ),
        (
            "Transfer-Encoding: chunked\r\nTransfer-Encoding: identity\r\n",
            within.as_str(),
        ),
        ("Transfer-Encoding: xchunked\r\n", hidden),
        ("Transfer-Encoding : chunked\r\n", within.as_str()),
    ] {
        let request =
            format!("PUT /v2/smuggled/manifests/x HTTP/1.1\r\nHost: x\r\n{headers}\r\n{body}");
        let response = Raw::to(&registry).send(request.as_bytes()).close_half();
        for response in response.answers() {
            assert!(
                (400..500).contains(&response.status),
                "{headers}: {}",
                response.head
            );
        }
        repository.manifest("tag").expect_status(200);
    }
}

/// The client closes its sending half after the request.
#[test]
fn a_half_closed_connection_gets_its_response() {
    let registry = roadstead();
    let digest = sha256(b"blob");
    let path = format!("/v2/half/blobs/uploads/?digest={digest}");
    let request = format!("POST {path} HTTP/1.1\r\nHost: x\r\nContent-Length: 4\r\n\r\nblob");
    let response = Raw::to(&registry).send(request.as_bytes()).close_half();
    assert_eq!(response.answer().status, 201);
    let request = b"GET /v2/ HTTP/1.1\r\nHost: x\r\n\r\n";
    let response = Raw::to(&registry).send(request).close_half();
    assert_eq!(response.answer().status, 200);
}

/// Broken connections are released, and other clients are served meanwhile.
#[test]
fn a_connection_may_break_at_any_point() {
    let registry = roadstead();
    let repository = registry.repository("ends");
    let session = repository.open_upload();
    let path = path_of(&session);
    let digest = sha256(b"0123456789");
    let whole = format!(
        "PUT {path}&digest={digest} HTTP/1.1\r\nHost: x\r\nContent-Range: 0-9\r\nContent-Length: 10\r\n\r\n0123456789"
    );
    for end in 0..whole.len() {
        drop(Raw::to(&registry).send(&whole.as_bytes()[..end]));
    }
    registry
        .client()
        .get(session_of(&session))
        .expect_status(204);
    let closed = repository.close_upload(&session, b"0123456789", &digest);
    closed.expect_status(201);
    has_no_violation(&registry);
}

/// `100 Continue` is sent only if the registry wants the body.
#[test]
fn a_client_gets_100_continue_only_if_its_body_is_wanted() {
    let registry = roadstead();
    let session = registry.repository("expect").open_upload();
    let head = |path: &str| {
        format!(
            "PATCH {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\nExpect: 100-continue\r\nContent-Length: 4\r\n\r\n"
        )
    };
    let wanted = Raw::to(&registry)
        .send(head(path_of(&session)).as_bytes())
        .send(b"blob");
    let response = String::from_utf8(wanted.receive()).expect("text");
    assert!(
        response.starts_with("HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 202 "),
        "{response}"
    );
    let refused = head("/v2/expect/blobs/uploads/x?_state=y");
    let response = Raw::to(&registry).send(refused.as_bytes()).receive();
    let response = String::from_utf8(response).expect("text");
    assert!(response.starts_with("HTTP/1.1 404 "), "{response}");
}
