//! The state of the registry, for visitors who may do everything.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use roadstead_api::cluster_state::{
    ClusterState, LOST_GROUP, NodeStatus, StoredReports, member_remarks,
};
use roadstead_api::node_reports::NodeReport;
use roadstead_api::{Api, Viewer};
use roadstead_metadata_client::{
    ClusterView, CollectionState, MemberAnswer, StatusResponse, Timestamp, wrong_clocks,
};
use roadstead_storage_driver::StoreError;
use tokio::time::timeout;

use crate::format;
use crate::frame::Frame;
use crate::views::status::{MemberStatus, MirrorStatus, StatusView};
use crate::views::usage::quota_warnings;

/// Without a quorum, the metadata service takes longer to answer than a visitor waits.
const WITHIN: Duration = Duration::from_secs(3);

/// The report of each node, by its address. A single registry has no address here.
type Reports = Vec<(String, NodeReport)>;

pub(super) async fn status<'a>(
    api: &Api,
    viewer: Option<&Viewer>,
    frame: &'a Frame,
) -> StatusView<'a> {
    let backend = &api.registry.content.backend;
    let metadata = &*backend.metadata;
    let (disk, quotas, uploads, collection, view, now, members, stored, replication) = tokio::join!(
        timeout(WITHIN, backend.store.disk_space()),
        api.registry.content.quotas.status(WITHIN),
        answer(metadata.open_sessions()),
        answer(metadata.collection(None, Duration::ZERO)),
        answer(metadata.cluster_view()),
        answer(metadata.now()),
        timeout(WITHIN, metadata.members()),
        answer(Box::pin(stored_state(api))),
        Box::pin(super::replication::report(api, viewer)),
    );
    let (has_quorum, now) = (view.is_some(), now.unwrap_or_default());
    let (view, members) = (view.unwrap_or_default(), members.unwrap_or_default());
    let interval = api.registry.config().gc.interval;
    let is_degraded = api.options.health.is_degraded();
    let is_store_read = stored.is_some();
    let (published, mut problems) = stored.unwrap_or_else(|| {
        let unread = "The storage does not answer, so further problems may be missing here";
        let problems = Vec::from_iter((!is_degraded).then(|| unread.to_owned()));
        (StoredReports::default(), problems)
    });
    let mut cluster = ClusterState::new(&members, (&view.nodes, has_quorum), published);
    problems.extend(group_problems(&cluster, &members));
    problems.extend(quota_warnings(&quotas));
    let reports = reports(api, &mut cluster.nodes);
    if cluster.gateways.is_empty() {
        // A single registry announces nothing.
        cluster.gateways = api.gateways.states();
    }
    problems.extend(cluster.gateway_problems());
    if is_store_read && !backend.lease.is_unlimited() {
        problems.extend(Box::pin(retention_problems(api, &view)).await);
    }
    add_reported(&mut problems, &reports);
    StatusView {
        frame,
        problems,
        replication,
        config: Arc::clone(&backend.config),
        disk: disk.ok().flatten(),
        is_read_only: backend.is_read_only(),
        is_degraded,
        refuses_pushes: reports.iter().any(|(_, report)| report.refuses_pushes),
        uploads,
        collection: collection.map(|state| collection_text(state.as_ref(), now)),
        interval,
        mirrors: mirrors(api, &reports),
        gateways: cluster.gateways,
        nodes: cluster.nodes,
        now,
        members: members.iter().map(member).collect(),
    }
}

fn group_problems(cluster: &ClusterState, members: &[MemberAnswer]) -> Vec<String> {
    let mut problems = Vec::from_iter(cluster.is_group_lost.then(|| LOST_GROUP.to_owned()));
    problems.extend(member_remarks(members));
    problems.extend(wrong_clocks(members).iter().map(|it| format!("The {it}")));
    problems
}

/// Adds each sentence of the reports once.
fn add_reported(problems: &mut Vec<String>, reports: &Reports) {
    let shared: BTreeSet<&String> = reports.iter().flat_map(|(_, it)| &it.problems).collect();
    problems.retain(|it| !shared.contains(it));
    problems.extend(shared.into_iter().cloned());
    if let Some((_, own)) = reports.iter().find(|(address, _)| address.is_empty()) {
        let checks = own.failing_checks.iter();
        problems.extend(checks.map(|check| format!("The health check {check} fails")));
    }
}

