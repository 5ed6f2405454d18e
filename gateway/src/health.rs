//! Health checks of nodes, without credentials.

use std::sync::atomic::Ordering;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use axum::body::Body;
use http::request::Builder;
use http::{HeaderValue, Request, Response, StatusCode, header};
use hyper::body::Incoming;
use roadstead_config::{ExpectedStatus, GatewayHealth};
use roadstead_http_server::{GATEWAY_AGENT, GATEWAY_REPORT};
use roadstead_util::{Backoff, error_chain, jitter, spawn_worker};
use tokio::time::Instant;

use crate::connector::{ForeignProcess, UpstreamConnector};
use crate::discovery::NodeInfo;
use crate::expectation;
use crate::options::GatewayOptions;
use crate::pool::NodePool;
use crate::readiness::{ReadinessCheck, storage_delay};
use crate::responses::API_VERSION;
use crate::upstream_node::{Measurement, NodeState, UpstreamNode};

/// The first interval of checks on an unhealthy node, which doubles up to the configured one.
const FIRST_RETRY_DELAY: Duration = Duration::from_millis(200);

/// Checks in a row that may time out while the node answers clients. A burst passes within that time, and a node that
/// can only use its old connections must not stay.
const EXCUSED: u32 = 5;

/// A gateway inside a node checks about so many others in each round: one node that takes pushes is all that it needs. If each
/// checked all others, the checks would grow with the square of the nodes.
const SAMPLE: usize = 5;

/// `Via` in the checks of this process, by which it recognizes an address that leads back to it.
pub(crate) static OWN_VIA: LazyLock<String> =
    LazyLock::new(|| format!("1.1 {}", uuid::Uuid::new_v4()));

/// The result of a health check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum CheckResult {
    Healthy,
    /// The node accepts requests without credentials, and should not.
    Unprotected,
    /// The process is no node of this cluster.
    Foreign,
    Unhealthy(String),
}

/// Checks a node until it is removed and has no requests left: those still depend on its state.
pub(crate) fn spawn_checks(pool: Arc<NodePool>, node: Arc<UpstreamNode>, options: &GatewayOptions) {
    let closed = pool.closed.clone();
    let is_of_other_node = options
        .node
        .as_ref()
        .is_some_and(|own| own.address() != node.name());
    let check = NodeCheck {
        is_sampled: is_of_other_node,
        is_announced: options.config.machine().is_some(),
        path: format!("{}v2/", options.config.http.prefix),
        settings: options.settings.health,
        good: 0,
        bad: 0,
        excused: 0,
        last: None,
        readiness: ReadinessCheck::default(),
        pool,
        node,
    };
    spawn_worker("node check", closed.run_until_cancelled_owned(check.run()));
}

struct NodeCheck {
    pool: Arc<NodePool>,
    node: Arc<UpstreamNode>,
    path: String,
    settings: GatewayHealth,
    /// See [`SAMPLE`].
    is_sampled: bool,
    /// A machine announces the nodes that it finds down, and `status` reports them. A new node is down until its first checks.
    is_announced: bool,
    good: u32,
    bad: u32,
    excused: u32,
    /// The last logged result.
    last: Option<CheckResult>,
    readiness: ReadinessCheck,
}

impl NodeCheck {
    async fn run(mut self) {
        let mut backoff = Backoff::new(FIRST_RETRY_DELAY, self.settings.interval);
        let mut is_requested = false;
        loop {
            if is_requested || self.is_in_this_round() {
                self.update_node().await;
            } else {
                // Its own node admits the same clients, so this gateway need not first rule out a node with `auth`.
                self.node.set_checked();
            }

            self.node.idle.prune();
            if self.node.removed.is_cancelled() && self.node.in_flight() == 0 {
                self.pool.metrics.forget_node(self.node.name());
                return;
            }
            let pause = if self.node.state() == NodeState::Up {
                backoff.reset();
                self.settings.interval
            } else {
                backoff.next_delay()
            };
            // Random, so that several gateways do not check in step.
            let pause = jitter(pause, 0.8..1.2);
            let waiting = async { tokio::join!(tokio::time::sleep(pause), self.measure_storage()) };
            is_requested = tokio::select! {
                _ = waiting => false,
                () = self.node.check_now.notified() => true,
            };
        }
    }

    async fn measure_storage(&self) {
        let Self { pool, node, .. } = self;
        let mut delay = None;
        if node.state() == NodeState::Up && node.penalties.is_ready() && pool.measures_storages() {
            let measuring = storage_delay(&pool.connector, node, self.settings.timeout);
            delay = Box::pin(measuring).await;
        }
        pool.record_delay(node, Measurement::Storage, delay);
    }

