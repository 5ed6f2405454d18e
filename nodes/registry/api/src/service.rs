//! The API as a service. A router would only add its cost: names contain slashes, so paths are matched in `route.rs`.

use std::sync::{Arc, Weak};

use axum::body::Body;
use futures::future::BoxFuture;
use http::Request;
use roadstead_http_server::{Answer, RequestHandle};
use roadstead_jobs::StatusSource;
use roadstead_telemetry::metrics::Metrics;
use roadstead_util::pin_in_place;

use crate::dispatch::answer;
use crate::registry::Registry;
use crate::request::RequestContext;
use crate::state::{Api, HttpOptions, PageHandler};
use crate::status::{Monitor, Status};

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

    /// Keeps the metric and the log of problems current. Never ends.
    pub async fn monitor(self, metrics: Metrics) {
        Monitor::new(self.0, metrics).run().await;
    }

    pub fn respond(&self, request: Request<Body>, handle: RequestHandle) -> Answer {
        let has_host = roadstead_http_server::names_its_host(&request);
        let (options, config) = (&self.0.options, Arc::clone(&self.0.backend().config));
        let (receipts, now) = (options.receipts.as_ref(), options.telemetry.now());
        let (context, body) = RequestContext::parse(request, handle, config, receipts, now);
        pin_in_place(|| answer(Arc::clone(&self.0), context, has_host, body))
    }
}

#[derive(Debug)]
struct StatusPage(Weak<Api>);

impl StatusSource for StatusPage {
    fn status(&self) -> BoxFuture<'_, Option<String>> {
        Box::pin(async {
            let api = self.0.upgrade()?;
            Some(Status::of_server(&api).await.document().to_string())
        })
    }
}
