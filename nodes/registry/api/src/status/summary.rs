//! What clients get: the first words of the status.

use super::{ClusterReport, GroupState};
use crate::cluster_state::{ClusterState, NodeStatus};
use crate::failed_requests::FailureSeries;
use crate::node_reports::RefusalScope;

#[derive(Debug)]
pub struct Summary {
    /// Such as "reg2 is down. Pulls and pushes work. One more failure stops pushes."
    pub text: String,
    pub serves_pulls: bool,
    pub pushes: PushService,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PushService {
    Accepted,
    /// By an operator's choice, so this is no problem.
    ReadOnly,
    NoNode,
    NoStorage,
    NoMetadata,
    /// The storage is full, or has refused each node an operation that pushes need.
    Refused,
    Hanging,
}

/// The storage as the observer has just found it. Idle nodes learn of a failure only by their next request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ObservedStorage {
    Usable,
    Unwritable,
    Hanging,
    Unreadable,
}

impl Summary {
    pub(super) fn of(
        state: &ClusterState,
        cluster: Option<&ClusterReport>,
        storage: ObservedStorage,
    ) -> Self {
        let nodes = &state.nodes;
        let group = cluster.map(ClusterReport::group_state);
        let is_blind = cluster.is_some_and(ClusterReport::is_blind);
        let is_led = matches!(
            group,
            None | Some(GroupState::Led(_) | GroupState::OutOfReach)
        );

        let serving: Vec<_> = nodes.iter().filter(|node| node.takes_requests()).collect();
        let serves_pulls = serving
            .iter()
            .any(|node| !node.announced.details.fails_reads);
        let pushes = match pushes(&serving, is_led) {
            PushService::Accepted if storage == ObservedStorage::Unreadable => {
                PushService::NoStorage
            }
            PushService::Accepted if storage == ObservedStorage::Unwritable => PushService::Refused,
            PushService::Accepted if storage == ObservedStorage::Hanging => PushService::Hanging,
            observed => observed,
        };

        let failures = state.lasting_failures();
        let has_hanging_writes = serving.iter().any(|node| node.has_hanging_writes());
        let is_rejected = serving
            .iter()
            .all(|node| node.has_problem("certificate name"));
        let has_machines = cluster.is_some_and(|cluster| !cluster.machines.is_empty());
        let service = match pushes {
            PushService::NoNode if nodes.iter().any(NodeStatus::answers_clients) => {
                "No node is in service, so pulls and pushes fail at a balancer."
            }
            PushService::NoNode if is_blind && !has_machines => {
                "No member answers. Running nodes may still serve pulls."
            }
            PushService::NoNode if is_blind => "No process of the cluster answers.",
            PushService::NoNode if nodes.is_empty() => "No node is running. Pulls and pushes fail.",
            PushService::NoNode => "Pulls and pushes fail.",
            _ if !serves_pulls => "Only cached images can be pulled. Pushes fail.",
            _ if storage == ObservedStorage::Unreadable => {
                "The storage cannot be read from here. Pulls and pushes may fail."
            }
            PushService::Accepted | PushService::ReadOnly if is_rejected => {
                "Clients that verify the certificate cannot pull or push."
            }
            PushService::Accepted
                if has_hanging_writes
                    || failures.is_some_and(FailureSeries::has_mostly_timeouts) =>
            {
                "Some pulls or pushes hang."
            }
            PushService::Accepted if failures.is_some() => "Some pulls or pushes fail.",
            PushService::Accepted if state.lacks_gateway() => {
                "No gateway runs. Pulls and pushes work only at the nodes themselves."
            }
            PushService::Accepted => "Pulls and pushes work.",
            PushService::Hanging => "Pulls work. Pushes hang.",
            PushService::ReadOnly => "Pulls work. The registry is read-only.",
            // Other nodes may reach the members, and take the pushes that this one relays.
            PushService::NoMetadata if is_blind => {
                "Pulls work. Pushes fail, unless another node reaches the metadata service."
            }
            PushService::NoStorage | PushService::NoMetadata | PushService::Refused => {
                "Pulls work. Pushes fail."
            }
        };

        let cluster = cluster.filter(|_| !is_blind);
        let mut sentences = Vec::from_iter(cluster.and_then(down));
        sentences.push(service.to_owned());
        if pushes == PushService::Accepted
            && cluster.and_then(ClusterReport::spare_voters) == Some(0)
        {
            sentences.push("One more failure stops pushes.".to_owned());
        }

        Self {
            text: sentences.join(" "),
            serves_pulls,
            pushes,
        }
    }
}

/// One able node is enough, since the others relay their pushes to it.
fn pushes(serving: &[&NodeStatus], is_led: bool) -> PushService {
    let mut able = serving.to_vec();
    let mut leaves_none = |is_able: &dyn Fn(&NodeStatus) -> bool| {
        able.retain(|node| is_able(node));
        able.is_empty()
    };

    let is_full = serving
        .iter()
        .any(|node| node.announced.details.push_refusal == Some(RefusalScope::AllNodes));

    if serving.is_empty() {
        PushService::NoNode
    } else if leaves_none(&|node| !node.announced.details.is_read_only) {
        PushService::ReadOnly
    } else if leaves_none(&|node| !node.is_degraded) {
        PushService::NoStorage
    } else if leaves_none(&|node| is_led && !node.announced.lacks_lease) {
        PushService::NoMetadata
    } else if is_full || leaves_none(&|node| !node.announced.report.refuses_pushes) {
        PushService::Refused
    } else if leaves_none(&|node| !node.has_hanging_writes()) {
        PushService::Hanging
    } else {
        PushService::Accepted
    }
}

fn down(cluster: &ClusterReport) -> Option<String> {
    let names: Vec<_> = cluster
        .down()
        .into_iter()
        .map(|address| cluster.short_name(address))
        .collect();
    match names.split_last()? {
        (only, []) => Some(format!("{only} is down.")),
        (last, others) => Some(format!("{} and {last} are down.", others.join(", "))),
    }
}
