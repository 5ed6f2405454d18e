//! The state of the registry, for people who run it.

use std::sync::Arc;
use std::time::Duration;

use askama::Template;
use roadstead_api::GatewayStatus;
use roadstead_api::cluster_state::NodeStatus;
use roadstead_config::Config;
use roadstead_metadata_client::Timestamp;
use roadstead_replication::{PeerReport, SiteReport};
use roadstead_storage_driver::DiskSpace;
use serde_json::{Value, json};

use crate::format;
use crate::frame::Frame;

/// A mirrored registry.
#[derive(Debug)]
pub(crate) struct MirrorStatus {
    /// The repositories here; empty for all.
    pub prefix: String,
    pub url: String,
    /// Whether it answered the last request of some node.
    pub has_answered: bool,
    /// The nodes whose last request failed; for a single registry, an empty name.
    pub failing_at: Vec<String>,
}

/// A member of the metadata service.
#[derive(Debug)]
pub(crate) struct MemberStatus {
    pub address: String,
    /// `None` if it does not answer.
    pub version: Option<String>,
    /// `leader`, `voter` or `learner`, or the reason why it has stopped.
    pub role: String,
    pub has_failed: bool,
    pub running: Option<Duration>,
}

#[derive(Debug, Template)]
#[template(path = "status.html")]
pub(crate) struct StatusView<'a> {
    pub frame: &'a Frame,
    /// Sentences about problems that the other fields do not show.
    pub problems: Vec<String>,
    /// The settings of the process that answers.
    pub config: Arc<Config>,
    pub is_read_only: bool,
    pub disk: Option<DiskSpace>,
    /// The storage of this process fails.
    pub is_degraded: bool,
    /// At some node, the storage has refused an operation that pushes need.
    pub refuses_pushes: bool,
    /// `None` while the metadata service does not answer.
    pub uploads: Option<usize>,
    /// What the garbage collection is doing.
    pub collection: Option<String>,
    /// The time between two collections. `None` if none starts by itself.
    pub interval: Option<Duration>,
    /// `None` without replication.
    pub replication: Option<Result<SiteReport, String>>,
    pub mirrors: Vec<MirrorStatus>,
    pub gateways: Vec<GatewayStatus>,
    pub nodes: Vec<NodeStatus>,
    pub members: Vec<MemberStatus>,
    /// The time of the metadata log.
    pub now: Timestamp,
}

impl StatusView<'_> {
    /// For `roadstead status`.
    pub(crate) fn document(&self) -> Value {
        let part = |kind: &str, name: &str, state: &str, version: Option<&str>| json!({"kind": kind, "name": name, "state": state, "version": version});
        let mut parts = Vec::new();
        let gateways = self.gateways.iter();
        parts.extend(gateways.map(|it| part("gateway", &it.name, &it.state(), Some(&it.version))));
        let nodes = self.nodes.iter();
        parts.extend(nodes.map(|it| part("node", &it.address, it.state(), Some(&it.version))));
        let members = self.members.iter();
        parts
            .extend(members.map(|it| part("member", &it.address, &it.role, it.version.as_deref())));
        parts.extend(self.mirrors.iter().map(|it| {
            let state = match (it.failing_at.is_empty(), it.has_answered) {
                (false, _) => &it.failure(),
                (true, true) => "works",
                (true, false) => "not asked yet",
            };
            let name = format!("{} {}", it.prefix, it.url);
            part("mirror", name.trim_start(), state, None)
        }));
        let peers = self.peers().iter();
        parts.extend(peers.map(|it| part("peer", &it.status.name, it.state.label(), None)));
        let refuses = self.is_read_only || self.is_degraded || self.refuses_pushes;
        json!({
            "problems": self.all_problems(),
            "accepts_pushes": !refuses && self.uploads.is_some(),
            "uploads": self.uploads,
            "free_space": self.disk.map(|it| it.to_string()),
            "collection": self.collection,
            "configuration": self.file(),
            "login": self.config.auth.kind(),
            "tls": self.config.http.tls.is_some(),
            "parts": parts,
        })
    }

    fn file(&self) -> Option<String> {
        let path = std::path::absolute(self.config.file.as_ref()?).ok()?;
        Some(path.display().to_string())
    }

    fn peers(&self) -> &[PeerReport] {
        match &self.replication {
            Some(Ok(report)) => &report.peers,
            Some(Err(_)) | None => &[],
        }
    }

    fn joined(&self, node: &NodeStatus) -> String {
        let joined = node.joined_for(self.now);
        joined.map(format::duration).unwrap_or_default()
    }

    fn lag(peer: &PeerReport) -> String {
        let lag = peer.lag_seconds.map(Duration::from_secs);
        lag.map(format::duration).unwrap_or_default()
    }

    /// The gravest first. Commands stand in backticks.
    fn all_problems(&self) -> Vec<String> {
        let mut all = Vec::new();
        if self.uploads.is_none() {
            all.push(
                "The metadata service does not answer: pulls go on, and pushes are refused"
                    .to_owned(),
            );
        }
        if self.is_degraded && !self.nodes.iter().any(|node| node.is_degraded) {
            all.push(
                "The storage fails: last-known content is served, and pushes are refused"
                    .to_owned(),
            );
        }
        all.extend(self.nodes.iter().filter_map(NodeStatus::problem));
        if let Some(disk) = self.disk.filter(DiskSpace::is_low) {
            all.push(format!(
                "The storage has little free space: {disk}. `roadstead usage` shows what holds it"
            ));
        }
        let failed = self.members.iter().filter(|member| member.has_failed);
        all.extend(
            failed.map(|it| format!("Member {} of the metadata service: {}", it.address, it.role)),
        );
        all.extend(self.problems.iter().cloned());
        if let Some(Err(reason)) = &self.replication {
            all.push(format!(
                "The status of replication cannot be read: {reason}"
            ));
        }
        for peer in self.peers() {
            let (name, problems) = (&peer.status.name, peer.problems.iter());
            all.extend(problems.map(|it| format!("Replication from {name}: {it}")));
        }
        let failing = self.mirrors.iter().filter(|it| !it.failing_at.is_empty());
        all.extend(failing.map(|it| {
            format!(
                "The mirrored registry {} {}: cached images are served",
                it.url,
                it.failure()
            )
        }));
        all
    }
}

impl MirrorStatus {
    fn failure(&self) -> String {
        match self.failing_at.join(", ").as_str() {
            "" => "fails".to_owned(),
            nodes => format!("fails at {nodes}"),
        }
    }
}
