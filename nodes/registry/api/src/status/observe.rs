//! Asks the metadata service and the storage side by side, and judges all that has answered in time.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use roadstead_config::Config;
use roadstead_content::DamageRecords;
use roadstead_journal::{Journal, MissingTags};
use roadstead_metadata_client::{CollectionState, Metadata, Timestamp, Unavailable};
use roadstead_replication::{SiteReport, SiteStatus};
use roadstead_repository::mirror_scope;
use roadstead_retention::{Retention, retention_differences};
use roadstead_storage_driver::budget::RequestBudget;
use roadstead_storage_driver::{DiskSpace, Driver, StoreError};
use roadstead_storage_state::PushRefusal;
use roadstead_util::{Age, PendingWrites, Problem, counted, format_size};
use tokio::time::{Instant, timeout, timeout_at};

use super::summary::ObservedStorage;
use super::{ClusterReport, MirrorStatus, Status, Summary, node_problems};
use crate::cluster_state::{NodeStatus, StoredReports};
use crate::node_reports::{self, ServerSetup};
use crate::state::Api;

/// An operator gets the status within five seconds, which include the start of the command.
const WITHIN: Duration = Duration::from_millis(4200);

/// The time for each call. Without a quorum, the metadata service would take much longer.
const CALL_WITHIN: Duration = Duration::from_millis(3500);

/// Followers notice within this time that their leader is gone.
const LOSS_NOTICED_WITHIN: Duration = Duration::from_secs(2);

/// Facts that are the same at all nodes, and outlast restarts.
#[derive(Default)]
struct StoredFacts {
    store: Option<Arc<dyn Driver>>,
    reports: StoredReports,
    problems: Vec<Problem>,
    replication: Option<SiteReport>,
    disk: Option<DiskSpace>,
}

impl Status {
    /// The status as this server sees it.
    pub async fn of_server(api: &Api) -> Self {
        let backend = api.backend();
        let own = async {
            let refreshing = async {
                tokio::join!(
                    backend.test_writes(),
                    node_reports::check_logins(api),
                    api.registry.content.quotas.status(CALL_WITHIN),
                    api.registry.logins.access_tokens.look_for_review(),
                )
            };
            let _or_as_last_known = timeout(CALL_WITHIN, Box::pin(refreshing)).await;
            Some(NodeStatus::of_server(api))
        };
        let store = async { Ok(Some(Arc::clone(&backend.store))) };

        let is_cluster = !backend.lease.is_single_registry();
        Box::pin(observe(
            &api.registry.policy(),
            &*backend.metadata,
            is_cluster,
            store,
            Some(&backend.journal),
            own,
        ))
        .await
    }

    /// The status of a cluster, from outside its nodes. `store` is `None` if the configuration names no storage.
    pub async fn of_cluster(
        config: &Config,
        metadata: &dyn Metadata,
        store: impl Future<Output = Result<Option<Arc<dyn Driver>>, String>>,
    ) -> Self {
        Box::pin(observe(config, metadata, true, store, None, async { None })).await
    }
}

