//! Key sets that change on the token server.

use std::future;
use std::net::TcpListener;
use std::sync::atomic::{AtomicUsize, Ordering};

use roadstead_mock_http::{MockServer, Response};
use serde_json::json;

use super::super::KeySetSource;
use super::super::algorithm::SignatureAlgorithm;
use super::super::header::Compact;
use super::super::test_keys::Signer;
use super::*;

/// A token server that counts requests.
#[derive(Clone, Default)]
struct Server {
    answer: Arc<Mutex<Option<Vec<u8>>>>,
    requests: Arc<AtomicUsize>,
}

impl Server {
    fn publish(&self, ids: &[&str]) {
        *self.answer.lock() = Some(set(ids));
    }

    fn fail(&self) {
        *self.answer.lock() = None;
    }

    fn requests(&self) -> usize {
        self.requests.load(Ordering::SeqCst)
    }

    fn remote(&self) -> RemoteKeySet {
        let server = self.clone();
        RemoteKeySet::with(
            "auth.token.jwks",
            Arc::new(move || {
                server.requests.fetch_add(1, Ordering::SeqCst);
                let answer = server.answer.lock().clone();
                future::ready(answer.ok_or(FetchError::Status(503))).boxed()
            }),
        )
    }
}

fn set(ids: &[&str]) -> Vec<u8> {
    let keys = ids
        .iter()
        .map(|id| Signer::new(SignatureAlgorithm::EdDSA).jwk(id));
    let keys: Vec<_> = keys.collect();
    json!({ "keys": keys }).to_string().into_bytes()
}

async fn knows(remote: &RemoteKeySet, id: &str) -> Option<bool> {
    remote.keys_with_id(id).await.map(|keys| !keys.is_empty())
}

#[tokio::test(start_paused = true)]
async fn keys_rotate_without_a_restart() {
    let server = Server::default();
    server.publish(&["one"]);
    let remote = server.remote();
    assert_eq!(knows(&remote, "one").await, Some(true));
    assert_eq!(knows(&remote, "one").await, Some(true));
    assert_eq!(server.requests(), 1);
    server.publish(&["one", "two"]);
    tokio::time::advance(MIN_INTERVAL).await;
    assert_eq!(knows(&remote, "two").await, Some(true));
    assert_eq!(server.requests(), 2);
    // A withdrawn key is refused after a while, even if no token names an unknown key.
    server.publish(&["two"]);
    tokio::time::advance(WAIT_AFTER).await;
    assert_eq!(knows(&remote, "one").await, Some(false));
    assert_eq!(knows(&remote, "two").await, Some(true));
}

#[tokio::test(start_paused = true)]
async fn an_old_set_is_used_while_a_new_one_is_fetched() {
    let server = Server::default();
    server.publish(&["one"]);
    let remote = server.remote();
    assert_eq!(knows(&remote, "one").await, Some(true));
    server.publish(&["two"]);
    tokio::time::advance(REFRESH_AFTER).await;
    assert_eq!(knows(&remote, "one").await, Some(true));
    let fetching = remote.refresh();
    if let Some(fetching) = fetching {
        fetching.wait().await;
    }
    assert_eq!(server.requests(), 2);
    assert_eq!(knows(&remote, "two").await, Some(true));
}

#[tokio::test(start_paused = true)]
async fn tokens_with_unknown_keys_cause_few_requests() {
    let server = Server::default();
    server.publish(&["one"]);
    let remote = server.remote();
    let names: Vec<String> = (0..1000).map(|n| n.to_string()).collect();
    let together = futures::future::join_all(names.iter().map(|id| knows(&remote, id))).await;
    assert!(together.iter().all(|known| *known == Some(false)));
    for id in &names {
        assert_eq!(knows(&remote, id).await, Some(false));
    }
    assert_eq!(server.requests(), 1);
}

