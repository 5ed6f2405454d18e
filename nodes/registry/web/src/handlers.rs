//! `/ui/`: the web UI. Checks access, and answers with views whose data comes from the [`Browser`].
//!
//! Visitors see what they may pull. Without access they are sent to the login, if the registry has one.

mod background;
pub(crate) mod command;
mod content;
mod deletion;
mod download;
mod form;
mod history;
mod images;
mod manual;
mod oidc;
mod replication;
mod restore;
mod retention;
mod session;
mod space;
mod submission;
mod tokens;
mod usage;
mod visit;

use std::sync::Arc;

use axum::body::Body;
use axum::response::IntoResponse as _;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::{HeaderName, Method, Response, StatusCode, header};
use roadstead_admission::{REFUSED, RequestKind};
use roadstead_api::error::{ErrorResponse, LoggedError};
use roadstead_api::{Api, ApiRequest, PageHandler, Registry};
use roadstead_content::RegistryError;
use roadstead_http_server::body::Body as Incoming;
use roadstead_telemetry::request;

use crate::asset::Asset;
use crate::browse::Browser;
use crate::browse::latest_count::LatestCount;
use crate::frame::Frame;
use crate::path::PagePath;
use crate::receipts::Receipts;
use crate::views::message::MessageView;
use crate::views::retention::RetentionOutlook;
use crate::views::status::StatusView;
use crate::views::usage::SpaceSummary;
use crate::{CONTENT_SECURITY_POLICY, render};
use background::FailedRestorations;
use command::{CommandRunner, Commands};
use session::NoVisitor;
use visit::Visit;

const NO_SNIFF: HeaderName = HeaderName::from_static("x-content-type-options");

const OFF_BY_DEFAULT: &str = "The web UI is off, because the registry has no login of its own: every visitor would be an administrator.

To turn it on, write ui.enabled: true in the registry's configuration, or set REGISTRY_UI_ENABLED=true.
If a proxy asks for the passwords, first make it protect /ui/ too.
";

const AFTER_FAILED_FORM: &str =
    " Reload this page to send the form again. If it has taken effect already, the page says so.";

/// Why there is no view. Each becomes a page, or leads to one.
#[derive(Debug, derive_more::From)]
enum PageError {
    /// Only a login may help.
    LoginNeeded,
    /// The visitor lacks the right, and learns only that there is no such page.
    Hidden,
    /// Redirects to this path below `/ui`.
    Elsewhere(String),
    /// A refusal that the visitor can act on, with the title and the text of its page.
    Refused(StatusCode, &'static str, String),
    #[from(ErrorResponse, RegistryError)]
    Failed(ErrorResponse),
}

type PageResult = Result<Response<Body>, PageError>;

impl From<NoVisitor> for PageError {
    fn from(refusal: NoVisitor) -> Self {
        match refusal {
            NoVisitor::Unchecked(error) => error.into(),
            NoVisitor::LoginNeeded => Self::LoginNeeded,
            NoVisitor::Denied(denied) => denied.into(),
            NoVisitor::NoLogin => {
                let text = "The users of this registry log in at a token server, which the web UI does not support.";
                Self::forbidden("No login here", text)
            }
        }
    }
}

impl PageError {
    fn forbidden(title: &'static str, text: impl Into<String>) -> Self {
        Self::Refused(StatusCode::FORBIDDEN, title, text.into())
    }

    fn conflict(title: &'static str, text: impl Into<String>) -> Self {
        Self::Refused(StatusCode::CONFLICT, title, text.into())
    }

    fn refused(status: StatusCode, title: &'static str, text: &str) -> Self {
        Self::Refused(status, title, text.to_owned())
    }

    /// The same for content that does not exist and for content that the visitor may not see.
    fn not_found() -> Self {
        let text = "There is nothing at this address, or you may not see it.";
        Self::refused(StatusCode::NOT_FOUND, "Not found", text)
    }
}

/// The web UI of a registry, with what it remembers between visits.
#[derive(Debug, Clone)]
pub struct Web {
    browser: Arc<Browser>,
    /// For the views `Retention` and `Usage`.
    outlook: Arc<LatestCount<RetentionOutlook>>,
    space: Arc<LatestCount<SpaceSummary>>,
    commands: Option<Arc<Commands>>,
    receipts: Arc<Receipts>,
    failed_restorations: Arc<FailedRestorations>,
}

impl Web {
    pub fn new(registry: &Registry, runner: Option<CommandRunner>) -> Arc<Self> {
        let browser = Arc::new(Browser::new(&registry.content, &registry.records));
        registry.content.backend.add_listener(&browser);
        let problems = registry.content.backend.health().problems.clone();
        Arc::new(Self {
            browser,
            failed_restorations: Arc::new(FailedRestorations::new(problems)),
            commands: runner.map(Commands::new).map(Arc::new),
            receipts: Receipts::new(Arc::clone(&registry.content.backend.store)),
            outlook: Arc::new(LatestCount::new("the decisions of retention")),
            space: Arc::new(LatestCount::new("the space of the repositories")),
        })
    }
}

impl PageHandler for Web {
    fn answer<'a>(
        &'a self,
        api: &'a Arc<Api>,
        request: ApiRequest,
        path: &'a str,
        body: Incoming,
    ) -> BoxFuture<'a, Response<Body>> {
        Box::pin(answer(api, self, request, path, body))
    }
}

