//! The effect of a drain on new, idle and busy connections.

use std::net::SocketAddr;

use axum::Router;
use axum::body::Bytes;
use roadstead_config::{HostPort, ListenAddr};
use roadstead_listen::{BindOptions, bind};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::*;

const A_DAY: Duration = Duration::from_hours(24);
pub(super) const KEEP_ALIVE: Duration = Duration::from_mins(75);
pub(super) const REQUEST: &[u8] = b"GET / HTTP/1.1\r\nHost: x\r\n\r\n";

/// A server that responds with these bytes.
async fn server(answer: Bytes, lame_duck: Duration) -> (SocketAddr, CancellationToken) {
    serving(
        Router::new().fallback(async move || answer),
        lame_duck,
        None,
    )
    .await
}

pub(super) async fn serving(
    service: Router,
    lame_duck: Duration,
    workers: Option<Workers>,
) -> (SocketAddr, CancellationToken) {
    let listening = BindOptions {
        setting: "addr",
        address: ListenAddr::Tcp(HostPort {
            host: Some("127.0.0.1".to_owned()),
            port: 0,
        }),
        inherited: None,
    };
    let listeners = bind(listening).await.unwrap();
    let addr = listeners[0].local_addr().unwrap();
    let drain = CancellationToken::new();
    let options = ServerOptions {
        stalled_after: A_DAY,
        keep_alive: KEEP_ALIVE,
        readiness: Readiness::new(drain.clone(), Some(lame_duck)),
        drain_within: 2 * A_DAY,
        http2: true,
        connections: 10,
        requests: 10,
        proxy_protocol: None,
        metrics: None,
        node: None,
        workers,
    };
    tokio::spawn(serve(
        listeners,
        None,
        routed(service),
        options,
        drain.clone(),
    ));
    (addr, drain)
}

/// The response on a connection that stays open.
pub(super) async fn ask(client: &mut TcpStream) -> String {
    client.write_all(REQUEST).await.unwrap();
    let mut answer = vec![0; 4096];
    let read = client.read(&mut answer).await.unwrap();
    String::from_utf8_lossy(&answer[..read]).into_owned()
}

#[tokio::test]
async fn each_connection_stays_with_its_worker() {
    let thread = || std::thread::current().name().unwrap().to_owned();
    let service = Router::new().fallback(async move || thread());
    let workers = Workers::start(2).unwrap();
    let (addr, drain) = serving(service, Duration::ZERO, Some(workers)).await;
    let mut clients = Vec::new();
    for nth in 0..4 {
        clients.push(TcpStream::connect(addr).await.unwrap());
        let answer = ask(clients.last_mut().unwrap()).await;
        assert!(answer.ends_with(&format!("serve-{}", nth % 2)), "{answer}");
    }
    for (nth, client) in clients.iter_mut().enumerate() {
        let answer = ask(client).await;
        assert!(answer.ends_with(&format!("serve-{}", nth % 2)), "{answer}");
    }
    drain.cancel();
    for mut client in clients {
        let mut rest = String::new();
        client.read_to_string(&mut rest).await.unwrap();
        assert_eq!(rest, "", "the connection is closed");
    }
}

#[tokio::test]
async fn a_draining_server_accepts_connections_and_closes_them_after_a_response() {
    let (addr, drain) = server(Bytes::from_static(b"ok"), A_DAY).await;
    let mut kept = TcpStream::connect(addr).await.unwrap();
    let answer = ask(&mut kept).await;
    assert!(answer.starts_with("HTTP/1.1 200") && !answer.contains("close"));
    drain.cancel();
    for mut client in [kept, TcpStream::connect(addr).await.unwrap()] {
        client.write_all(REQUEST).await.unwrap();
        let mut answer = String::new();
        client.read_to_string(&mut answer).await.unwrap();
        assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
        assert!(answer.to_lowercase().contains("connection: close"));
        assert!(answer.ends_with("ok"), "{answer}");
    }
}

/// The body is dropped when its last byte is in the server's buffer. The paused clock advances when all tasks are idle:
/// a minute passes before the client reads.
#[tokio::test(start_paused = true)]
async fn a_drain_waits_until_a_slow_client_has_read_its_response() {
    const LONG: usize = 64 << 20;
    let (addr, drain) = server(Bytes::from(vec![7; LONG]), Duration::ZERO).await;
    let mut client = TcpStream::connect(addr).await.unwrap();
    client.write_all(REQUEST).await.unwrap();
    let mut first = [0; 12];
    client.read_exact(&mut first).await.unwrap();
    assert_eq!(&first, b"HTTP/1.1 200");
    drain.cancel();
    tokio::time::sleep(Duration::from_mins(1)).await;
    let mut rest = Vec::new();
    client.read_to_end(&mut rest).await.unwrap();
    assert!(rest.len() > LONG, "received {} bytes", rest.len());
}
