//! The gateways in front of this node, known by the reports in their health checks.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use roadstead_http_server::GatewayReport;
use roadstead_util::{OutdatedProcess, is_outdated};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// Far more than a cluster has, also while all of them are replaced.
const MAX_GATEWAYS: usize = 256;

/// A gateway is silent after three intervals and this time, which a slow check may take.
const GRACE: Duration = Duration::from_secs(5);

/// Long enough for an operator to look after an alert. Replaced pods never return under their names.
const SHOWN_FOR: Duration = Duration::from_mins(15);

/// A gateway, by its last health check of a node, or by its announcement to the members.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct GatewayStatus {
    pub name: String,
    pub version: String,
    pub is_draining: bool,
    pub healthy_nodes: usize,
    pub nodes: usize,
    /// Since that check, if the next ones are overdue.
    pub silent: Option<Duration>,
    /// The addresses of the nodes that fail its checks. Only an announcement has them.
    pub down: Vec<String>,
    /// The addresses of the nodes that answer it much later than the others. Only an announcement has them.
    pub slow: Vec<String>,
    /// Sentences about its own parts, such as its certificate. Only an announcement has them.
    pub(crate) problems: Vec<String>,
    /// It is known by its own announcement.
    #[serde(skip)]
    pub(crate) is_announced: bool,
}

impl GatewayStatus {
    pub fn state(&self) -> String {
        match (self.silent, self.is_draining) {
            (Some(_), _) => "silent".to_owned(),
            (None, true) => "draining".to_owned(),
            (None, false) => format!("{} of {} nodes up", self.healthy_nodes, self.nodes),
        }
    }

    /// A gateway that was draining has been stopped on purpose. A listed node that is down has its own sentence.
    pub(crate) fn problem(&self, is_listed: impl Fn(&str) -> bool) -> Option<String> {
        let is_starting = self.is_announced && self.nodes > 0 && self.down.is_empty();
        let is_explained = self.is_announced && self.down.iter().all(|it| is_listed(it));
        let problem = match (self.silent, self.healthy_nodes) {
            _ if self.is_draining || is_starting => return None,
            (Some(_), _) => "has stopped checking a node: it may be down itself",
            (None, 0) => "has no node",
            (None, up) if up < self.nodes && !is_explained => "finds some of its nodes down",
            (None, _) => return None,
        };
        Some(format!("Gateway {} {problem}", self.name))
    }
}

/// A sentence for each node that a gateway finds slow.
pub(crate) fn slow_node_problems(gateways: &[GatewayStatus]) -> impl Iterator<Item = String> {
    let slow: BTreeSet<_> = gateways.iter().flat_map(|gateway| &gateway.slow).collect();
    slow.into_iter().map(|address| {
        format!("Node {address} is slow, so gateways prefer the others: check its load, its network and its way to the storage")
    })
}

type GatewayReports = BTreeMap<String, (Instant, GatewayReport)>;

#[derive(Debug, Default)]
pub struct Gateways(Mutex<GatewayReports>);

impl Gateways {
    /// Returns whether this node works with the gateway's release.
    pub(crate) fn record(&self, report: GatewayReport) -> bool {
        let (mut reports, is_refused) = (self.recent(), is_outdated(&report.version));
        let known = reports.get(&report.name).map(|(_, known)| &known.version);
        if reports.len() < MAX_GATEWAYS || known.is_some() {
            if is_refused && known != Some(&report.version) {
                tracing::error!("{}", OutdatedProcess(format!("gateway {}", report.name)));
            }
            reports.insert(report.name.clone(), (Instant::now(), report));
        }
        !is_refused
    }

    pub fn states(&self) -> Vec<GatewayStatus> {
        let status = |(heard, report): &(Instant, GatewayReport)| {
            let overdue = report.interval.saturating_mul(3).saturating_add(GRACE);
            GatewayStatus {
                name: report.name.clone(),
                version: report.version.clone(),
                is_draining: report.is_draining,
                healthy_nodes: report.healthy_nodes,
                nodes: report.nodes,
                silent: Some(heard.elapsed()).filter(|since| *since > overdue),
                ..GatewayStatus::default()
            }
        };
        self.recent().values().map(status).collect()
    }

    fn recent(&self) -> MutexGuard<'_, GatewayReports> {
        let mut reports = self.0.lock();
        reports.retain(|_, (heard, _)| heard.elapsed() < SHOWN_FOR);
        reports
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn gateways_are_bounded_become_silent_and_are_forgotten() {
        let gateways = Gateways::default();
        for n in 0..=MAX_GATEWAYS {
            gateways.record(GatewayReport {
                name: n.to_string(),
                version: String::new(),
                is_draining: false,
                healthy_nodes: 1,
                nodes: 1,
                interval: Duration::from_secs(1),
            });
        }
        assert_eq!(gateways.states().len(), MAX_GATEWAYS);
        assert_eq!(gateways.states()[0].silent, None);
        tokio::time::advance(GRACE * 2).await;
        assert_eq!(gateways.states()[0].silent, Some(GRACE * 2));
        tokio::time::advance(SHOWN_FOR).await;
        assert!(gateways.states().is_empty());
    }
}