async fn answer(
    api: &Arc<Api>,
    web: &Web,
    mut request: ApiRequest,
    path: &str,
    body: Incoming,
) -> Response<Body> {
    let config = api.registry.config();
    if !config.ui.enabled && !config.omitted.ui_enabled {
        return roadstead_api::page_not_found();
    }
    if let ("/-/command", Some(commands)) = (path, &web.commands) {
        let answered = Box::pin(commands.answer(api, request, body)).await;
        return answered.unwrap_or_else(ErrorResponse::into_response);
    }
    // After the commands, which need `auth.htpasswd` and say so: `ui.enabled` would not help them.
    if !config.ui.enabled {
        let uncached = [(header::CACHE_CONTROL, "no-store")];
        return (StatusCode::FORBIDDEN, uncached, OFF_BY_DEFAULT).into_response();
    }

    let path = PagePath::parse(path);
    // "Not found" links to the history by this query, since that page must be the same for all names.
    let wants_history = request.query.get("show") == Some("history");
    let path = path.history().filter(|_| wants_history).unwrap_or(path);
    if let PagePath::Asset(asset) = path {
        return asset_response(&request, asset);
    }
    let admitted = session::admit(api, &mut request, &path).await;
    let mut frame = session::frame(api, &request);
    frame.has_history = path.history().is_some();
    if let Err(refused) =
        roadstead_api::enter_admission(api, &request, kind(&request, &path), false).await
    {
        return failure(&frame, refused);
    }
    let visit = Visit::new(api, request, frame);
    let admitted = match admitted {
        // Operators need the status most in an outage of the storage.
        Err(NoVisitor::Unchecked(_)) if path == PagePath::Status => Ok(()),
        admitted => admitted.map_err(PageError::from),
    };

    let answered = match &path {
        PagePath::Login => session::log_in(&visit, body).await,
        PagePath::Logout => session::log_out(&visit, body).boxed().await,
        PagePath::Oidc => oidc::begin(&visit).boxed().await,
        PagePath::OidcCallback => oidc::finish(&visit).boxed().await,
        _ if visit.request.method == Method::POST => {
            return Box::pin(submission::answer(visit, web, &path, admitted, body)).await;
        }
        _ => match admitted {
            Ok(()) => dispatch(&visit, web, &path).await,
            Err(refusal) => Err(refusal),
        },
    };
    answered.unwrap_or_else(|error| {
        let query = visit.request.uri.query();
        let query = query.map_or_default(|query| format!("?{query}"));
        error_response(&visit.frame, &format!("{path}{query}"), error)
    })
}

/// Views of content read many objects. The status must not wait behind them while the storage hangs.
fn kind(request: &ApiRequest, path: &PagePath) -> RequestKind {
    match path {
        PagePath::Repositories(_)
        | PagePath::Repository(_)
        | PagePath::Image(..)
        | PagePath::History(..)
        | PagePath::Deleted
        | PagePath::Usage
        | PagePath::Retention
            if request.is_read() && request.granted.is_some() =>
        {
            RequestKind::List
        }
        PagePath::Download(..) if request.granted.is_some() => RequestKind::Transfer,
        _ => RequestKind::Other,
    }
}

async fn dispatch(visit: &Visit, web: &Web, path: &PagePath) -> PageResult {
    let frame = &visit.frame;
    if let PagePath::Download(name, digest) = path {
        return Box::pin(download::answer(visit, web, name, digest)).await;
    }
    let permit = web.browser.begin_view().await?;
    let html = match path {
        PagePath::Repositories(namespace) => {
            content::repositories(visit, web, namespace.as_ref()).await?
        }
        PagePath::Repository(name) => images::repository(visit, web, name).await?,
        PagePath::Image(name, reference) => images::image(visit, web, name, reference).await?,
        PagePath::History(name, tag) => {
            history::history(visit, web, name, tag.as_ref())
                .boxed()
                .await?
        }
        PagePath::Deleted => history::deleted_repositories(visit, web).boxed().await?,
        PagePath::Tokens => return tokens::list(visit).boxed().await,
        PagePath::Manual(file) => return manual::answer(visit, file).await,
        PagePath::WithoutSlash | PagePath::Delete | PagePath::Restore => {
            return Err(PageError::Elsewhere("/".to_owned()));
        }
        PagePath::Replication if frame.shows_status => replication::replication(visit).await,
        PagePath::Status if frame.shows_status => {
            render(&StatusView::observe(&visit.api, frame).await)
        }
        PagePath::Usage if frame.shows_space() => usage::usage(visit, web).await,
        PagePath::Retention if frame.shows_space() => retention::preview(visit, web).await?,
        PagePath::Usage | PagePath::Retention | PagePath::Replication | PagePath::Status => {
            return Err(PageError::Hidden);
        }
        PagePath::Login
        | PagePath::Logout
        | PagePath::Oidc
        | PagePath::OidcCallback
        | PagePath::Download(..)
        | PagePath::Asset(_)
        | PagePath::Unknown => return Err(PageError::not_found()),
    };
    drop(permit);
    let html = visit.api.lists.body(html.into_bytes())?;
    Ok(html_response(StatusCode::OK, html))
}

