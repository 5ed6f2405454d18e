//! The path of a request through the gateway.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use axum::body::Body;
use http::{HeaderValue, Method, Request, Response, StatusCode, Version, header};
use http_body::Body as _;
use http_body_util::BodyExt as _;
use roadstead_admission::{CLIENT, Client};
use roadstead_http_server::body::{Body as Incoming, BodyError, CollectedBytes};
use roadstead_http_server::responses::CLIENT_CLOSED;
use roadstead_http_server::{Answer, RequestHandle};
use roadstead_util::{SMALL_BUFFER, pin_in_place};

use crate::call::GatewayCall;
use crate::headers::REQUEST_ID;
use crate::health::OWN_VIA;
use crate::replay::{pass_on, replay, request};
use crate::responses::{self, API_VERSION};
use crate::route::RouteKind;
use crate::{Gateway, admission, download, upload};

/// The maximum size of a body that is buffered to find its length.
const MAX_BUFFERED_LIST: usize = 4 << 20;

/// Parses the request at once, so that the future does not have to hold it.
pub(crate) fn answer(
    gateway: &Arc<Gateway>,
    request: Request<Body>,
    handle: RequestHandle,
) -> Answer {
    let names_its_host = roadstead_http_server::names_its_host(&request);
    let (mut call, body) = GatewayCall::parse(gateway, request, handle);
    admission::identify(&mut call);
    // This status stays in the log if the client closes the connection before there is a response.
    call.stats.status = CLIENT_CLOSED.into();
    let call = Arc::new(call);

    pin_in_place(|| async move {
        let mut response = if names_its_host {
            respond(&call, body).await
        } else {
            responses::no_host()
        };

        add_headers(&call, &mut response);
        if call.method == Method::HEAD {
            response = responses::without_body(response);
        }

        // A node's body corrects the length when it is dropped.
        let status = response.status().as_u16();
        let length = response.size_hint().lower();
        call.stats.status.store(status, Ordering::Relaxed);
        call.stats.written.store(length, Ordering::Relaxed);
        Ok(response)
    })
}

async fn respond(call: &Arc<GatewayCall>, body: Option<Incoming>) -> Response<Body> {
    let gateway = &*call.gateway;
    let permit = match admission::enter(call, &call.client).await {
        Ok(permit) => permit,
        Err(refused) => return refused,
    };

    match call.route.kind {
        RouteKind::Root if responses::is_browser(&call.headers) => {
            return responses::to_web_ui(&gateway.options.config.http.prefix);
        }
        RouteKind::Root => return responses::root(),
        RouteKind::Livez => return responses::live(),
        RouteKind::Readyz => return responses::ready(gateway, &call.headers),
        RouteKind::Other if is_own_health_check(call) => {
            return responses::plain(
                StatusCode::LOOP_DETECTED,
                "508 this gateway is its own node\n",
            );
        }
        _ if call.method == Method::CONNECT => {
            return responses::plain(
                StatusCode::METHOD_NOT_ALLOWED,
                "405 this is not an open proxy\n",
            );
        }
        _ if gateway.options.settings.refuse_ancient && is_outdated(call) => {
            return responses::plain(StatusCode::NOT_FOUND, "404 this client is too old\n");
        }
        _ => {}
    }

    gateway.retries.request();
    let mut response = forward(call, body).await;

    // Once a node has verified the credentials, the request counts against the share of the client that they belong to.
    if let Some(client) = admission::verified_by(call, &mut response) {
        let arrival = admission::arrival(call, &client);
        if let Some(permit) = gateway.admission.reassign(permit, &arrival) {
            *call.permit.lock() = Some(permit);
        } else {
            response = Box::pin(wait_for_turn(call, &client, response)).await;
        }
    } else {
        *call.permit.lock() = Some(permit);
    }

    // `X-Accel-Buffering` marks the progress output of a command, which must reach the client before the command ends.
    if call.version == Version::HTTP_10
        && response.size_hint().exact().is_none()
        && !response.headers().contains_key("x-accel-buffering")
    {
        Box::pin(with_content_length(response)).await
    } else {
        response
    }
}

/// Whether this process has sent the request itself, because the address of a node leads back to the gateway.
fn is_own_health_check(call: &GatewayCall) -> bool {
    let via = call.headers.get(header::VIA);
    via.is_some_and(|via| *via == *OWN_VIA)
}

/// Queues a request that turns out to belong to a client that has to wait, so that fresh credentials cannot skip the queue.
///
/// A read drops its response, so that it occupies no node while it waits, and is repeated afterwards. A write has already
/// happened, so only its response is delayed.
async fn wait_for_turn(
    call: &Arc<GatewayCall>,
    client: &Client,
    response: Response<Body>,
) -> Response<Body> {
    // A failed read is not repeated either: it has already had its retries.
    let is_final = call.writes() || call.body.is_some() || response.status().is_server_error();
    let kept_response = is_final.then_some(response);

    match admission::enter(call, client).await {
        Ok(permit) => *call.permit.lock() = Some(permit),
        Err(refused) => return kept_response.unwrap_or(refused),
    }
    if let Some(response) = kept_response {
        return response;
    }

    let mut response = forward(call, None).await;
    response.headers_mut().remove(CLIENT);
    response
}

