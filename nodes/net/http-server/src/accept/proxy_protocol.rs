//! The PROXY protocol: a proxy that forwards bytes first sends the client's address.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use ipnet::IpNet;
use ppp::{v1, v2};
use roadstead_listen::Peer;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::time::{Instant, timeout_at};

use crate::is_trusted_peer;

/// The prefix of a version 1 header, and its maximum length including the line end.
const V1_PREFIX: &[u8] = b"PROXY";
const V1_MAX_LENGTH: usize = 107;

/// The maximum length after the fixed part of a version 2 header.
const V2_MAX_REST: usize = 2048;

/// A header that is missing, malformed, or sent by an untrusted peer.
#[derive(Debug, thiserror::Error)]
pub(super) enum ProxyHeaderError {
    /// The connection ended or stayed silent, as a TCP health check does.
    #[error("the peer sent nothing")]
    NothingSent,
    #[error("the peer is not a trusted proxy")]
    Untrusted,
    #[error("missing or malformed PROXY header")]
    Malformed,
    #[error("timed out waiting for the PROXY header")]
    TimedOut,
    #[error("connection error")]
    Broken(#[from] io::Error),
}

/// Reads the header, and no byte after it. Returns the client that the proxy names, or the proxy itself if it names
/// none (`LOCAL`, `UNKNOWN`).
pub(super) async fn read<S: AsyncRead + Unpin>(
    mut stream: S,
    proxy: Peer,
    trusted: &[IpNet],
    within: Duration,
) -> Result<(S, Peer), ProxyHeaderError> {
    // Before the check of the peer: health checks also come from addresses that forward no clients.
    let deadline = Instant::now() + within;
    let Ok(Ok(first)) = timeout_at(deadline, stream.read_u8()).await else {
        return Err(ProxyHeaderError::NothingSent);
    };

    if !is_trusted_peer(proxy.address(), trusted) {
        return Err(ProxyHeaderError::Untrusted);
    }
    match timeout_at(deadline, read_header(&mut stream, first)).await {
        Ok(named) => Ok((stream, named?.map_or(proxy, Peer::Tcp))),
        Err(_elapsed) => Err(ProxyHeaderError::TimedOut),
    }
}

/// Reads byte by byte until the length is known: the bytes after the header belong to another protocol.
async fn read_header<S: AsyncRead + Unpin>(
    stream: &mut S,
    first: u8,
) -> Result<Option<SocketAddr>, ProxyHeaderError> {
    let mut header = Vec::with_capacity(V1_MAX_LENGTH);
    header.push(first);
    loop {
        if header == V1_PREFIX {
            return read_v1(stream, header).await;
        }
        if header == v2::PROTOCOL_PREFIX {
            return read_v2(stream, header).await;
        }
        // Other protocols are refused at once, not after the timeout.
        if !v2::PROTOCOL_PREFIX.starts_with(&header) && !V1_PREFIX.starts_with(&header) {
            return Err(ProxyHeaderError::Malformed);
        }
        header.push(stream.read_u8().await?);
    }
}

async fn read_v1<S: AsyncRead + Unpin>(
    stream: &mut S,
    mut header: Vec<u8>,
) -> Result<Option<SocketAddr>, ProxyHeaderError> {
    while !header.ends_with(b"\r\n") {
        if header.len() >= V1_MAX_LENGTH {
            return Err(ProxyHeaderError::Malformed);
        }
        header.push(stream.read_u8().await?);
    }
    let parsed = v1::Header::try_from(header.as_slice());
    let parsed = parsed.map_err(|_malformed| ProxyHeaderError::Malformed)?;
    Ok(match parsed.addresses {
        v1::Addresses::Tcp4(ends) => Some((ends.source_address, ends.source_port).into()),
        v1::Addresses::Tcp6(ends) => Some((ends.source_address, ends.source_port).into()),
        v1::Addresses::Unknown => None,
    })
}

async fn read_v2<S: AsyncRead + Unpin>(
    stream: &mut S,
    mut header: Vec<u8>,
) -> Result<Option<SocketAddr>, ProxyHeaderError> {
    let mut fixed = [0; 4];
    stream.read_exact(&mut fixed).await?;
    header.extend_from_slice(&fixed);
    let length = usize::from(u16::from_be_bytes([fixed[2], fixed[3]]));
    if length > V2_MAX_REST {
        return Err(ProxyHeaderError::Malformed);
    }
    let mut rest = vec![0; length];
    stream.read_exact(&mut rest).await?;
    header.extend_from_slice(&rest);
    let parsed = v2::Header::try_from(header.as_slice());
    let parsed = parsed.map_err(|_malformed| ProxyHeaderError::Malformed)?;
    if parsed.command == v2::Command::Local {
        return Ok(None);
    }
    Ok(match parsed.addresses {
        v2::Addresses::IPv4(ends) => Some((ends.source_address, ends.source_port).into()),
        v2::Addresses::IPv6(ends) => Some((ends.source_address, ends.source_port).into()),
        v2::Addresses::Unspecified | v2::Addresses::Unix(_) => None,
    })
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt as _;

    use super::*;

    const WITHIN: Duration = Duration::from_secs(5);

    fn proxy() -> Peer {
        Peer::Tcp("10.0.0.1:1".parse().unwrap())
    }

    /// The peer that the header names, and the bytes after the header.
    async fn parse(bytes: &[u8]) -> Result<(Peer, Vec<u8>), ProxyHeaderError> {
        let (mut client, server) = tokio::io::duplex(1 << 16);
        client.write_all(bytes).await.unwrap();
        drop(client);
        let (mut stream, peer) =
            read(server, proxy(), &["10.0.0.0/8".parse().unwrap()], WITHIN).await?;
        let mut rest = Vec::new();
        stream.read_to_end(&mut rest).await.unwrap();
        Ok((peer, rest))
    }

    #[tokio::test(start_paused = true)]
    async fn both_versions_name_the_client_and_leave_the_bytes_after_the_header() {
        let client: SocketAddr = "192.0.2.7:4711".parse().unwrap();
        let node: SocketAddr = "10.0.0.2:5000".parse().unwrap();
        let text = b"PROXY TCP4 192.0.2.7 10.0.0.2 4711 5000\r\nGET / HTTP/1.1\r\n".to_vec();
        let (peer, rest) = parse(&text).await.unwrap();
        assert_eq!(
            (peer, rest.as_slice()),
            (Peer::Tcp(client), &b"GET / HTTP/1.1\r\n"[..])
        );
        let command = v2::Version::Two | v2::Command::Proxy;
        let mut binary = v2::Builder::with_addresses(command, v2::Protocol::Stream, (client, node))
            .write_tlv(v2::Type::ALPN, b"h2")
            .unwrap()
            .build()
            .unwrap();
        binary.extend_from_slice(b"\x16\x03");
        let (peer, rest) = parse(&binary).await.unwrap();
        assert_eq!(
            (peer, rest.as_slice()),
            (Peer::Tcp(client), &b"\x16\x03"[..])
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_proxy_can_connect_on_its_own_behalf() {
        let (peer, _) = parse(b"PROXY UNKNOWN\r\n").await.unwrap();
        assert_eq!(peer, proxy());
        let ends: (SocketAddr, SocketAddr) =
            ("1.1.1.1:1".parse().unwrap(), "2.2.2.2:2".parse().unwrap());
        let local = v2::Version::Two | v2::Command::Local;
        let local = v2::Builder::with_addresses(local, v2::Protocol::Stream, ends)
            .build()
            .unwrap();
        assert_eq!(parse(&local).await.unwrap().0, proxy());
    }

    #[tokio::test(start_paused = true)]
    async fn malformed_untrusted_and_late_headers_are_refused() {
        for other in [
            "GET / HTTP/1.1\r\n\r\n",
            "PROXY TCP4 a b c d\r\n",
            "\r\n\r\n\0\r\nQUIX",
        ] {
            let refused = parse(other.as_bytes()).await;
            assert!(
                matches!(refused, Err(ProxyHeaderError::Malformed)),
                "{other:?}: {refused:?}"
            );
        }
        let long = format!("PROXY {}", "x".repeat(5000));
        assert!(parse(long.as_bytes()).await.is_err());
        let (mut client, server) = tokio::io::duplex(64);
        client.write_all(b"PROXY UNKNOWN\r\n").await.unwrap();
        let stranger = Peer::Tcp("192.0.2.1:1".parse().unwrap());
        let range = ["10.0.0.0/8".parse().unwrap()];
        let refused = read(server, stranger, &range, WITHIN).await;
        assert!(matches!(refused, Err(ProxyHeaderError::Untrusted)));
        let (mut client, server) = tokio::io::duplex(64);
        client.write_all(b"PROXY ").await.unwrap();
        let late = read(server, proxy(), &range, WITHIN).await;
        assert!(matches!(late, Err(ProxyHeaderError::TimedOut)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_without_a_byte_is_no_mistake_of_any_peer() {
        let closed = parse(b"").await;
        assert!(matches!(closed, Err(ProxyHeaderError::NothingSent)));

        let (_silent, server) = tokio::io::duplex(64);
        let untrusted = read(server, proxy(), &[], WITHIN).await;
        assert!(matches!(untrusted, Err(ProxyHeaderError::NothingSent)));
    }
}
