//! The login at an OIDC provider: the way there, and the return.

use axum::body::Body;
use http::{Response, StatusCode};
use roadstead_api::{Api, ApiRequest};
use roadstead_auth::{OidcCallback, OidcError, OidcLogin, OidcUser};

use super::session::{self, set_cookie};
use super::{PageError, PageResult, Visit, form, redirect, see_other};
use crate::path::PagePath;

/// The prefix of the cookies for logins that wait for the provider. Each tab of a browser has its own.
const PENDING: &str = "roadstead-login";

/// Pending logins of a browser at most. Each takes about 500 bytes, and proxies refuse cookies above 8 KiB.
const MAX_PENDING: usize = 8;

/// Marks a request that was redirected to `http.host`. It prevents a loop behind a proxy that changes `Host`.
const AT_HOST: &str = "moved";

pub(super) async fn begin(visit: &Visit) -> PageResult {
    let (login, frame) = (login(&visit.api)?, &visit.frame);
    let scheme = if frame.is_plain_http { "http" } else { "https" };
    let base = format!("{scheme}://{}{}", frame.host, frame.base);
    let then = session::destination(visit.parameter("then"));
    // The browser returns to `http.host`, and sends no cookie of another host there.
    let host = visit.request.via.host.as_deref().unwrap_or_default();
    let is_there = visit.request.via.scheme == scheme && host.eq_ignore_ascii_case(&frame.host);
    if visit.config().http.host.is_some() && !is_there && visit.request.query.get(AT_HOST).is_none()
    {
        let (path, then) = (PagePath::Oidc, form::encode(&then));
        return Ok(see_other(&format!("{base}{path}?then={then}&{AT_HOST}=1")));
    }
    let callback = format!("{base}{}", PagePath::OidcCallback);
    let begun = match login.begin(callback, then).await {
        Ok(begun) => begun,
        Err(error) => return Ok(failure(visit, None, &error)),
    };
    let (mut response, name) = (see_other(&begun.url), cookie_name(&begun.state));
    set_cookie(&mut response, frame, &name, Some(&begun.pending));
    let earlier: Vec<_> = pending(&visit.request).collect();
    for (name, _) in earlier.iter().rev().skip(MAX_PENDING - 1).take(MAX_PENDING) {
        set_cookie(&mut response, frame, name, None);
    }
    Ok(response)
}

fn cookie_name(state: &str) -> String {
    format!("{PENDING}-{state:.8}")
}

fn pending(request: &ApiRequest) -> impl Iterator<Item = (&str, &str)> {
    session::cookies(&request.headers).filter(|(name, _)| name.starts_with(PENDING))
}

pub(super) async fn finish(visit: &Visit) -> PageResult {
    let (login, frame) = (login(&visit.api)?, &visit.frame);
    let cookies: Vec<&str> = pending(&visit.request).map(|(_, value)| value).collect();
    let callback = OidcCallback {
        pending: &cookies,
        state: visit.parameter("state"),
        code: visit.parameter("code"),
        issuer: visit.parameter("iss"),
        error: visit.parameter("error"),
    };
    let finished = match login.finish(callback).await {
        Ok(finished) => finished,
        // The visitor went back in the browser's history.
        Err(OidcError::NotPending | OidcError::Declined("invalid_grant"))
            if visit.request.user().is_some() =>
        {
            return Ok(redirect(frame, "/"));
        }
        Err(error) => return Ok(failure(visit, None, &error)),
    };
    let user = &finished.user;
    if finished.has_all_groups() {
        end_lost_groups(&visit.api, user).await;
    }
    let session = match login.open_session(&finished) {
        Ok(session) => session,
        Err(error) => return Ok(failure(visit, Some(user), &error)),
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
    let (name, logins) = (user.name.as_str(), &api.registry.logins);
    // The login goes on without the storage or the metadata service: operators need the status page most in an outage.
    // Sessions end first, so that none creates a token after the comparison.
    let ending = logins.ended_sessions.end_outside(name, &user.groups);
    let ended = tokio::time::timeout(session::CHECK_WITHIN, ending).await;
    let ended = ended.map_or_else(
        |late| Err(late.to_string()),
        |ended| ended.map_err(|error| error.to_string()),
    );
    if let Err(error) = ended {
        tracing::warn!(user = name, %error, "could not compare the user's sessions with their groups; the next login does");
    }
    let tokens = &logins.access_tokens;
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
fn failure(visit: &Visit, user: Option<&OidcUser>, error: &OidcError) -> Response<Body> {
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
    session::login_form(visit, status, Some(problem), "", "")
}
