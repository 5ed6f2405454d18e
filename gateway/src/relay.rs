//! A gateway inside a node. The node answers each request that it can; the gateway relays the others to another node.
//!
//! A request that a gateway has sent is never relayed, so none passes through more than two nodes.

mod kept_body;

use std::convert::Infallible;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use axum::body::Body;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::{HeaderValue, Method, Request, Response, StatusCode};
use roadstead_http_server::{ATTEMPT_BUDGET, HttpService};
use tokio::time::{Instant, sleep};
use tower::util::Either;

use crate::call::FailedHere;
use crate::exchange::is_refusal;
use crate::headers::{DEGRADED, NO_PUSHES};
use crate::route::{ProxyRoute, RouteKind};
use crate::upstream_node::{NodeReadiness, UpstreamNode};
use crate::{Gateway, forward};
use kept_body::KeptBody;

/// For so long after the gateway's start, requests wait for it to find and check the nodes, also without a member.
const FINDS_NODES_WITHIN: Duration = Duration::from_secs(3);
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// The interval at which a node looks whether it will need its gateway.
const WATCH_EVERY: Duration = Duration::from_secs(1);

/// Whether a node can take a push.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PushAbility {
    Able,
    /// The storage has refused a write. Only another write shows whether it still does.
    Doubtful,
    Unable,
    /// The node refuses on purpose, so no other node may answer in its place.
    SwitchedOff,
}

/// The node in this process.
#[derive(derive_more::Debug)]
#[debug("LocalNode")]
pub struct LocalNode {
    /// `http.prefix`.
    pub prefix: String,
    /// A machine of `cluster.machines` does for pulls, too, what a separate gateway does.
    pub is_machine: bool,
    pub ability: Box<dyn Fn() -> PushAbility + Send + Sync>,
}

type StartedGateway = (Arc<Gateway>, Instant);

/// Decides which node answers a request.
#[derive(derive_more::Debug)]
#[debug("Relay")]
pub struct Relay {
    node: LocalNode,
    /// Starts at its first use: with many separate nodes, each would otherwise check all others.
    gateway: LazyLock<StartedGateway, Box<dyn FnOnce() -> StartedGateway + Send>>,
}

impl Relay {
    pub fn new(
        node: LocalNode,
        start: impl FnOnce() -> Arc<Gateway> + Send + 'static,
    ) -> Arc<Self> {
        let start: Box<dyn FnOnce() -> StartedGateway + Send> =
            Box::new(|| (start(), Instant::now()));
        let gateway = LazyLock::new(start);
        Arc::new(Self { node, gateway })
    }

    /// Starts the gateway if it does not run yet.
    pub fn gateway(&self) -> &Arc<Gateway> {
        &self.gateway.0
    }

    /// Starts the gateway as soon as pushes would fail, so that the first one need not wait for it.
    pub async fn watch(self: Arc<Self>) {
        use PushAbility::{Able, SwitchedOff};
        while !self.node.is_machine && matches!((self.node.ability)(), Able | SwitchedOff) {
            sleep(WATCH_EVERY).await;
        }
        self.gateway();
    }

    /// The node's service, with the relay in front of it. A single registry has none.
    pub fn around<S: HttpService>(relay: Option<Arc<Self>>, local: S) -> impl HttpService + use<S> {
        let Some(relay) = relay else {
            return Either::Left(local);
        };
        Either::Right(tower::service_fn(move |request| {
            let answer = Arc::clone(&relay).answer(local.clone(), request);
            answer.map(Ok::<_, Infallible>).boxed()
        }))
    }

    async fn answer(
        self: Arc<Self>,
        local: impl HttpService,
        request: Request<Body>,
    ) -> Response<Body> {
        let path = request.uri().path();
        if path == "/readyz" {
            let mut response = call(local, request).await;
            if (self.node.ability)() != PushAbility::Able {
                let headers = response.headers_mut();
                headers.insert(NO_PUSHES, HeaderValue::from_static("1"));
            }
            return response;
        }
        // Not `/v2/` itself, by which balancers check this node.
        let below = path.strip_prefix(&self.node.prefix);
        let is_api = below.is_some_and(|it| it.starts_with("v2/") && it != "v2/");
        if !is_api || request.headers().contains_key(ATTEMPT_BUDGET) {
            return call(local, request).await;
        }
        if self.would_fail(&request) && self.finds(UpstreamNode::takes_pushes).await {
            return self.relay(request).await;
        }
        let (mut head, body) = request.into_parts();
        let (kept, body) = KeptBody::of(body);
        let arrived = Instant::now();
        let response = call(local, Request::from_parts(head.clone(), body)).await;
        if !self.may_improve(&head.method, &response) {
            return response;
        }
        let Some(body) = kept.take_back(&mut head.headers) else {
            return response;
        };
        // Each degraded node remembers other content.
        let asks_all = self.node.is_machine
            && head.method.is_safe()
            && response.headers().contains_key(DEGRADED);
        if !self.finds(|node| asks_all || node.takes_pushes()).await {
            kept_body::discard(body, &head.headers);
            return response;
        }
        drop(response);
        head.extensions.insert(FailedHere(arrived));
        self.relay(Request::from_parts(head, body)).await
    }

    /// Whether this node should not even try.
    fn would_fail(&self, request: &Request<Body>) -> bool {
        let own = LazyLock::get(&self.gateway).and_then(|(it, _)| it.pool.own());
        let is_unready = own.is_some_and(|it| it.penalties.readiness() == NodeReadiness::Unready);
        if request.method().is_safe() {
            return is_unready;
        }
        match (self.node.ability)() {
            PushAbility::Able => is_unready,
            // A manifest can be repeated at another node, and shows whether the storage works again.
            PushAbility::Doubtful => {
                let (method, path) = (request.method(), request.uri().path());
                ProxyRoute::of(method, &self.node.prefix, path, None).kind != RouteKind::ManifestPut
            }
            PushAbility::Unable => true,
            PushAbility::SwitchedOff => false,
        }
    }

    /// Whether another node may have a better response. A push needs `HEAD`, too.
    fn may_improve(&self, method: &Method, response: &Response<Body>) -> bool {
        if response.status() != StatusCode::SERVICE_UNAVAILABLE || is_refusal(response) {
            return false;
        }
        match (self.node.ability)() {
            PushAbility::Able => self.node.is_machine || method != Method::GET,
            PushAbility::Doubtful | PushAbility::Unable => true,
            PushAbility::SwitchedOff => false,
        }
    }

    /// Whether another node meets the condition.
    async fn finds(&self, condition: impl Fn(&UpstreamNode) -> bool) -> bool {
        let (gateway, started) = &*self.gateway;
        while !gateway.pool.has_other(&condition) {
            if started.elapsed() > FINDS_NODES_WITHIN {
                return false;
            }
            sleep(LOOK_EVERY).await;
        }
        true
    }

    /// Boxed, so that the future of each request stays small.
    fn relay(&self, request: Request<Body>) -> BoxFuture<'static, Response<Body>> {
        forward::answer(Arc::clone(self.gateway()), request).boxed()
    }
}

async fn call(local: impl HttpService, request: Request<Body>) -> Response<Body> {
    let Ok(response) = tower::ServiceExt::oneshot(local, request).await;
    response
}
