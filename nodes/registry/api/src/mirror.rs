//! Requests for repositories of other registries, which `proxy` or `mirrors` name.
//!
//! The mirror is found before the access is checked, and the request goes on with the repository's name here: access
//! rules apply to that.

use axum::body::Body;
use http::{HeaderName, Method, Response, StatusCode};
use roadstead_auth::Restriction;
use roadstead_images::Missing;
use roadstead_mirror::{RepositoryRoute, RequestedContent};
use roadstead_oci::{ErrorCode, Name, Reference};

use crate::authorize::login_needed;
use crate::error::ErrorResponse;
use crate::request::{ApiRequest, MirrorRequest};
use crate::responses::set;
use crate::route::{ApiEndpoint, PathMatch, Resource};
use crate::stale::{has_store_failed, never_missing};
use crate::state::Api;
use crate::visibility::restriction;

/// Echoes `ns`, so that the client knows that its registry was meant.
const OCI_NAMESPACE: HeaderName = HeaderName::from_static("oci-namespace");

/// Finds the mirror of a request, and gives the path the repository's name here.
pub(crate) fn route(api: &Api, request: &mut ApiRequest, path: PathMatch) -> PathMatch {
    let mirrors = &api.registry.mirrors;
    if mirrors.is_empty() {
        return path;
    }
    let PathMatch::Endpoint(mut endpoint) = path else {
        return path;
    };
    let named = request.query.get("ns").filter(|named| !named.is_empty());
    let namespace = named.filter(|named| !is_own(api, request, named));
    let namespace = namespace.map(str::to_owned);
    if let ApiEndpoint::Repository(Ok(name), _) = &mut endpoint {
        match mirrors.route(name, namespace.as_deref()) {
            RepositoryRoute::Own => {}
            RepositoryRoute::Mirrored(repository) => {
                name.clone_from(&repository.name);
                request.mirrored = Some(MirrorRequest {
                    repository,
                    namespace,
                });
            }
            RepositoryRoute::UnknownNamespace => {
                return PathMatch::UnknownNamespace(namespace.unwrap_or_default());
            }
        }
    }
    PathMatch::Endpoint(endpoint)
}

/// Whether a client means this registry: some send `ns` with any request.
fn is_own(api: &Api, request: &ApiRequest, namespace: &str) -> bool {
    let http = &api.registry.config().http;
    let configured = http.host.as_deref();
    let configured = configured.and_then(|url| url.split_once("://"));
    let configured = configured.map(|(_, host)| host.trim_end_matches('/'));
    let hosts = [request.via.host.as_deref(), configured];
    let aliases = http.aliases.iter().map(String::as_str);
    let mut hosts = hosts.into_iter().flatten().chain(aliases);
    hosts.any(|host| host.eq_ignore_ascii_case(namespace))
}

/// The registry that the client named, if it is mirrored.
pub(crate) fn namespace(request: &ApiRequest) -> Option<String> {
    request.mirrored.as_ref()?.namespace.clone()
}

/// Completes the response to a client that named the registry. It goes on with the next host after any error, but
/// repeats a request that is limited, without a pause.
pub(crate) fn answer_for(namespace: &str, response: &mut Response<Body>) {
    if response.status() == StatusCode::TOO_MANY_REQUESTS {
        *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
    }
    set(response, OCI_NAMESPACE, namespace);
}

pub(crate) fn unknown_namespace(namespace: &str) -> Response<Body> {
    let detail = format!(
        "this registry does not mirror {namespace}; if that is its own name, list it under http.aliases"
    );
    ErrorResponse::new(ErrorCode::NameUnknown, detail).into_response()
}

/// Refuses writes to mirrors, the reads of another site's replication, and content that a client without a login may not pull.
pub(crate) async fn refuse(
    api: &Api,
    request: &ApiRequest,
    endpoint: &ApiEndpoint,
) -> Option<ErrorResponse> {
    let ApiEndpoint::Repository(Ok(name), resource) = endpoint else {
        return None;
    };
    let Some(MirrorRequest { repository, .. }) = &request.mirrored else {
        return refuse_left(api, request, name, resource);
    };
    let is_upload = matches!(resource, Resource::Uploads | Resource::Upload(_));
    // Deletions free the space of cached images.
    let is_deletion = request.method == Method::DELETE && !repository.is_proxy();
    if is_upload || !(request.is_read() || is_deletion) {
        let why = "this repository mirrors another registry: push there, or to another repository";
        return Some(ErrorResponse::new(ErrorCode::Unsupported, why));
    }
    if is_deletion {
        return None;
    }
    if request.is_from_peer() {
        let why = "this repository mirrors another registry, and is not replicated";
        return Some(ErrorResponse::new(ErrorCode::NameUnknown, why));
    }
    let content = requested_content(resource)?;
    let known = &api.registry.last_known;
    if hidden_by(api, request, name)? == Restriction::Excluded {
        return Some(content.unknown(name, Missing::NotMirrored).into());
    }
    let was_public = || has_store_failed(api) && known.was_public(name);
    let stamp = known.stamp();
    let is_public = repository.is_public(&content, was_public).await;
    if let Ok(is_public) = is_public {
        known.found_public(stamp, name, is_public);
    }
    match is_public {
        Ok(true) => None,
        Ok(false) => Some(closed(api, request, name, &content)),
        Err(error) => Some(never_missing(api, error.into())),
    }
}

/// Refuses the private content that a removed mirror has left to clients without a login.
fn refuse_left(
    api: &Api,
    request: &ApiRequest,
    name: &Name,
    resource: &Resource,
) -> Option<ErrorResponse> {
    if !request.is_read() || hidden_by(api, request, name).is_none() {
        return None;
    }
    Some(closed(api, request, name, &requested_content(resource)?))
}

/// The restriction that hides the repository of an authorized pull from its client.
fn hidden_by(api: &Api, request: &ApiRequest, name: &Name) -> Option<Restriction> {
    let mirrored = request.mirrored.as_ref().map(|it| &it.repository);
    let found = restriction(&api.registry.mirrors, Some(name), mirrored);
    let granted = request.granted.as_ref();
    let may_read =
        found == Restriction::None || granted.is_some_and(|it| it.may_read(Some(name), found));
    (!may_read).then_some(found)
}

/// The response for private content to a client that counts as anonymous.
fn closed(
    api: &Api,
    request: &ApiRequest,
    name: &Name,
    content: &RequestedContent,
) -> ErrorResponse {
    if request.user().is_some() {
        let why = format!(
            "{name} is closed to anonymous clients, and this login has no right of its own to pull from it"
        );
        return ErrorResponse::new(ErrorCode::Denied, why);
    }
    let unknown =
        || ErrorResponse::from(content.unknown(name, Missing::DeniedUpstream)).for_lack_of_login();
    login_needed(api, request, name).unwrap_or_else(unknown)
}

/// `None` if the reference is malformed, which has an error of its own.
fn requested_content(resource: &Resource) -> Option<RequestedContent> {
    Some(match resource {
        Resource::Manifest(reference) => RequestedContent::Manifest(reference.parse().ok()?),
        Resource::Blob(digest) => RequestedContent::Blob(digest.parse().ok()?),
        Resource::Referrers(subject) => {
            RequestedContent::Manifest(Reference::Digest(subject.parse().ok()?))
        }
        Resource::Tags => RequestedContent::Tags,
        Resource::Uploads | Resource::Upload(_) => return None,
    })
}
