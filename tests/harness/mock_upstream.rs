//! A registry from which a mirror pulls. It counts requests, and can limit, fail, hang, send wrong content, redirect and
//! move tags.
//!
//! By default it serves everything without a login. Any user may log in with [`PASSWORD`]. With a [`Profile`] it behaves
//! like a real service.

mod content;
mod fault;
mod logins;
mod profile;
mod rate_limit;
mod requests;
mod state;
mod tag_list;

use std::io::Write as _;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError};

use roadstead_mock_http::{MockServer, Request};

use crate::image::{Content, Document};

pub use fault::Fault;
use fault::FaultRule;
pub use logins::{PASSWORD, UpstreamAuth};
pub use profile::{Profile, Quirk};
use rate_limit::RateLimit;
use requests::Target;
pub use requests::{SeenRequest, UpstreamRequest};
use state::{Reply, State, Transfer};

/// The size of the pieces in which bodies are sent.
const PIECE: usize = 64 << 10;

/// A registry on its own port, which stops when it is dropped.
#[derive(Debug)]
pub struct MockUpstream {
    server: MockServer,
    /// The target of its redirects, if a [`Quirk`] has any.
    cdn: OnceLock<MockServer>,
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

impl MockUpstream {
    #[track_caller]
    pub fn start() -> Self {
        Self::at((Ipv4Addr::LOCALHOST, 0).into())
    }

    /// Listens on this address.
    #[track_caller]
    pub fn at(addr: SocketAddr) -> Self {
        let shared = Arc::new(Shared::default());
        let serving = Arc::clone(&shared);
        let server = MockServer::streaming(addr, move |request, stream| {
            serving.serve(&request, stream, State::reply)
        });
        let realm = format!("http://{}/token", server.addr());
        shared.lock().logins.realm = realm;
        let cdn = OnceLock::new();
        Self {
            server,
            cdn,
            shared,
        }
    }

    /// Behaves like a real service.
    #[track_caller]
    pub fn like(profile: Profile) -> Self {
        let upstream = Self::start();
        upstream.require(profile.auth());
        for quirk in profile.quirks() {
            upstream.behave(*quirk);
        }
        upstream
    }

    /// Has this quirk from now on.
    pub fn behave(&self, quirk: Quirk) {
        if quirk == Quirk::CountsPulls {
            self.limit_pulls(100);
        }
        if matches!(quirk, Quirk::RedirectsBlobs | Quirk::RedirectsReferrers) {
            let serving = Arc::clone(&self.shared);
            let cdn = self.cdn.get_or_init(|| {
                MockServer::streaming((Ipv4Addr::LOCALHOST, 0).into(), move |request, stream| {
                    serving.serve(&request, stream, State::reply_as_cdn)
                })
            });
            self.shared.lock().cdn = cdn.url();
        }
        self.shared.lock().quirks.push(quirk);
    }

    /// The number of requests with a wrong password.
    pub fn failed_logins(&self) -> usize {
        self.shared.lock().failed_logins
    }

    pub fn addr(&self) -> SocketAddr {
        self.server.addr()
    }

    /// `http://127.0.0.1:PORT`.
    pub fn url(&self) -> String {
        format!("http://{}", self.addr())
    }

    /// Adds content under a tag, which may be there already, or under its digest.
    pub fn push(&self, repository: &str, reference: &str, content: &Content) {
        let mut state = self.shared.lock();
        let repository = state.repositories.entry(repository.to_owned());
        repository.or_default().push(reference, content);
    }

    /// Gives further tags to the content under a tag. It must exist.
    #[track_caller]
    pub fn tag_again(&self, repository: &str, tag: &str, further: &[String]) {
        let mut state = self.shared.lock();
        let repository = state.repositories.get_mut(repository);
        let tags = &mut repository.expect("a repository").tags;
        let digest = tags[tag].clone();
        tags.extend(further.iter().map(|tag| (tag.clone(), digest.clone())));
    }

