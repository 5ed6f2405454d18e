//! `roadstead --server`: runs a command line in this process, for a [`Caller`] with the rights of the web UI.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::response::IntoResponse as _;
use futures::stream;
use http::{Method, Response, StatusCode, header};
use roadstead_admin::{AdminClient, AdminCommand, AdminError, AdminReply, Envelope};
use roadstead_admission::RequestKind;
use roadstead_api::error::ErrorResponse;
use roadstead_api::status::Status;
use roadstead_api::{Api, ApiRequest, authorize, enter_admission, read_form};
use roadstead_auth::{Granted, RequiredAccess};
use roadstead_content::{Backend, RegistryError};
use roadstead_http_server::body::Body as Incoming;
use roadstead_mirror::RepositoryRoute;
use roadstead_oci::{ErrorCode, Name, NamePatterns};
use roadstead_tokens::{AccessTokenAdmin, NewAccessToken};
use roadstead_util::LogContext;
use serde_json::Value;
use tokio::runtime::Handle;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::timeout;

use super::tokens::TokenPage;
use super::{Visit, retention, session};
use crate::remote::{COMMAND_HEADER, CommandEvent, HEARTBEAT, PROGRESS_HEADER, UNBUFFERED, WORD};

/// Commands at a time; each takes a thread. They may wait for hours, as `replication wait` in each job of a pipeline, and a
/// waiting thread takes little memory.
const OF_ADMINISTRATORS: usize = 512;
const OF_OTHERS: usize = 64;

/// The stack of a program's main thread, on which commands run otherwise.
const STACK: usize = 8 << 20;

/// An administrator's `retention mark` may name thousands of images. Other users name one image, or the repositories of a token.
const BYTES_OF_ADMINISTRATORS: usize = 1 << 20;
const BYTES_OF_OTHERS: usize = 16 << 10;

/// Words, and items of lists with commas. The parser takes about 300 bytes for each, however short it is.
const VALUES: usize = 20_000;

/// Events that wait for a slow client. The command pauses until there is room for the next one.
const QUEUED: usize = 256;
const PAUSE: Duration = Duration::from_millis(5);

/// Parses the words, checks the caller's rights, runs the command on this thread, and returns its exit status.
pub type CommandRunner = fn(Arc<Caller>, &[String]) -> u8;

#[derive(Debug)]
pub(super) struct Commands {
    runner: CommandRunner,
    of_administrators: Arc<Semaphore>,
    of_others: Arc<Semaphore>,
}

impl Commands {
    pub(super) fn new(runner: CommandRunner) -> Self {
        Self {
            runner,
            of_administrators: Arc::new(Semaphore::new(OF_ADMINISTRATORS)),
            of_others: Arc::new(Semaphore::new(OF_OTHERS)),
        }
    }

    pub(super) async fn answer(
        &self,
        api: &Arc<Api>,
        mut request: ApiRequest,
        body: Incoming,
    ) -> Result<Response<Body>, ErrorResponse> {
        admit(api, &mut request).await?;
        enter_admission(api, &request, RequestKind::Other, false).await?;

        let frame = session::frame(api, &request);
        let is_administrator = frame.shows_status;
        let slots = if is_administrator {
            &self.of_administrators
        } else {
            &self.of_others
        };
        let slot = Arc::clone(slots)
            .try_acquire_owned()
            .map_err(|_none| RegistryError::Busy("too many commands are running"))?;

        let words = read_words(body, is_administrator).await?;
        let (events, queued) = mpsc::channel(QUEUED);
        let caller = Arc::new(Caller {
            visit: Visit::new(api, request, frame),
            events,
            runtime: Handle::current(),
        });

        let runner = self.runner;
        let context = LogContext::current();
        let background_work = caller.backend().background().token();
        let thread = std::thread::Builder::new().stack_size(STACK);
        let started = thread.spawn(move || {
            let status = context.in_scope(|| runner(Arc::clone(&caller), &words));
            caller.print(CommandEvent::Exit(status));

            // Until here, the command takes its slot, and counts as background work of the node.
            drop(caller);
            drop(slot);
            drop(background_work);
        });
        started.map_err(|_no_thread| RegistryError::Busy("could not start the command"))?;

        Ok(response(queued))
    }
}

