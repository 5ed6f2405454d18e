//! Connections to nodes: TCP, optionally with a PROXY header and TLS, and HTTP on top.

mod connection;
mod proof;
mod socket;
mod tls;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use http::uri::Scheme;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use ppp::{v1, v2};
use roadstead_config::{Config, GatewaySettings, ProxyProtocolVersion};
use roadstead_dialler::{Addresses, HostKind, connect_in_simulation, look_up};
use roadstead_http_server::{NODE_TLS_MARK, NodeIdentity};
use roadstead_metadata_client::transport::ClusterIdentity;
use roadstead_util::{BUFFERS, Reservation};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};

pub(crate) use connection::UpstreamConnection;
pub(crate) use proof::ForeignProcess;
pub use proof::proof_key;
pub use tls::{ClientTls, UpstreamTlsError};

use crate::discovery::NodeInfo;
use crate::upstream_node::UpstreamNode;
use connection::RequestSender;
use proof::Challenger;
use socket::{NodeStream, SocketClass};

/// The maximum read size. Large reads allow large writes; small and slow responses use small buffers.
const BUFFER: usize = 512 * 1024;

/// HTTP/2: how much a node may send ahead of the client, and per frame. A connection carries one request at a time.
const WINDOW: u32 = 1 << 20;
const FRAME: u32 = 256 * 1024;

/// The same without memory for that window: two of the smallest frames.
const SMALL_WINDOW: u32 = 2 * SMALL_FRAME;
const SMALL_FRAME: u32 = 16 * 1024;

/// Connects to nodes.
#[derive(Debug, Clone)]
pub struct UpstreamConnector {
    pub connect_within: Duration,
    /// `None` for plain HTTP.
    pub tls: Option<ClientTls>,
    /// HTTP/2 instead of HTTP/1.1.
    pub http2: bool,
    /// The version of the PROXY header; `None` to send none.
    pub proxy: Option<ProxyProtocolVersion>,
    /// Inside a node: the credentials that replace `tls`, and that node.
    pub as_node: Option<(ClusterIdentity, Arc<NodeIdentity>)>,
    /// The socket of that node. Behind NAT, its advertised address may not work from its own machine.
    pub own_socket: Option<SocketAddr>,
    challenger: Challenger,
}

impl UpstreamConnector {
    /// Reads the files of `gateway.upstreamtls`. Blocks.
    pub fn load(config: &Config, settings: &GatewaySettings) -> Result<Self, UpstreamTlsError> {
        let http2 = settings.upstream_http2;
        let alpn = if http2 { "h2" } else { "http/1.1" };
        let tls = settings.upstream_tls.as_ref();
        Ok(Self {
            connect_within: settings.timeouts.connect,
            tls: tls.map(|tls| ClientTls::load(tls, alpn)).transpose()?,
            http2,
            proxy: settings.proxy_protocol.send,
            as_node: None,
            own_socket: None,
            challenger: Challenger::new(config, settings),
        })
    }

    /// Whether a connection serves a single client.
    pub(crate) fn is_for_one_client(&self) -> bool {
        self.proxy.is_some()
    }

    /// Connects on behalf of a client; without one, for a health check. Fails with [`ForeignProcess`] if a proof is missing.
    pub(crate) async fn connect(
        &self,
        node: &UpstreamNode,
        client: Option<SocketAddr>,
    ) -> io::Result<UpstreamConnection> {
        let kind = self.host_kind(node);
        let mut connection = self.open(&node.info, kind, client).await?;

        let Some(mut expected) = node.expected_proof() else {
            return Ok(connection);
        };
        if let Some((_, own)) = &self.as_node {
            // A node knows the cluster's id from its storage, also if it reaches no member.
            expected.cluster = own.cluster();
        }

        let is_still_open = self
            .challenger
            .verify(&mut connection, node.name(), &expected)
            .await?;
        if is_still_open {
            Ok(connection)
        } else {
            Err(io::ErrorKind::ConnectionAborted.into())
        }
    }