    /// Removes a repository with its content.
    pub fn remove(&self, repository: &str) {
        self.shared.lock().repositories.remove(repository);
    }

    /// Serves a repository only to users. It must exist.
    #[track_caller]
    pub fn make_private(&self, repository: &str) {
        let mut state = self.shared.lock();
        let repository = state.repositories.get_mut(repository);
        repository.expect("a repository").is_private = true;
    }

    /// Asks for credentials in this way from now on.
    pub fn require(&self, auth: UpstreamAuth) {
        self.shared.lock().logins.auth = auth;
    }

    /// Replaces the password of all users.
    pub fn set_password(&self, password: &str) {
        password.clone_into(&mut self.shared.lock().logins.password);
    }

    /// Refuses the tokens that exist now.
    pub fn revoke_tokens(&self) {
        self.shared.lock().logins.revoke();
    }

    /// Names the URL of another token server in challenges. [`MockUpstream`]s accept each other's tokens.
    pub fn set_realm(&self, realm: &str) {
        realm.clone_into(&mut self.shared.lock().logins.realm);
    }

    /// Answers requests with `Authorization` with 400 from now on, as S3 does for signed URLs.
    pub fn refuse_authorization(&self) {
        self.shared.lock().refuses_authorization = true;
    }

    /// Redirects requests for manifests and blobs to the same path of another server.
    pub fn redirect_to(&self, base: &str) {
        self.shared.lock().redirect = Some(base.to_owned());
    }

    /// Allows this number of further pulls, as Docker Hub counts them: a GET of a manifest is one.
    pub fn limit_pulls(&self, left: u32) {
        self.shared.lock().pulls_left = Some(left);
    }

    /// Allows `burst` requests of these kinds at once, and then one a second.
    pub fn limit_rate(&self, kinds: &[UpstreamRequest], burst: u32) {
        self.shared.lock().rate_limit = Some(RateLimit::new(kinds, burst));
    }

    /// All requests meet this fault, until [`heal`](Self::heal).
    pub fn fail(&self, fault: Fault) {
        self.add_fault(None, fault, None);
    }

    /// Requests of one kind meet this fault.
    pub fn fail_for(&self, kind: UpstreamRequest, fault: Fault) {
        self.add_fault(Some(kind), fault, None);
    }

    /// The next request of this kind meets this fault.
    pub fn fail_once(&self, kind: UpstreamRequest, fault: Fault) {
        self.add_fault(Some(kind), fault, Some(1));
    }

    /// Requests for one repository meet this fault.
    pub fn fail_in(&self, repository: &str, fault: Fault) {
        let rule = FaultRule {
            kind: None,
            repository: Some(repository.to_owned()),
            fault,
            left: None,
        };
        self.shared.lock().faults.push(rule);
    }

    fn add_fault(&self, kind: Option<UpstreamRequest>, fault: Fault, left: Option<usize>) {
        let rule = FaultRule {
            kind,
            repository: None,
            fault,
            left,
        };
        self.shared.lock().faults.push(rule);
    }

    /// Ends all faults, and the requests that hang.
    pub fn heal(&self) {
        let mut state = self.shared.lock();
        state.faults.clear();
        state.healed += 1;
        self.shared.changed.notify_all();
    }

    /// Sends the first `bytes` of each blob, and keeps the rest until [`release`](Self::release).
    pub fn hold_blobs_at(&self, bytes: usize) {
        self.shared.lock().held_at = Some(bytes);
    }

    pub fn release(&self) {
        self.shared.lock().held_at = None;
        self.shared.changed.notify_all();
    }

    /// The requests since the start, or since [`forget_requests`](Self::forget_requests).
    pub fn requests(&self) -> Vec<SeenRequest> {
        self.shared.lock().seen.clone()
    }

    /// How often this blob was downloaded.
    pub fn downloads(&self, blob: &Document) -> usize {
        let mut requests = self.requests();
        requests.retain(|seen| {
            seen.kind == UpstreamRequest::BlobGet && seen.path.ends_with(blob.digest.hex())
        });
        requests.len()
    }

