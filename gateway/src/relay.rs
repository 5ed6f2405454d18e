//! A gateway inside a node. The node answers each request that it can; the gateway relays the others to another node.
//!
//! A request that a gateway has sent is never relayed, so none passes through more than two nodes.

mod kept_body;
mod local_download;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use axum::body::Body;
use futures::future::ready;
use futures::{FutureExt as _, TryFutureExt as _};
use http::request::Parts;
use http::{HeaderValue, Method, Request, Response, StatusCode};
use parking_lot::RwLock;
use roadstead_http_server::{
    ATTEMPT_BUDGET, Answer, HttpService, RequestHandle, STORAGE_FAILURE, StorageFailure,
};
use tokio::time::{Instant, sleep};

use crate::deadline::CallDeadline;
use crate::exchange::is_refusal;
use crate::headers::{NO_PUSHES, SWITCHED_OFF};
use crate::pool::NodePool;
use crate::route::{ProxyRoute, RouteKind};
use crate::upstream_node::{NodeReadiness, UpstreamNode};
use crate::{Gateway, forward};
use kept_body::KeptBody;

/// For this long after its start, requests wait for the gateway to find and check the other nodes. That is enough even if
/// no member of the metadata service answers.
const FINDS_NODES_WITHIN: Duration = Duration::from_secs(3);
/// The interval at which such a request looks for a node.
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// The interval at which a node looks whether it will need its gateway.
const WATCH_EVERY: Duration = Duration::from_secs(1);

/// A separate node ends its gateway after this time without a use. Failures come in series, and a new start delays a request.
const UNUSED_FOR: Duration = Duration::from_secs(20);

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

impl PushAbility {
    /// The value of [`NO_PUSHES`].
    fn refusal(self) -> Option<&'static str> {
        match self {
            Self::Able => None,
            Self::Doubtful | Self::Unable => Some("1"),
            Self::SwitchedOff => Some(SWITCHED_OFF),
        }
    }
}

/// The node in this process.
#[derive(derive_more::Debug)]
#[debug("LocalNode")]
pub struct LocalNode {
    /// `http.prefix`.
    pub prefix: String,
    /// A machine of `cluster.machines` retries whatever a separate gateway would.
    pub is_machine: bool,
    pub ability: Box<dyn Fn() -> PushAbility + Send + Sync>,
    pub may_be_abandoned: AbandonmentCheck,
}

/// Whether a request was held up, so that its client may have turned to another node. A time in which the node could not renew its
/// lease counts as an isolation, but only up to the given moment.
type AbandonmentCheck = Box<dyn Fn(&RequestHandle, Instant) -> bool + Send + Sync>;

/// The local node's attempt at a request, with the data needed to repeat it at another node.
struct LocalAttempt {
    head: Parts,
    handle: RequestHandle,
    began: Instant,
    deadline: CallDeadline,
    may_hand_over: bool,
}

#[derive(Clone)]
struct RunningGateway {
    gateway: Arc<Gateway>,
    started: Instant,
    last_used: Instant,
}

/// Decides which node answers a request.
#[derive(derive_more::Debug)]
#[debug("Relay")]
pub struct Relay {
    node: LocalNode,
    start: Box<dyn Fn() -> Arc<Gateway> + Send + Sync>,
    /// A separate node has a gateway only while it needs one, so that a healthy cluster is quiet.
    running: RwLock<Option<RunningGateway>>,
}

impl Relay {
    pub fn new(
        node: LocalNode,
        start: impl Fn() -> Arc<Gateway> + Send + Sync + 'static,
    ) -> Arc<Self> {
        Arc::new(Self {
            node,
            start: Box::new(start),
            running: RwLock::default(),
        })
    }

    /// Starts the gateway if it does not run.
    pub fn gateway(&self) -> Arc<Gateway> {
        self.use_gateway().gateway
    }

    fn use_gateway(&self) -> RunningGateway {
        let now = Instant::now();
        let mut running = self.running.write();
        let running = running.get_or_insert_with(|| RunningGateway {
            gateway: (self.start)(),
            started: now,
            last_used: now,
        });
        running.last_used = now;
        running.clone()
    }

