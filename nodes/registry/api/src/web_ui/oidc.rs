//! The login at an OIDC provider: the way there, and the return.

use axum::body::Body;
use http::{Response, StatusCode, header};
use roadstead_auth::{OidcCallback, OidcError, OidcLogin};
use roadstead_ui::{Frame, PagePath};

use super::session::{self, set_cookie};
use super::{PageError, PageResult};
use crate::request::ApiRequest;
use crate::responses;
use crate::responses::set;
use crate::state::Api;

/// The cookie of a login that has begun.
const PENDING: &str = "roadstead-login";

pub(super) async fn begin(api: &Api, request: &ApiRequest, frame: &Frame) -> PageResult {
    let scheme = if frame.is_plain_http { "http" } else { "https" };
    let (host, base) = (&frame.host, &frame.base);
    let callback = format!("{scheme}://{host}{base}{}", PagePath::OidcCallback);
    let then = session::destination(request.query.get("then").unwrap_or_default());
    Ok(match login(api)?.begin(callback, then).await {
        Ok(redirect) => {
            let mut response = responses::empty(StatusCode::SEE_OTHER);
            set(&mut response, header::LOCATION, redirect.url);
            set(&mut response, header::CACHE_CONTROL, "no-store");
            set_cookie(&mut response, frame, PENDING, Some(&redirect.pending));
            response
        }
        Err(error) => failure(api, frame, &error),
    })
}

pub(super) async fn finish(api: &Api, request: &ApiRequest, frame: &Frame) -> PageResult {
    let parameter = |name: &str| request.query.get(name).unwrap_or_default();
    let callback = OidcCallback {
        pending: session::cookie(&request.headers, PENDING).unwrap_or_default(),
        state: parameter("state"),
        code: parameter("code"),
        issuer: parameter("iss"),
        error: parameter("error"),
    };
    let opened = open_session(api, frame, login(api)?, callback).await;
    Ok(opened.unwrap_or_else(|error| failure(api, frame, &error)))
}

async fn open_session(
    api: &Api,
    frame: &Frame,
    login: OidcLogin<'_>,
    callback: OidcCallback<'_>,
) -> Result<Response<Body>, OidcError> {
    let (user, then) = login.finish(callback).await?;
    let name = user.name.clone();
    // The login goes on without the storage or the metadata service: operators need the status page most in an outage.
    // Sessions end first, so that none creates a token after the comparison.
    let ending = api
        .registry
        .logins
        .ended_sessions
        .end_outside(&name, &user.groups);
    let ended = tokio::time::timeout(session::CHECK_WITHIN, ending).await;
    let ended = ended.map_or_else(
        |late| Err(late.to_string()),
        |ended| ended.map_err(|error| error.to_string()),
    );
    if let Err(error) = ended {
        tracing::warn!(user = name, %error, "could not compare the user's sessions with their groups; the next login does");
    }
    let tokens = &api.registry.logins.access_tokens;
    if let Err(error) = tokens.revoke_outside(&name, &user.groups).await {
        tracing::warn!(user = name, %error, "could not compare the user's access tokens with their groups; the next login does");
    }
    let mut response = session::logged_in(frame, &login.open_session(user)?, &then);
    set_cookie(&mut response, frame, PENDING, None);
    tracing::info!(user = name, "logged in on the page");
    Ok(response)
}

fn login(api: &Api) -> Result<OidcLogin<'_>, PageError> {
    api.options
        .authenticator
        .oidc()
        .ok_or_else(PageError::not_found)
}

/// The form of the login, with the reason.
fn failure(api: &Api, frame: &Frame, error: &OidcError) -> Response<Body> {
    let (status, problem) = if error.is_outage() {
        tracing::warn!("the login at the OIDC provider failed: {error}");
        let text =
            "The login at the provider does not work now. The log of the registry has the reason.";
        // Not 502 or 503, which gateways and balancers take for a failure of this node.
        (StatusCode::FAILED_DEPENDENCY, text.to_owned())
    } else {
        tracing::warn!(audit = "login-refused", "login refused: {error}");
        (StatusCode::FORBIDDEN, format!("No login: {error}."))
    };
    session::login_form(api, frame, status, Some(problem), "", "")
}
