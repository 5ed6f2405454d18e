//! Problems that only one node sees, shared so that `Status` is the same at all nodes.
//!
//! ```text
//! /roadstead/status/<epoch>-<joined>-<number>      the report of the node with this lease, in JSON
//! ```
//! A node writes when its report changes. A node without a file has nothing to report, or may not write. The files serve
//! processes of 1.0.0, whose members pass on no [announcements](crate::cluster_state).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use roadstead_content::{PushRefusal, RegistryError};
use roadstead_repository::{Departed, NodeFiles};
use roadstead_storage_driver::layout::own;
use roadstead_storage_driver::{Driver, Put, StoreError};
use roadstead_util::{spawn_worker, system_clock};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::gateways::GatewayStatus;
use crate::state::Api;

/// A check reads only memory.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const FAILURE_PAUSE: Duration = Duration::from_secs(10);

/// Enough for a sentence about each of the gateways that a node remembers.
const FILES: NodeFiles = NodeFiles {
    directory: own::NODE_REPORTS,
    limit: 1 << 19,
};

/// Listings at most, while nodes replace their files.
const LISTINGS: usize = 3;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeReport {
    /// By prefix: whether the mirrored registry answered the last request. A mirror that has asked nothing is absent.
    pub mirrors: BTreeMap<String, bool>,
    pub refuses_pushes: bool,
    pub failing_checks: Vec<String>,
    /// Sentences that other nodes may report, too.
    pub problems: BTreeSet<String>,
}

/// By [`NodeFiles::lease_name`].
pub type NodeReports = BTreeMap<String, NodeReport>;

impl NodeReport {
    pub fn of(api: &Api) -> Self {
        let mirrors = api.registry.mirrors.states().filter_map(|(it, works)| {
            let prefix = it.prefix.as_ref().map(ToString::to_string);
            Some((prefix.unwrap_or_default(), works?))
        });
        let gateways = api.gateways.states();
        let rules = api.options.authenticator.access_rules();
        let is_corrected = rules.is_some_and(|it| it.is_corrected());
        let suspects = api.registry.config().suspects.all().iter();
        let suspects = suspects.filter(|it| !(is_corrected && it.section() == "access"));
        let suspects = suspects.map(|suspect| {
            let section = suspect.section();
            format!("The section {section} of the configuration has a doubtful setting, which roadstead check names")
        });
        let problems = gateways.iter().filter_map(GatewayStatus::problem);
        let content = &api.registry.content;
        let refusal = content.backend.problems.push_refusal();
        let mut problems: BTreeSet<_> = problems.chain(suspects).collect();
        problems.extend(refusal.as_ref().map(PushRefusal::sentence));
        problems.extend(content.quotas.refusals());
        let counted = content.backend.problems.all().into_values();
        if let Some(notifier) = &content.backend.notifier {
            let aside = notifier
                .events
                .stats()
                .into_iter()
                .map(|it| it.metrics.set_aside);
            let count = aside.sum::<u64>() + notifier.events.orphaned();
            let sentence = format!(
                "Notifications ({count}) wait for an endpoint that refuses them or was removed; the log names it"
            );
            problems.extend((count > 0).then_some(sentence));
        }
        problems.extend(counted.filter(|it| it.0 > 0).map(|it| it.1));
        Self {
            mirrors: mirrors.collect(),
            refuses_pushes: refusal.is_some(),
            failing_checks: api
                .options
                .health
                .obstacles(api.registry.config().probes.ready),
            problems,
        }
    }
}

/// The latest reports, also those of nodes that have left.
pub async fn read(store: &dyn Driver) -> Result<NodeReports, StoreError> {
    let mut reports = NodeReports::new();
    for _listing in 0..LISTINGS {
        let files = store.list_paths(&FILES.directory).await?;
        let decode = |content: &[u8]| serde_json::from_slice(content).ok();
        let read = FILES.read::<NodeReport>(store, &files, decode).await?;
        let is_complete = read.values().all(Option::is_some);
        reports.extend(read.into_iter().filter_map(|(node, it)| Some((node, it?))));
        if is_complete {
            break;
        }
    }
    Ok(reports)
}

/// Whether the storage refuses reports: then other nodes cannot tell that it refuses their pushes.
pub async fn try_writing(store: &dyn Driver) -> Option<PushRefusal> {
    let name = NodeFiles::timed_name(system_clock()().into());
    let path = own::CHECKS.join(&name).ok()?;
    let written = store.put(vec![Put::flag(path.clone())]).await;
    let _or_left = store.remove(&path).await;
    PushRefusal::of(&written.err()?)
}

/// A node of a cluster publishes its report for as long as its API exists.
pub(crate) fn start_publishing(api: &Arc<Api>) {
    let is_alone = api.backend().lease.is_unlimited();
    if !is_alone && !api.registry.config().storage.read_only {
        spawn_worker("node report", keep_publishing(Arc::downgrade(api)));
    }
}

async fn keep_publishing(api: Weak<Api>) {
    let (mut published, mut number) = (None, 0);
    loop {
        sleep(CHECK_INTERVAL).await;
        let Some(api) = api.upgrade() else { return };
        let backend = api.backend();
        let may_write = !backend.is_read_only() && !backend.store.health().is_degraded();
        let Some(epoch) = backend.lease.epoch().filter(|_| may_write) else {
            continue;
        };
        let current = (epoch, NodeReport::of(&api));
        let is_empty = number == 0 && current.1 == NodeReport::default();
        if is_empty || published.as_ref() == Some(&current) {
            continue;
        }
        number += 1;
        let result = Box::pin(publish(&api, epoch, number, &current.1)).await;
        drop(api);
        if let Err(error) = &result {
            tracing::debug!(%error, "could not share this node's status with the other nodes");
            sleep(FAILURE_PAUSE).await;
        }
        published = result.ok().map(|()| current);
    }
}

/// Also removes the earlier files of this node, and those of nodes that have left.
async fn publish(
    api: &Api,
    epoch: u64,
    number: u64,
    report: &NodeReport,
) -> Result<(), RegistryError> {
    let backend = api.backend();
    let store = &*backend.store;
    let earlier = store.list_paths(&own::NODE_REPORTS).await?;
    let mut nodes = backend.metadata.cluster_view().await?.nodes;
    let this = nodes.values().find(|node| node.epoch == epoch);
    let this = this.ok_or(RegistryError::Busy("this node has no lease"))?;
    let name = format!("{}-{number}", NodeFiles::lease_name(this));
    let content = serde_json::to_vec(report).unwrap_or_default();
    FILES.publish(store, &name, content).await?;
    nodes.retain(|_, node| node.epoch != epoch);
    Ok(Departed::NotAmong(&nodes).remove(store, &earlier).await?)
}

#[cfg(test)]
mod tests {
    use roadstead_storage_driver::MemoryDriver;

    use super::*;

    #[tokio::test]
    async fn the_latest_report_of_a_node_counts_and_its_format_is_frozen() {
        let frozen = r#"{"mirrors":{"docker.io":false},"refuses_pushes":true,"failing_checks":["a"],"problems":["b"]}"#;
        let store: &dyn Driver = &MemoryDriver::new();
        for (name, content) in [("7-1000-9", "{}"), ("7-1000-10", frozen), ("other", "")] {
            let path = own::NODE_REPORTS.join(name).unwrap();
            store.put_one(&path, content.into()).await.unwrap();
        }
        let reports = read(store).await.unwrap();
        assert_eq!(reports.len(), 1);
        assert_eq!(serde_json::to_string(&reports["7-1000"]).unwrap(), frozen);
    }
}
