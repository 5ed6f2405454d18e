//! Idle connections, and requests that are too large. The paused clock advances when all tasks are idle.

use std::net::SocketAddr;

use axum::Router;
use axum::body::Body;
use http::{Request, StatusCode};
use hyper::client::conn::http2;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep};

use super::super::tests::{KEEP_ALIVE, REQUEST, ask, serving};
use super::*;

async fn server() -> SocketAddr {
    let service = Router::new().fallback(async move || "ok");
    serving(service, Duration::ZERO, None).await.0
}

/// Everything until the server closes the connection.
async fn rest(mut client: TcpStream) -> String {
    let mut rest = Vec::new();
    client.read_to_end(&mut rest).await.unwrap();
    String::from_utf8(rest).unwrap()
}

#[tokio::test(start_paused = true)]
async fn an_idle_connection_stays_open_longer_than_balancers_keep_theirs() {
    let mut client = TcpStream::connect(server().await).await.unwrap();
    for idle in [1, 30, 4000] {
        sleep(Duration::from_secs(idle)).await;
        let answer = ask(&mut client).await;
        assert!(answer.ends_with("ok"), "after {idle} s: {answer}");
    }
    let (rested, since) = (rest(client).await, Instant::now());
    assert_eq!(rested, "");
    assert!(
        since.elapsed() < KEEP_ALIVE,
        "the server closed the connection"
    );
}

#[tokio::test(start_paused = true)]
async fn an_idle_connection_closes_after_the_keep_alive_timeout() {
    for has_sent_request in [true, false] {
        let mut client = TcpStream::connect(server().await).await.unwrap();
        if has_sent_request {
            ask(&mut client).await;
        }
        let since = Instant::now();
        assert_eq!(rest(client).await, "");
        let closed = since.elapsed();
        let expected = KEEP_ALIVE..KEEP_ALIVE + 2 * RELEASE_AFTER;
        assert!(expected.contains(&closed), "{closed:?}, {has_sent_request}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_head_is_read_to_its_end_and_an_incomplete_one_times_out() {
    let addr = server().await;
    let mut slow = TcpStream::connect(addr).await.unwrap();
    for piece in REQUEST.chunks(9) {
        slow.write_all(piece).await.unwrap();
        sleep(RELEASE_AFTER).await;
    }
    let mut answer = [0; 15];
    slow.read_exact(&mut answer).await.unwrap();
    assert_eq!(&answer, b"HTTP/1.1 200 OK");
    let mut stopped = TcpStream::connect(addr).await.unwrap();
    ask(&mut stopped).await;
    sleep(2 * RELEASE_AFTER).await;
    stopped.write_all(b"GET / HT").await.unwrap();
    let since = Instant::now();
    assert_eq!(rest(stopped).await, "");
    assert!(
        since.elapsed() < 2 * HEADER_TIMEOUT,
        "{:?}",
        since.elapsed()
    );
}

/// The rest of an unread body must never be parsed as a request.
#[tokio::test(start_paused = true)]
async fn the_rest_of_an_unread_body_is_not_parsed_as_a_request() {
    let mut client = TcpStream::connect(server().await).await.unwrap();
    let post = b"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 1000000\r\n\r\n";
    client.write_all(post).await.unwrap();
    sleep(3 * RELEASE_AFTER).await;
    let _closed_already = client.write_all(REQUEST).await;
    let mut responses = Vec::new();
    let _reset = client.read_to_end(&mut responses).await;
    let responses = String::from_utf8(responses).unwrap();
    assert_eq!(responses.matches("HTTP/1.1 ").count(), 1, "{responses}");
}

#[tokio::test]
async fn the_response_to_a_request_that_is_too_large_names_the_limit() {
    let addr = server().await;
    let long = |length: usize| "x".repeat(length);
    let headers = format!("GET / HTTP/1.1\r\nHost: x\r\nA: {}\r\n\r\n", long(600_000));
    let lines = format!(
        "GET / HTTP/1.1\r\nHost: x\r\n{}\r\n",
        "A: b\r\n".repeat(200)
    );
    let target = format!("GET /{} HTTP/1.1\r\nHost: x\r\n\r\n", long(70_000));
    for (request, status, limit) in [
        (headers, 431, "262144 bytes"),
        (lines, 431, "100 lines"),
        (target, 414, "65534 bytes"),
    ] {
        let mut client = TcpStream::connect(addr).await.unwrap();
        client.write_all(request.as_bytes()).await.unwrap();
        let answer = rest(client).await;
        let expected = format!("HTTP/1.1 {status} ");
        assert!(answer.starts_with(&expected), "{answer}");
        assert!(answer.contains(limit), "{answer}");
    }
}

#[tokio::test]
async fn http2_has_the_same_header_limit_as_http1() {
    let stream = TcpStream::connect(server().await).await.unwrap();
    let (mut client, connection) = http2::Builder::new(TokioExecutor::new())
        .handshake::<_, Body>(TokioIo::new(stream))
        .await
        .unwrap();
    tokio::spawn(connection);
    for (length, status) in [
        (100 << 10, StatusCode::OK),
        (250 << 10, StatusCode::OK),
        (260 << 10, StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE),
        (1 << 10, StatusCode::OK),
    ] {
        let request = Request::get("http://x/").header("a", "x".repeat(length));
        let answer = client.send_request(request.body(Body::empty()).unwrap());
        let answer = answer.await.unwrap();
        assert_eq!(answer.status(), status, "{length}");
        let body = axum::body::to_bytes(Body::new(answer.into_body()), 4096);
        let body = String::from_utf8(body.await.unwrap().to_vec()).unwrap();
        assert!(
            status == StatusCode::OK || body.contains("262144 bytes"),
            "{body}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn an_idle_http2_connection_ends_with_goaway() {
    let stream = TcpStream::connect(server().await).await.unwrap();
    let (mut client, connection) = http2::Builder::new(TokioExecutor::new())
        .timer(TokioTimer::new())
        .handshake::<_, Body>(TokioIo::new(stream))
        .await
        .unwrap();
    let connection = tokio::spawn(connection);
    let request = Request::get("http://x/").body(Body::empty()).unwrap();
    client.send_request(request).await.unwrap();
    let since = Instant::now();
    connection.await.unwrap().expect("GOAWAY, and no error");
    assert!(since.elapsed() >= KEEP_ALIVE, "{:?}", since.elapsed());
}
