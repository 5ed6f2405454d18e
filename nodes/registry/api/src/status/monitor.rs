//! Puts a server's problems into the metric `roadstead_problems` and the log: its own, and those of its cluster.
//!
//! It reads no storage, since an idle bucket would charge for that. For stored problems, it takes the copies that workers keep.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_config::AuthSettings;
use roadstead_telemetry::metrics::Metrics;
use roadstead_util::{FailureStreak, Problem};
use tokio::time::{Instant, sleep};

use super::{ClusterReport, MirrorStatus, node_problems};
use crate::cluster_state::{ClusterState, NodeStatus};
use crate::node_reports::{self, USERS};
use crate::state::Api;

/// This process's own problems are in memory.
const UPDATE_EVERY: Duration = Duration::from_secs(1);

/// As often as the configuration and certificates are read.
const CHECK_EVERY: Duration = Duration::from_secs(5);

/// A survey brings the announcements of all nodes. With this much time for each, the traffic grows only with their number.
const SURVEY_TIME_PER_NODE: Duration = Duration::from_secs(1);

/// A restart, or a file that is replaced on one node after the other, takes less.
const LOGGED_AFTER: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(crate) struct Monitor {
    api: Arc<Api>,
    metrics: Metrics,
    /// By the last survey.
    of_cluster: Mutex<Vec<Problem>>,
}

/// A kind of problem that this process has now.
struct OpenKind {
    since: Instant,
    is_logged: bool,
}

impl Monitor {
    pub(crate) fn new(api: Arc<Api>, metrics: Metrics) -> Self {
        Self {
            api,
            metrics,
            of_cluster: Mutex::default(),
        }
    }

    /// Never ends. A silent issuer or member delays none of the other checks.
    pub(crate) async fn run(self) {
        tokio::join!(
            self.keep_publishing(),
            Box::pin(self.keep_checking_logins()),
            Box::pin(self.keep_surveying())
        );
    }

    async fn keep_checking_logins(&self) {
        node_reports::check_users(&self.api).await;
        loop {
            sleep(CHECK_EVERY).await;
            node_reports::check_logins(&self.api).await;
        }
    }

    async fn keep_surveying(&self) {
        let backend = self.api.backend();
        if backend.lease.is_single_registry() {
            return;
        }

        let mut users = UserComparison::default();
        let mut pause = CHECK_EVERY;
        loop {
            sleep(pause).await;
            let mut cluster = ClusterReport::observe(&backend.config, &*backend.metadata).await;
            cluster.state.insert_own(NodeStatus::of_server(&self.api));

            *self.of_cluster.lock() = cluster.problems();
            if may_share_a_write_fault(&cluster.state.nodes) {
                backend.storage.refusals.request_test();
            }
            users.log(&cluster.state.nodes, &backend.config.auth);

            let nodes = u32::try_from(cluster.state.nodes.len()).unwrap_or(u32::MAX);
            pause = CHECK_EVERY.max(SURVEY_TIME_PER_NODE * nodes);
        }
    }

    fn problems(&self) -> Vec<Problem> {
        let api = &self.api;
        let mut own = ClusterState::default();
        own.insert_own(NodeStatus::of_server(api));

        let mut problems = if api.backend().lease.is_single_registry() {
            node_problems::of_service(&own, true)
        } else {
            self.of_cluster.lock().clone()
        };
        problems.extend(node_reports::own_problems(api));
        problems.extend(super::observe::damage_problem(
            &api.backend().health().damage,
        ));
        problems.extend(api.backend().health().problems.stored());

        let mirrors = MirrorStatus::all(api.registry.config(), &own.nodes);
        problems.extend(mirrors.iter().filter_map(MirrorStatus::problem));
        problems
    }

    async fn keep_publishing(&self) {
        let mut open: BTreeMap<&str, OpenKind> = BTreeMap::new();
        loop {
            let mut by_kind: BTreeMap<&str, Vec<Problem>> = BTreeMap::new();
            for kind in self
                .api
                .backend()
                .health()
                .problems
                .kinds()
                .into_iter()
                .chain(open.keys().copied())
            {
                by_kind.entry(kind).or_default();
            }
            for problem in self.problems() {
                by_kind.entry(problem.kind).or_default().push(problem);
            }

            for (kind, problems) in by_kind {
                self.metrics
                    .set_problem(kind, problems.iter().map(|problem| problem.count).sum());
                log_change(&mut open, kind, &problems);
            }
            sleep(UPDATE_EVERY).await;
        }
    }
}

/// Whether writes fail at another node. An idle node writes nothing, so only a test shows whether it takes pushes.
fn may_share_a_write_fault(nodes: &[NodeStatus]) -> bool {
    let mut others = nodes.iter().filter(|node| !node.is_observer);
    others.any(|node| node.announced.report.refuses_pushes || node.has_hanging_writes())
}

/// Sentences change with each error, so a kind is logged only when it has lasted, and when it ends.
fn log_change(
    open: &mut BTreeMap<&'static str, OpenKind>,
    kind: &'static str,
    problems: &[Problem],
) {
    if problems.is_empty() {
        if open.remove(kind).is_some_and(|ended| ended.is_logged) {
            tracing::info!(kind, "status: a problem has ended");
        }
        return;
    }

    let state = open.entry(kind).or_insert_with(|| OpenKind {
        since: Instant::now(),
        is_logged: false,
    });
    if !state.is_logged && state.since.elapsed() >= LOGGED_AFTER {
        state.is_logged = true;
        for problem in problems {
            tracing::warn!(
                kind,
                problem = problem.sentence,
                "status: a problem needs attention"
            );
        }
    }
}

/// Different users have log lines of their own, which alerts may search for.
#[derive(Default)]
struct UserComparison {
    differs_since: Option<Instant>,
    logged: FailureStreak,
}

impl UserComparison {
    fn log(&mut self, nodes: &[NodeStatus], auth: &AuthSettings) {
        let differences = node_problems::differences(nodes);
        let Some(difference) = differences
            .iter()
            .find(|difference| difference.subject == USERS)
        else {
            self.differs_since = None;
            if self.logged.end() {
                let own = nodes.iter().find(|node| node.is_observer);
                tracing::info!(
                    node = own.map(|node| &node.address),
                    "the nodes have the same users again"
                );
            }
            return;
        };

        if let AuthSettings::Htpasswd { path, .. } = auth
            && self
                .differs_since
                .get_or_insert_with(Instant::now)
                .elapsed()
                >= LOGGED_AFTER
            && self.logged.begin()
        {
            tracing::warn!(
                file = %path.display(), node = difference.node.address, other = difference.other.address,
                "the htpasswd files of two nodes differ, so logins that one accepts fail at the other; give all nodes the same file"
            );
        }
    }
}
