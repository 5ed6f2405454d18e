//! The visitor of a page, and the login.

use std::time::Duration;

use axum::body::Body;
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode, header};
use roadstead_api::error::ErrorResponse;
use roadstead_api::{Api, ApiRequest, UI_PATH, authorize};
use roadstead_auth::{ChallengeReason, Denied, Granted, IssuedToken, RequiredAccess, SessionStamp};
use roadstead_content::RegistryError;
use roadstead_http_server::body::Body as Incoming;
use roadstead_http_server::forwarded_prefix;

use super::form::{self, Form, FormId, form_token};
use super::{PageResult, Visit, html_response, message, redirect};
use crate::format::plain;
use crate::frame::Frame;
use crate::path::PagePath;
use crate::render;
use crate::views::message::LoginView;

const COOKIE: &str = "roadstead-session";

/// The time for the storage to say whether a session has ended. The status page waits no longer in an outage.
pub(super) const CHECK_WITHIN: Duration = Duration::from_secs(5);

/// The parameter of the login page which says that the visitor has sent a form without a session.
const AFTER_FORM: &str = "form";

/// Bytes of a query that outlast a login. Single sign-on keeps them in a cookie.
const KEPT_QUERY: usize = 400;

/// Why a visitor sees no content.
#[derive(Debug)]
pub(super) enum NoVisitor {
    LoginNeeded,
    /// The registry has users, but none with a password here.
    NoLogin,
    /// The credentials in the request are wrong.
    Denied(ErrorResponse),
    /// The session is genuine, but the storage does not say whether it was ended.
    Unchecked(RegistryError),
}

/// Finds the user of a request and their permissions: by its session, or by its credentials as for the API. The session
/// comes first, since a proxy may pass on credentials of its own.
pub(super) async fn admit(
    api: &Api,
    request: &mut ApiRequest,
    path: &PagePath,
) -> Result<(), NoVisitor> {
    let authenticator = &api.options.authenticator;
    // On these pages, a proxy's own credentials would count as wrong passwords, and soon block the login.
    let is_login = matches!(
        path,
        PagePath::Login | PagePath::Oidc | PagePath::OidcCallback
    );
    let has_credentials = request.headers.contains_key(header::AUTHORIZATION) && !is_login;
    let session = match session_of(api, request).await {
        None => None,
        Some((granted, session)) => match has_ended(api, &granted, session).await {
            Ok(has_ended) => (!has_ended).then_some(granted),
            Err(error) => {
                authorize::record(request, granted);
                return Err(NoVisitor::Unchecked(error));
            }
        },
    };
    let granted = match session {
        None if has_credentials => {
            let admitted = authorize::authorize(api, request, &RequiredAccess::nothing()).await;
            let denied = |denied| NoVisitor::Denied(authorize::denial_response(request, denied));
            Some(admitted.map_err(denied)?)
        }
        session => session.or_else(|| authenticator.anonymous()),
    };
    let Some(granted) = granted else {
        return Err(match authenticator.sessions() {
            Some(_) => NoVisitor::LoginNeeded,
            None => NoVisitor::NoLogin,
        });
    };
    authorize::record(request, granted);
    Ok(())
}

/// The genuine session in the cookie, which may have been ended.
async fn session_of(api: &Api, request: &ApiRequest) -> Option<(Granted, SessionStamp)> {
    let sessions = api.options.authenticator.sessions()?;
    let session = cookie(&request.headers, COOKIE)?;
    let granted = sessions.resume(session, authorize::client(request)).await?;
    Some((granted, SessionStamp::of(session)?))
}

async fn has_ended(
    api: &Api,
    granted: &Granted,
    session: SessionStamp,
) -> Result<bool, RegistryError> {
    let ended = &api.registry.logins.ended_sessions;
    let check = Box::pin(ended.has_ended(granted, session));
    let answer = tokio::time::timeout(CHECK_WITHIN, check).await;
    Ok(answer.map_err(|_elapsed| RegistryError::Busy("the storage does not answer"))??)
}

/// Whether the session by which the request was admitted, if any, has not ended since.
pub(super) async fn is_still_valid(visit: &Visit) -> bool {
    if let Some((granted, session)) = session_of(&visit.api, &visit.request).await
        && matches!(has_ended(&visit.api, &granted, session).await, Ok(false))
    {
        return true;
    }
    if !visit.request.headers.contains_key(header::AUTHORIZATION) {
        return false;
    }
    let by_credentials =
        authorize::authorize(&visit.api, &visit.request, &RequiredAccess::nothing()).await;
    by_credentials.is_ok_and(|granted| granted.token_owner() == visit.request.user())
}

