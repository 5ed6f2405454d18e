//! The login at an OIDC provider: the way there, and the return.

use axum::body::Body;
use http::{Response, StatusCode};
use roadstead_api::{Api, ApiRequest};
use roadstead_auth::{OidcCallback, OidcError, OidcLogin, OidcUser};

use super::session::{self, set_cookie};
use super::{PageError, PageResult, form, redirect, see_other};
use crate::frame::Frame;
use crate::path::PagePath;

/// Begins the cookie of each login that has begun. Each tab of a browser has its own.
const PENDING: &str = "roadstead-login";

/// Pending logins of a browser at most. Each takes about 500 bytes, and proxies refuse cookies above 8 KiB.
const MAX_PENDING: usize = 8;

/// Marks a request that was sent to `http.host`. Behind a proxy that changes `Host`, it does not look so.
const AT_HOST: &str = "moved";

pub(super) async fn begin(api: &Api, request: &ApiRequest, frame: &Frame) -> PageResult {
    let login = login(api)?;
    let scheme = if frame.is_plain_http { "http" } else { "https" };
    let base = format!("{scheme}://{}{}", frame.host, frame.base);
    let then = session::destination(request.query.get("then").unwrap_or_default());
    // The browser returns to `http.host`, and sends no cookie of another host there.
    let host = request.via.host.as_deref().unwrap_or_default();
    let is_there = request.via.scheme == scheme && host.eq_ignore_ascii_case(&frame.host);
    if api.registry.config().http.host.is_some()
        && !is_there
        && request.query.get(AT_HOST).is_none()
    {
        let (path, then) = (PagePath::Oidc, form::encode(&then));
        return Ok(see_other(&format!("{base}{path}?then={then}&{AT_HOST}=1")));
    }
    let callback = format!("{base}{}", PagePath::OidcCallback);
    Ok(match login.begin(callback, then).await {
        Ok(begun) => {
            let mut response = see_other(&begun.url);
            set_cookie(
                &mut response,
                frame,
                &cookie_name(&begun.state),
                Some(&begun.pending),
            );
            let earlier: Vec<_> = pending(request).collect();
            for (name, _) in earlier.iter().rev().skip(MAX_PENDING - 1).take(MAX_PENDING) {
                set_cookie(&mut response, frame, name, None);
            }
            response
        }
        Err(error) => failure(api, frame, None, &error),
    })
}

fn cookie_name(state: &str) -> String {
    format!("{PENDING}-{state:.8}")
}

fn pending(request: &ApiRequest) -> impl Iterator<Item = (&str, &str)> {
    session::cookies(&request.headers).filter(|(name, _)| name.starts_with(PENDING))
}

pub(super) async fn finish(api: &Api, request: &ApiRequest, frame: &Frame) -> PageResult {
    let login = login(api)?;
    let parameter = |name: &str| request.query.get(name).unwrap_or_default();
    let cookies: Vec<&str> = pending(request).map(|(_, value)| value).collect();
    let callback = OidcCallback {
        pending: &cookies,
        state: parameter("state"),
        code: parameter("code"),
        issuer: parameter("iss"),
        error: parameter("error"),
    };
    let finished = match login.finish(callback).await {
        Ok(finished) => finished,
        // The visitor went back in the browser's history.
        Err(OidcError::NotPending | OidcError::Declined("invalid_grant"))
            if request.user().is_some() =>
        {
            return Ok(redirect(frame, "/"));
        }
        Err(error) => return Ok(failure(api, frame, None, &error)),
    };
    let user = &finished.user;
    if finished.has_all_groups() {
        end_lost_groups(api, user).await;
    }
    let session = match login.open_session(&finished) {
        Ok(session) => session,
        Err(error) => return Ok(failure(api, frame, Some(user), &error)),
    };
    if let Some(error) = finished.groups_failure() {
        tracing::warn!(
            user = user.name,
            "this login has no groups, and the user's earlier sessions and access tokens keep theirs: {error}"
        );
    }
    let mut response = session::logged_in(frame, &session, &finished.then);
    set_cookie(&mut response, frame, &cookie_name(callback.state), None);
    tracing::info!(
        audit = "login",
        user = user.name,
        label = user.label.as_deref(),
        "logged in on the page"
    );
    Ok(response)
}

/// Ends the user's sessions and access tokens that have a group which this login lacks.
async fn end_lost_groups(api: &Api, user: &OidcUser) {
    let name = user.name.as_str();
    // The login goes on without the storage or the metadata service: operators need the status page most in an outage.
    // Sessions end first, so that none creates a token after the comparison.
    let ending = api
        .registry
        .logins
        .ended_sessions
        .end_outside(name, &user.groups);
    let ended = tokio::time::timeout(session::CHECK_WITHIN, ending).await;
    let ended = ended.map_or_else(
        |late| Err(late.to_string()),
        |ended| ended.map_err(|error| error.to_string()),
    );
    if let Err(error) = ended {
        tracing::warn!(user = name, %error, "could not compare the user's sessions with their groups; the next login does");
    }
    let tokens = &api.registry.logins.access_tokens;
    let oidc = api.registry.config().ui.oidc.as_ref();
    let is_owner = |owner: &str| roadstead_auth::is_same_user(oidc, owner, name);
    if let Err(error) = tokens.revoke_outside(is_owner, &user.groups).await {
        tracing::warn!(user = name, %error, "could not compare the user's access tokens with their groups; the next login does");
    }
}

fn login(api: &Api) -> Result<OidcLogin<'_>, PageError> {
    api.options
        .authenticator
        .oidc()
        .ok_or_else(PageError::not_found)
}

/// The form of the login, with the reason.
fn failure(api: &Api, frame: &Frame, user: Option<&OidcUser>, error: &OidcError) -> Response<Body> {
    let label = user.and_then(|user| user.label.as_deref());
    let user = user.map(|user| user.name.as_str());
    let (status, problem) = if error.is_outage() {
        tracing::warn!(user, "the login at the OIDC provider failed: {error}");
        let text =
            "The login at the provider does not work now. The log of the registry has the reason.";
        // Not 502 or 503, which gateways and balancers take for a failure of this node.
        (StatusCode::FAILED_DEPENDENCY, text.to_owned())
    } else {
        let hint = error.similar_name().map(|name| {
            format!("; a rule has {name:?}, which differs only in capitals or in a path")
        });
        let hint = hint.unwrap_or_default();
        tracing::warn!(
            audit = "login-refused",
            user,
            label,
            "login refused: {error}{hint}"
        );
        (StatusCode::FORBIDDEN, format!("No login: {error}."))
    };
    session::login_form(api, frame, status, Some(problem), "", "")
}
