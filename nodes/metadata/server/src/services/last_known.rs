//! Answers without a quorum: the state in this member's own log, and the nodes that serve without a lease.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_machine::{FormatError, MAX_NODES, Machine, encode_nodes};
use roadstead_metadata_client::SealedRecords;
use roadstead_proto::metadata::v1 as wire;
use roadstead_util::millis;
use tokio::time::Instant;
use tonic::Status;

use crate::store::MemberStore;

/// A replay copies the whole state, so callers share one for this time.
const REPLAYED_FOR: Duration = Duration::from_secs(1);

/// Nodes announce themselves every second, or every four while a member hangs.
const ANNOUNCED_FOR: Duration = Duration::from_secs(10);

/// Enough for the longest host name with its port.
const TEXT_BYTES: usize = 300;

/// Enough for a gateway that reaches none of a thousand nodes. A usual report has some hundred bytes.
const REPORT_BYTES: usize = 64 << 10;

/// The parts of a replayed state that are reported.
struct Replayed {
    at: Instant,
    cluster: Option<String>,
    state: wire::LastKnownResponse,
}

#[derive(Default)]
pub(crate) struct LastKnownState {
    replayed: tokio::sync::Mutex<Option<Arc<Replayed>>>,
    /// By address: the last call of a node or gateway, and its time.
    announced: Mutex<BTreeMap<String, (wire::AnnounceRequest, Instant)>>,
    /// By address: the node's last reported clock, and when it arrived.
    clocks: Mutex<BTreeMap<String, (wire::NodeClock, Instant)>>,
}

impl LastKnownState {
    pub(super) fn announce(&self, mut node: wire::AnnounceRequest) -> Result<(), Status> {
        if node.address.len().max(node.cluster.len()) > TEXT_BYTES {
            return Err(Status::invalid_argument("the address is too long"));
        }
        if node.report.len() > REPORT_BYTES {
            node.report = Vec::new();
        }
        let mut announced = self.announced.lock();
        announced.retain(|_, (_, at)| at.elapsed() < ANNOUNCED_FOR);
        if announced.len() >= 2 * MAX_NODES && !announced.contains_key(&node.address) {
            return Err(Status::out_of_range("too many nodes"));
        }
        announced.insert(node.address.clone(), (node, Instant::now()));
        Ok(())
    }

    /// Notes the clock of the calling node, and returns those of all nodes.
    pub(super) fn exchange_clocks(&self, caller: Option<wire::NodeClock>) -> Vec<wire::NodeClock> {
        let mut clocks = self.clocks.lock();
        clocks.retain(|_, (_, at)| at.elapsed() < ANNOUNCED_FOR);
        if let Some(node) = caller
            && node.address.len() <= TEXT_BYTES
            && clocks.len() <= MAX_NODES
        {
            clocks.insert(node.address.clone(), (node, Instant::now()));
        }
        let advanced = clocks.values().map(|(node, at)| wire::NodeClock {
            clock: node.clock.saturating_add(millis(at.elapsed())),
            ..node.clone()
        });
        advanced.collect()
    }

    /// The addresses of the nodes whose storage fails.
    pub(super) fn degraded_nodes(&self) -> Vec<String> {
        self.recent(|node| node.is_degraded.then(|| node.address.clone()))
    }

    pub(super) fn reports(&self, request: &wire::StatusRequest) -> Vec<Vec<u8>> {
        self.recent(|process| request.with_reports.then(|| process.report.clone()))
    }

    fn recent<T>(&self, part: impl Fn(&wire::AnnounceRequest) -> Option<T>) -> Vec<T> {
        let announced = self.announced.lock();
        let recent = announced
            .values()
            .filter(|(_, at)| at.elapsed() < ANNOUNCED_FOR);
        recent.filter_map(|(process, _)| part(process)).collect()
    }

    pub(super) async fn answer(
        &self,
        store: &MemberStore,
        request: wire::LastKnownRequest,
    ) -> Result<wire::LastKnownResponse, Status> {
        let replayed = self.replayed(store).await?;
        let mut state = replayed.state.clone();
        // A node on the storage of another cluster would be refused when it joins.
        let cluster = replayed.cluster.as_ref();
        state.announced =
            self.recent(|it| (Some(&it.cluster) == cluster).then(|| it.address.clone()));
        if !request.with_certificates {
            state.certificates.clear();
        }
        if !request.with_revoked_tokens {
            state.revoked_tokens.clear();
        }
        Ok(state)
    }

    async fn replayed(&self, store: &MemberStore) -> Result<Arc<Replayed>, Status> {
        let mut last = self.replayed.lock().await;
        if let Some(recent) = last.as_ref().filter(|it| it.at.elapsed() < REPLAYED_FOR) {
            return Ok(Arc::clone(recent));
        }
        let read = store.read_replayed(Replayed::of).await;
        let read = read.map_err(|error| Status::internal(error.to_string()))?;
        let read = read.map_err(|error| Status::internal(error.to_string()))?;
        Ok(Arc::clone(last.insert(Arc::new(read))))
    }
}

impl Replayed {
    fn of(machine: &Machine) -> Result<Self, FormatError> {
        let tokens = machine.access_tokens().iter();
        let revoked = tokens.filter(|(_, record)| record.revoked.is_some());
        Ok(Self {
            at: Instant::now(),
            cluster: machine.cluster().map(|id| id.to_string()),
            state: wire::LastKnownResponse {
                nodes: encode_nodes(machine.nodes())?,
                authentication: machine.authentication().map(ToOwned::to_owned),
                storage: machine.storage_id().map(ToOwned::to_owned),
                announced: Vec::new(),
                certificates: SealedRecords::of(machine).encode(),
                revoked_tokens: revoked.flat_map(|(id, _)| id.0).collect(),
            },
        })
    }
}
