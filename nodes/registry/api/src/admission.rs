//! The admission of a request, once its client is known: see [`roadstead_admission`].

use std::sync::Arc;

use axum::body::Body;
use http::{Method, Response};
use roadstead_admission::{Arrival, CLIENT, Client, IDENTIFY, Refusal, RequestKind};

use crate::error::ErrorResponse;
use crate::list_response::ListKey;
use crate::request::{ApiRequest, RequestContext};
use crate::route::ApiEndpoint;
use crate::route::ApiEndpoint::Repository;
use crate::route::Resource::{Blob, Referrers, Tags, Upload, Uploads};
use crate::state::Api;

/// Waits until a request for this endpoint may be handled. Hold the result until the response is made: it is the request
/// whose slot for a list this one uses.
pub(crate) async fn enter_endpoint(
    api: &Api,
    request: &ApiRequest,
    endpoint: &ApiEndpoint,
) -> Result<Option<Arc<RequestContext>>, ErrorResponse> {
    let (kind, is_blob) = match endpoint {
        // The web UI enters by itself, when it knows its visitor.
        _ if endpoint.is_probe() || request.is_gateway_check() || endpoint.admits_itself() => {
            return Ok(None);
        }
        Repository(_, Blob(_)) if request.method != Method::GET => (RequestKind::Other, true),
        Repository(_, Blob(_) | Uploads) => (RequestKind::Transfer, true),
        Repository(_, Upload(_)) => (RequestKind::BegunUpload, true),
        ApiEndpoint::Catalog if api.lists.are_shared() => {
            return Box::pin(enter_list(api, request, ListKey::of_catalog(request))).await;
        }
        Repository(_, Tags | Referrers(_)) if api.lists.are_shared() => {
            return Box::pin(enter_list(api, request, ListKey::of_repository(request))).await;
        }
        _ if endpoint.is_list() => (RequestKind::List, false),
        _ => (RequestKind::Other, false),
    };
    enter(api, request, kind, is_blob).await.map(|()| None)
}

/// Equal requests share one list, and so one slot for lists. Otherwise a fleet with one login could share only the few
/// requests that a client may run at a time.
async fn enter_list(
    api: &Api,
    request: &ApiRequest,
    key: ListKey,
) -> Result<Option<Arc<RequestContext>>, ErrorResponse> {
    let equal = api.lists.admitted_equal(&key);
    if equal.is_some() {
        enter(api, request, RequestKind::Other, false).await?;
    } else {
        enter(api, request, RequestKind::List, false).await?;
        api.lists.record_admitted(key, &request.context);
    }
    Ok(equal)
}

/// Waits until the request may be handled. It keeps its slot until its response is sent.
pub async fn enter(
    api: &Api,
    request: &ApiRequest,
    kind: RequestKind,
    is_blob: bool,
) -> Result<(), ErrorResponse> {
    let address = request.via.client;
    let client = request.client.get_or_init(|| match &request.granted {
        Some(granted) => Client::verified(granted.user(), granted.token(), address),
        None => Client::unverified(address),
    });
    let arrival = arrival(request, client, kind);
    let permit = api.admission.admit(&arrival).await.map_err(|refusal| {
        let error = ErrorResponse::new(Refusal::code(is_blob), refusal.message());
        let headers = refusal.headers().into_iter();
        let error = headers.fold(error, |error, (name, value)| error.with_header(name, value));
        error.with_message(refusal.message())
    })?;
    let _once = request.permit.set(permit);
    Ok(())
}

fn arrival<'a>(request: &'a RequestContext, client: &'a Client, kind: RequestKind) -> Arrival<'a> {
    Arrival {
        client,
        address: request.via.client,
        kind,
        handle: &request.handle,
        capacity: request.config.limits.requests,
    }
}

/// The last step of each request. Names the client to a gateway that asks, and paces a loop of requests that never
/// entered, such as denied ones.
pub(crate) async fn leave(
    api: &Api,
    request: &RequestContext,
    is_probe: bool,
    response: &mut Response<Body>,
) {
    let Some(client) = request.client.get() else {
        let kind = if is_probe || request.is_gateway_check() {
            RequestKind::HealthCheck
        } else {
            RequestKind::Answered
        };
        let client = Client::unverified(request.via.client);
        let arrival = arrival(request, &client, kind);
        let _never_refused = api.admission.admit(&arrival).await;
        return;
    };
    if let Some(permit) = request.permit.get() {
        permit.answered();
    }
    if request.headers.contains_key(IDENTIFY)
        && let Some(name) = client.to_header()
    {
        response.headers_mut().insert(CLIENT, name);
    }
}
