//! The problems in the announcements of nodes and gateways. Each is named once, however many nodes have it.

use std::collections::BTreeMap;

use roadstead_storage_state::PushRefusal;
use roadstead_util::{Problem, Severity};

use crate::cluster_state::{ClusterState, NodeFault, NodeStatus};

/// The nodes that a sentence names at most.
const NAMED: usize = 5;

/// The nodes and gateways that clients miss. Without a leader no node has a lease, which then needs no mention.
pub(super) fn of_service(state: &ClusterState, is_led: bool) -> Vec<Problem> {
    let mut problems = Vec::new();
    let mut degraded = Vec::new();
    let mut refusing = Vec::new();

    for node in state.nodes.iter().filter(|node| !node.is_draining()) {
        match node.fault() {
            // The problem of its machine, or of the quorum, explains it.
            None | Some(NodeFault::NoAnswer) => {}
            Some(NodeFault::NoLease) if !is_led => {}
            Some(NodeFault::Degraded) => degraded.push(node),
            Some(NodeFault::RefusesPushes) => refusing.push(node),
            Some(_) => problems.extend(
                node.problem()
                    .map(|sentence| Problem::outage("node", sentence)),
            ),
        }
    }

    if !degraded.is_empty() {
        let sentence = format!(
            "The storage fails{}: last-known content is served, and pushes are refused. The log has the cause, under \"storage outage\"",
            place(&degraded, &state.nodes)
        );
        problems.push(Problem::outage("storage", sentence));
    }
    if let Some(first) = refusing.first() {
        let details = &first.announced.details;
        let refusal = details.sentences_of(PushRefusal::KIND).next();
        let refusal = refusal.map_or(PushRefusal::SENTENCE, String::as_str);
        problems.push(Problem::outage(
            "storage",
            format!("{refusal}{}", place(&refusing, &state.nodes)),
        ));
    }

    problems.extend(failed_requests(state));

    if state.lacks_gateway() {
        let sentence = "No gateway has checked the nodes lately: start one, unless clients no longer use gateways";
        problems.push(Problem::warning("gateway", sentence));
    } else {
        problems.extend(
            state
                .gateway_problems()
                .map(|sentence| Problem::warning("gateway", sentence)),
        );
    }
    problems
}

fn failed_requests(state: &ClusterState) -> Option<Problem> {
    let sentence = if state.lasting_failures()?.has_mostly_timeouts() {
        "Clients keep waiting because requests to the storage time out: check the storage, and the network on the way to it"
    } else {
        "Clients keep getting server errors: the log has the causes, under \"response completed with error\""
    };

    let has_failures = |node: &&NodeStatus| node.failed_requests().is_some();
    let failing: Vec<_> = state.nodes.iter().filter(has_failures).collect();
    let sentence = format!("{sentence}{}", place(&failing, &state.nodes));
    Some(Problem::new(Severity::Symptom, "failed requests", sentence))
}

/// The problems that nodes have found in their own parts.
pub(super) fn reported(nodes: &[NodeStatus]) -> Vec<Problem> {
    let mut reporters: BTreeMap<&str, Vec<&NodeStatus>> = BTreeMap::new();
    for node in nodes {
        // A refusal of writes counts as an outage of the service.
        let refusals: Vec<_> = node
            .announced
            .details
            .sentences_of(PushRefusal::KIND)
            .collect();
        for sentence in &node.announced.report.problems {
            if !refusals.contains(&sentence) {
                reporters.entry(sentence).or_default().push(node);
            }
        }
    }

    let mut problems = Vec::new();
    for (sentence, having) in reporters {
        problems.push(Problem::warning(
            "node",
            format!("{sentence}{}", place(&having, nodes)),
        ));
    }

    // Nodes count at different times. The observing one has just done so.
    let observer = nodes.iter().find(|node| node.is_observer);
    let counters = observer.map_or(nodes, std::slice::from_ref);
    let quotas: BTreeMap<_, _> = counters
        .iter()
        .flat_map(|node| &node.announced.details.quotas)
        .collect();
    problems.extend(
        quotas
            .into_values()
            .map(|sentence| Problem::warning("quota", sentence)),
    );
    problems
}

/// Two nodes that disagree in something that all must have alike.
pub(super) struct Difference<'a> {
    pub(super) subject: &'a str,
    /// It has the rarest value, and `other` the most frequent one.
    pub(super) node: &'a NodeStatus,
    pub(super) other: &'a NodeStatus,
}

impl Difference<'_> {
    pub(super) fn problem(&self) -> Problem {
        let sentence = format!(
            "Nodes {} and {} have different {}, so a request may succeed at one and fail at the other: give all nodes the same",
            self.node.address, self.other.address, self.subject
        );
        Problem::warning("settings", sentence)
    }
}

/// Only nodes of one version are compared, since a release may describe equal settings differently.
pub(super) fn differences(nodes: &[NodeStatus]) -> Vec<Difference<'_>> {
    let mut holders: BTreeMap<_, BTreeMap<&str, Vec<&NodeStatus>>> = BTreeMap::new();
    for node in nodes {
        for (subject, fingerprint) in &node.announced.details.settings {
            let values = holders.entry((subject, &node.version)).or_default();
            values.entry(fingerprint).or_default().push(node);
        }
    }

    let mut differences = Vec::new();
    for ((subject, _version), values) in holders {
        let mut groups: Vec<_> = values.into_values().collect();
        groups.sort_by_key(Vec::len);
        if let [rarest, .., most_frequent] = groups.as_slice()
            && let Some((node, other)) = rarest.first().zip(most_frequent.first())
        {
            differences.push(Difference {
                subject,
                node,
                other,
            });
        }
    }
    differences
}

/// Names the nodes that have a problem, unless all have it.
fn place(having: &[&NodeStatus], all: &[NodeStatus]) -> String {
    if having.len() == all.len() {
        return String::new();
    }

    let named: Vec<_> = having
        .iter()
        .take(NAMED)
        .map(|node| node.address.as_str())
        .collect();
    match having.len() - named.len() {
        0 => format!(" (at {})", named.join(", ")),
        more => format!(" (at {} and {more} more)", named.join(", ")),
    }
}
