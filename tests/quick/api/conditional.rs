//! Range requests and conditional requests (RFC 9110, sections 13 and 14).

use roadstead_tests::raw::parts;
use roadstead_tests::{Answer, Registry, image::noise};

use super::steps::{blob, has, has_no, put, refused, roadstead, sha256};

fn get(registry: &Registry, path: &str, headers: &[(&str, &str)]) -> Answer {
    let call = registry.client().call("GET", path);
    let call = headers
        .iter()
        .fold(call, |call, (name, value)| call.header(name, value));
    call.send()
}

fn parts_of(answer: &Answer) -> Vec<(String, Vec<u8>)> {
    parts(answer.expect_header("content-type"), &answer.body)
}

#[test]
fn a_blob_range_returns_206() {
    let registry = roadstead();
    let bytes = noise(1, 1000);
    let digest = blob(&registry.repository("parts"), &bytes);
    let path = format!("/v2/parts/blobs/{digest}");
    for (range, first, last) in [
        ("bytes=0-0", 0, 0),
        ("bytes=0-999", 0, 999),
        ("bytes=10-19", 10, 19),
        ("bytes=990-", 990, 999),
        ("bytes=999-", 999, 999),
        ("bytes=-1", 999, 999),
        ("bytes=-5", 995, 999),
        ("bytes=-5000", 0, 999),
        ("bytes=500-18446744073709551615", 500, 999),
        ("bytes=0-999999", 0, 999),
    ] {
        let answer = get(&registry, &path, &[("range", range)]).expect_status(206);
        assert!(answer.body == bytes[first..=last], "{range}");
        has(
            &answer,
            "content-range",
            &format!("bytes {first}-{last}/1000"),
        );
        has(&answer, "content-length", &(last - first + 1).to_string());
        has(&answer, "docker-content-digest", &digest.to_string());
        has(&answer, "etag", &format!("\"{digest}\""));
        has(&answer, "accept-ranges", "bytes");
    }
}

#[test]
fn an_unsatisfiable_range_returns_416_with_the_size() {
    let registry = roadstead();
    let repository = registry.repository("outside");
    let some = blob(&repository, &[7; 1000]);
    let empty = blob(&repository, b"");
    for range in [
        "bytes=1000-",
        "bytes=-0",
        "bytes=5-2",
        "bytes=x-y",
        "bytes=",
        "bytes=-",
        "bytes=18446744073709551616-",
    ] {
        let path = repository.path(&format!("blobs/{some}"));
        let answer = get(&registry, &path, &[("range", range)]);
        let answer = refused(answer, 416, "RANGE_INVALID");
        has(&answer, "content-range", "bytes */1000");
    }
    for range in ["bytes=0-", "bytes=0-0", "bytes=-1"] {
        let path = repository.path(&format!("blobs/{empty}"));
        let answer = get(&registry, &path, &[("range", range)]);
        let answer = refused(answer, 416, "RANGE_INVALID");
        has(&answer, "content-range", "bytes */0");
    }
}

/// Podman and containerd request missing files of a layer this way, and count the parts.
#[test]
fn several_ranges_are_returned_in_request_order() {
    let registry = roadstead();
    let bytes = noise(1, 5_000_000);
    let digest = blob(&registry.repository("several"), &bytes);
    let path = format!("/v2/several/blobs/{digest}");
    let several = "bytes=0-99,4000000-4000099,-5,1000-1000,9000000-";
    let answer = get(&registry, &path, &[("range", several)]).expect_status(206);
    has_no(&answer, "content-range");
    has(&answer, "content-length", &answer.body.len().to_string());
    has(&answer, "etag", &format!("\"{digest}\""));
    let expected = [
        0..100,
        4_000_000..4_000_100,
        4_999_995..5_000_000,
        1000..1001,
    ];
    let received = parts_of(&answer);
    assert_eq!(
        received.len(),
        expected.len(),
        "unsatisfiable ranges are omitted"
    );
    for (range, (named, part)) in expected.into_iter().zip(received) {
        let wanted = format!("bytes {}-{}/5000000", range.start, range.end - 1);
        assert_eq!(named, wanted);
        assert!(part == bytes[range], "{wanted}");
    }
    // Podman requests this many.
    let ranges: Vec<String> = (0..1024)
        .map(|n| format!("{}-{}", n * 4000, n * 4000 + 9))
        .collect();
    let many = format!("bytes={}", ranges.join(","));
    let answer = get(&registry, &path, &[("range", &many)]).expect_status(206);
    assert_eq!(parts_of(&answer).len(), 1024);
    // A single remaining range is returned like a request for one range.
    let answer = get(&registry, &path, &[("range", "bytes=0-1,5000000-")]).expect_status(206);
    has(&answer, "content-range", "bytes 0-1/5000000");
    for (range, status) in [
        ("bytes=5000000-,-0", 416),
        ("bytes=0-1,x", 416),
        // Together longer than the blob.
        ("bytes=0-,0-,0-", 200),
    ] {
        get(&registry, &path, &[("range", range)]).expect_status(status);
    }
    let other = [("range", several), ("if-range", "\"other\"")];
    get(&registry, &path, &other).expect_status(200);
    let call = registry.client().call("HEAD", &path);
    let head = call.header("range", several).send().expect_status(200);
    has(&head, "content-length", "5000000");
}