pub(super) fn frame(api: &Api, request: &ApiRequest) -> Frame {
    let base = request.base();
    let (scheme, host) = base.split_once("://").unwrap_or_else(|| {
        let host = request.via.host.as_deref().unwrap_or_default();
        (request.via.scheme, host)
    });
    let has_login = api.options.authenticator.sessions().is_some();
    let (path, trusted) = (request.uri.path(), &api.registry.config().proxies.trusted);
    let removed = forwarded_prefix(&request.headers, path, request.other_end, trusted);
    let removed = removed.unwrap_or_default();
    let prefix = request.prefix().trim_end_matches('/');
    let granted = request.granted.as_ref();
    let labelled = |user: &str| match granted.and_then(Granted::label) {
        Some(label) => format!("{user} ({label})"),
        None => user.to_owned(),
    };
    let shows_status = granted.is_some_and(Granted::oversees);
    let administered = granted.filter(|_| !shows_status).map(Granted::administered);
    Frame {
        base: format!("{removed}{prefix}{UI_PATH}"),
        host: host.to_owned(),
        is_plain_http: scheme == "http",
        user: request.user().map(labelled),
        has_login,
        shows_tokens: has_login && granted.is_some_and(Granted::manages_tokens),
        shows_status,
        administered: administered.filter(|patterns| !patterns.is_empty()),
        is_deletion_off: !api.registry.config().storage.delete_enabled,
        form_token: form_token(api, request.user()),
        form_id: FormId::new(api).to_string(),
        related: Vec::new(),
        has_history: false,
        now: api.registry.content.backend.journal.now().into(),
    }
}

fn cookie<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    cookies(headers).find_map(|(found, value)| (found == name).then_some(value))
}

/// Names and values. Browsers send the oldest first.
pub(super) fn cookies(headers: &HeaderMap) -> impl Iterator<Item = (&str, &str)> {
    let cookies = headers.get_all(header::COOKIE).into_iter();
    let cookies = cookies.filter_map(|cookies| cookies.to_str().ok());
    let pairs = cookies.flat_map(|cookies| cookies.split(';'));
    pairs.filter_map(|pair| pair.trim().split_once('='))
}

/// The form, and the answer to it.
pub(super) async fn log_in(visit: &Visit, body: Incoming) -> PageResult {
    let Some(sessions) = visit.api.options.authenticator.sessions() else {
        return Ok(redirect(&visit.frame, "/"));
    };
    if visit.request.method != Method::POST {
        let then = visit.parameter("then");
        return Ok(login_form(visit, StatusCode::OK, None, "", then));
    }
    let sent = Form::read(visit, body).await?;
    // If the form is sent twice, the visitor has a session by now.
    if !sent.is_for(&visit.api, visit.request.user()) && !sent.is_for(&visit.api, None) {
        return Err(form::stale());
    }

    let (user, then) = (sent.field("user"), sent.field("then"));
    let client = authorize::client(&visit.request);
    match sessions.open(user, sent.field("password"), client).await {
        Ok(session) => {
            // Beside a token, the visitor may type any name.
            let granted = sessions.resume(&session.token, client).await;
            let token = granted.as_ref().and_then(Granted::used_token);
            tracing::info!(
                audit = "login",
                user = granted.as_ref().and_then(Granted::user).unwrap_or(user),
                auth.token.id = token.map(|token| roadstead_util::hex(&token.id)),
                "logged in on the page"
            );
            Ok(logged_in(&visit.frame, &session, then))
        }
        Err(denied) => {
            let (status, problem) = login_problem(&denied);
            Ok(login_form(visit, status, Some(problem), user, then))
        }
    }
}

pub(super) fn login_form(
    visit: &Visit,
    status: StatusCode,
    problem: Option<String>,
    user: &str,
    then: &str,
) -> Response<Body> {
    let oidc = visit.config().ui.oidc.as_ref();
    let view = LoginView {
        frame: &visit.frame,
        problem,
        user: user.to_owned(),
        then: then.to_owned(),
        provider: oidc.map(|oidc| oidc.name.as_str()),
        follows_form: !visit.parameter(AFTER_FORM).is_empty(),
    };
    html_response(status, render(&view))
}

/// The login page, which leads to `then`. Both addresses are below `/ui`.
pub(super) fn login_address(then: &str) -> String {
    format!("{}?then={}", PagePath::Login, form::encode(then))
}

/// The same for a visitor whose form was not carried out.
pub(super) fn login_after_form(then: &str) -> String {
    format!("{}&{AFTER_FORM}=1", login_address(then))
}