/// `then` is the address, below `/ui`, to which a login leads.
fn error_response(frame: &Frame, then: &str, error: PageError) -> Response<Body> {
    match error {
        PageError::LoginNeeded => redirect(frame, &session::login_address(then)),
        PageError::Hidden => {
            request::denied(
                StatusCode::NOT_FOUND.as_u16(),
                Some("the visitor may not see this page"),
            );
            error_response(frame, then, PageError::not_found())
        }
        PageError::Elsewhere(path) => redirect(frame, &path),
        PageError::Refused(status, title, text) => message(frame, status, title, &text),
        PageError::Failed(error) => failure(frame, error),
    }
}

fn message(frame: &Frame, status: StatusCode, title: &str, text: &str) -> Response<Body> {
    html_response(status, render(&MessageView { frame, title, text }))
}

/// The status, headers and log line of the API, with a page instead of JSON.
fn failure(frame: &Frame, error: ErrorResponse) -> Response<Body> {
    let (mut parts, _json) = error.into_response().into_parts();
    let logged = parts.extensions.get::<LoggedError>();
    let detail = logged.and_then(|logged| logged.detail.clone());
    let (title, text) = match parts.status {
        StatusCode::NOT_FOUND => ("Not found", "There is nothing at this address.".to_owned()),
        StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS => {
            let reason = detail.unwrap_or_else(|| "the registry is busy".to_owned());
            let is_form = !frame.related.is_empty();
            let advice = if is_form { AFTER_FAILED_FORM } else { "" };
            ("Try again in a moment", format!("No answer now: {reason}.{advice}"))
        }
        StatusCode::UNAUTHORIZED => (
            "Please log in",
            "The request came with an Authorization header that this registry refuses. If a proxy adds its own, log in \
             here: a session takes precedence."
                .to_owned(),
        ),
        status => (
            "This did not work",
            detail.unwrap_or_else(|| format!("The registry answered {status}. Its log has the reason.")),
        ),
    };
    let mut response = message(frame, parts.status, title, &text);
    for name in [header::RETRY_AFTER, header::WWW_AUTHENTICATE, REFUSED] {
        if let Some(value) = parts.headers.remove(&name) {
            response.headers_mut().insert(name, value);
        }
    }
    response.extensions_mut().extend(parts.extensions);
    response
}

fn page(view: &impl askama::Template) -> Response<Body> {
    html_response(StatusCode::OK, render(view))
}

fn html_response(status: StatusCode, html: impl Into<Body>) -> Response<Body> {
    let headers = [
        (header::CONTENT_TYPE, "text/html; charset=utf-8"),
        (header::CONTENT_SECURITY_POLICY, CONTENT_SECURITY_POLICY),
        // Pages differ by visitor, and a page before a logout must not come back.
        (header::CACHE_CONTROL, "no-store"),
        // Without it, browsers would send no origin with forms.
        (header::REFERRER_POLICY, "same-origin"),
        (NO_SNIFF, "nosniff"),
    ];
    (status, headers, html.into()).into_response()
}

/// Redirects the browser to a path below `/ui`, which it requests by GET.
fn redirect(frame: &Frame, path: &str) -> Response<Body> {
    see_other(&format!("{}{path}", frame.base))
}

fn see_other(url: &str) -> Response<Body> {
    let headers = [(header::LOCATION, url), (header::CACHE_CONTROL, "no-store")];
    (StatusCode::SEE_OTHER, headers).into_response()
}

fn asset_response(request: &ApiRequest, asset: &'static Asset) -> Response<Body> {
    // A node of another release may be asked for the version that this one does not have.
    let is_this_version = request.query.get("v") == Some(&asset.version());
    let keep = if is_this_version {
        "public, max-age=31536000, immutable"
    } else {
        "no-cache"
    };
    let headers = [
        (header::CONTENT_TYPE, asset.media_type),
        (NO_SNIFF, "nosniff"),
        (header::CACHE_CONTROL, keep),
    ];
    (headers, asset.content).into_response()
}
