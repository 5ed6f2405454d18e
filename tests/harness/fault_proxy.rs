//! An HTTP proxy to a store, which records requests and can cause faults.

mod stall;

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use roadstead_mock_http::{Request, Response};

use stall::Stall;
pub use stall::{StallEnd, StalledRequest};

/// The treatment of requests.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ProxyFault {
    /// Requests are forwarded.
    #[default]
    None,
    /// This many requests for images get this status and error code; others are forwarded. With `usize::MAX`, all
    /// requests of any kind are refused.
    Refused(usize, u16, &'static str),
    /// Requests with this method (`COPY` for copies, empty for any) and this text in their target get 403, as from a policy.
    Denied(&'static str, &'static str),
    /// From the first request with this text in its target on, those for images get 403.
    DeniedFrom(&'static str),
    /// Each `PUT` is refused, as by a bucket at its quota.
    Full,
    /// Each `PUT` gets this status and error code.
    Unwritable(u16, &'static str),
    /// Each `DELETE` with `If-Match` gets this status and error code.
    NoConditionalDeletes(u16, &'static str),
    /// Each `PUT` gets 503.
    NoWrites,
    /// Each `PUT` is read, and never answered.
    WritesHang,
    /// As a store whose disks are gone: it lists keys and knows the missing ones, but returns and takes no object.
    NoObjects,
    /// Reads of objects with this text in their path get this status and error code. Listings and writes are forwarded.
    Unreadable(&'static str, u16, &'static str),
    /// Another server answers all requests: with this status, content type and body.
    Foreign(u16, &'static str, &'static str),
    /// Requests get 503 `SlowDown` with a `Retry-After` of so many seconds.
    Throttled(u32),
    /// Every second request with the same method and path gets 503 `SlowDown`.
    EverySecond,
    /// Requests are read, and never answered.
    Hanging,
    /// Connections break.
    Down,
    /// The next request with this method and text in its target is carried out, and its response is lost.
    Unanswered(&'static str, &'static str),
    /// Completing a multipart upload takes this long, and is cancelled when the client disconnects.
    SlowToComplete(Duration),
    /// The same, until the fault changes.
    CompletionsHeld,
    /// Connections break after this many bytes of a response.
    CutAfter(u64),
    /// The store responds at once, and its response arrives this much later.
    Late(Duration),
    /// The store's responses to requests with this text in their target are held until the fault changes.
    Held(&'static str),
    /// Each `DELETE` with this text in its target reaches the store only when the fault changes.
    DeletesDelayed(&'static str),
    /// A response stalls after this many bytes, and from then on the store is [hanging](Self::Hanging).
    HangAfter(u64),
}

/// A port that forwards to another one.
#[derive(Debug)]
pub struct FaultProxy {
    addr: SocketAddr,
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    to: SocketAddr,
    fault: Mutex<ProxyFault>,
    spared: Mutex<Option<&'static str>>,
    seen: Mutex<Vec<String>>,
    cut_responses: AtomicUsize,
    held_responses: AtomicUsize,
    forwarded_bytes: AtomicUsize,
    /// The requests that [`ProxyFault::EverySecond`] lets through the next time.
    refused: Mutex<BTreeSet<String>>,
    stalls: Mutex<Vec<Stall>>,
}

impl FaultProxy {
    /// # Panics
    /// When no port is available.
    pub fn to(to: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let addr = listener.local_addr().expect("the socket's address");
        let shared = Arc::new(Shared {
            to,
            fault: Mutex::default(),
            spared: Mutex::default(),
            seen: Mutex::default(),
            cut_responses: AtomicUsize::new(0),
            held_responses: AtomicUsize::new(0),
            forwarded_bytes: AtomicUsize::new(0),
            refused: Mutex::default(),
            stalls: Mutex::default(),
        });
        let all = Arc::clone(&shared);
        // The thread ends with the test's process.
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let shared = Arc::clone(&all);
                // Errors are expected here, because the proxy causes broken connections.
                std::thread::spawn(move || drop(carry(client, &shared)));
            }
        });
        Self { addr, shared }
    }

    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    pub fn set(&self, fault: ProxyFault) {
        *lock(&self.shared.fault) = fault;
    }

    /// Requests with this text in their target pass during each fault.
    pub fn spare(&self, text: Option<&'static str>) {
        *lock(&self.shared.spared) = text;
    }

    /// Keeps the next request with this method and text in its target from the store.
    pub fn stall_next(&self, method: &'static str, text: &str, end: StallEnd) -> StalledRequest {
        let (stall, request) = Stall::new(self.shared.to, method, text, end);
        lock(&self.shared.stalls).push(stall);
        request
    }

    pub fn fault(&self) -> ProxyFault {
        *lock(&self.shared.fault)
    }

    /// The number of responses that [`ProxyFault::CutAfter`] has cut short.
    pub fn cut_responses(&self) -> usize {
        self.shared.cut_responses.load(Ordering::SeqCst)
    }

    /// The number of responses that [`ProxyFault::Held`] has held so far.
    pub fn held_responses(&self) -> usize {
        self.shared.held_responses.load(Ordering::SeqCst)
    }

    /// The bytes of responses so far, apart from those that were cut or lost.
    pub fn forwarded_bytes(&self) -> usize {
        self.shared.forwarded_bytes.load(Ordering::SeqCst)
    }

    /// The requests since the last call: method and target, with `COPY` for copies within the store.
    pub fn seen(&self) -> Vec<String> {
        std::mem::take(&mut *lock(&self.shared.seen))
    }
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Whether a request concerns repositories or blobs, unlike probes, health checks and the server's own files.
pub fn is_for_image(request: &str) -> bool {
    let request = request.replace("%2F", "/");
    request.contains("/v2/repositories") || request.contains("/v2/blobs")
}

fn has_header(head: &str, name: &str) -> bool {
    head.to_ascii_lowercase().contains(&format!("\r\n{name}:"))
}

/// Returns the method as it is recorded.
fn record<'a>(shared: &Shared, head: &str, method: &'a str, target: &str) -> &'a str {
    let is_copy = has_header(head, "x-amz-copy-source");
    let shown = if is_copy { "COPY" } else { method };
    lock(&shared.seen).push(format!("{shown} {target}"));
    shown
}

/// Whether the response to this request is lost. Later ones are not.
fn is_unanswered(shared: &Shared, method: &str, target: &str) -> bool {
    let mut fault = lock(&shared.fault);
    let is_lost = matches!(*fault, ProxyFault::Unanswered(only, text) if only == method && target.contains(text));
    if is_lost {
        *fault = ProxyFault::None;
    }
    is_lost
}

fn take_stall(shared: &Shared, method: &str, target: &str) -> Option<Stall> {
    let mut stalls = lock(&shared.stalls);
    let index = stalls
        .iter()
        .position(|stall| stall.matches(method, target))?;
    Some(stalls.remove(index))
}

/// The head of a request after which the store closes the connection.
fn closing(head: &str) -> String {
    head.replacen("\r\n", "\r\nConnection: close\r\n", 1)
}

fn is_read_of(request_line: &str, text: &str) -> bool {
    let is_read = request_line.starts_with("HEAD") || request_line.contains("x-id=GetObject");
    is_read && request_line.contains(text)
}

fn is_refused_in_turn(shared: &Shared, request_line: &str) -> bool {
    let without_query = request_line.split('?').next().unwrap_or_default();
    let mut refused = lock(&shared.refused);
    !refused.remove(without_query) && refused.insert(without_query.to_owned())
}

/// One request per connection: the proxy asks the store to close the connection afterwards.
fn carry(mut client: TcpStream, shared: &Shared) -> std::io::Result<()> {
    let (head, rest) = head(&mut client)?;
    let first = head.lines().next().unwrap_or_default();
    let [method, target] = [0, 1].map(|at| first.split(' ').nth(at).unwrap_or_default());
    let (shown, is_put) = (record(shared, &head, method, target), method == "PUT");
    if let Some(stall) = take_stall(shared, shown, target) {
        return stall.catch(client, &head, &rest);
    }
    let refused = {
        let mut fault = lock(&shared.fault);
        match *fault {
            _ if lock(&shared.spared).is_some_and(|text| target.contains(text)) => None,
            ProxyFault::None
            | ProxyFault::SlowToComplete(_)
            | ProxyFault::CompletionsHeld
            | ProxyFault::Unanswered(..)
            | ProxyFault::HangAfter(_)
            | ProxyFault::Late(_)
            | ProxyFault::Held(_)
            | ProxyFault::DeletesDelayed(_)
            | ProxyFault::CutAfter(_) => None,
            ProxyFault::Down => return client.shutdown(Shutdown::Both),
            ProxyFault::WritesHang if !is_put => None,
            ProxyFault::Hanging | ProxyFault::WritesHang => {
                drop(fault);
                return std::io::copy(&mut client, &mut std::io::sink()).map(drop);
            }
            ProxyFault::Denied(only, text) => {
                denial(["", shown].contains(&only) && target.contains(text))
            }
            ProxyFault::DeniedFrom(text) => {
                let denied = denial(target.contains(text) && is_for_image(target));
                denied.inspect(|_| *fault = ProxyFault::DeniedFrom(""))
            }
            ProxyFault::Unreadable(text, status, code) => {
                is_read_of(first, text).then(|| refusal(status, code))
            }
            ProxyFault::Unwritable(status, code) => is_put.then(|| refusal(status, code)),
            ProxyFault::NoConditionalDeletes(status, code) => {
                (method == "DELETE" && has_header(&head, "if-match")).then(|| refusal(status, code))
            }
            ProxyFault::Full => is_put.then(|| refusal(400, "QuotaExceeded")),
            ProxyFault::NoWrites | ProxyFault::NoObjects => is_put.then(|| refusal(503, "")),
            ProxyFault::Foreign(status, kind, body) => Some(page(status, kind, body)),
            ProxyFault::Throttled(seconds) => {
                Some(refusal(503, "SlowDown").header("Retry-After", seconds))
            }
            ProxyFault::EverySecond => {
                is_refused_in_turn(shared, first).then(|| refusal(503, "SlowDown"))
            }
            ProxyFault::Refused(usize::MAX, status, code) => Some(refusal(status, code)),
            ProxyFault::Refused(left, status, code) => is_for_image(target).then(|| {
                *fault = match left {
                    0 | 1 => ProxyFault::None,
                    left => ProxyFault::Refused(left - 1, status, code),
                };
                refusal(status, code)
            }),
        }
    };
    delay_deletion(shared, method, target);
    if delay_completion(shared, method, target) && is_gone(&client)? {
        return Ok(());
    }
    if let Some(response) = refused {
        return refuse(client, &response);
    }
    let is_unanswered = is_unanswered(shared, method, target);
    forward(client, shared, (&head, &rest), is_unanswered)
}

fn delay_deletion(shared: &Shared, method: &str, target: &str) {
    let is_delayed = || matches!(*lock(&shared.fault), ProxyFault::DeletesDelayed(text) if target.contains(text));
    if method == "DELETE" {
        crate::poll(Duration::MAX, || (!is_delayed()).then_some(()));
    }
}

/// Returns whether this is a completion that the fault has delayed.
fn delay_completion(shared: &Shared, method: &str, target: &str) -> bool {
    let fault = *lock(&shared.fault);
    match fault {
        _ if method != "POST" || !target.contains("uploadId=") => return false,
        ProxyFault::SlowToComplete(time) => delay(ProxyFault::Late(time), "", shared),
        ProxyFault::CompletionsHeld => {
            crate::poll(Duration::MAX, || {
                (*lock(&shared.fault) != fault).then_some(())
            });
        }
        _ => return false,
    }
    true
}

fn forward(
    mut client: TcpStream,
    shared: &Shared,
    (head, rest): (&str, &[u8]),
    is_unanswered: bool,
) -> std::io::Result<()> {
    let fault = *lock(&shared.fault);
    let mut server = TcpStream::connect(shared.to)?;
    let head = closing(head);
    server.write_all(head.as_bytes())?;
    server.write_all(rest)?;
    let (mut from, mut on) = (client.try_clone()?, server.try_clone()?);
    std::thread::spawn(move || drop(std::io::copy(&mut from, &mut on)));
    let answered = if is_unanswered {
        std::io::copy(&mut server, &mut std::io::sink())
    } else if let ProxyFault::CutAfter(limit) = fault {
        forward_part(&server, &client, limit, shared)
    } else if let ProxyFault::HangAfter(limit) = fault {
        let forwarded = std::io::copy(&mut (&server).take(limit), &mut client);
        if server.read(&mut [0])? > 0 {
            *lock(&shared.fault) = ProxyFault::Hanging;
            return std::io::copy(&mut client, &mut std::io::sink()).map(drop);
        }
        forwarded
    } else {
        let mut status = [0; 10];
        server.peek(&mut status)?;
        if fault == ProxyFault::NoObjects
            && head.contains("x-id=GetObject")
            && status == *b"HTTP/1.1 2"
        {
            return refuse(client, &refusal(500, "InternalError"));
        }
        delay(fault, head.lines().next().unwrap_or_default(), shared);
        forward_all(&server, &client, shared)
    };
    client.shutdown(Shutdown::Both)?;
    answered.map(drop)
}

#[expect(
    clippy::disallowed_methods,
    reason = "each connection has a thread of its own"
)]
fn delay(fault: ProxyFault, request_line: &str, shared: &Shared) {
    match fault {
        ProxyFault::Late(time) => std::thread::sleep(time),
        ProxyFault::Held(text) if request_line.contains(text) => {
            shared.held_responses.fetch_add(1, Ordering::SeqCst);
            while *lock(&shared.fault) == fault {
                std::thread::sleep(Duration::from_millis(10));
            }
        }
        _ => {}
    }
}

