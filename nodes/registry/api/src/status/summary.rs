//! What clients get: the first words of the status.

use super::{ClusterReport, GroupState};
use crate::cluster_state::{ClusterState, NodeStatus};
use crate::failed_requests::FailureSeries;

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
    /// At some node, the storage has refused an operation that pushes need. The others share that storage.
    Refused,
}

/// The storage as the observer has just found it. Idle nodes learn of a failure only by their next request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ObservedStorage {
    Usable,
    Unwritable,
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
            observed => observed,
        };

        let failures = state.lasting_failures();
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
            PushService::Accepted if failures.is_some_and(FailureSeries::has_mostly_timeouts) => {
                "Some pulls or pushes hang."
            }
            PushService::Accepted if failures.is_some() => "Some pulls or pushes fail.",
            PushService::Accepted if state.lacks_gateway() => {
                "No gateway runs. Pulls and pushes work only at the nodes themselves."
            }
            PushService::Accepted => "Pulls and pushes work.",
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

    if serving.is_empty() {
        PushService::NoNode
    } else if leaves_none(&|node| !node.announced.details.is_read_only) {
        PushService::ReadOnly
    } else if leaves_none(&|node| !node.is_degraded) {
        PushService::NoStorage
    } else if leaves_none(&|node| is_led && !node.announced.lacks_lease) {
        PushService::NoMetadata
    } else if serving
        .iter()
        .any(|node| node.announced.report.refuses_pushes)
    {
        PushService::Refused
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