#[tokio::test(start_paused = true)]
async fn the_last_valid_set_is_used_while_none_can_be_fetched() {
    let server = Server::default();
    let remote = server.remote();
    assert_eq!(knows(&remote, "one").await, None);
    server.publish(&["one"]);
    assert_eq!(knows(&remote, "one").await, None);
    assert_eq!(server.requests(), 1);
    tokio::time::advance(MIN_INTERVAL).await;
    assert_eq!(knows(&remote, "one").await, Some(true));
    server.fail();
    tokio::time::advance(Duration::from_hours(24)).await;
    assert_eq!(knows(&remote, "one").await, Some(true));
    *server.answer.lock() = Some(b"<html>".to_vec());
    tokio::time::advance(Duration::from_hours(24)).await;
    assert_eq!(knows(&remote, "one").await, Some(true));
    assert_eq!(server.requests(), 4);
}

#[test]
fn invalid_urls_are_refused() {
    for url in [
        "",
        "keys.json",
        "/keys.json",
        "ftp://a/b",
        "https://",
        "http:///x",
        "file:///x",
    ] {
        assert!(RemoteKeySet::new(url).is_err(), "{url}");
    }
    assert!(RemoteKeySet::new("https://auth.example/jwks").is_ok());
}

/// A server that sends these statuses and bodies in turn.
fn serve(answers: Vec<(u16, Vec<u8>)>) -> MockServer {
    let next = AtomicUsize::new(0);
    MockServer::start(move |_| {
        let (status, body) = answers[next.fetch_add(1, Ordering::SeqCst)].clone();
        Response::new(status)
            .header("Location", "/moved")
            .body(body)
    })
}

async fn fetch_from(url: &str) -> Result<Vec<u8>, FetchError> {
    let client = IssuerClient::new(&IssuerConnection::default()).unwrap();
    fetch(client, ServerUrl::parse(url).unwrap()).await
}

#[tokio::test]
async fn a_set_is_fetched_over_http_without_redirects() {
    let large = vec![b' '; MAX_BYTES + 1];
    let server = serve(vec![
        (200, set(&["one"])),
        (302, Vec::new()),
        (500, set(&["one"])),
        (200, large),
    ]);
    let url = format!("{}/jwks", server.url());
    assert!(jwks::parse(&fetch_from(&url).await.unwrap()).is_ok());
    for status in [302, 500] {
        let error = fetch_from(&url).await.unwrap_err();
        assert!(matches!(error, FetchError::Status(found) if found == status));
    }
    let error = fetch_from(&url).await.unwrap_err();
    assert!(matches!(
        error,
        FetchError::Request(RequestError::TooLarge(MAX_BYTES))
    ));
}

#[tokio::test]
async fn an_https_url_is_not_fetched_without_tls() {
    let server = serve(vec![(200, set(&["one"]))]);
    let error = fetch_from(&format!("https://{}/jwks", server.addr())).await;
    assert!(matches!(error, Err(FetchError::Request(_))));
}

#[tokio::test]
async fn errors_do_not_contain_the_url() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    drop(listener);
    // The resolver refuses the long name without asking a server.
    let long = "n".repeat(64);
    for url in [
        format!("http://user:HIDDEN@{address}/HIDDEN?HIDDEN"),
        format!("http://user:HIDDEN@{long}.invalid/"),
    ] {
        let error = fetch_from(&url).await.unwrap_err();
        assert!(
            !format!("{error} {error:?}").contains("HIDDEN"),
            "{error:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_bad_signature_fetches_a_replaced_key_within_the_rate_limit() {
    let server = Server::default();
    server.publish(&["k"]);
    let source = KeySetSource::Url(server.remote());
    let signer = Signer::new(SignatureAlgorithm::ES256);
    let token = signer.sign(&json!({"alg": "ES256", "kid": "k"}), &json!({}));
    let token = Compact::parse(token.as_bytes()).unwrap();
    assert!(source.check_signature(&token).await.is_err());
    *server.answer.lock() = Some(json!({"keys": [signer.jwk("k")]}).to_string().into_bytes());
    assert!(source.check_signature(&token).await.is_err());
    assert_eq!(server.requests(), 1);
    tokio::time::advance(MIN_INTERVAL).await;
    assert!(source.check_signature(&token).await.is_ok());
    assert_eq!(server.requests(), 2);
}