    /// As [`count`](Self::count), without the tags of attachments, for which a mirror looks in the background.
    pub fn count_for_images(&self, kind: UpstreamRequest) -> usize {
        let mut requests = self.requests();
        requests.retain(|seen| seen.kind == kind && !seen.path.contains("/manifests/sha256-"));
        requests.len()
    }

    pub fn forget_requests(&self) {
        let mut state = self.shared.lock();
        state.seen.clear();
        state.sent_bytes = 0;
    }

    /// The bytes of the manifests and blobs that [`requests`](Self::requests) have downloaded.
    pub fn sent_bytes(&self) -> usize {
        self.shared.lock().sent_bytes
    }

    /// The number of requests of this kind.
    pub fn count(&self, kind: UpstreamRequest) -> usize {
        let state = self.shared.lock();
        state.seen.iter().filter(|seen| seen.kind == kind).count()
    }
}

impl Drop for MockUpstream {
    fn drop(&mut self) {
        self.release();
        self.heal();
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn wait_while(&self, condition: impl Fn(&State) -> bool) {
        let state = self.lock();
        let state = self.changed.wait_while(state, |state| condition(state));
        drop(state.unwrap_or_else(PoisonError::into_inner));
    }

    fn hang(&self) {
        let healed = self.lock().healed;
        self.wait_while(|state| state.healed == healed);
    }

    fn serve(
        &self,
        request: &Request,
        stream: &mut TcpStream,
        reply: fn(&mut State, &Request, &Target) -> Reply,
    ) -> std::io::Result<()> {
        let target = Target::of(&request.method, request.path());
        let fault = {
            let mut state = self.lock();
            state.seen.push(SeenRequest::new(target.kind, request));
            fault::take(&mut state.faults, &target)
        };
        match fault {
            Some(Fault::Disconnects) => return Ok(()),
            Some(Fault::Late(delay)) => fault::pause(delay),
            Some(Fault::Hangs) => {
                self.hang();
                return Ok(());
            }
            Some(fault) if let Some(response) = fault::response(fault) => {
                return response.send(request, stream);
            }
            _later => {}
        }
        let reply = reply(&mut self.lock(), request, &target);
        match reply {
            Reply::Short(response) => response.send(request, stream),
            Reply::Body(transfer) => self.transfer(transfer, fault, stream),
        }
    }

    fn transfer(
        &self,
        transfer: Transfer,
        fault: Option<Fault>,
        stream: &mut TcpStream,
    ) -> std::io::Result<()> {
        let body = fault::body(fault, &transfer.document.bytes[transfer.range.clone()]);
        let head = transfer.head.header("Content-Length", body.announced);
        let mut head = String::from_utf8_lossy(&head.head()).into_owned();
        if !transfer.has_length {
            head = head.replace(&format!("Content-Length: {}\r\n", body.announced), "");
        }
        stream.write_all(head.as_bytes())?;
        let mut at = transfer.range.start;
        for piece in body.bytes.chunks(PIECE) {
            self.send_piece(piece, at, transfer.is_blob, stream)?;
            at += piece.len();
            fault::pause(body.pause);
        }
        if fault == Some(Fault::HangsInBody) {
            self.hang();
        }
        Ok(())
    }

    /// Sends a piece of the content that begins at this byte, as far as it is not held back.
    fn send_piece(
        &self,
        piece: &[u8],
        mut at: usize,
        is_blob: bool,
        stream: &mut TcpStream,
    ) -> std::io::Result<()> {
        let mut rest = piece;
        while !rest.is_empty() {
            let held_at = self.lock().held_at.filter(|_| is_blob);
            let open = held_at.map_or(rest.len(), |held_at| held_at.saturating_sub(at));
            let (now, later) = rest.split_at(open.min(rest.len()));
            stream.write_all(now)?;
            at += now.len();
            rest = later;
            if !rest.is_empty() {
                self.wait_while(|state| state.held_at.is_some_and(|held_at| held_at <= at));
            }
        }
        Ok(())
    }
}