    /// A node that has requests, or whose state is about to change, is never left out.
    fn is_in_this_round(&self) -> bool {
        let is_settled = match self.node.state() {
            NodeState::Up => self.bad == 0,
            NodeState::Suspect => false,
            NodeState::Down => self.good == 0 && !self.is_announced,
        };
        let is_unused = self.node.in_flight() == 0 && !self.node.delays.is_slow();
        let may_wait = self.is_sampled && is_settled && is_unused;
        !may_wait || fastrand::usize(..self.pool.all().len().max(1)) < SAMPLE
    }

    async fn update_node(&mut self) {
        let was_protected = self.node.is_protected();
        let result = loop {
            if let Some(result) = self.check().await {
                break self.beside_others(result).await;
            }
        };

        if result == CheckResult::Healthy {
            self.readiness
                .run(&self.pool.connector, &self.node, self.settings.timeout)
                .await;
        }
        self.apply(result, was_protected);
    }

    /// `None` if the node is only busy.
    async fn check(&mut self) -> Option<CheckResult> {
        let (responses, timeout) = (self.node.responses(), self.settings.timeout);
        let began = Instant::now();
        let checking = self.ask_node();
        let result = tokio::time::timeout(timeout, checking).await;
        let result = result.unwrap_or_else(|_elapsed| {
            let message = format!("no response within {timeout:?}");
            CheckResult::Unhealthy(roadstead_dialler::explain_timeout(
                &message,
                &self.node.info.host,
            ))
        });
        self.pool
            .record_delay(&self.node, Measurement::HealthCheck, Some(began.elapsed()));

        let has_timed_out = matches!(result, CheckResult::Unhealthy(_))
            && began.elapsed() >= timeout.min(self.pool.connector.connect_within);
        if !has_timed_out {
            self.excused = 0;
        } else if self.excused < EXCUSED && self.node.responses() != responses {
            self.excused += 1;
            return None;
        }
        Some(result)
    }

    async fn ask_node(&self) -> CheckResult {
        let Self { pool, node, .. } = self;
        let request = check_request(&self.path, pool.report());
        let response = match ask(&pool.connector, node, request).await {
            Ok(response) => response,
            Err(failed) => return failed,
        };
        let is_protected =
            evaluate(&response, ExpectedStatus::Unauthorized) == CheckResult::Healthy;
        let (found, cluster) = ((response.status(), is_protected), pool.cluster.as_deref());
        let expected = expectation::update(node, &pool.all(), found, self.settings.expect, cluster);
        evaluate(&response, expected)
    }

    /// An open node is healthy only if no other node asks for a login.
    async fn beside_others(&self, result: CheckResult) -> CheckResult {
        self.node.set_checked();
        if result != CheckResult::Healthy || self.node.is_protected() {
            return result;
        }
        self.pool.first_checks().await;
        if expectation::requires_login(&self.pool.all()) {
            return CheckResult::Unprotected;
        }
        result
    }

    fn apply(&mut self, result: CheckResult, was_protected: bool) {
        let name = self.node.name();
        let is_new = self.last.as_ref() != Some(&result);
        let state = self.node.state();
        let is_foreign = result == CheckResult::Foreign;
        self.node.is_foreign.store(is_foreign, Ordering::Relaxed);
        if result == CheckResult::Healthy {
            self.bad = 0;
            self.good += 1;
            // Open nodes get no requests from now on, so a protected one has to take over at once.
            let takes_over =
                self.node.is_protected() && expectation::has_open_node(&self.pool.all());
            let needed = if state == NodeState::Down && !takes_over {
                self.settings.rise
            } else {
                1
            };
            if self.good >= needed {
                if self.node.mark_up() {
                    tracing::info!(node = name, "node is healthy");
                }
                self.pool.metrics.node_up(name, true);
                if self.node.is_available(false) {
                    self.pool.record_healthy();
                }
                let has_changed =
                    state != NodeState::Up || was_protected != self.node.is_protected();
                if has_changed && self.node.state() == NodeState::Up {
                    self.pool.notify_up();
                }
            }
        } else {
            self.good = 0;
            self.bad += 1;
            self.pool.record_failed_check();
            let at_once = result == CheckResult::Unprotected || state == NodeState::Suspect;
            if at_once || is_foreign || self.bad >= self.settings.fall {
                self.node.mark_down();
                self.pool.metrics.node_up(name, false);
            }
        }
        match &result {
            CheckResult::Unprotected if is_new => tracing::error!(
                node = name,
                "UNPROTECTED: the node accepts requests without credentials and gets no traffic. Configure its auth; or, if \
                 this registry is meant to be public, set gateway.health.expect to 200"
            ),
            CheckResult::Unhealthy(why) if is_new => {
                tracing::warn!(node = name, why, "node is unhealthy");
            }
            CheckResult::Foreign if is_new => {
                tracing::error!(node = name, why = %ForeignProcess, "node is unhealthy");
            }
            _logged_before => {}
        }
        self.last = Some(result);
    }
}