    fn host_kind(&self, node: &UpstreamNode) -> HostKind {
        let must_prove = node.expected_proof().is_some();
        if must_prove || self.as_node.is_some() || self.tls.is_some() {
            HostKind::Cluster
        } else {
            HostKind::Unverified
        }
    }

    async fn open(
        &self,
        to: &NodeInfo,
        kind: HostKind,
        client: Option<SocketAddr>,
    ) -> io::Result<UpstreamConnection> {
        if let Some(connecting) = connect_in_simulation(&to.host) {
            let stream = tokio::time::timeout(self.connect_within, connecting).await??;
            let stream = NodeStream::new(stream, |_| None, SocketClass::next());
            return self.handshake(stream).await;
        }

        let is_own = self
            .as_node
            .as_ref()
            .is_some_and(|(_, own)| own.address() == to.name);

        // The socket may have an unspecified address, which Linux takes for the loopback.
        if is_own && let Some(socket) = self.own_socket {
            match self.open_in_time(&socket.into(), to, client).await {
                // The loopback of IPv6 may be switched off, so the advertised address gets a try.
                Err(error) if error.kind() != io::ErrorKind::TimedOut => {}
                opened => return opened,
            }
        }

        let addresses = addresses_of(to, kind).await?;
        self.open_in_time(&addresses, to, client).await
    }

    async fn open_in_time(
        &self,
        addresses: &Addresses,
        to: &NodeInfo,
        client: Option<SocketAddr>,
    ) -> io::Result<UpstreamConnection> {
        match tokio::time::timeout(self.connect_within, self.open_at(addresses, to, client)).await {
            Ok(connected) => connected,
            Err(_elapsed) => Err(io::Error::new(
                io::ErrorKind::TimedOut,
                "timed out connecting to the node",
            )),
        }
    }

    async fn open_at(
        &self,
        addresses: &Addresses,
        to: &NodeInfo,
        client: Option<SocketAddr>,
    ) -> io::Result<UpstreamConnection> {
        let class = SocketClass::next();
        let mut stream = class.connect(addresses).await?;
        roadstead_http_server::enable_tcp_keepalive(&stream);

        if let Some(version) = self.proxy {
            let header = proxy_header(version, client, stream.local_addr()?, stream.peer_addr()?)?;
            stream.write_all(&header).await?;
        }

        let encrypted = match (&self.as_node, &self.tls) {
            (Some((credentials, _)), _) => {
                // Nodes use the port for clients. This byte announces TLS with the cluster's credentials.
                stream.write_u8(NODE_TLS_MARK).await?;
                credentials.handshake(stream, &to.server_name).await?
            }
            (None, Some(tls)) => tls.connect(stream, &to.server_name).await?,
            (None, None) => {
                let stream = NodeStream::new(stream, |tcp| Some(tcp), class);
                return self.handshake(stream).await;
            }
        };

        let stream = NodeStream::new(encrypted, |tls| Some(tls.get_ref().0), class);
        self.handshake(stream).await
    }

    async fn handshake<S>(&self, stream: NodeStream<S>) -> io::Result<UpstreamConnection>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let is_narrow = stream.class.is_narrow;
        let stream = TokioIo::new(stream);
        let mut memory = BUFFERS.for_connection();

        let sender = if self.http2 {
            // The library cannot change a window later.
            let (window, frame) = if !is_narrow && memory.resize_if_plenty(WINDOW as usize) {
                (WINDOW, FRAME)
            } else {
                (SMALL_WINDOW, SMALL_FRAME)
            };

            let (sender, connection) = http2::Builder::new(TokioExecutor::new())
                .initial_stream_window_size(window)
                .initial_connection_window_size(WINDOW)
                .max_frame_size(frame)
                .handshake(stream)
                .await
                .map_err(io::Error::other)?;
            tokio::spawn(drive(connection, memory));

            let scheme = if self.tls.is_some() {
                Scheme::HTTPS
            } else {
                Scheme::HTTP
            };
            RequestSender::Http2(sender, scheme)
        } else {
            let (sender, connection) = http1::Builder::new()
                .max_buf_size(BUFFER)
                .handshake(stream)
                .await
                .map_err(io::Error::other)?;
            tokio::spawn(drive(connection, memory));

            RequestSender::Http1(sender)
        };

