//! The service that answers a connection's requests.

use std::convert::Infallible;
use std::sync::Arc;

use axum::body::Body;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::{Request, Response};
use tower::ServiceExt as _;

use super::request_handle::RequestHandle;
use crate::receipt::node_proof::{NodeIdentity, answer_challenge};

/// Answers a request. The handle is no extension of the request, which would cost three allocations.
pub trait HttpService: Fn(Request<Body>, RequestHandle) -> Answer + Send + Sync + 'static {}

impl<S: Fn(Request<Body>, RequestHandle) -> Answer + Send + Sync + 'static> HttpService for S {}

pub type Answer = BoxFuture<'static, Result<Response<Body>, Infallible>>;

/// A router as such a service. Its handlers find the handle among the request's extensions.
pub fn routed(router: axum::Router) -> impl HttpService {
    move |mut request: Request<Body>, handle| {
        request.extensions_mut().insert(handle);
        router.clone().oneshot(request).boxed()
    }
}

/// A service of any type, so that the server is compiled once and not for each of them.
#[derive(Clone, derive_more::Debug)]
#[debug("SharedService")]
pub(super) struct SharedService(pub(super) Arc<dyn HttpService>);

impl SharedService {
    pub(super) fn new(service: impl HttpService, node: Option<Arc<NodeIdentity>>) -> Self {
        Self(Arc::new(move |request, handle| -> Answer {
            if let Some(response) = answer_challenge(node.as_deref(), &request) {
                return Box::pin(std::future::ready(Ok(response)));
            }
            service(request, handle)
        }))
    }
}