/// Only an address of this page: a link to the login must not lead to another site.
pub(super) fn destination(then: &str) -> String {
    let (path, query) = then.split_once('?').unwrap_or((then, ""));
    let path = PagePath::parse(path);
    if !path.is_content() {
        return "/".to_owned();
    }

    let is_plain = query.bytes().all(|byte| byte.is_ascii_graphic());
    if is_plain && (1..=KEPT_QUERY).contains(&query.len()) {
        format!("{path}?{query}")
    } else {
        path.to_string()
    }
}

pub(super) fn logged_in(frame: &Frame, session: &IssuedToken, then: &str) -> Response<Body> {
    let mut response = redirect(frame, &destination(then));
    set_cookie(&mut response, frame, COOKIE, Some(session));
    response
}

/// No 401: a browser would need a challenge, and ask for the password itself.
fn login_problem(denied: &Denied) -> (StatusCode, String) {
    match denied {
        Denied::Challenge {
            reason: ChallengeReason::Token(refused),
            ..
        } => (StatusCode::FORBIDDEN, format!("No login: {refused}.")),
        Denied::Challenge { .. } | Denied::Forbidden { .. } => (
            StatusCode::FORBIDDEN,
            "The user or the password is wrong.".to_owned(),
        ),
        Denied::Throttled { retry_after } => {
            let seconds = retry_after.as_secs().max(1);
            let text = format!(
                "Too many wrong passwords. Try again in {}.",
                plain(&format!("{seconds}s"))
            );
            (StatusCode::TOO_MANY_REQUESTS, text)
        }
        Denied::Unavailable(_) => (
            StatusCode::SERVICE_UNAVAILABLE,
            "Too many logins at once. Try again in a moment.".to_owned(),
        ),
    }
}

pub(super) async fn log_out(visit: &Visit, body: Incoming) -> PageResult {
    let mut response = redirect(&visit.frame, "/");
    if visit.request.method == Method::POST {
        let sent = Form::read(visit, body).await?;
        let is_valid = sent.is_for(&visit.api, visit.request.user());
        if !is_valid {
            // If the form is sent twice, the session has ended by now.
            return match visit.request.user() {
                None => Ok(response),
                Some(_) => Err(form::stale()),
            };
        }

        if let Some((granted, session)) = session_of(&visit.api, &visit.request).await {
            let (user, ended) = (granted.user(), &visit.api.registry.logins.ended_sessions);
            match ended.end(&granted, session).await {
                Ok(()) => tracing::info!(audit = "logout", user, "logged out on the page"),
                Err(error) => {
                    tracing::warn!(audit = "logout", user, %error, "could not record a logout in the storage; a copy of the session's cookie works at other nodes until it expires");
                    let text = "You are logged out in this browser, but the storage did not record it. A copy of this login may work until it expires.";
                    response = message(
                        &visit.frame,
                        StatusCode::FAILED_DEPENDENCY,
                        "Logged out here only",
                        text,
                    );
                }
            }
        }
        set_cookie(&mut response, &visit.frame, COOKIE, None);
    }
    Ok(response)
}

/// Sets a cookie, or removes it.
///
/// `Lax` sends the cookie with links from other sites, so that they open without a login, and never with their forms.
pub(super) fn set_cookie(
    response: &mut Response<Body>,
    frame: &Frame,
    name: &str,
    token: Option<&IssuedToken>,
) {
    let (value, age) = token.map_or(("", 0), |token| {
        (token.token.as_str(), token.expires_in.as_secs())
    });
    let secure = if frame.is_plain_http { "" } else { "; Secure" };
    let path = &frame.base;
    let cookie =
        format!("{name}={value}; Path={path}; Max-Age={age}; HttpOnly; SameSite=Lax{secure}");
    if let Ok(cookie) = HeaderValue::try_from(cookie) {
        response.headers_mut().append(header::SET_COOKIE, cookie);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_session_is_found_among_other_cookies() {
        let session_in = |cookies: &[&'static str]| {
            let mut headers = HeaderMap::new();
            for cookie in cookies {
                headers.append(header::COOKIE, cookie.parse().unwrap());
            }
            cookie(&headers, COOKIE).map(str::to_owned)
        };
        assert_eq!(session_in(&[]), None);
        assert_eq!(session_in(&["a=b; roadstead-sessions=x"]), None);
        let found = Some("t_-1".to_owned());
        assert_eq!(session_in(&["a=b; roadstead-session=t_-1; c"]), found);
        assert_eq!(session_in(&["a=b", "roadstead-session=t_-1"]), found);
    }
}
