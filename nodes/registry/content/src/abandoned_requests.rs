//! Requests whose clients left while this node was paused.
//!
//! The kernel of a paused node still accepts connections and stores what clients send. The clients time out, and push
//! or delete something newer at another node. When the node continues, it would carry out their old requests. So for a
//! while after each pause, the node checks whether the client of a request that moves or deletes something has closed
//! its side of the connection. At other times a closed side means nothing: a client may close it after the request and
//! still wait for the response.

use std::fmt::Write as _;
use std::net::{IpAddr, SocketAddr};

use crate::backend::Backend;
use crate::error::RegistryError;

/// The TCP connections of this network namespace with their states: one file for IPv4 and one for IPv6.
const SOCKETS: [&str; 2] = ["/proc/self/net/tcp", "/proc/self/net/tcp6"];

/// The state of a connection that only the client has closed.
const CLOSE_WAIT: &str = "08";

/// Refuses a request whose client left while this node was paused. A client without a known address (unix socket,
/// PROXY protocol) counts as present.
pub async fn refuse_abandoned(
    backend: &Backend,
    client: Option<SocketAddr>,
) -> Result<(), RegistryError> {
    let Some(client) = client.filter(|_| !backend.lease.is_unlimited() && backend.was_paused())
    else {
        return Ok(());
    };
    if !has_closed(client).await {
        return Ok(());
    }
    tracing::info!(
        %client,
        "refused a request whose client closed its connection while this node was paused: it may have asked another node"
    );
    Err(RegistryError::Busy(
        "the client closed its connection while this node was paused",
    ))
}

/// Whether the client has closed its side of the connection.
pub(crate) async fn has_closed(client: SocketAddr) -> bool {
    for sockets in SOCKETS {
        let listed = tokio::task::spawn_blocking(move || std::fs::read_to_string(sockets)).await;
        // Without these files, the client counts as present.
        if let Ok(Ok(listed)) = listed
            && is_closed_in(&listed, client)
        {
            return true;
        }
    }
    false
}

/// The second column is the local address, the third the client's, the fourth the state.
fn is_closed_in(listed: &str, client: SocketAddr) -> bool {
    let kernel_spelling = kernel_spelling(client);
    listed.lines().any(|line| {
        let mut columns = line.split_ascii_whitespace().skip(2);
        let (other, state) = (columns.next(), columns.next());
        other.is_some_and(|other| kernel_spelling.iter().any(|one| one == other))
            && state == Some(CLOSE_WAIT)
    })
}

/// An address as the kernel writes it: words of 32 bits in memory order. An IPv6 socket may have an IPv4 client.
fn kernel_spelling(client: SocketAddr) -> Vec<String> {
    let spell = |octets: &[u8]| {
        let mut text = String::new();
        for word in octets.chunks_exact(4) {
            let word = u32::from_ne_bytes([word[0], word[1], word[2], word[3]]);
            let _into_memory = write!(text, "{word:08X}");
        }
        format!("{text}:{:04X}", client.port())
    };
    match client.ip().to_canonical() {
        IpAddr::V4(ip) => vec![spell(&ip.octets()), spell(&ip.to_ipv6_mapped().octets())],
        IpAddr::V6(ip) => vec![spell(&ip.octets())],
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt as _;
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    #[tokio::test]
    async fn a_client_that_closed_its_side_is_detected() {
        for address in ["127.0.0.1:0", "[::1]:0", "[::]:0"] {
            let Ok(listener) = TcpListener::bind(address).await else {
                continue;
            };
            let port = listener.local_addr().unwrap().port();
            let host = if address.starts_with("127") || address == "[::]:0" {
                "127.0.0.1"
            } else {
                "::1"
            };
            let mut client = TcpStream::connect((host, port)).await.unwrap();
            client.write_all(b"a request").await.unwrap();
            let (_connection, from) = listener.accept().await.unwrap();
            assert!(!has_closed(from).await, "{address}");
            client.shutdown().await.unwrap();
            while !has_closed(from).await {
                tokio::time::sleep(std::time::Duration::from_millis(1)).await;
            }
        }
    }
}
