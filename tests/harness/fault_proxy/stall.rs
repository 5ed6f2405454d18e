//! A request that hangs on its way to the store, and arrives after its sender has given up.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use roadstead_mock_http::{Request, Response};

/// Several times the timeout after which a sender gives up.
const GIVEN_UP_WITHIN: Duration = Duration::from_mins(1);

/// What the sender of a stalled request sees.
#[derive(Debug, Clone, Copy)]
pub enum StallEnd {
    Timeout,
    BrokenConnection,
    /// An answer of the proxy.
    Status(u16),
}

/// The proxy's side: it waits for a request that matches.
#[derive(Debug)]
pub(super) struct Stall {
    method: &'static str,
    text: String,
    end: StallEnd,
    caught: Sender<Vec<u8>>,
}

/// The test's side.
#[derive(Debug)]
pub struct StalledRequest {
    store: SocketAddr,
    caught: Receiver<Vec<u8>>,
}

impl Stall {
    pub(super) fn new(
        store: SocketAddr,
        method: &'static str,
        text: &str,
        end: StallEnd,
    ) -> (Self, StalledRequest) {
        let (sender, caught) = channel();
        let stall = Self {
            method,
            text: text.to_owned(),
            end,
            caught: sender,
        };
        (stall, StalledRequest { store, caught })
    }

    pub(super) fn matches(&self, method: &str, target: &str) -> bool {
        self.method == method && target.replace("%2F", "/").contains(&self.text)
    }

    /// Reads the request until its sender closes the connection.
    pub(super) fn catch(
        self,
        mut client: TcpStream,
        head: &str,
        rest: &[u8],
    ) -> std::io::Result<()> {
        if let StallEnd::Status(status) = self.end {
            Response::new(status).send(&Request::default(), &mut client)?;
        }
        if !matches!(self.end, StallEnd::Timeout) {
            client.shutdown(Shutdown::Write)?;
        }

        let mut request = [super::closing(head).as_bytes(), rest].concat();
        client.read_to_end(&mut request)?;

        let _or_never_delivered = self.caught.send(request);
        Ok(())
    }
}

impl StalledRequest {
    /// Lets the request arrive now, and returns the store's answer.
    ///
    /// # Panics
    /// When no request has matched, or the store does not answer.
    #[track_caller]
    pub fn deliver(self) -> String {
        let request = self.caught.recv_timeout(GIVEN_UP_WITHIN);
        let request = request.expect("a request has matched, and its sender has given up");

        let mut store = TcpStream::connect(self.store).expect("the store runs");
        store.write_all(&request).expect("the store reads");

        let mut answer = String::new();
        store.read_to_string(&mut answer).expect("an answer");
        answer
    }
}
