//! Nodes from the metadata service: those that hold a lease. Without a quorum, those that can still be found.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use roadstead_config::{ExpectedStatus, GatewaySettings};
use roadstead_metadata_client::{ClusterView, KnownView, Node, RemoteMetadata};
use roadstead_util::{FailureStreak, Supervisor, Worker};
use tokio::sync::{Notify, watch};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::known_nodes::{KnownNodes, NodeList};
use super::{ConfiguredNodes, NodeInfo};
use crate::StateFile;

/// The polling interval. Health checks detect lost nodes; polling finds new, draining and removed ones.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A metadata service with a quorum answers a starting gateway sooner.
const FIRST_ANSWER_WITHIN: Duration = Duration::from_millis(500);

/// Nodes are replaced during an outage, and the name is resolved only then.
const RESOLVE_FALLBACK_EVERY: Duration = Duration::from_secs(2);

/// Each listing is a request to the storage.
const LIST_STORED_EVERY: Duration = Duration::from_secs(5);

/// Lists the nodes that have written their address to the storage.
pub type StoredNodes = Box<dyn Fn() -> BoxFuture<'static, Vec<NodeInfo>> + Send + Sync>;

/// The name that nodes report for a registry without authentication.
const NO_AUTHENTICATION: &str = "none";

/// The nodes of a cluster. While the metadata service is unreachable, the last list stays valid.
#[derive(derive_more::Debug)]
pub struct ClusterNodes {
    pub(crate) metadata: Arc<RemoteMetadata>,
    /// `cluster.metadata`, which tells the file of this cluster from that of another.
    members: Vec<String>,
    fallback: ConfiguredNodes,
    file: Option<StateFile>,
    /// Only a gateway inside a node has the storage.
    #[debug(skip)]
    pub stored: Option<StoredNodes>,
    pub(crate) knowledge: Arc<ClusterKnowledge>,
}

/// The gateway's knowledge of a cluster's nodes, to which discovery and health checks contribute.
#[derive(Debug, Default)]
pub struct ClusterKnowledge {
    known: Mutex<KnownNodes>,
    sender: watch::Sender<Vec<NodeInfo>>,
    /// Notified with each change of the list.
    changed: Notify,
}

impl ClusterKnowledge {
    /// Records whether a node has asked its health check for credentials.
    pub(crate) fn record_auth(&self, node: &str, is_protected: bool) {
        self.update(|known| known.record_auth(node, is_protected));
    }

    /// Whether each source has had its say since the start. The list reports a change when this becomes true.
    pub(crate) fn is_complete(&self) -> bool {
        self.known.lock().is_complete()
    }

    fn update(&self, change: impl FnOnce(&mut KnownNodes)) {
        let mut known = self.known.lock();
        let was_complete = known.is_complete();
        change(&mut known);
        let nodes = known.nodes();
        let has_changed = self.sender.send_if_modified(|before| {
            let is_new = *before != nodes || was_complete != known.is_complete();
            *before = nodes;
            is_new
        });
        if has_changed {
            self.changed.notify_one();
        }
    }
}

impl ClusterNodes {
    /// `file` keeps the list for the next start.
    pub fn new(
        metadata: Arc<RemoteMetadata>,
        members: Vec<String>,
        settings: &GatewaySettings,
        file: Option<StateFile>,
    ) -> Self {
        let resolve_every = settings.resolve.min(RESOLVE_FALLBACK_EVERY);
        Self {
            metadata,
            members,
            fallback: ConfiguredNodes::new(settings.fallback.clone(), resolve_every),
            file,
            stored: None,
            knowledge: Arc::default(),
        }
    }

    /// The nodes with a lease, for `roadstead check --connect`.
    pub fn listed(view: &ClusterView) -> Vec<NodeInfo> {
        let mut known = KnownNodes::default();
        known.confirm(list(view));
        known.nodes()
    }

    fn update(&self, change: impl FnOnce(&mut KnownNodes)) {
        self.knowledge.update(change);
    }