/// Bounds the command before it is parsed or logged, which both come before the check of its rights.
async fn read_words(body: Incoming, is_administrator: bool) -> Result<Vec<String>, ErrorResponse> {
    let limit = if is_administrator {
        BYTES_OF_ADMINISTRATORS
    } else {
        BYTES_OF_OTHERS
    };
    let form = read_form(body, limit).await?;

    let values: usize = form.all(WORD).map(|word| word.split(',').count()).sum();
    if values > VALUES {
        let reason = format!("the command has {values} values, and {VALUES} are allowed; split it");
        return Err(ErrorResponse::new(ErrorCode::Denied, reason)
            .with_status(StatusCode::PAYLOAD_TOO_LARGE));
    }
    Ok(form.all(WORD).map(str::to_owned).collect())
}

/// Only a user's own `Authorization` header counts, and only from a program: a browser adds cookies and a cached password
/// to requests of other sites.
async fn admit(api: &Api, request: &mut ApiRequest) -> Result<(), ErrorResponse> {
    let denied = |reason: &str| Err(ErrorResponse::new(ErrorCode::Denied, reason));
    let has_header = |name: &str| request.headers.contains_key(name);

    let is_browser = has_header("origin") || has_header("sec-fetch-site");
    if request.method != Method::POST || !has_header(COMMAND_HEADER.as_str()) || is_browser {
        return denied("this address is for `roadstead --server`, not for browsers");
    }
    if api.options.authenticator.sessions().is_none() {
        return denied("this registry takes no remote commands, since it has no auth.htpasswd");
    }

    let authorized = authorize::authorize(api, request, &RequiredAccess::nothing()).await;
    let granted = authorized.map_err(|denial| authorize::denial_response(request, denial))?;
    if granted.user().is_none() {
        return denied("remote commands need a login");
    }

    authorize::record(request, granted);
    Ok(())
}

fn response(queued: mpsc::Receiver<CommandEvent>) -> Response<Body> {
    let lines = stream::unfold(queued, |mut queued| async move {
        // The channel closes when the command has ended, and that ends the body.
        let event = match timeout(HEARTBEAT, queued.recv()).await {
            Ok(received) => received?,
            Err(_elapsed) => CommandEvent::Heartbeat,
        };
        let line = serde_json::to_string(&event).ok()? + "\n";
        Some((Ok::<_, Infallible>(line), queued))
    });

    let headers = [
        (COMMAND_HEADER, "1"),
        (header::CONTENT_TYPE, "application/x-ndjson"),
        (header::CACHE_CONTROL, "no-store"),
        (UNBUFFERED, "no"),
    ];
    (headers, Body::from_stream(lines)).into_response()
}

