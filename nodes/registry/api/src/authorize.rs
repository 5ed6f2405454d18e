//! The access that each request needs, and the response to a denial.

use std::borrow::Cow;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::atomic::Ordering;
use std::time::Duration;

use http::{Method, StatusCode, header};
use roadstead_auth::{
    AuthRequest, ChallengeReason, Denied, Granted, MAX_HEADER, RequiredAccess, UsedToken,
};
use roadstead_oci::{ErrorCode, Name};
use roadstead_telemetry::request as telemetry;
use serde_json::{Value, json};

use crate::error::ErrorResponse;
use crate::location;
use crate::request::ApiRequest;
use crate::route::{ApiEndpoint, PathMatch, Resource};
use crate::state::Api;

/// The beginnings of `User-Agent` of clients that send their login only after a challenge, and can get an anonymous token.
const WAIT_FOR_CHALLENGE: [&str; 3] = ["oras/", "oras-go", "regclient/"];

/// Authorizes a request, and stores the access of its client in the request.
pub(crate) async fn admit(
    api: &Api,
    request: &mut ApiRequest,
    path: &PathMatch,
) -> Result<(), ErrorResponse> {
    let Some(wanted) = required_access(path, request) else {
        return Ok(());
    };
    telemetry::authorizing();
    let mut answered = authorize(api, request, &wanted).await;
    // A client without access to the source of a mount uploads the blob instead.
    if let (Err(Denied::Forbidden { .. }), Some((target, _source))) =
        (&answered, mount_repositories(path, request))
    {
        answered = authorize(api, request, &RequiredAccess::push(&target)).await;
    }
    let granted = answered.map_err(|denied| denial_response(request, denied))?;
    if matches!(path, PathMatch::Endpoint(ApiEndpoint::Catalog))
        && may_hold_back_login(api, request)
        && let Some(challenge) = challenge(api, request, &wanted)
    {
        return Err(challenge);
    }
    record(request, granted);
    Ok(())
}

/// Such a client would take the catalog of anonymous clients for its own. Other clients, such as curl, cannot answer a
/// challenge for a token.
fn may_hold_back_login(api: &Api, request: &ApiRequest) -> bool {
    let agent = request.header(header::USER_AGENT).unwrap_or_default();
    let waits = WAIT_FOR_CHALLENGE.iter().any(|it| agent.starts_with(it));
    (waits || api.registry.config().catalog_challenges)
        && credentials(request).is_none()
        && location::of_token_service(api, request).is_some()
}

/// Stores the access in the request, and names its user and access token in the log.
pub fn record(request: &mut ApiRequest, granted: Granted) {
    if let Some(user) = granted.user() {
        name_in_logs(request, user, granted.used_token());
        telemetry::authorized();
    }
    request.granted = Some(granted);
}

fn name_in_logs(request: &ApiRequest, user: &str, token: Option<&UsedToken>) {
    telemetry::authenticated(user, token.map(|token| token.name.as_str()));
    if let Some(token) = token {
        telemetry::token_used(&roadstead_util::hex(&token.id));
    }
    let _once = request.logged_user.set(user.to_owned());
}

/// The response to a request that no client without a login may make. Without authentication, there is no login, and
/// the content does not exist for any client.
pub(crate) fn login_needed(api: &Api, request: &ApiRequest, name: &Name) -> Option<ErrorResponse> {
    challenge(api, request, &RequiredAccess::pull(name))
}

fn challenge(api: &Api, request: &ApiRequest, wanted: &RequiredAccess) -> Option<ErrorResponse> {
    let token_service = location::of_token_service(api, request);
    let authorization = credentials(request);
    let authorization = authorization.as_deref();
    let checked = auth_request(request, wanted, authorization, token_service.as_deref());
    let denied = api.options.authenticator.challenge(checked)?;
    Some(denial_response(request, denied))
}

/// The response to a denial. An `Authorization` header that is too long to be checked has its own error.
pub fn denial_response(request: &ApiRequest, denied: Denied) -> ErrorResponse {
    if let Denied::Forbidden { user, token, .. } = &denied {
        name_in_logs(request, user, token.as_deref());
    }
    let length = credentials(request).map_or(0, |credential| credential.len());
    if length <= MAX_HEADER {
        match denied {
            _ if request.is_gateway_check() => {}
            Denied::Challenge {
                reason: ChallengeReason::Missing,
                ..
            } => {
                request.is_challenged.store(true, Ordering::Relaxed);
                telemetry::challenged(&denied.to_string());
            }
            _ => telemetry::unauthorized(&denied.to_string()),
        }
        return ErrorResponse::from(denied);
    }
    let why = format!(
        "the Authorization header has {length} bytes, and {MAX_HEADER} are allowed: ask for a token with fewer scopes"
    );
    telemetry::unauthorized(&why);
    let too_long = StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE;
    ErrorResponse::new(ErrorCode::Unauthorized, why).with_status(too_long)
}

pub async fn authorize(
    api: &Api,
    request: &ApiRequest,
    wanted: &RequiredAccess,
) -> Result<Granted, Denied> {
    let (authorization, token_service) = (
        credentials(request),
        location::of_token_service(api, request),
    );
    let authorization = authorization.as_deref();
    let checked = auth_request(request, wanted, authorization, token_service.as_deref());
    api.options.authenticator.authorize(checked).await
}

