//! Connects to the first address of a host that answers.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::sleep;

/// The head start of each address before the next one, as RFC 8305 recommends.
const HEAD_START: Duration = Duration::from_millis(250);

/// With many addresses, the head starts shrink to this sum. Members get one second for a connection.
const ALL_STARTED_WITHIN: Duration = Duration::from_millis(750);

/// The addresses of one host, in the order in which they are tried.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Addresses(Vec<SocketAddr>);

impl From<SocketAddr> for Addresses {
    fn from(address: SocketAddr) -> Self {
        Self(vec![address])
    }
}

impl Addresses {
    /// Keeps the resolver's order, but tries the other family second: a firewall that drops one IPv6 address drops all.
    pub(crate) fn new(found: &[SocketAddr], port: u16) -> Self {
        let mut addresses = found.to_vec();
        for address in &mut addresses {
            address.set_port(port);
        }

        let begins_with_v6 = found.first().is_some_and(SocketAddr::is_ipv6);
        if let Some(other) = found
            .iter()
            .position(|address| address.is_ipv6() != begins_with_v6)
        {
            addresses[1..=other].rotate_right(1);
        }
        Self(addresses)
    }

    /// This address alone, if the host has it.
    pub fn only(&self, ip: IpAddr) -> Option<Self> {
        let found = self.0.iter().find(|address| address.ip() == ip);
        found.copied().map(Self::from)
    }

    /// Has no time limit. The connection sends each write at once (`TCP_NODELAY`).
    pub async fn connect(&self) -> io::Result<TcpStream> {
        self.connect_with(|_socket| Ok(())).await
    }

    /// `prepare` sets further options before the handshake.
    pub async fn connect_with(
        &self,
        prepare: impl Fn(&TcpSocket) -> io::Result<()> + Sync,
    ) -> io::Result<TcpStream> {
        let count = u32::try_from(self.0.len()).unwrap_or(u32::MAX);
        let head_start = HEAD_START.min(ALL_STARTED_WITHIN / count.max(1));

        let mut untried = self.0.iter();
        let mut attempts = FuturesUnordered::new();
        let mut failure =
            io::Error::new(io::ErrorKind::NotFound, "DNS has no address for the host");
        loop {
            if let Some(address) = untried.next() {
                attempts.push(attempt(*address, &prepare));
            }

            let ended = tokio::select! {
                biased;
                ended = attempts.next() => ended,
                () = sleep(head_start), if untried.len() > 0 => continue,
            };
            match ended {
                Some(Ok(stream)) => return Ok(stream),
                // A refusal comes from the host, and says more than a missing route for the other family.
                Some(Err(_)) if failure.kind() == io::ErrorKind::ConnectionRefused => {}
                Some(Err(error)) => failure = error,
                None => return Err(failure),
            }
        }
    }
}

async fn attempt(
    address: SocketAddr,
    prepare: &(impl Fn(&TcpSocket) -> io::Result<()> + Sync),
) -> io::Result<TcpStream> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    socket.set_nodelay(true)?;
    prepare(&socket)?;
    socket.connect(address).await
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;
    use tokio::time::timeout;

    use super::*;

    fn bound() -> (SocketAddr, TcpSocket) {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        (socket.local_addr().unwrap(), socket)
    }

    #[tokio::test]
    async fn neither_a_silent_nor_a_refusing_address_hides_the_next() {
        // The kernel drops the handshakes for a listener whose queue is full.
        let (silent, socket) = bound();
        let _listener = socket.listen(0).unwrap();
        let _queued = TcpStream::connect(silent).await.unwrap();
        let (refusing, _not_listening) = bound();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let working = listener.local_addr().unwrap();

        let addresses = Addresses(vec![silent, refusing, silent, working]);
        let connected = timeout(Duration::from_secs(30), addresses.connect()).await;
        assert_eq!(connected.unwrap().unwrap().peer_addr().unwrap(), working);

        let failure = Addresses::from(refusing).connect().await.unwrap_err();
        assert_eq!(failure.kind(), io::ErrorKind::ConnectionRefused);
    }

    #[test]
    fn the_other_family_is_tried_second() {
        let [first, second, other] =
            ["[::1]:7", "[::2]:7", "127.0.0.1:7"].map(|text| text.parse().unwrap());
        assert_eq!(
            Addresses::new(&[first, second, other], 7).0,
            [first, other, second]
        );
    }
}
