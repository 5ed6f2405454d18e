//! The service that answers a connection's requests.

use std::convert::Infallible;
use std::sync::Arc;

use axum::body::Body;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::{Request, Response};
use tower::{Service, ServiceExt as _};

use crate::receipt::node_proof::{NodeIdentity, answer_challenge};

/// A service that is always ready, and boxes its futures itself.
pub trait HttpService:
    Service<Request<Body>, Response = Response<Body>, Error = Infallible, Future = ServiceFuture>
    + Clone
    + Send
    + Sync
    + 'static
{
}

impl<S> HttpService for S where
    S: Service<
            Request<Body>,
            Response = Response<Body>,
            Error = Infallible,
            Future = ServiceFuture,
        > + Clone
        + Send
        + Sync
        + 'static
{
}

/// A router as such a service.
pub fn routed(router: axum::Router) -> impl HttpService {
    tower::service_fn(move |request| router.clone().oneshot(request).boxed())
}

pub(super) type ServiceFuture = BoxFuture<'static, Result<Response<Body>, Infallible>>;

/// A service of any type, so that the server is compiled once and not for each of them.
#[derive(Clone, derive_more::Debug)]
#[debug("SharedService")]
pub(super) struct SharedService(Arc<dyn Fn(Request<Body>) -> ServiceFuture + Send + Sync>);

impl SharedService {
    pub(super) fn new(service: impl HttpService, node: Option<Arc<NodeIdentity>>) -> Self {
        Self(Arc::new(move |request| {
            if let Some(response) = answer_challenge(node.as_deref(), &request) {
                return Box::pin(std::future::ready(Ok(response)));
            }
            service.clone().call(request)
        }))
    }

    pub(super) fn call(&self, request: Request<Body>) -> ServiceFuture {
        (self.0)(request)
    }
}