/// In HTTP/1.0, a body of unknown length ends when the connection closes, so an aborted one looks complete. Such a body
/// is buffered until its length is known. Nodes omit the length only for lists.
async fn with_content_length(response: Response<Body>) -> Response<Body> {
    let (parts, mut body) = response.into_parts();
    let mut collected = CollectedBytes::default();
    while let Some(frame) = body.frame().await {
        let Ok(frame) = frame else {
            return responses::retries_exhausted();
        };
        if let Some(piece) = frame.data_ref()
            && !collected.push(piece)
        {
            return responses::no_memory();
        }
        if collected.length() > MAX_BUFFERED_LIST {
            return responses::retries_exhausted();
        }
    }

    Response::from_parts(parts, Body::from(collected.into_bytes()))
}

/// Forwards the request to a node.
async fn forward(call: &Arc<GatewayCall>, mut body: Option<Incoming>) -> Response<Body> {
    // The download of a blob is forwarded without a body, even if the client has sent one.
    if call.route.kind == RouteKind::Blob {
        body = None;
    }

    match body {
        None => download::proxied(call, replay(call, || request(call, Body::empty())).await),
        // Boxed, so that the future of each request stays small: it is copied several times.
        Some(body) => Box::pin(forward_with_body(call, body)).await,
    }
}

async fn forward_with_body(call: &Arc<GatewayCall>, mut body: Incoming) -> Response<Body> {
    let result = match call.route.kind {
        RouteKind::UploadChunk | RouteKind::UploadFinish | RouteKind::MonolithicUpload(_) => {
            upload::forward(call, body).await
        }
        // A short body is read here first, so a slow client occupies neither a node nor reserved memory. A longer manifest
        // is forwarded while it arrives, so the node can refuse it early.
        _ if may_be_short(call) => match body.peek_whole(SMALL_BUFFER, Duration::MAX).await {
            Ok(Some(whole)) => replay(call, || request(call, whole.clone().into())).await,
            Ok(None) => upload::forward(call, body).await,
            Err(error) => Err(body_error(&error)),
        },
        _ => pass_on(call, body).await,
    };
    download::proxied(call, result)
}

/// Whether the body is short, or a manifest that a node may accept.
fn may_be_short(call: &GatewayCall) -> bool {
    let manifest_limit = call.gateway.options.config.limits.manifest_size as u64;
    let is_manifest = call.route.kind == RouteKind::ManifestPut;
    match call.length {
        Some(length) => length <= SMALL_BUFFER as u64 || (is_manifest && length <= manifest_limit),
        None => is_manifest,
    }
}

pub(crate) fn body_error(error: &BodyError) -> Response<Body> {
    match error {
        BodyError::Aborted => responses::client_closed(),
        BodyError::Idle(_) => responses::too_slow(),
    }
}

/// Adds the headers of every response.
fn add_headers(call: &GatewayCall, response: &mut Response<Body>) {
    let headers = response.headers_mut();
    if call.route.is_api {
        headers.insert(API_VERSION, HeaderValue::from_static("registry/2.0"));
    }
    headers.insert(REQUEST_ID, call.id.clone());
}

/// Docker before 1.6, and Go programs without a name: they speak the first version of the API.
fn is_outdated(call: &GatewayCall) -> bool {
    let agent = call.headers.get(header::USER_AGENT);
    let agent = agent.and_then(|agent| agent.to_str().ok());
    agent.is_some_and(|agent| agent.starts_with("Go ") || is_outdated_docker(agent))
}

fn is_outdated_docker(agent: &str) -> bool {
    let Some(version) = agent.strip_prefix("docker/") else {
        return false;
    };

    let mut parts = version.split(|character: char| !character.is_ascii_digit());
    let mut next_number = || parts.next().and_then(|part| part.parse::<u32>().ok());
    let major = next_number();
    let minor = next_number();

    match (major, minor) {
        (Some(0), _) => true,
        // Development versions already spoke the second version of the API.
        (Some(1), Some(5)) => !version.contains("-dev"),
        (Some(1), Some(minor)) => minor < 5,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn docker_before_1_6_is_recognised() {
        for outdated in [
            "docker/1.5.0 go/go1.3",
            "docker/1.3.2",
            "docker/0.9",
            "docker/1.4",
        ] {
            assert!(is_outdated_docker(outdated), "{outdated}");
        }
        for newer in [
            "docker/1.6.0",
            "docker/1.5.0-dev",
            "docker/1.13.1",
            "docker/20.10.5",
            "docker/",
            "skopeo/1.5",
        ] {
            assert!(!is_outdated_docker(newer), "{newer}");
        }
    }
}