fn forward_all(
    mut server: &TcpStream,
    mut client: &TcpStream,
    shared: &Shared,
) -> std::io::Result<u64> {
    let (mut piece, mut all) = (vec![0; 256 << 10], 0);
    loop {
        let read = server.read(&mut piece)?;
        if read == 0 {
            return Ok(all);
        }
        shared.forwarded_bytes.fetch_add(read, Ordering::SeqCst);
        client.write_all(&piece[..read])?;
        all += read as u64;
    }
}

/// Forwards up to `limit` bytes of a response, and counts it if it has more.
fn forward_part(
    mut server: &TcpStream,
    mut client: &TcpStream,
    limit: u64,
    shared: &Shared,
) -> std::io::Result<u64> {
    let forwarded = std::io::copy(&mut server.take(limit), &mut client)?;
    if server.read(&mut [0])? > 0 {
        shared.cut_responses.fetch_add(1, Ordering::SeqCst);
    }
    Ok(forwarded)
}

fn refusal(status: u16, code: &str) -> Response {
    let body = format!("<Error><Code>{code}</Code><Message>by the proxy</Message></Error>");
    page(status, "application/xml", &body)
}

fn denial(applies: bool) -> Option<Response> {
    applies.then(|| refusal(403, "AccessDenied"))
}