/// The problems that all nodes of a cluster have together.
async fn retention_problems(api: &Api, view: &ClusterView) -> Vec<String> {
    let store = &*api.registry.content.backend.store;
    let differences = roadstead_retention::retention_differences(store, &view.nodes);
    let differences = answer(differences).await.unwrap_or_default();
    let sentence = |it| format!("Retention removes nothing: the {it}");
    differences.iter().map(sentence).collect()
}

async fn answer<T, E>(call: impl Future<Output = Result<T, E>>) -> Option<T> {
    timeout(WITHIN, call).await.ok()?.ok()
}

/// The reports of nodes, and sentences about problems that are recorded in the storage.
async fn stored_state(api: &Api) -> Result<(StoredReports, Vec<String>), StoreError> {
    let backend = &api.registry.content.backend;
    let store = &*backend.store;
    let (reports, ()) = tokio::try_join!(StoredReports::read(store), store.check_image_reads())?;
    backend.damage.catch_up().await;
    let is_damaged = backend.damage.count() + backend.damage.broken_references() > 0;
    let damage = "The storage has damaged or missing content, which `roadstead verify` names";
    let mut problems = api.registry.retention.problems().await?;
    problems.extend(is_damaged.then(|| damage.to_owned()));
    let review = "The storage is a restored copy, so revoked access tokens may work again: see `roadstead token list`";
    let is_due = api.registry.logins.access_tokens.need_review().await;
    problems.extend(is_due.then(|| review.to_owned()));
    Ok((reports, problems))
}

/// This node's own report is the present one.
fn reports(api: &Api, nodes: &mut [NodeStatus]) -> Reports {
    let epoch = api.registry.content.backend.lease.epoch();
    let (mut reports, mut own) = (Reports::new(), Some(NodeReport::of(api)));
    for node in nodes {
        let is_own = node
            .lease
            .as_ref()
            .is_some_and(|it| Some(it.1.epoch) == epoch);
        if let Some(own) = own.take_if(|_| is_own) {
            node.announced.report = own;
        }
        reports.push((node.address.clone(), node.announced.report.clone()));
    }
    reports.extend(own.map(|own| (String::new(), own)));
    reports.sort_by(|one, other| one.0.cmp(&other.0));
    reports
}

fn member((address, answer): &MemberAnswer) -> MemberStatus {
    let (role, has_failed) = match answer {
        Ok(status) => role(status),
        // The log has the reason, which may name addresses.
        Err(_) => ("no answer".to_owned(), true),
    };
    let status = answer.as_ref().ok();
    MemberStatus {
        address: address.clone(),
        version: status.map(|status| status.version.clone()),
        role,
        has_failed,
        running: status.map(|status| Duration::from_secs(status.up_seconds)),
    }
}

fn role(status: &StatusResponse) -> (String, bool) {
    if !status.failure.is_empty() {
        return (format!("failed: {}", status.failure), true);
    }
    if status.leader == Some(status.id) {
        return ("leader".to_owned(), false);
    }
    let own = status.members.iter().find(|member| member.id == status.id);
    match (status.leader, own) {
        (None, _) => ("knows no leader".to_owned(), true),
        (Some(_), Some(own)) if own.voter => ("voter".to_owned(), false),
        (Some(_), _) => ("learner".to_owned(), false),
    }
}

fn mirrors(api: &Api, reports: &Reports) -> Vec<MirrorStatus> {
    let mirrors = api.registry.mirrors.states().map(|(settings, _own)| {
        let prefix = settings
            .prefix
            .as_ref()
            .map(ToString::to_string)
            .unwrap_or_default();
        let nodes_with = |works: bool| {
            let having = reports
                .iter()
                .filter(|(_, it)| it.mirrors.get(&prefix) == Some(&works));
            having
                .map(|(address, _)| address.clone())
                .collect::<Vec<_>>()
        };
        MirrorStatus {
            url: settings.remote_url.to_string(),
            has_answered: !nodes_with(true).is_empty(),
            failing_at: nodes_with(false),
            prefix,
        }
    });
    mirrors.collect()
}

fn collection_text(state: Option<&CollectionState>, now: Timestamp) -> String {
    let Some(run) = state.and_then(CollectionState::run) else {
        return "not running".to_owned();
    };
    if !run.reaping().is_empty() {
        return format!("removing {}", format::count(run.reaping().len(), "object"));
    }
    let condemned = format::count(run.condemned().len(), "object");
    let left = |end: Timestamp| Duration::from_millis(end.0.saturating_sub(now.0));
    match run.reap_after().map(left) {
        Some(left) => format!("removes {condemned} in {}", format::duration(left)),
        None => format!("found {condemned} without references, and waits for open requests"),
    }
}
