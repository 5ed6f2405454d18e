//! Responses that clients request but do not read.

use std::net::SocketAddr;
use std::time::Duration;

use roadstead_oci::{Algorithm, Digest};
use roadstead_tests::{Options, Registry, wait_until};

use super::{peak, resident};

/// The maximum memory of the process. A hundred buffered responses of 4 MiB would take twice as much.
const HELD: u64 = 192 << 20;

/// Requests the path repeatedly over HTTP/2 on connections with closed windows, and waits for all response heads.
/// Returns the statuses while the bodies are pending.
pub(super) fn asked_slowly<T>(
    addr: SocketAddr,
    path: &str,
    connections: usize,
    check: impl Fn(&[http::StatusCode]) -> T,
) -> T {
    const STREAMS: usize = 100;
    let uri = format!("http://{addr}{path}");
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    runtime.block_on(async {
        let mut answers = Vec::new();
        for _ in 0..connections {
            let stream = tokio::net::TcpStream::connect(addr).await;
            let mut builder = h2::client::Builder::new();
            builder.initial_window_size(0);
            let (mut client, connection) = builder
                .handshake::<_, bytes::Bytes>(stream.expect("connected"))
                .await
                .expect("HTTP/2");
            tokio::spawn(connection);
            for _ in 0..STREAMS {
                client = client.ready().await.expect("room for a stream");
                let get = http::Request::get(&uri).body(()).expect("a request");
                answers.push(client.send_request(get, true).expect("sent").0);
            }
        }
        let mut held = Vec::new();
        for answer in answers {
            held.push(answer.await.expect("an answer"));
        }
        let statuses: Vec<_> = held.iter().map(http::Response::status).collect();
        check(&statuses)
    })
}

/// A manifest of nearly 4 MiB, mostly an annotation, with the subject if there is one.
fn large_manifest(name: &str, subject: Option<(&Digest, usize)>) -> String {
    let empty = Digest::of(Algorithm::Sha256, b"{}");
    let subject = subject.map_or(String::new(), |(digest, size)| {
        let media_type = "application/vnd.oci.image.manifest.v1+json";
        format!(r#""subject":{{"mediaType":"{media_type}","size":{size},"digest":"{digest}"}},"#)
    });
    format!(
        r#"{{"schemaVersion":2,"mediaType":"application/vnd.oci.image.manifest.v1+json",{subject}"config":{{"mediaType":"a/b","size":2,"digest":"{empty}"}},"layers":[],"annotations":{{"name":"{name}","large":"{}"}}}}"#,
        "x".repeat(4_190_000)
    )
}

fn push_large(registry: &Registry, repository: &str, tag: &str, manifest: &str) {
    let empty = Digest::of(Algorithm::Sha256, b"{}");
    let pushed = registry.repository(repository);
    pushed.push_blob(b"{}", &empty).expect_status(201);
    let put = registry
        .client()
        .call("PUT", &format!("/v2/{repository}/manifests/{tag}"))
        .header("content-type", "application/vnd.oci.image.manifest.v1+json")
        .body(manifest.as_bytes());
    put.send().expect_status(201);
}

#[test]
fn unread_large_manifests_take_little_memory() {
    let registry = Registry::roadstead(Options::default());
    let manifest = large_manifest("x", None);
    push_large(&registry, "large", "x", &manifest);
    let before = resident(registry.pid());
    asked_slowly(registry.addr(), "/v2/large/manifests/x", 3, |statuses| {
        assert!(statuses.iter().all(|status| *status == 200));
    });
    let took = peak(registry.pid()) - before;
    assert!(took < HELD, "the responses took {} MiB", took >> 20);
    let pulled = registry
        .client()
        .call("GET", "/v2/large/manifests/x")
        .send();
    assert!(pulled.expect_status(200).body == manifest.as_bytes());
}

#[test]
fn unread_long_lists_take_little_memory_and_then_further_requests_get_a_retryable_error() {
    let registry = Registry::roadstead(Options::default());
    let subject = Digest::of(Algorithm::Sha256, b"{}");
    let manifest = large_manifest("x", Some((&subject, 2)));
    push_large(&registry, "listed", "x", &manifest);
    let path = format!("/v2/listed/referrers/{subject}");
    let before = resident(registry.pid());
    asked_slowly(registry.addr(), &path, 1, |statuses| {
        let of = |wanted: u16| statuses.iter().filter(|status| **status == wanted).count();
        // On a slow machine, the last ones wait too long for their turn among the client's lists.
        assert_eq!(of(200) + of(503) + of(429), 100, "{statuses:?}");
        assert!(of(200) > 0 && of(503) > 0, "{statuses:?}");
        // Small responses are still served.
        let small = registry.client().call("GET", "/v2/listed/tags/list");
        small.send().expect_status(200);
    });
    let took = peak(registry.pid()) - before;
    assert!(took < HELD, "the responses took {} MiB", took >> 20);
    wait_until(
        "requests are accepted again",
        Duration::from_secs(30),
        || registry.client().call("GET", &path).send().status == 200,
    );
}
