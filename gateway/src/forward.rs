//! The path of a request through the gateway.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use http::{HeaderValue, Method, Request, Response, StatusCode, Version, header};
use http_body_util::BodyExt as _;
use roadstead_admission::{CLIENT, Client};
use roadstead_http_server::body::{Body as Incoming, BodyError, CollectedBytes};
use roadstead_util::SMALL_BUFFER;

use crate::Gateway;
use crate::access_record::AccessRecord;
use crate::admission::{self, Identity};
use crate::call::GatewayCall;
use crate::download;
use crate::headers::REQUEST_ID;
use crate::health::OWN_VIA;
use crate::replay::{pass_on, replay};
use crate::responses::{self, API_VERSION};
use crate::route::RouteKind;
use crate::upload;

/// The maximum size of a body that is buffered to find its length.
const MAX_BUFFERED_LIST: usize = 4 << 20;

pub(crate) async fn answer(gateway: Arc<Gateway>, request: Request<Body>) -> Response<Body> {
    let names_its_host = roadstead_http_server::names_its_host(&request);
    let (mut call, body) = GatewayCall::parse(&gateway.options, request);
    let identity = Identity::of(&gateway, &mut call);
    let call = Arc::new(call);
    let mut access_record = AccessRecord::open(&gateway.telemetry, &call);
    let mut response = if names_its_host {
        respond(&gateway, &call, &identity, body, &mut access_record).await
    } else {
        responses::no_host()
    };
    add_headers(&call, &mut response);
    if call.method == Method::HEAD {
        response = responses::without_body(response);
    }
    access_record.follow(response)
}

async fn respond(
    gateway: &Arc<Gateway>,
    call: &Arc<GatewayCall>,
    identity: &Identity,
    body: Option<Incoming>,
    access_record: &mut AccessRecord,
) -> Response<Body> {
    let permit = match admission::enter(gateway, call, &call.client).await {
        Ok(permit) => permit,
        Err(refused) => return refused,
    };
    match call.route.kind {
        RouteKind::Root if responses::is_browser(&call.headers) => {
            return responses::to_web_ui(&gateway.options.config.http.prefix);
        }
        RouteKind::Root => return responses::root(),
        RouteKind::Livez => return responses::live(),
        RouteKind::Readyz => return responses::ready(gateway),
        RouteKind::Other
            if call
                .headers
                .get(header::VIA)
                .is_some_and(|via| *via == *OWN_VIA) =>
        {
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
    let mut response = forward(gateway, call, body).await;
    if let Some(client) = identity.verified_by(gateway, call, &mut response) {
        let arrival = admission::arrival(gateway, call, &client);
        if let Some(permit) = gateway.admission.reassign(permit, &arrival) {
            access_record.hold(permit);
        } else {
            response = Box::pin(in_turn(gateway, call, &client, response, access_record)).await;
        }
    } else {
        access_record.hold(permit);
    }
    let has_unknown_length = http_body::Body::size_hint(response.body())
        .exact()
        .is_none();
    // The progress of a command must not wait for its end.
    let is_progress = response.headers().contains_key("x-accel-buffering");
    if call.version == Version::HTTP_10 && has_unknown_length && !is_progress {
        Box::pin(with_content_length(response)).await
    } else {
        response
    }
}

/// A request has turned out to be of a client that has to wait: fresh credentials gain nothing. A read is repeated in its
/// turn, so that it holds no node meanwhile. A write has happened, and only its response waits.
async fn in_turn(
    gateway: &Arc<Gateway>,
    call: &Arc<GatewayCall>,
    client: &Client,
    response: Response<Body>,
    access_record: &mut AccessRecord,
) -> Response<Body> {
    // A failed read has had its retries.
    let is_final = call.writes() || call.has_body() || response.status().is_server_error();
    let written = is_final.then_some(response);
    match admission::enter(gateway, call, client).await {
        Ok(permit) => access_record.hold(permit),
        Err(refused) => return written.unwrap_or(refused),
    }
    if let Some(response) = written {
        return response;
    }
    let mut response = forward(gateway, call, None).await;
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
        if frame.data_ref().is_some_and(|piece| !collected.push(piece)) {
            return responses::no_memory();
        }
        if collected.length() > MAX_BUFFERED_LIST {
            return responses::retries_exhausted();
        }
    }
    Response::from_parts(parts, Body::from(collected.into_bytes()))
}

/// Forwards the request to a node.
async fn forward(
    gateway: &Arc<Gateway>,
    call: &Arc<GatewayCall>,
    body: Option<Incoming>,
) -> Response<Body> {
    match body.filter(|_| call.route.kind != RouteKind::Blob) {
        None => download::proxied(gateway, call, replay(gateway, call, None).await),
        // Boxed, so that the future of each request stays small: it is copied several times.
        Some(body) => Box::pin(forward_with_body(gateway, call, body)).await,
    }
}

async fn forward_with_body(
    gateway: &Arc<Gateway>,
    call: &Arc<GatewayCall>,
    mut body: Incoming,
) -> Response<Body> {
    let result = match call.route.kind {
        RouteKind::UploadChunk | RouteKind::UploadFinish | RouteKind::MonolithicUpload(_) => {
            upload::forward(gateway, call, body).await
        }
        // A short body waits here, without a reservation or a node. The node sees a longer one at once, and may refuse it.
        _ if may_be_short(call, gateway.options.config.limits.manifest_size) => {
            match body.peek_whole(SMALL_BUFFER, Duration::MAX).await {
                Ok(Some(whole)) => replay(gateway, call, Some(whole)).await,
                Ok(None) => upload::forward(gateway, call, body).await,
                Err(error) => Err(body_error(&error)),
            }
        }
        _ => pass_on(gateway, call, body).await,
    };
    download::proxied(gateway, call, result)
}

/// Whether the body is short, or a manifest that a node may accept.
fn may_be_short(call: &GatewayCall, manifest: usize) -> bool {
    let is_manifest = call.route.kind == RouteKind::ManifestPut;
    match call.length {
        Some(length) => length <= SMALL_BUFFER as u64 || (is_manifest && length <= manifest as u64),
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
    let mut parts = version.split(|c: char| !c.is_ascii_digit());
    let mut number = || parts.next().and_then(|part| part.parse::<u32>().ok());
    match (number(), number()) {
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
