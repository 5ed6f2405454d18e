//! Requests through a proxy that records what it receives.

use bytes::Bytes;
use http::Request;
use http_body_util::Empty;
use rustls::RootCertStore;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

use crate::{Client, ClientOptions, Proxies, TlsTrust, Variables};

/// A proxy that reads the head of one request, answers with `answer`, and ends.
async fn proxy(answer: &'static str) -> (String, JoinHandle<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let received = tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(stream.read_u8().await.unwrap());
        }
        stream.write_all(answer.as_bytes()).await.unwrap();
        String::from_utf8(head).unwrap()
    });
    (address, received)
}

/// Requests a URL through the proxy, with a login: the status, or the error.
async fn get(url: &str, proxy: &str, tunnel_http: bool) -> Result<u16, String> {
    let proxy = format!("http://me:hunter2@{proxy}");
    let proxies = Proxies::new(Variables {
        http: proxy.clone(),
        https: proxy,
        no: String::new(),
    });
    let client = Client::new(&ClientOptions {
        proxies,
        tunnel_http,
        ..ClientOptions::new(TlsTrust::roots(RootCertStore::empty()))
    });
    let request = Request::get(url).body(Empty::<Bytes>::new()).unwrap();
    let response = client.send(request).await;
    response
        .map(|response| response.status().as_u16())
        .map_err(|error| error.to_string())
}

#[tokio::test]
async fn a_proxy_receives_whole_urls_for_http() {
    let (address, received) = proxy("HTTP/1.1 204 No Content\r\n\r\n").await;
    assert_eq!(
        get("http://store.test/bucket?list", &address, false).await,
        Ok(204)
    );
    let received = received.await.unwrap();
    assert!(
        received.starts_with("GET http://store.test/bucket?list HTTP/1.1\r\n"),
        "{received}"
    );
    assert!(received.contains("Basic bWU6aHVudGVyMg=="), "{received}");
}

#[tokio::test]
async fn a_proxy_opens_a_tunnel_for_https_and_a_refusal_names_it() {
    for (url, tunnel_http, connect, variable) in [
        (
            "https://store.test/bucket",
            false,
            "CONNECT store.test:443 HTTP/1.1\r\n",
            "HTTPS_PROXY",
        ),
        (
            "http://store.test/bucket",
            true,
            "CONNECT store.test:80 HTTP/1.1\r\n",
            "HTTP_PROXY",
        ),
    ] {
        let (address, received) = proxy("HTTP/1.1 407 Proxy Authentication Required\r\n\r\n").await;
        let refused = get(url, &address, tunnel_http).await.unwrap_err();
        let received = received.await.unwrap();
        assert!(received.starts_with(connect), "{received}");
        assert!(received.contains("Basic bWU6aHVudGVyMg=="), "{received}");
        let named = format!("the proxy http://{address} (from {variable}) gives no connection: ");
        assert!(refused.contains(&named), "{refused}");
        assert!(
            refused.contains("authorization required") && !refused.contains("hunter2"),
            "{refused}"
        );
    }
}