/// The request of a health check.
fn check_request(path: &str, report: Option<HeaderValue>) -> Builder {
    let request = Request::get(path).header(header::VIA, &*OWN_VIA);
    match report {
        Some(report) => request.header(GATEWAY_REPORT, report),
        None => request,
    }
}

/// Sends a request of the gateway's own, on a new connection.
pub(crate) async fn ask(
    connector: &UpstreamConnector,
    node: &UpstreamNode,
    request: Builder,
) -> Result<Response<Incoming>, CheckResult> {
    let connected = connector.connect(node, None).await;
    let mut connection = connected.map_err(|error| match error.downcast() {
        Ok(ForeignProcess) => CheckResult::Foreign,
        Err(error) => CheckResult::Unhealthy(format!("could not connect: {error}")),
    })?;
    let request = request
        .header(header::HOST, node.name())
        .header(header::USER_AGENT, GATEWAY_AGENT)
        .header(header::CONNECTION, "close")
        .body(Body::empty());
    let request = request.map_err(|error| CheckResult::Unhealthy(error.to_string()))?;
    let response = connection.sender.send(request).await;
    response.map_err(|error| {
        CheckResult::Unhealthy(format!("no response: {}", error_chain(&error.into_error())))
    })
}

/// Checks a node once, for `roadstead check --connect`. Returns whether it asks for a login. `prefix` is `http.prefix`.
pub async fn try_node(
    connector: &UpstreamConnector,
    node: &NodeInfo,
    prefix: &str,
) -> Result<bool, String> {
    let node = UpstreamNode::new(node.clone());
    let request = check_request(&format!("{prefix}v2/"), None);
    let response = ask(connector, &node, request).await;
    let result = response.map(|response| evaluate(&response, ExpectedStatus::Unauthorized));
    match result.unwrap_or_else(|failed| failed) {
        CheckResult::Healthy => Ok(true),
        CheckResult::Unprotected => Ok(false),
        CheckResult::Foreign => Err(ForeignProcess.to_string()),
        CheckResult::Unhealthy(why) => Err(why),
    }
}

fn evaluate<B>(response: &Response<B>, expect: ExpectedStatus) -> CheckResult {
    let headers = response.headers();
    match (response.status(), expect) {
        (StatusCode::OK, ExpectedStatus::Unauthorized) => CheckResult::Unprotected,
        (StatusCode::OK, ExpectedStatus::Ok) => CheckResult::Healthy,
        (StatusCode::UNAUTHORIZED, ExpectedStatus::Unauthorized) => {
            if !headers.contains_key(header::WWW_AUTHENTICATE) {
                CheckResult::Unhealthy("response 401 without WWW-Authenticate".to_owned())
            } else if !headers.contains_key(API_VERSION) {
                CheckResult::Unhealthy(
                    "response 401 without Docker-Distribution-Api-Version: not a registry"
                        .to_owned(),
                )
            } else {
                CheckResult::Healthy
            }
        }
        (status, _) => CheckResult::Unhealthy(format!("unexpected response {status}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(status: u16, headers: &[(&str, &str)]) -> Response<()> {
        let mut response = Response::builder().status(status);
        for (name, value) in headers {
            response = response.header(*name, *value);
        }
        response.body(()).unwrap()
    }

    #[test]
    fn only_the_expected_response_is_healthy() {
        let version = ("docker-distribution-api-version", "registry/2.0");
        let basic = ("www-authenticate", "Basic realm=x");
        let protected = response(401, &[version, basic]);
        assert_eq!(
            evaluate(&protected, ExpectedStatus::Unauthorized),
            CheckResult::Healthy
        );
        assert_eq!(
            evaluate(&response(200, &[version]), ExpectedStatus::Ok),
            CheckResult::Healthy
        );
        assert_eq!(
            evaluate(
                &response(200, &[version, basic]),
                ExpectedStatus::Unauthorized
            ),
            CheckResult::Unprotected
        );
        let assert_unhealthy = |response: &Response<()>, expect| {
            assert!(
                matches!(evaluate(response, expect), CheckResult::Unhealthy(_)),
                "{response:?}"
            );
        };
        assert_unhealthy(&protected, ExpectedStatus::Ok);
        assert_unhealthy(&response(401, &[version]), ExpectedStatus::Unauthorized);
        assert_unhealthy(&response(401, &[basic]), ExpectedStatus::Unauthorized);
        for status in [204, 301, 403, 404, 500, 503] {
            assert_unhealthy(
                &response(status, &[version, basic]),
                ExpectedStatus::Unauthorized,
            );
            assert_unhealthy(&response(status, &[version, basic]), ExpectedStatus::Ok);
        }
    }
}
