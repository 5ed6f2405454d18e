//! Requests that can be sent again: those without a body, and those with a buffered body.

use axum::body::Body;
use http::{Method, Request, Response, StatusCode};
use roadstead_http_server::WriteGate;
use roadstead_http_server::body::Body as Incoming;

use crate::attempts::Attempts;
use crate::call::GatewayCall;
use crate::exchange::UpstreamBody;
use crate::responses;

/// The request for a node.
pub(crate) fn request(call: &GatewayCall, body: Body) -> Request<Body> {
    let mut request = Request::new(body);
    *request.method_mut() = call.method.clone();
    *request.uri_mut() = call.target.clone().into();
    *request.headers_mut() = call.headers.clone();
    request
}

/// `Ok` is a node's response, whatever its status. `Err` is a response that the gateway has made itself.
pub(crate) type ForwardResult = Result<Response<UpstreamBody>, Response<Body>>;

/// Sends a request to one node after the other until one responds.
pub(crate) async fn replay(
    call: &GatewayCall,
    request: impl Fn() -> Request<Body>,
) -> ForwardResult {
    let mut attempts = Attempts::of(call);
    let mut last_refusal: Option<Box<Response<UpstreamBody>>> = None;
    let mut may_have_succeeded = call.failed_here.is_some();

    loop {
        let selected = match attempts.next().await {
            Ok(selected) => selected,
            // The client gets the gateway's own error only if no node has responded.
            Err(exhausted) => return last_refusal.map(|response| *response).ok_or(exhausted),
        };

        match attempts.exchange(selected, request()).await {
            Ok(response) if attempts.is_retryable(&response) => {
                may_have_succeeded |= attempts.has_storage_failed();
                if let Some(previous) = last_refusal.replace(Box::new(response)) {
                    Box::pin(previous.into_body().discard()).await;
                }
            }
            // An earlier attempt may have deleted the object, so the client gets a success instead of this 404.
            Ok(response)
                if may_have_succeeded && found_nothing_to_delete(call, response.status()) =>
            {
                tracing::debug!(target: "recovery", "confirmed a deletion whose answer was lost");
                return Err(successful_deletion(call));
            }
            Ok(response) => return Ok(response),
            Err(error) => may_have_succeeded |= error.unsent.is_none(),
        }
    }
}

fn found_nothing_to_delete(call: &GatewayCall, status: StatusCode) -> bool {
    call.method == Method::DELETE && status == StatusCode::NOT_FOUND
}

/// The response that a node gives to a successful `DELETE`: 204 for an upload, and 202 for anything else.
fn successful_deletion(call: &GatewayCall) -> Response<Body> {
    if call.route.session.is_some() {
        responses::empty(StatusCode::NO_CONTENT)
    } else {
        responses::empty(StatusCode::ACCEPTED)
    }
}

/// Forwards a request with a streamed body. It is retried only if no node can have seen any of it.
pub(crate) async fn pass_on(call: &GatewayCall, body: Incoming) -> ForwardResult {
    let mut attempts = Attempts::of(call).unrepeatable();
    let mut unsent = Box::new(request(call, streamed(body)));
    if let Some(length) = call.length {
        unsent
            .headers_mut()
            .insert(http::header::CONTENT_LENGTH, length.into());
    }

    loop {
        let selected = attempts.next().await?;
        match attempts.exchange_fed(selected, *unsent).await {
            Ok(response) => return Ok(response),
            Err(error) => match error.unsent {
                Some(request) => unsent = request,
                None => return Err(responses::retries_exhausted()),
            },
        }
    }
}

fn streamed(body: Incoming) -> Body {
    let state = (body, WriteGate::default());
    Body::from_stream(futures::stream::unfold(
        state,
        async |(mut body, mut gate)| {
            std::future::poll_fn(|context| gate.poll_open(context)).await;
            let piece = body.next().await.transpose()?;
            let tracked = piece.map(|bytes| gate.track(bytes, false));
            Some((tracked, (body, gate)))
        },
    ))
}