async fn observe(
    config: &Config,
    metadata: &dyn Metadata,
    is_cluster: bool,
    store: impl Future<Output = Result<Option<Arc<dyn Driver>>, String>>,
    journal: Option<&Journal>,
    own: impl Future<Output = Option<NodeStatus>>,
) -> Status {
    let deadline = Instant::now() + WITHIN;
    let (cluster, stored, own, uploads, collection) = tokio::join!(
        Box::pin(ClusterReport::observe(config, metadata)),
        Box::pin(read_storage(config, store, metadata.clock()().into())),
        own,
        answer(metadata.open_sessions()),
        answer(collection(metadata)),
    );
    let unread = stored.as_ref().err().cloned();
    let stored = stored.unwrap_or_default();

    let mut cluster = cluster.with_stored(Ok(stored.reports));
    let setup = match &own {
        Some(_) => None,
        None => cluster.state.nodes.iter().find_map(NodeStatus::setup),
    };
    let is_outside = own.is_none();
    if let Some(own) = own {
        cluster.state.insert_own(own);
    }

    let mut write_fault = None;
    if let Some(store) = stored
        .store
        .clone()
        .filter(|_| is_cluster && cluster.has_quorum)
    {
        if may_differ_in_retention(&cluster.state.nodes) {
            let comparing = Box::pin(retention_differences(&*store, &cluster.nodes));
            let compared = timeout_at(deadline, comparing).await;
            cluster.retention = compared.ok().and_then(Result::ok).unwrap_or_default();
        }

        if is_outside && !config.storage.read_only {
            let trying = Box::pin(unnoticed_write_fault(&*store, &cluster.state.nodes));
            write_fault = timeout_at(deadline, trying).await.unwrap_or_default();
        }
    }

    let mut missing = MissingTags::default();
    if let Some(store) = &stored.store {
        missing = MissingTags::observe(&**store, journal, &mirror_scope(config), deadline).await;
    }

    let nodes = &cluster.state.nodes;
    let mirrors = MirrorStatus::all(config, nodes);
    let mut problems = if is_cluster {
        cluster.problems()
    } else {
        node_problems::of_service(&cluster.state, true)
    };
    problems.extend(unreadable_storage(unread.as_deref(), nodes));
    problems.extend(write_fault.clone());
    problems.extend(missing.problem());
    problems.extend(low_space(stored.disk, nodes));
    problems.extend(node_problems::reported(nodes));
    problems.extend(mirrors.iter().filter_map(MirrorStatus::problem));
    for problem in stored.problems {
        // The leader also reports the failure of retention that it has stored.
        if !problems
            .iter()
            .any(|known| known.sentence.contains(&problem.sentence))
        {
            problems.push(problem);
        }
    }
    problems.sort_by_key(|problem| problem.severity);

    let storage = match stored.disk {
        _ if unread.is_some() => ObservedStorage::Unreadable,
        _ if write_fault == Some(PendingWrites::problem()) => ObservedStorage::Hanging,
        _ if write_fault.is_some() => ObservedStorage::Unwritable,
        Some(disk) if disk.free_bytes == 0 || (disk.inodes > 0 && disk.free_inodes == 0) => {
            ObservedStorage::Unwritable
        }
        _ => ObservedStorage::Usable,
    };
    let summary = Summary::of(&cluster.state, is_cluster.then_some(&cluster), storage);
    if problems.is_empty() && !summary.serves_pulls {
        let sentence = "No node has announced that it serves. Unless the nodes are just starting, see their logs";
        problems.push(Problem::outage("node", sentence));
    }

    Status {
        summary,
        problems,
        gateways: cluster.state.gateways.clone(),
        cluster: is_cluster.then_some(cluster),
        mirrors,
        setup: setup.unwrap_or_else(|| ServerSetup::of(config)),
        disk: stored.disk,
        uploads,
        collection,
        replication: stored.replication,
    }
}

impl ClusterReport {
    /// Asks only the members.
    pub(super) async fn observe(config: &Config, metadata: &dyn Metadata) -> Self {
        let began = Instant::now();
        let confirmed = answer(metadata.cluster_view()).boxed().shared();

        let asking = async {
            let answers = metadata.members().await;
            let waited = timeout_at(began + LOSS_NOTICED_WITHIN, confirmed.clone()).await;
            if matches!(waited, Ok(Some(_))) {
                return answers;
            }
            // Those answers may name a leader that had just failed.
            let again = timeout_at(began + WITHIN, metadata.members()).await;
            again.unwrap_or(answers)
        };
        let (answers, view) = tokio::join!(asking, confirmed.clone());

        let last_renewed = view.as_ref().map(|view| view.last_renewed.clone());
        let mut report = Self::new(answers, view.map(|view| view.nodes)).expecting(config);
        report.last_renewed = last_renewed.unwrap_or_default();
        report
    }
}

/// The storage names the differences, with a request for each node.
fn may_differ_in_retention(nodes: &[NodeStatus]) -> bool {
    let mut fingerprints = nodes.iter().map(|node| &node.announced.details.retention);
    fingerprints
        .next()
        .is_some_and(|first| fingerprints.any(|other| other != first))
}

async fn answer<T, E>(call: impl Future<Output = Result<T, E>>) -> Option<T> {
    timeout(CALL_WITHIN, call).await.ok()?.ok()
}

async fn read_storage(
    config: &Config,
    store: impl Future<Output = Result<Option<Arc<dyn Driver>>, String>>,
    now: Timestamp,
) -> Result<StoredFacts, String> {
    let reading = pin!(async {
        let Some(store) = store.await? else {
            return Ok(StoredFacts::default());
        };
        let read = Box::pin(stored_facts(config, store, now)).await;
        read.map_err(|error| error.to_string())
    });

    // A store that works in part gets more retries, which have to end in time, too.
    let budget = RequestBudget::for_diagnosis(CALL_WITHIN / 3);
    let read = timeout(CALL_WITHIN, RequestBudget::scope(Some(budget), reading)).await;
    read.unwrap_or_else(|_elapsed| Err(format!("no answer within {CALL_WITHIN:?}")))
}