    /// Starts the gateway as soon as pushes would fail here, so that the first push need not wait for it. Stops it again
    /// once it is unused.
    pub async fn watch(self: Arc<Self>) {
        // A machine's gateway always runs, because its metrics include the health checks of the other machines.
        if self.node.is_machine {
            self.use_gateway();
            return;
        }

        loop {
            match (self.node.ability)() {
                PushAbility::Doubtful | PushAbility::Unable => drop(self.use_gateway()),
                // A relayed request keeps the gateway alive until its own end.
                PushAbility::Able | PushAbility::SwitchedOff => {
                    self.running
                        .write()
                        .take_if(|running| running.last_used.elapsed() > UNUSED_FOR);
                }
            }
            sleep(WATCH_EVERY).await;
        }
    }

    /// The node's service, with the relay in front of it. A single registry has none.
    pub fn around<S: HttpService>(relay: Option<Arc<Self>>, local: S) -> impl HttpService + use<S> {
        let local = Arc::new(local);
        move |request, handle| match &relay {
            None => local(request, handle),
            Some(relay) => Arc::clone(relay).answer(&local, request, handle),
        }
    }

    /// Answers here or relays. Each case returns a future of its own, so that the futures of frequent cases stay small.
    fn answer(
        self: Arc<Self>,
        local: &Arc<impl HttpService>,
        request: Request<Body>,
        handle: RequestHandle,
    ) -> Answer {
        let path = request.uri().path();
        // `/v2/` itself is never relayed: load balancers use it to check this very node.
        let below_prefix = path.strip_prefix(&self.node.prefix);
        let is_api = below_prefix.is_some_and(|rest| rest.starts_with("v2/") && rest != "v2/");

        // A request with a budget comes from a gateway. Relaying it again could loop, and would multiply the retries.
        if !is_api || request.headers().contains_key(ATTEMPT_BUDGET) {
            let is_readyz = path == "/readyz";
            return Box::pin(local(request, handle).map_ok(move |mut response| {
                if is_api {
                    self.expect_failures(&response);
                } else if is_readyz && let Some(refusal) = (self.node.ability)().refusal() {
                    let headers = response.headers_mut();
                    headers.insert(NO_PUSHES, HeaderValue::from_static(refusal));
                }
                response
            }));
        }

        if !self.would_fail(&request) {
            return self.try_here(&**local, request, handle);
        }

        let local = Arc::clone(local);
        let began = Instant::now();
        Box::pin(async move {
            if self.finds(UpstreamNode::takes_pushes).await
                && !self.is_outdated(request.method(), request.uri().path(), &handle, began)
            {
                tracing::debug!(target: "recovery", "relaying a request that would fail here");
                return forward::answer(&self.gateway(), request, handle).await;
            }
            self.try_here(&*local, request, handle).await
        })
    }

    /// Passes the request to the local node, and hands it over after a 503. The node gets the same share of the deadline and
    /// of the retries as it would from a separate gateway.
    fn try_here(
        self: Arc<Self>,
        local: &impl HttpService,
        request: Request<Body>,
        handle: RequestHandle,
    ) -> Answer {
        let (mut head, body) = request.into_parts();
        let has_other = |pool: &NodePool| pool.has_other(UpstreamNode::takes_pushes);
        let mut attempt = LocalAttempt {
            head: head.clone(),
            handle: handle.clone(),
            began: Instant::now(),
            deadline: CallDeadline::default(),
            may_hand_over: KeptBody::has_room(&body) && self.pool_has(has_other),
        };
        let share = attempt.deadline.share(attempt.may_hand_over);
        share.write(&mut head.headers);

        let (kept, body) = KeptBody::of(body);
        let responding = local(Request::from_parts(head, body), handle);
        Box::pin(responding.then(move |Ok(response)| {
            if response.status() == StatusCode::SERVICE_UNAVAILABLE {
                return self
                    .hand_over(attempt, kept, response)
                    .map(Ok)
                    .boxed()
                    .left_future();
            }
            ready(Ok(local_download::resumable(self, attempt, response))).right_future()
        }))
    }

