//! The listener, and the threads of its connections.

use std::io::{self, BufReader, ErrorKind, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};

use parking_lot::Mutex;

use crate::response::Ending;
use crate::{Request, Response};

const ANY_PORT: SocketAddr = SocketAddr::V4(SocketAddrV4::new(Ipv4Addr::LOCALHOST, 0));

/// A socket, or a TLS session over one.
pub trait Connection: Read + Write {}

impl<T: Read + Write> Connection for T {}

type Log = Arc<Mutex<Vec<Request>>>;

/// A server on its own port of 127.0.0.1, which closes when it is dropped.
#[derive(Debug)]
#[must_use]
pub struct MockServer {
    addr: SocketAddr,
    requests: Log,
    /// Each connection holds a clone.
    connections: Arc<()>,
    is_stopped: Arc<AtomicBool>,
    acceptor: Option<JoinHandle<()>>,
}

impl MockServer {
    /// Answers each request, and records it before the response is sent.
    pub fn start(respond: impl Fn(&Request) -> Response + Send + Sync + 'static) -> Self {
        Self::start_over(|socket| Box::new(socket), respond)
    }

    /// The same, over the TLS session that `accept` makes of each socket.
    pub fn start_over(
        accept: impl Fn(TcpStream) -> Box<dyn Connection> + Send + Sync + 'static,
        respond: impl Fn(&Request) -> Response + Send + Sync + 'static,
    ) -> Self {
        let requests = Log::default();
        let log = Arc::clone(&requests);
        let handle = move |socket| serve(accept(socket), &respond, &log);
        Self::listen(ANY_PORT, requests, Arc::new(handle))
    }

    /// Reads one request from each connection, and lets `respond` write the response at its own pace. Records nothing.
    pub fn streaming(
        addr: SocketAddr,
        respond: impl Fn(Request, &mut TcpStream) -> io::Result<()> + Send + Sync + 'static,
    ) -> Self {
        let handle = move |mut socket: TcpStream| {
            let request = Request::read(&mut BufReader::new(&socket))?;
            respond(request, &mut socket)
        };
        Self::listen(addr, Log::default(), Arc::new(handle))
    }

    fn listen(
        addr: SocketAddr,
        requests: Log,
        handle: Arc<dyn Fn(TcpStream) -> io::Result<()> + Send + Sync>,
    ) -> Self {
        let listener = TcpListener::bind(addr).expect("a free port");
        let mut server = Self {
            addr: listener.local_addr().expect("the port number"),
            requests,
            connections: Arc::default(),
            is_stopped: Arc::default(),
            acceptor: None,
        };
        let is_stopped = Arc::clone(&server.is_stopped);
        let connections = Arc::downgrade(&server.connections);
        server.acceptor = Some(thread::spawn(move || {
            for socket in listener.incoming().flatten() {
                if is_stopped.load(Ordering::SeqCst) {
                    return;
                }
                let (handle, counted) = (Arc::clone(&handle), connections.upgrade());
                thread::spawn(move || {
                    // Clients may disconnect at any time.
                    let _sent = handle(socket);
                    drop(counted);
                });
            }
        }));
        server
    }

    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// `http://127.0.0.1:PORT`.
    pub fn url(&self) -> String {
        format!("http://{}", self.addr)
    }

    /// The requests so far.
    pub fn requests(&self) -> Vec<Request> {
        self.requests.lock().clone()
    }

    /// The requests so far whose target begins with `prefix`.
    pub fn requests_to(&self, prefix: &str) -> Vec<Request> {
        let mut requests = self.requests();
        requests.retain(|request| request.target.starts_with(prefix));
        requests
    }

    /// Method and target of each request so far.
    pub fn log(&self) -> Vec<String> {
        let line = |request: &Request| format!("{} {}", request.method, request.target);
        self.requests.lock().iter().map(line).collect()
    }

    /// The number of open connections.
    pub fn connections(&self) -> usize {
        Arc::strong_count(&self.connections) - 1
    }
}

impl Drop for MockServer {
    fn drop(&mut self) {
        self.is_stopped.store(true, Ordering::SeqCst);
        // The thread waits for a connection, so this opens the last one.
        drop(TcpStream::connect(self.addr));
        if let Some(acceptor) = self.acceptor.take() {
            let _ended = acceptor.join();
        }
    }
}

/// Amazon's SDK for Go would wait a second for `100 Continue` before each part.
fn read_request(reader: &mut BufReader<Box<dyn Connection>>) -> io::Result<Request> {
    let request = Request::read_head(reader)?;
    if request.header("expect").is_some() && request.header("x-amz-date").is_some() {
        reader
            .get_mut()
            .write_all(b"HTTP/1.1 100 Continue\r\n\r\n")?;
    }
    request.read_body(reader)
}

fn serve(
    connection: Box<dyn Connection>,
    respond: &dyn Fn(&Request) -> Response,
    log: &Log,
) -> io::Result<()> {
    let mut reader = BufReader::new(connection);
    loop {
        let request = match read_request(&mut reader) {
            Err(error) if error.kind() == ErrorKind::InvalidData => {
                return Response::new(400).send(&Request::default(), reader.get_mut());
            }
            read => read?,
        };
        let response = respond(&request);
        let request = request.without_large_body();
        log.lock().push(request.clone());
        response.send(&request, reader.get_mut())?;
        match response.ending {
            Ending::Close => return Ok(()),
            Ending::KeepAlive => {}
            Ending::Stall => return io::copy(&mut reader, &mut io::sink()).map(drop),
            Ending::Repeat => loop {
                response.send(&request, reader.get_mut())?;
            },
        }
    }
}