/// What a command needs. Each is checked by the function that the web UI calls for it.
#[derive(Debug, Clone, Copy)]
pub enum Right<'a> {
    Pull(&'a Name),
    SeeActors(&'a Name),
    Restore(&'a Name),
    Push(&'a Name),
    Delete(&'a Name),
    /// Nothing but a login. The command itself leaves out what the caller may not pull.
    Login,
    /// To see the space and the retention of some repositories, or of all: [`Caller::administered`] says which.
    SeeSpace,
    /// To run retention in those.
    RunRetention,
    /// To undo changes in all repositories of a pattern.
    RestoreAll(&'a str),
    /// To end the undo in all repositories of a pattern.
    Forget(&'a str),
    /// To manage one's own tokens.
    Tokens,
    /// To see the whole registry, and run its jobs. Without access rules, every user may.
    Oversee,
    /// To create robots, and change the tokens and sessions of others.
    Administer,
    /// To start work that removes tags or cached images.
    Remove,
    /// To remove content so that it cannot be restored.
    RemoveForGood,
}

/// The client of a remote command.
#[derive(derive_more::Debug)]
#[debug("Caller")]
pub struct Caller {
    visit: Visit,
    events: mpsc::Sender<CommandEvent>,
    runtime: Handle,
}

impl Caller {
    pub fn user(&self) -> &str {
        self.visit.request.user().unwrap_or_default()
    }

    pub fn backend(&self) -> &Backend {
        self.visit.backend()
    }

    /// The repositories that the caller administers, unless it oversees all.
    pub fn administered(&self) -> Option<&NamePatterns> {
        self.visit.frame.administered.as_ref()
    }

    /// Why retention is switched off, as far as the caller may know.
    pub fn retention_doubt(&self) -> Option<String> {
        retention::doubt(&self.visit)
    }

    pub fn tokens(&self) -> AccessTokenAdmin {
        self.visit.api.registry.logins.access_tokens.admin()
    }

    /// The repository that a command for mirrors works on. Rules name that one, whereas the command also takes a short name.
    pub fn mirrored_name(&self, written: &Name) -> Name {
        match self.visit.api.registry.mirrors.route_full_name(written) {
            RepositoryRoute::Mirrored(repository) => repository.name,
            RepositoryRoute::Own | RepositoryRoute::UnknownNamespace => written.clone(),
        }
    }

    /// The reason of a refusal is the same whether a repository exists or not.
    pub fn check(&self, right: Right<'_>) -> Result<(), String> {
        let visit = &self.visit;
        match right {
            Right::Pull(name) => require_in(
                name,
                visit.check_pull(name).is_ok(),
                "this login may not pull from the repository",
            ),
            Right::SeeActors(name) => require_in(
                name,
                visit.shows_actors(name),
                "this login may neither push to the repository nor audit it",
            ),
            Right::Restore(name) => require_in(
                name,
                self.check(Right::Pull(name)).is_ok() && visit.may_restore(name),
                "this login may not push to the repository, or it is read-only",
            ),
            Right::Push(name) => require_in(
                name,
                visit.check_pull(name).is_ok() && visit.may_push(name),
                "this login may not push to the repository, or it is read-only",
            ),
            Right::Delete(name) => require_in(
                name,
                visit.check_pull(name).is_ok() && visit.may_delete(name),
                "this login may not delete in the repository, or storage.delete.enabled is off",
            ),
            Right::Login => Ok(()),
            Right::SeeSpace if self.administered().is_some() => Ok(()),
            Right::SeeSpace => require(
                visit.frame.shows_status,
                "this needs an administrator, who may do everything in a namespace or in the registry; a token is not enough, unless it has the action admin",
            ),
            Right::RunRetention => self
                .check(Right::SeeSpace)
                .and_then(|()| self.check_removal()),
            Right::RestoreAll(pattern) => self.check_pattern(pattern, Right::Oversee),
            Right::Forget(pattern) => self
                .check_pattern(pattern, Right::Administer)
                .and_then(|()| self.check_removal()),
            Right::Tokens => self.token_page().map(drop),
            Right::Oversee => require(
                visit.frame.shows_status,
                "this needs an administrator of the whole registry, who may do everything; a token is not enough, unless it has the action admin",
            ),
            Right::Administer => {
                self.check(Right::Oversee)?;
                let granted = visit.request.granted.as_ref();
                require(
                    granted.is_some_and(Granted::administers),
                    "this needs an administrator, and without access rules no user is one; run the command on the server, or write a rule that allows you everything",
                )
            }
            Right::RemoveForGood => {
                self.check(Right::Administer)?;
                self.check(Right::Remove)
            }
            Right::Remove => {
                self.check(Right::Oversee)?;
                self.check_removal()
            }
        }
    }

    /// The administrator of some repositories may name only those. Any other caller needs the `general` right.
    fn check_pattern(&self, pattern: &str, general: Right<'_>) -> Result<(), String> {
        match self.administered() {
            Some(administered) if administered.covers(pattern) => Ok(()),
            Some(administered) => Err(format!(
                "this login administers only {}, and not all of {pattern}",
                administered.as_slice().join(", ")
            )),
            None => self.check(general),
        }
    }

    fn check_removal(&self) -> Result<(), String> {
        require(
            self.visit.is_removal_on(),
            "this registry is read-only, or storage.delete.enabled is off",
        )
    }

    /// The token with its final name, if the caller may have its secret.
    pub async fn permitted_token(&self, new: NewAccessToken) -> Result<NewAccessToken, String> {
        let tokens = self
            .tokens()
            .list()
            .await
            .map_err(|error| error.to_string())?;
        let page = self.token_page()?;
        let (holder, _groups) = page.holder(new.owner.is_none(), &tokens)?;

        require(
            holder == new.owner,
            "only its owner may create or renew the token of a user",
        )?;
        page.permitted(new)
    }

    fn token_page(&self) -> Result<TokenPage<'_>, String> {
        TokenPage::admit(&self.visit).map_err(|error| match error {
            super::PageError::Refused(_, _, text) => text,
            _ => "this login cannot manage tokens".to_owned(),
        })
    }

    /// The content of the page "Status".
    pub async fn status(&self) -> Value {
        Box::pin(Status::of_server(&self.visit.api))
            .await
            .document()
    }

    /// Carries typed commands to the leading node, in the caller's name. They outlive the caller's connection, unless interrupted.
    pub fn leader(&self) -> AdminClient {
        let api = Arc::clone(&self.visit.api);
        let requester = retention::requester(&self.visit.request);
        let within = self.administered().cloned();

        AdminClient::Node(Box::new(move |mut envelope: Envelope| {
            let commands = api.options.commands.clone();
            envelope.requester = Some(requester.clone());
            if let AdminCommand::Retention(command) = &envelope.command
                && command.names_no_repository()
            {
                envelope.within.clone_from(&within);
            }

            let (output, replies) = mpsc::unbounded_channel();
            let sending = async move {
                let mut on_reply = |reply| {
                    let _or_gone = output.send(reply);
                    Ok(())
                };
                let ended = commands.send(envelope, &mut on_reply).await;

                // Replies that close without an `End` tell the command of the disconnection.
                if !matches!(ended, Err(AdminError::Disconnected)) {
                    let end = AdminReply::End(ended.map_err(|error| error.to_string()));
                    let _or_gone = output.send(end);
                }
            };

            let background = api.registry.content.backend.background();
            background.spawn(LogContext::current().around(sending));
            replies
        }))
    }

    /// `None` if the client leaves or the node stops first, which is like an interruption of a local command.
    pub fn block_on<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        self.runtime.block_on(async {
            tokio::select! {
                biased;
                () = self.events.closed() => None,
                () = self.visit.api.options.commands.drain.cancelled() => None,
                ended = work => Some(ended),
            }
        })
    }

    pub fn wants_progress(&self) -> bool {
        self.visit.request.headers.contains_key(PROGRESS_HEADER)
    }

    /// A client that is behind misses this state of the line, and gets a later one.
    pub fn show_progress(&self, line: String) {
        let _or_the_next = self.events.try_send(CommandEvent::Progress(line));
    }

    /// Blocks the command's thread while the client is behind.
    pub fn print(&self, mut event: CommandEvent) {
        while let Err(TrySendError::Full(unsent)) = self.events.try_send(event) {
            event = unsent;
            std::thread::park_timeout(PAUSE);
        }
    }
}

fn require(is_allowed: bool, refusal: &str) -> Result<(), String> {
    if is_allowed {
        Ok(())
    } else {
        Err(refusal.to_owned())
    }
}

/// As [`require`], with the repository at the end of the refusal.
fn require_in(repository: &Name, is_allowed: bool, refusal: &str) -> Result<(), String> {
    if is_allowed {
        Ok(())
    } else {
        Err(format!("{refusal} ({repository})"))
    }
}