    fn known(&self) -> MutexGuard<'_, KnownNodes> {
        self.knowledge.known.lock()
    }

    async fn poll_leader(&self) {
        let failures = FailureStreak::default();
        let mut last = KnownView::default();
        loop {
            match self.metadata.refresh_view(&mut last).await {
                Ok(()) => {
                    if failures.end() {
                        tracing::info!("metadata service reachable again");
                    }
                    self.update(|known| known.confirm(list(&last.view)));
                }
                Err(_) if !failures.begin() => {}
                Err(error) => {
                    let consequence = self.known().consequence();
                    tracing::warn!(%error, "metadata service unreachable; {consequence}");
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Asks each member for its own state, while no quorum answers.
    async fn poll_members(&self) {
        sleep(FIRST_ANSWER_WITHIN).await;
        loop {
            if self.known().is_unconfirmed() {
                for answer in self.metadata.last_known(false).await {
                    let announced = answer.announced.iter().filter_map(|it| NodeInfo::parse(it));
                    self.update(|known| {
                        known.suggest(list(&answer.view), "a member");
                        known.add_announced(announced);
                    });
                }
                self.update(|known| known.has_asked_members = true);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Lists the addresses in the storage, while no quorum answers.
    async fn poll_storage(&self) {
        let Some(stored) = &self.stored else { return };
        loop {
            sleep(FIRST_ANSWER_WITHIN).await;
            if self.known().is_unconfirmed() {
                let nodes = stored().await;
                self.update(|known| known.add_announced(nodes.into_iter()));
                sleep(LIST_STORED_EVERY).await;
            }
        }
    }

    /// Asks the members for the cluster's id, and again after each join: the metadata service may be a new one.
    async fn identify(&self) {
        let mut identified_at = None;
        loop {
            let last_join = Some(self.known().last_join());
            if identified_at != last_join {
                let answers = self.metadata.status().await.into_iter();
                let ids = answers.filter_map(|(_, answer)| Some(answer.ok()?.cluster));
                let mut ids: BTreeSet<_> = ids.filter(|id| !id.is_empty()).collect();
                if let Some(id) = ids.pop_first() {
                    // Members that disagree leave the id unknown.
                    self.update(|known| known.cluster = ids.is_empty().then_some(id));
                    identified_at = last_join;
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Resolves `gateway.fallback`, while no quorum answers.
    async fn resolve_fallback(&self) {
        // After the other sources, which know whether the registry is open on purpose.
        sleep(FIRST_ANSWER_WITHIN * 2).await;
        loop {
            let resolving = CancellationToken::new();
            let mut resolved = None;
            let until_confirmed = resolving.clone().drop_guard();
            while self.known().is_unconfirmed() {
                let start = || self.fallback.clone().watch(&resolving);
                let is_resolved = resolved.is_some() || self.fallback.is_fixed();
                let resolved = resolved.get_or_insert_with(start);
                let nodes = resolved.borrow_and_update().clone();
                self.update(|known| {
                    known.fallback = nodes;
                    known.has_resolved_fallback |= is_resolved;
                });
                let _unchanged = tokio::time::timeout(POLL_INTERVAL, resolved.changed()).await;
            }
            drop(until_confirmed);
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the file of the last run. Its protected nodes count before any other source names an open one.
    async fn restore(&self) -> Vec<u8> {
        let Some(file) = &self.file else {
            return Vec::new();
        };
        let saved = file.read().await.unwrap_or_default();
        let last = NodeList::decode(&saved, &self.members).unwrap_or_default();
        self.known().cluster = last.cluster;
        for node in &last.protected {
            tracing::warn!(
                node,
                "the node asked for a login before this gateway's restart; nodes without auth get no requests"
            );
            self.knowledge.record_auth(node, true);
        }
        saved
    }

    /// Suggests the list of the last run, and then saves each change.
    async fn keep_file(&self, mut saved: Vec<u8>) {
        let Some(file) = &self.file else { return };
        sleep(FIRST_ANSWER_WITHIN).await;
        if let Some(last) = NodeList::decode(&saved, &self.members) {
            self.update(|known| known.suggest(last, "metadata.dir"));
        }

        let worker = Worker::new(
            "node list",
            "could not save the node list for a start without the metadata service",
        );
        loop {
            let list = self.known().to_save();
            let content = list.map(|list| list.encode(&self.members));
            if let Some(content) = content.filter(|content| *content != saved)
                && worker.attempt(file.write(content.clone())).await.is_ok()
            {
                saved = content;
            }
            let changed = self.knowledge.changed.notified();
            let _unchanged = tokio::time::timeout(POLL_INTERVAL, changed).await;
        }
    }

    /// The current list, kept up to date until the drain.
    pub(crate) fn watch(self, drain: &CancellationToken) -> watch::Receiver<Vec<NodeInfo>> {
        let receiver = self.knowledge.sender.subscribe();
        Supervisor::until(drain).spawn("cluster discovery", async move {
            let saved = self.restore().await;
            tokio::join!(
                self.identify(),
                self.poll_leader(),
                self.poll_members(),
                self.poll_storage(),
                self.resolve_fallback(),
                self.keep_file(saved)
            );
        });
        receiver
    }
}

fn list(view: &ClusterView) -> NodeList {
    let joined = view.nodes.values().map(|node| node.joined.0);
    NodeList {
        nodes: view.nodes.values().filter_map(info).collect(),
        last_join: joined.max().unwrap_or_default(),
        expect: view.authentication.as_deref().map(expected),
        ..NodeList::default()
    }
}

/// The response to requests without credentials, by the kind of `auth`.
fn expected(authentication: &str) -> ExpectedStatus {
    if authentication == NO_AUTHENTICATION {
        ExpectedStatus::Ok
    } else {
        ExpectedStatus::Unauthorized
    }
}

/// `None` for an invalid address: nodes report their own.
fn info(node: &Node) -> Option<NodeInfo> {
    Some(NodeInfo {
        draining: node.draining,
        ..NodeInfo::parse(&node.address)?
    })
}

#[cfg(test)]
mod tests {
    use roadstead_config::ExpectedStatus;
    use roadstead_metadata_client::Timestamp;

    use super::*;

    #[test]
    fn the_address_of_a_node_is_parsed() {
        let node = |address: &str, draining| Node {
            address: address.to_owned(),
            version: "1".to_owned(),
            epoch: 1,
            joined: Timestamp(1),
            draining,
        };
        let found = info(&node("[::1]:5000", true)).unwrap();
        assert_eq!(
            (found.host.as_str(), found.port, found.draining),
            ("::1", 5000, true)
        );
        assert_eq!(found.name, "[::1]:5000");
        assert!(!info(&node("a:1", false)).unwrap().draining);
        assert_eq!(info(&node("a", false)), None);
    }

    #[test]
    fn only_registries_without_auth_accept_requests_without_credentials() {
        assert_eq!(expected("none"), ExpectedStatus::Ok);
        for kind in ["htpasswd", "token", "silly", "of a later version"] {
            assert_eq!(expected(kind), ExpectedStatus::Unauthorized, "{kind}");
        }
    }
}