fn auth_request<'a>(
    request: &'a ApiRequest,
    wanted: &'a RequiredAccess,
    authorization: Option<&'a [u8]>,
    token_service: Option<&'a str>,
) -> AuthRequest<'a> {
    AuthRequest {
        authorization,
        wanted,
        received_at: request.received_at,
        client: client(request),
        scheme: request.via.scheme,
        host: request.via.host.as_deref(),
        token_service,
    }
}

/// The credentials of a request. Several headers form one list (RFC 9110, section 5.3), which no scheme accepts:
/// choosing one of them could mean another one than a proxy in front of this registry chose.
pub(crate) fn credentials(request: &ApiRequest) -> Option<Cow<'_, [u8]>> {
    let mut values = request.headers.get_all(header::AUTHORIZATION).iter();
    let first = values.next()?.as_bytes();
    let rest: Vec<&[u8]> = values.map(http::HeaderValue::as_bytes).collect();
    if rest.is_empty() {
        return Some(first.into());
    }
    Some([&[first], &rest[..]].concat().join(&b", "[..]).into())
}

/// The address for which wrong passwords are counted. A client of a unix socket runs on this machine.
pub fn client(request: &ApiRequest) -> IpAddr {
    request
        .via
        .client
        .unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST))
}

/// Rounds up for `Retry-After`: a client that returns a fraction of a second early is refused again.
fn whole_seconds(wait: Duration) -> String {
    wait.as_millis().div_ceil(1000).max(1).to_string()
}

/// The access that a request needs. `None` for probes, for the page, which has a login of its own, and for paths outside
/// of the API.
fn required_access(path: &PathMatch, request: &ApiRequest) -> Option<RequiredAccess> {
    let endpoint = match path {
        PathMatch::Endpoint(endpoint) if endpoint.is_probe() || endpoint.admits_itself() => {
            return None;
        }
        PathMatch::Endpoint(endpoint) => endpoint,
        // Only an authenticated client learns whether a path exists.
        PathMatch::NotFound
        | PathMatch::UnknownNamespace(_)
        | PathMatch::SlashRedirect(_)
        | PathMatch::CleanRedirect(_) => {
            return request
                .path()
                .starts_with("/v2/")
                .then(RequiredAccess::nothing);
        }
    };
    if let Some((target, source)) = mount_repositories(path, request) {
        return Some(RequiredAccess::push(&target).and(RequiredAccess::pull(&source)));
    }
    let name = match endpoint {
        ApiEndpoint::Catalog => return Some(RequiredAccess::catalog()),
        // Only an authenticated client learns what is wrong with a name.
        ApiEndpoint::Root
        | ApiEndpoint::Live
        | ApiEndpoint::Ready
        | ApiEndpoint::Page(_)
        | ApiEndpoint::Replication(_)
        | ApiEndpoint::Base
        | ApiEndpoint::Repository(Err(_), _) => return Some(RequiredAccess::nothing()),
        ApiEndpoint::Repository(Ok(name), _) => name,
    };
    Some(match request.method {
        Method::GET | Method::HEAD | Method::OPTIONS => RequiredAccess::pull(name),
        Method::DELETE => RequiredAccess::delete(name),
        _ => RequiredAccess::push(name),
    })
}

/// Target and source of a mount.
fn mount_repositories(path: &PathMatch, request: &ApiRequest) -> Option<(Name, Name)> {
    let PathMatch::Endpoint(ApiEndpoint::Repository(Ok(target), Resource::Uploads)) = path else {
        return None;
    };
    if request.method != Method::POST {
        return None;
    }
    request.query.get("mount")?;
    let source = request.query.get("from")?.parse().ok()?;
    Some((target.clone(), source))
}

impl From<Denied> for ErrorResponse {
    fn from(denied: Denied) -> Self {
        let details = |wanted: &RequiredAccess| {
            let details = wanted.details();
            if details.is_empty() {
                Value::Null
            } else {
                json!(details)
            }
        };
        match denied {
            Denied::Challenge {
                www_authenticate,
                wanted,
                reason,
            } => {
                let response = Self::new(ErrorCode::Unauthorized, details(&wanted))
                    .with_header(header::WWW_AUTHENTICATE, www_authenticate);
                match reason {
                    ChallengeReason::Token(refused) => {
                        let usual = ErrorCode::Unauthorized.message();
                        response.with_message(&format!("{usual}: {refused}"))
                    }
                    _ => response,
                }
            }
            Denied::Forbidden { wanted, .. } => Self::new(ErrorCode::Denied, details(&wanted)),
            Denied::Throttled { retry_after } => {
                let seconds = whole_seconds(retry_after);
                Self::new(ErrorCode::TooManyRequests, denied.to_string())
                    .with_header(header::RETRY_AFTER, seconds)
            }
            Denied::Unavailable(reason) => {
                let seconds = whole_seconds(reason.retry_after());
                Self::new(ErrorCode::Unavailable, reason.to_string())
                    .with_header(header::RETRY_AFTER, seconds)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_rounded_up() {
        for (millis, seconds) in [(0, "1"), (1, "1"), (1000, "1"), (1001, "2"), (29_999, "30")] {
            assert_eq!(whole_seconds(Duration::from_millis(millis)), seconds);
        }
    }
}