/// Unknown range units are ignored: the response is the whole blob.
#[test]
fn an_unknown_range_unit_returns_the_whole_blob() {
    let registry = roadstead();
    let bytes = noise(1, 1000);
    let digest = blob(&registry.repository("whole"), &bytes);
    let path = format!("/v2/whole/blobs/{digest}");
    for range in ["chapters=1-2", "0-5", "nonsense", ""] {
        let answer = get(&registry, &path, &[("range", range)]).expect_status(200);
        assert!(answer.body == bytes, "{range}");
        has_no(&answer, "content-range");
    }
    let call = registry.client().call("HEAD", &path);
    let head = call.header("range", "bytes=0-1").send().expect_status(200);
    has(&head, "content-length", "1000");
}

/// An interrupted client resumes its download if the blob is still the same (`If-Range`).
#[test]
fn a_range_is_served_if_if_range_matches() {
    let registry = roadstead();
    let bytes = noise(1, 1000);
    let digest = blob(&registry.repository("rest"), &bytes);
    let path = format!("/v2/rest/blobs/{digest}");
    let (same, other) = (format!("\"{digest}\""), format!("\"{}\"", sha256(b"x")));
    let weak = format!("W/{same}");
    for (held, status) in [
        (same.as_str(), 206),
        (other.as_str(), 200),
        (weak.as_str(), 200),
        ("Sat, 29 Oct 1994 19:43:31 GMT", 200),
        ("nonsense", 200),
    ] {
        let headers = [("range", "bytes=100-"), ("if-range", held)];
        let answer = get(&registry, &path, &headers).expect_status(status);
        let expected = if status == 206 { &bytes[100..] } else { &bytes };
        assert!(answer.body == expected, "{held}");
        // An unsatisfiable range is an error only if `If-Range` matches.
        let headers = [("range", "bytes=1000-"), ("if-range", held)];
        let status = if status == 206 { 416 } else { 200 };
        get(&registry, &path, &headers).expect_status(status);
    }
}

/// Content that the client already has is not sent again.
#[test]
fn a_matching_etag_returns_304() {
    let registry = roadstead();
    let repository = registry.repository("held");
    let manifest = put(&repository, "tag").digest;
    let blob = blob(&repository, b"blob");
    for (path, digest) in [
        ("manifests/tag".to_owned(), &manifest),
        (format!("manifests/{manifest}"), &manifest),
        (format!("blobs/{blob}"), &blob),
    ] {
        let path = repository.path(&path);
        let (quoted, other) = (format!("\"{digest}\""), format!("\"{}\"", sha256(b"x")));
        let listed = format!("{other}, W/{quoted}");
        for held in [quoted.as_str(), &digest.to_string(), &listed, "*"] {
            for method in ["GET", "HEAD"] {
                let call = registry.client().call(method, &path);
                let answer = call.header("if-none-match", held).send();
                let answer = answer.expect_status(304);
                assert!(answer.body.is_empty());
                has(&answer, "etag", &quoted);
                has(&answer, "docker-content-digest", &digest.to_string());
            }
        }
        for held in [other.as_str(), "", ",,\"", "\"\"", digest.hex()] {
            get(&registry, &path, &[("if-none-match", held)]).expect_status(200);
        }
    }
    let absent = repository.path("manifests/absent");
    get(&registry, &absent, &[("if-none-match", "*")]).expect_status(404);
}

/// A client that has the whole blob needs no range of it.
#[test]
fn a_matching_etag_returns_304_for_a_range_request_too() {
    let registry = roadstead();
    let digest = blob(&registry.repository("both"), b"blob");
    let path = format!("/v2/both/blobs/{digest}");
    let etag = format!("\"{digest}\"");
    let headers = [("range", "bytes=0-1"), ("if-none-match", etag.as_str())];
    get(&registry, &path, &headers).expect_status(304);
}

/// A moved tag refers to different content.
#[test]
fn a_moved_tag_is_sent_again() {
    let registry = roadstead();
    let repository = registry.repository("moved");
    let before = put(&repository, "tag").digest;
    let fields = serde_json::json!({"annotations": {"version": "2"}});
    let after = super::steps::put_with(&repository, "tag", &fields);
    let path = repository.path("manifests/tag");
    let held = format!("\"{before}\"");
    let answer = get(&registry, &path, &[("if-none-match", &held)]);
    assert_eq!(answer.expect_status(200).body, after.bytes);
}