async fn stored_facts(
    config: &Config,
    store: Arc<dyn Driver>,
    now: Timestamp,
) -> Result<StoredFacts, StoreError> {
    let damage = DamageRecords::new(Arc::clone(&store), false, || {});
    let retention = async {
        match config.retention {
            Some(_) => Retention::problems(&*store).await,
            None => Ok(Vec::new()),
        }
    };
    let replication = async {
        let Some(settings) = &config.replication else {
            return Ok(None);
        };
        let status = SiteStatus::load(settings, &*store).await?;
        Ok(Some(SiteReport::new(settings, &status, now)))
    };
    let (reports, retention, replication, (), ()) = tokio::try_join!(
        StoredReports::read(&*store),
        retention,
        replication,
        damage.read_announced(),
        store.check_image_reads(),
    )?;

    let mut problems = Vec::from_iter(damage_problem(&damage));
    problems.extend(retention);
    problems.extend(replication.iter().flat_map(SiteReport::problems));

    Ok(StoredFacts {
        disk: store.disk_space().await,
        store: Some(store),
        reports,
        problems,
        replication,
    })
}

pub(super) fn damage_problem(damage: &DamageRecords) -> Option<Problem> {
    let sentence = "The storage has damaged or missing content, which `roadstead verify` names";
    (damage.count() + damage.broken_references() > 0).then(|| Problem::warning("damage", sentence))
}

/// Idle nodes may not have noticed the failure yet. If one has, it names the problem, unless it is draining.
fn unreadable_storage(error: Option<&str>, nodes: &[NodeStatus]) -> Option<Problem> {
    let sentence = format!(
        "The storage does not answer, or does not return images: {}",
        error?
    );
    let is_named = nodes
        .iter()
        .any(|node| node.lacks_storage() && !node.is_draining());
    (!is_named).then(|| Problem::outage("storage", sentence))
}

/// Idle nodes write nothing to a bucket. In a directory they renew their claim, and this process may be another user's.
async fn unnoticed_write_fault(store: &dyn Driver, nodes: &[NodeStatus]) -> Option<Problem> {
    let serving = || nodes.iter().filter(|node| node.takes_requests());
    let expects_writes = serving().any(|node| !node.announced.details.is_read_only);
    let is_named = serving().any(|node| {
        node.announced.report.refuses_pushes || node.has_hanging_writes() || node.is_degraded
    });
    if !store.kind().is_bucket() || !expects_writes || is_named {
        return None;
    }

    let Ok(written) = timeout(PendingWrites::TEST_PATIENCE, store.check_writes()).await else {
        return Some(PendingWrites::problem());
    };
    let refusal = PushRefusal::of(&written.err()?)?;
    let sentence = format!(
        "{} (tried with this command's credentials)",
        refusal.sentence()
    );
    Some(Problem::outage("storage", sentence))
}

fn low_space(disk: Option<DiskSpace>, nodes: &[NodeStatus]) -> Option<Problem> {
    let space = match disk {
        Some(disk) => disk.is_low().then(|| disk.to_string())?,
        None => nodes
            .iter()
            .find_map(|node| node.announced.low_space.clone())?,
    };
    let sentence = format!(
        "The storage has little free space: {space}. `roadstead usage` shows what holds it"
    );
    Some(Problem::warning("storage", sentence))
}

async fn collection(metadata: &dyn Metadata) -> Result<String, Unavailable> {
    let state = metadata.collection(None, Duration::ZERO).await?;
    let Some(run) = state.as_ref().and_then(CollectionState::run) else {
        return Ok("not running".to_owned());
    };
    let objects = counted(run.backlog() + run.reaping().len(), "object", "objects");
    let now = metadata.now().await?;
    if !run.reaping().is_empty() || run.reap_after().is_some_and(|end| end <= now) {
        return Ok(format!("removing {objects}"));
    }

    let condemned = match run.list().map(|list| list.file.bytes) {
        None | Some(0) => objects,
        Some(bytes) => format!("{objects} ({})", format_size(bytes)),
    };
    let Some(end) = run.reap_after() else {
        return Ok(format!(
            "found {condemned} without references, and waits for open requests"
        ));
    };

    let (amount, unit) = Age(Duration::from_millis(end.0.saturating_sub(now.0))).in_units();
    let left = counted(amount, unit, &format!("{unit}s"));
    Ok(format!("removes {condemned} in {left}"))
}

#[cfg(test)]
mod tests {
    use roadstead_metadata_client::{Node, NodeId};

    use super::*;
    use crate::cluster_state::ClusterState;

    #[test]
    fn a_failing_storage_is_named_once_also_if_only_a_draining_node_has_noticed() {
        for draining in [false, true] {
            let lease = Node {
                address: "node-a:5000".to_owned(),
                version: String::new(),
                epoch: 1,
                joined: Timestamp(0),
                draining,
            };
            let mut node = NodeStatus::default();
            node.lease = Some((NodeId([1; 16]), lease));
            node.is_degraded = true;
            let mut state = ClusterState::default();
            state.nodes.push(node);

            let mut problems = node_problems::of_service(&state, true);
            problems.extend(unreadable_storage(Some("503"), &state.nodes));
            assert_eq!(problems.len(), 1, "draining: {draining}: {problems:?}");
        }
    }
}