    /// Relays a request that this node has answered with 503, if another may do better.
    async fn hand_over(
        self: Arc<Self>,
        attempt: LocalAttempt,
        kept: KeptBody,
        mut response: Response<Body>,
    ) -> Response<Body> {
        let mut head = attempt.head;
        let mut deadline = attempt.deadline;

        self.expect_failures(&response);
        let failure = StorageFailure::read(response.headers());
        response.headers_mut().remove(STORAGE_FAILURE);

        // With `may_hand_over`, the node has left the one retry of its storage to another node.
        let is_retry_left = attempt.may_hand_over && failure.is_some();
        let may_improve = is_retry_left || self.may_improve(&head.method);
        if is_refusal(&response)
            || !may_improve
            || !deadline.hand_over(failure, attempt.began.elapsed())
        {
            return response;
        }
        let Some(body) = kept.take_back(&mut head.headers) else {
            return response;
        };

        // A machine relays even if no other node takes pushes. As at a separate gateway, its retries bridge a short outage
        // of all nodes, and ask each degraded node.
        let is_machine = self.node.is_machine;
        if !self.finds(|node| is_machine || node.takes_pushes()).await
            || self.is_outdated(
                &head.method,
                head.uri.path(),
                &attempt.handle,
                attempt.began,
            )
        {
            kept_body::discard(body, &head.headers);
            return response;
        }

        drop(response);
        tracing::debug!(target: "recovery", "relaying a request that has failed here");
        sleep(deadline.take_pause()).await;
        head.extensions.insert(deadline);
        let request = Request::from_parts(head, body);
        let Ok(response) = forward::answer(&self.gateway(), request, attempt.handle).await;
        response
    }

    /// Whether the gateway runs, and its nodes meet the condition.
    fn pool_has(&self, condition: impl Fn(&NodePool) -> bool) -> bool {
        let running = self.running.read();
        running
            .as_ref()
            .is_some_and(|running| condition(&running.gateway.pool))
    }

    /// Starts the gateway after a failure of the storage, since more may follow.
    fn expect_failures(&self, response: &Response<Body>) {
        if response.status().is_server_error() && response.headers().contains_key(STORAGE_FAILURE) {
            self.gateway();
        }
    }

    /// Whether the request changes a tag, and its client may have changed it again while the request was held up. The
    /// node's own write is fenced then, but that of another node would not be.
    fn is_outdated(
        &self,
        method: &Method,
        path: &str,
        handle: &RequestHandle,
        began: Instant,
    ) -> bool {
        let kind = ProxyRoute::of(method, &self.node.prefix, path, None).kind;
        let may_change_tag = kind == RouteKind::ManifestPut || method == Method::DELETE;

        // A request may wait here for the members for ten seconds. If all health checks have passed meanwhile, this node was
        // not isolated, and would have seen the client close its connection.
        let is_open = !handle.closed().load(Ordering::Relaxed);
        let was_connected = is_open && self.pool_has(|pool| pool.has_passed_checks_since(began));
        let isolated_until = if was_connected { began } else { Instant::now() };

        may_change_tag && (self.node.may_be_abandoned)(handle, isolated_until)
    }

    /// Whether the request is expected to fail here, and should be relayed without a local attempt.
    fn would_fail(&self, request: &Request<Body>) -> bool {
        let is_unready = self.pool_has(|pool| {
            pool.own()
                .is_some_and(|own| own.penalties.readiness() == NodeReadiness::Unready)
        });
        if request.method().is_safe() {
            return is_unready;
        }

        match (self.node.ability)() {
            PushAbility::Able => is_unready,
            // Only a manifest is tried here: it shows whether the storage works again, and can be repeated at another node.
            PushAbility::Doubtful => {
                let path = request.uri().path();
                let route = ProxyRoute::of(request.method(), &self.node.prefix, path, None);
                route.kind != RouteKind::ManifestPut
            }
            PushAbility::Unable => true,
            PushAbility::SwitchedOff => false,
        }
    }

    /// Whether another node may have a better response than this node's 503.
    fn may_improve(&self, method: &Method) -> bool {
        match (self.node.ability)() {
            // A healthy separate node does not relay a `GET`: the failing upstream of a mirror would get all retries. It
            // does relay a `HEAD`, which pushes need.
            PushAbility::Able => self.node.is_machine || method != Method::GET,
            PushAbility::Doubtful | PushAbility::Unable => true,
            PushAbility::SwitchedOff => false,
        }
    }

    /// Whether another node meets the condition. Waits for one if the gateway has only just started.
    async fn finds(&self, condition: impl Fn(&UpstreamNode) -> bool) -> bool {
        let RunningGateway {
            gateway, started, ..
        } = self.use_gateway();
        while !gateway.pool.has_other(&condition) {
            if started.elapsed() > FINDS_NODES_WITHIN {
                return false;
            }
            sleep(LOOK_EVERY).await;
        }
        true
    }
}
