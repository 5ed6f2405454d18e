//! `Location` headers: on the requested host, or on the configured one.

use roadstead_tests::raw::{Raw, RawResponse, ask};
use roadstead_tests::{Options, Registry};

use super::steps::{roadstead, session_of};

fn location(response: &RawResponse) -> &str {
    let line = response.head.lines().find_map(|line| {
        let (name, value) = line.split_once(": ")?;
        name.eq_ignore_ascii_case("location").then_some(value)
    });
    line.expect("a Location")
}

/// Opens an upload with this `Host`.
fn opened(registry: &Registry, host: &str) -> String {
    let request = format!(
        "POST /v2/a/blobs/uploads/ HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\nContent-Length: 0\r\n\r\n"
    );
    let response = Raw::to(registry).send(request.as_bytes()).answer();
    assert_eq!(response.status, 202, "{}", response.head);
    location(&response).to_owned()
}

#[test]
fn a_location_uses_the_requested_host() {
    let registry = roadstead();
    for host in [
        "registry.example.com",
        "localhost:5000",
        "[::1]:5000",
        "10.0.0.1",
    ] {
        let location = opened(&registry, host);
        let prefix = format!("http://{host}/v2/a/blobs/uploads/");
        assert!(location.starts_with(&prefix), "{location}");
    }
}

/// An invalid host is not reflected to the client.
#[test]
fn an_invalid_host_gives_a_location_without_a_host() {
    let registry = roadstead();
    for host in [
        "",
        "a/b",
        "user@example.com",
        "a\"><script>",
        "a%00b",
        "a?b",
    ] {
        let request = format!(
            "POST /v2/a/blobs/uploads/ HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\nContent-Length: 0\r\n\r\n"
        );
        let response = Raw::to(&registry).send(request.as_bytes()).answer();
        if response.status == 202 {
            let location = location(&response);
            assert!(location.starts_with("/v2/a/blobs/uploads/"), "{location}");
        } else {
            assert_eq!(response.status, 400, "{host}");
        }
    }
}

#[test]
fn a_location_uses_the_configured_host() {
    let with = |name: &str, value: &str| Registry::roadstead(Options::default().env(name, value));
    let relative = with("REGISTRY_HTTP_RELATIVEURLS", "true");
    let location = opened(&relative, "example.com");
    assert!(location.starts_with("/v2/a/blobs/uploads/"), "{location}");
    let named = with("REGISTRY_HTTP_HOST", "https://registry.example.com");
    let location = opened(&named, "inside:5000");
    let expected = "https://registry.example.com/v2/a/blobs/uploads/";
    assert!(location.starts_with(expected), "{location}");
}

/// All routes are below the prefix; outside it only the root responds.
#[test]
fn all_routes_are_below_the_prefix() {
    let options = Options::default().env("REGISTRY_HTTP_PREFIX", "/some/where/");
    let registry = Registry::roadstead(options);
    let client = registry.client();
    client.get("/some/where/v2/").expect_status(200);
    client.get("/").expect_status(200);
    client.get("/v2/").expect_status(404);
    let moved = client.get("/some/where/v2").expect_status(301);
    assert_eq!(moved.location(), "/some/where/v2/");
    let path = "/some/where/v2/a/blobs/uploads/";
    let opened = client.post(path).expect_status(202);
    assert!(session_of(opened.location()).contains(path));
    client.delete(opened.location()).expect_status(204);
    for name in ["a", "b"] {
        let digest = super::steps::sha256(b"{}");
        let path = format!("/some/where/v2/{name}/blobs/uploads/?digest={digest}");
        let pushed = client.call("POST", &path).body("{}").send();
        let pulled = client.get(pushed.expect_status(201).location());
        assert_eq!(pulled.expect_status(200).body, b"{}");
    }
}

/// Requests in a proxy's form name the host in their target.
#[test]
fn a_request_target_may_be_an_absolute_url() {
    let registry = roadstead();
    let target = "http://proxied.example.com/v2/a/blobs/uploads/";
    let response = ask(&registry, "POST", target, "Content-Length: 0\r\n");
    assert_eq!(response.status, 202);
    assert!(location(&response).starts_with(target), "{}", response.head);
}