fn page(status: u16, kind: &str, body: &str) -> Response {
    let response = Response::new(status).header("Content-Type", kind);
    response.body(body)
}

fn refuse(mut client: TcpStream, response: &Response) -> std::io::Result<()> {
    response.send(&Request::default(), &mut client)?;
    client.shutdown(Shutdown::Write)?;
    // Reads the rest of the request, or the response would be lost with the connection.
    std::io::copy(&mut client, &mut std::io::sink()).map(drop)
}

/// Whether its client has closed the connection.
fn is_gone(client: &TcpStream) -> std::io::Result<bool> {
    client.set_nonblocking(true)?;
    let is_gone = matches!(client.peek(&mut [0]), Ok(0));
    client.set_nonblocking(false)?;
    Ok(is_gone)
}

/// The request head with its final empty line, and the part of the body that arrived with it.
fn head(client: &mut TcpStream) -> std::io::Result<(String, Vec<u8>)> {
    let (mut all, mut piece) = (Vec::new(), vec![0; 16 << 10]);
    loop {
        let read = client.read(&mut piece)?;
        if read == 0 {
            return Err(std::io::ErrorKind::UnexpectedEof.into());
        }
        all.extend_from_slice(&piece[..read]);
        if let Some(at) = all.windows(4).position(|four| four == b"\r\n\r\n") {
            let rest = all.split_off(at + 4);
            return Ok((String::from_utf8_lossy(&all).into_owned(), rest));
        }
    }
}
