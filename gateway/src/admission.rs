//! The admission of a request: see [`roadstead_admission`].
//!
//! The gateway verifies no credentials. A request with unknown ones counts for its address until the node's response
//! names its client.

use axum::body::Body;
use http::{HeaderValue, Method, Response, StatusCode, header};
use roadstead_admission::{
    Arrival, CLIENT, Client, IDENTIFY, Permit, REFUSED, Refusal, RequestKind,
};

use crate::call::GatewayCall;
use crate::responses;
use crate::route::RouteKind;

/// Sets the client of the call, or asks the node to name it.
pub(crate) fn identify(call: &mut GatewayCall) {
    let (known, address) = (&call.gateway.credentials, call.origin.client);
    let mut credential = known.credential(call.headers.get_all(header::AUTHORIZATION));
    if credential.is_none() && !call.route.is_api {
        // The session of the web UI.
        credential = known.credential(call.headers.get_all(header::COOKIE));
    }
    let client = match credential {
        Some(credential) => known.client(credential, address),
        None if is_probe(call) || is_ping(call) || is_token_request(call) => None,
        None => Some(Client::anonymous(address)),
    };
    if let Some(client) = client {
        call.client = client;
    } else {
        call.headers.insert(IDENTIFY, HeaderValue::from_static("1"));
    }
    call.credential = credential;
}

/// Learns from the response. Returns the client to whose share the request has to move.
pub(crate) fn verified_by(call: &GatewayCall, response: &mut Response<Body>) -> Option<Client> {
    let (named, status) = (response.headers_mut().remove(CLIENT), response.status());
    if let Some(credential) = call.credential
        && status == StatusCode::UNAUTHORIZED
    {
        call.gateway.credentials.forget(credential);
        return None;
    }
    if !call.client.is_unverified() || is_token_request(call) {
        return None;
    }
    let Some(named) = named else {
        // Another kind of registry in `gateway.upstreams` names no client.
        return (status.as_u16() < 400).then(|| Client::anonymous(call.origin.client));
    };
    let client = Client::from_header(&named, call.origin.client);
    if let Some(credential) = call.credential {
        call.gateway.credentials.learn(credential, &client);
    }
    (!response.headers().contains_key(REFUSED)).then_some(client)
}

/// Waits until the request may be answered.
pub(crate) async fn enter(call: &GatewayCall, client: &Client) -> Result<Permit, Response<Body>> {
    let admitted = call.gateway.admission.admit(&arrival(call, client)).await;
    admitted.map_err(|refusal| {
        if refusal == Refusal::Overload {
            call.gateway.telemetry.metrics.shed();
        }
        responses::refused(refusal, is_blob(call))
    })
}

pub(crate) fn arrival<'a>(call: &'a GatewayCall, client: &'a Client) -> Arrival<'a> {
    // Lists are the nodes' work, and they share it out.
    let kind = if is_probe(call) {
        RequestKind::HealthCheck
    } else if call.route.session.is_some() {
        RequestKind::BegunUpload
    } else if matches!(call.method, Method::GET | Method::POST) && is_blob(call) {
        RequestKind::Transfer
    } else {
        RequestKind::Other
    };
    let limits = call.gateway.options.settings.limits;
    Arrival {
        client,
        address: call.origin.client,
        kind,
        handle: &call.handle,
        capacity: limits.requests.min(call.gateway.pool.capacity()),
    }
}

pub(crate) fn is_probe(call: &GatewayCall) -> bool {
    matches!(
        call.route.kind,
        RouteKind::Root | RouteKind::Livez | RouteKind::Readyz
    )
}

/// `/v2/`, with which clients find out how to log in.
fn is_ping(call: &GatewayCall) -> bool {
    call.route.is_api && call.path().ends_with("/v2/")
}

fn is_token_request(call: &GatewayCall) -> bool {
    !call.route.is_api && call.path().ends_with("/auth/token")
}

fn is_blob(call: &GatewayCall) -> bool {
    let mut segments = call.path().trim_end_matches('/').rsplit('/');
    call.route.session.is_some() || call.route.is_api && segments.nth(1) == Some("blobs")
}