        Ok(UpstreamConnection {
            sender,
            timer: Box::pin(tokio::time::sleep(Duration::ZERO)),
            is_narrow,
        })
    }
}

/// A node from `dns://` is listed by its IP address. Unless the node is verified, its name must still have that address.
async fn addresses_of(node: &NodeInfo, kind: HostKind) -> io::Result<Addresses> {
    let listed = node.host.parse::<IpAddr>().ok();
    let Some(listed) = listed.filter(|_| kind == HostKind::Unverified) else {
        let found = look_up(&node.host, node.port, kind).await;
        return found.map_err(io::Error::other);
    };

    let name = &node.server_name;
    let found = look_up(name, node.port, kind).await;
    let confirmed = found.map_err(io::Error::other)?.only(listed);
    confirmed.ok_or_else(|| io::Error::other(format!("DNS no longer has this address for {name}")))
}

/// Runs a connection until it closes, and holds its memory for so long.
async fn drive(connection: impl Future<Output = hyper::Result<()>>, _memory: Reservation) {
    if let Err(error) = connection.await {
        tracing::debug!(%error, "connection to a node closed with an error");
    }
}

/// The PROXY header: the client's address or, without a client, the gateway's.
fn proxy_header(
    version: ProxyProtocolVersion,
    client: Option<SocketAddr>,
    own: SocketAddr,
    node: SocketAddr,
) -> io::Result<Vec<u8>> {
    let (source, destination) = same_family(client.unwrap_or(own), node);
    match version {
        ProxyProtocolVersion::V1 => {
            let line = v1::Addresses::from((source, destination));
            Ok(line.to_string().into_bytes())
        }
        ProxyProtocolVersion::V2 => {
            let command = match client {
                Some(_) => v2::Command::Proxy,
                None => v2::Command::Local,
            };
            let addresses = (source, destination);
            v2::Builder::with_addresses(v2::Version::Two | command, v2::Protocol::Stream, addresses)
                .build()
        }
    }
}

/// Both addresses in the same family, as the protocol requires.
fn same_family(source: SocketAddr, destination: SocketAddr) -> (SocketAddr, SocketAddr) {
    let canonical =
        |address: SocketAddr| SocketAddr::new(address.ip().to_canonical(), address.port());
    let source = canonical(source);
    let destination = canonical(destination);
    if source.is_ipv4() == destination.is_ipv4() {
        return (source, destination);
    }

    let mapped = |address: SocketAddr| match address.ip() {
        IpAddr::V4(ip) => SocketAddr::new(ip.to_ipv6_mapped().into(), address.port()),
        IpAddr::V6(_) => address,
    };
    (mapped(source), mapped(destination))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proxy_headers_contain_the_clients_address() {
        let [client, own, node] =
            ["192.0.2.1:7", "10.0.0.1:8", "10.0.0.2:9"].map(|a| a.parse().unwrap());
        let line = proxy_header(ProxyProtocolVersion::V1, Some(client), own, node).unwrap();
        assert_eq!(
            String::from_utf8(line).unwrap(),
            "PROXY TCP4 192.0.2.1 10.0.0.2 7 9\r\n"
        );
        let binary = proxy_header(ProxyProtocolVersion::V2, Some(client), own, node).unwrap();
        let parsed = v2::Header::try_from(binary.as_slice()).unwrap();
        assert_eq!(parsed.addresses, (client, node).into());
        let own_check = proxy_header(ProxyProtocolVersion::V2, None, own, node).unwrap();
        let parsed = v2::Header::try_from(own_check.as_slice()).unwrap();
        assert_eq!(parsed.command, v2::Command::Local);
        let mixed = proxy_header(
            ProxyProtocolVersion::V1,
            Some("[2001:db8::1]:7".parse().unwrap()),
            own,
            node,
        );
        let mixed = String::from_utf8(mixed.unwrap()).unwrap();
        assert!(
            mixed.starts_with("PROXY TCP6 2001:db8::1 ::ffff:"),
            "{mixed}"
        );
    }
}
