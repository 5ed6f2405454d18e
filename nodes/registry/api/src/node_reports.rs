//! Problems that only one node sees. It [announces](crate::cluster_state) them, so that Status is the same at all nodes.
//!
//! ```text
//! /roadstead/status/<epoch>-<joined>-<number>      the report of a node of 1.0.0 with this lease, in JSON
//! ```

use std::collections::{BTreeMap, BTreeSet};

use roadstead_content::PushRefusal;
use roadstead_repository::NodeFiles;
use roadstead_storage_driver::layout::own;
use roadstead_storage_driver::{Driver, StoreError};
use serde::{Deserialize, Serialize};

use crate::state::Api;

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
pub(crate) type NodeReports = BTreeMap<String, NodeReport>;

impl NodeReport {
    pub fn of(api: &Api) -> Self {
        let mirrors = api.registry.mirrors.states().filter_map(|(it, works)| {
            let prefix = it.prefix.as_ref().map(ToString::to_string);
            Some((prefix.unwrap_or_default(), works?))
        });
        let rules = api.options.authenticator.access_rules();
        let is_corrected = rules.is_some_and(|it| it.is_corrected());
        let suspects = api.registry.config().suspects.all().iter();
        let suspects = suspects.filter(|it| !(is_corrected && it.section() == "access"));
        let suspects = suspects.map(|suspect| {
            let section = suspect.section();
            format!("The section {section} of the configuration has a doubtful setting, which roadstead check names")
        });
        let content = &api.registry.content;
        let refusal = content.backend.problems.push_refusal();
        let mut problems: BTreeSet<_> = suspects.collect();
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
pub(crate) async fn read(store: &dyn Driver) -> Result<NodeReports, StoreError> {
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
