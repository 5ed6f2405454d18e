//! The API as a service. A router would only add its cost: names contain slashes, so paths are matched in `route.rs`.

use std::convert::Infallible;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};

use axum::BoxError;
use axum::body::{Body, Bytes, HttpBody};
use futures::future::BoxFuture;
use http::{Request, Response};
use roadstead_jobs::StatusSource;

use crate::dispatch::answer;
use crate::registry::Registry;
use crate::request::RequestContext;
use crate::state::{Api, HttpOptions, PageHandler};

/// The HTTP API of a registry. Cheap to clone.
#[derive(Debug, Clone)]
pub struct ApiService(pub(crate) Arc<Api>);

impl ApiService {
    pub fn new(
        registry: Arc<Registry>,
        options: HttpOptions,
        pages: Option<Arc<dyn PageHandler>>,
    ) -> Self {
        let api = Arc::new(Api::new(registry, options, pages));
        let status = Box::new(StatusPage(Arc::downgrade(&api)));
        let _by_an_earlier_service = api.options.commands.status.set(status);
        Self(api)
    }

    fn respond(
        &self,
        request: Request<Body>,
    ) -> BoxFuture<'static, Result<Response<Body>, Infallible>> {
        let has_host = roadstead_http_server::names_its_host(&request);
        let (options, config) = (&self.0.options, Arc::clone(&self.0.backend().config));
        let (receipts, now) = (options.receipts.as_ref(), options.telemetry.now());
        let (context, body) = RequestContext::parse(request, config, receipts, now);
        Box::pin(answer(Arc::clone(&self.0), context, has_host, body))
    }
}

impl<B> tower::Service<Request<B>> for ApiService
where
    B: HttpBody<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        self.respond(request.map(Body::new))
    }
}

#[derive(Debug)]
struct StatusPage(Weak<Api>);

impl StatusSource for StatusPage {
    fn status(&self) -> BoxFuture<'_, Option<String>> {
        Box::pin(async {
            let api = self.0.upgrade()?;
            Some(api.pages.as_ref()?.status(&api).await)
        })
    }
}
