//! The output of `roadstead cluster status`, as text and as JSON.

use std::collections::BTreeSet;

use roadstead_metadata_client::{AdminError, Certificate, StatusResponse, wrong_clocks};
use roadstead_server::cluster_state::{LOST_GROUP, NodeFault, NodeStatus, member_remarks};
use roadstead_server::status::{ClusterReport, GroupState};
use serde_json::{Value, json};

use super::tables::{self, number};
use super::{changes, secret_change};
use crate::mirror::output::mirror_tables;
use crate::table::{columns, period};

pub(super) fn report_text(view: &ClusterReport) -> String {
    let mut parts = vec![head(view)];
    parts.extend(tables::processes(view));
    if !view.certificates().is_empty() {
        parts.push(certificates(view));
    }
    if !view.mirrors().is_empty() {
        parts.push(mirror_tables(view.mirrors()));
    }
    parts.extend(view.changes().into_iter().flat_map(changes::paragraphs));
    let problems = problems(view);
    if !problems.is_empty() {
        parts.push(problems.join("\n"));
    }
    parts.join("\n\n")
}

/// The state of the group, and its consequences.
fn head(view: &ClusterReport) -> String {
    let summary = match view.group_state() {
        _ if view.state.is_group_lost => format!("GROUP LOST: {LOST_GROUP}."),
        GroupState::NoLeader(..) if view.has_slow_disk() => {
            "NO LEADER: the members answer, but their disks are too slow for a quorum.".to_owned()
        }
        GroupState::Led(leader) => format!("member {leader} leads"),
        GroupState::OutOfReach => {
            "LEADER OUT OF REACH: a member is in contact with the leader, but this machine cannot reach the leader.\n\
             Pushes may work. Check its firewall and DNS, or ask on another machine."
                .to_owned()
        }
        GroupState::NoQuorum(answering, all) => format!(
            "NO QUORUM: {answering} of {all} voting members answer, {} are needed.\n\
             Pulls go on; pushes are answered with 503 until they are back.\n\
             If their disks are lost for good, run `roadstead cluster recover`.",
            all / 2 + 1
        ),
        GroupState::NoLeader(answering, all) => format!(
            "NO LEADER: {answering} of {all} voting members answer, but there is no leader with a quorum.\n\
             An election takes a second or two: ask again. If this persists, the members cannot reach each other."
        ),
        GroupState::Blank => "NO GROUP YET: it starts when all listed members answer".to_owned(),
        GroupState::Silent => {
            return "NO MEMBER ANSWERS: check that they run, and that cluster.metadata and the secret are correct."
                .to_owned();
        }
    };
    let mut lines = vec![summary];
    if let Some(best) = view.best() {
        lines.push(format!(
            "cluster {}, term {}, log entry {}, open uploads: {}",
            view.cluster().unwrap_or("(no node has joined yet)"),
            best.term,
            number(best.last_log),
            best.open_sessions
        ));
        if !view.has_quorum && !best.blank {
            lines.push(format!(
                "This is the state known to member {}; it may be out of date.",
                best.id
            ));
        }
    }
    lines.join("\n")
}

fn certificates(view: &ClusterReport) -> String {
    let names = ["CERTIFICATE", "GOOD FOR"];
    let mut rows = vec![names.map(str::to_owned)];
    rows.extend(view.certificates().iter().map(|certificate| {
        let seconds_until_expiry = match (
            certificate.not_after,
            view.seconds_until_expiry(certificate),
        ) {
            (None, _) => "not yet issued".to_owned(),
            (Some(_), None) => "EXPIRED".to_owned(),
            (Some(_), Some(seconds)) => period(seconds),
        };
        [certificate.names.clone(), seconds_until_expiry]
    }));
    rows[1..].sort();
    columns(&rows, [false, false])
}

fn degraded_nodes(view: &ClusterReport) -> Option<String> {
    let (nodes, all) = (view.state.nodes.iter(), view.state.nodes.len());
    let degraded = nodes.filter(|node| node.is_degraded).count();
    (degraded > 0).then(|| {
        format!(
            "DEGRADED: the storage fails at {degraded} of {all} nodes. They serve cached content, and refuse pushes that no other node can take.\n  \
             Their logs have the cause, under \"storage outage\"."
        )
    })
}

/// The sentences of the web UI's Status. The head explains why nodes have no lease without a quorum.
fn node_problems(view: &ClusterReport) -> Vec<String> {
    let nodes = &view.state.nodes;
    let is_led = view.has_quorum && !view.state.is_group_lost;
    let unexplained = nodes.iter().filter(|node| match node.fault() {
        Some(NodeFault::NoLease) => is_led,
        Some(NodeFault::Degraded | NodeFault::NoAnswer) => false,
        _ => true,
    });
    let mut problems = Vec::from_iter(degraded_nodes(view));
    problems.extend(unexplained.filter_map(NodeStatus::problem));
    problems.extend(view.state.gateway_problems());
    let low = nodes.iter().find_map(|it| it.announced.low_space.as_ref());
    problems.extend(low.map(|space| format!("The storage has little free space: {space}")));
    let reported = nodes.iter().flat_map(|it| &it.announced.report.problems);
    let distinct: BTreeSet<_> = reported.collect();
    problems.extend(distinct.into_iter().cloned());
    problems
}

/// Problems that an operator should look into.
fn problems(view: &ClusterReport) -> Vec<String> {
    // This command has older lines of its own for the other kinds, which scripts may search for.
    let mut shared = view.problems();
    shared.retain(|problem| {
        matches!(
            problem.kind,
            "failed requests" | "machine" | "membership" | "settings" | "start"
        )
    });

    let mut problems: Vec<_> = shared.into_iter().map(|problem| problem.sentence).collect();
    problems.extend(node_problems(view));
    let versions = view.versions();
    if versions.len() > 1 {
        problems.push("versions differ:".to_owned());
        let each = versions.iter();
        problems.extend(each.map(|(version, who)| format!("  {version}: {}", who.join(", "))));
    }
    if let Some((ahead, behind, seconds)) = view.clocks_apart() {
        let apart = period(seconds);
        problems.push(format!(
            "clocks differ: that of member {ahead} is {apart} ahead of that of member {behind}. Uploads expire by the \
             leader's clock: set all by NTP"
        ));
    }
    let clocks = wrong_clocks(&view.answers);
    problems.extend(clocks.iter().map(|it| format!("the {it}")));
    for certificate in view.certificates() {
        let Certificate { names, failure, .. } = certificate;
        if !failure.is_empty() {
            problems.push(format!("no certificate was issued for {names}: {failure}"));
        }
    }
    problems.extend(secret_change::lines(view));
    problems.extend(view.retention.iter().cloned());
    if let Err(error) = &view.mirrors {
        problems.push(format!("the space of the mirrors is unknown: {error}"));
    }
    if let Some(error) = &view.unread {
        problems.push(format!("nodes that reach no member are unknown: {error}"));
    }
    problems.extend(member_problems(view));
    problems
}

fn member_problems(view: &ClusterReport) -> Vec<String> {
    let mut problems = member_remarks(&view.answers);
    for member in view.members() {
        if let Some(failure) = view.one_way(member) {
            problems.push(format!(
                "member {} runs, but the leader cannot call it at {}: {failure}\n  \
                 It does not count for the quorum. Check its metadata.addr, DNS and firewalls.",
                member.id, member.addr
            ));
        }
    }

    // A silent machine has one line, unless nothing is known of it.
    let is_blind = view.is_blind();
    let needs_line = |addr: &str| is_blind || !view.is_machine(addr);
    for (addr, answer) in &view.answers {
        match answer {
            Err(_) if !needs_line(addr) => {}
            Err(error) => problems.push(format!("{addr}: {error}")),
            Ok(status) if status.blank && status.waiting.is_empty() => {
                let id = status.id;
                problems.push(format!(
                    "{addr}: member {id} has no state and belongs to no group yet"
                ));
            }
            Ok(status) if !status.failure.is_empty() => problems.push(format!(
                "{addr}: member {} has failed: {}",
                status.id, status.failure
            )),
            Ok(_healthy) => {}
        }
    }
    if !is_blind
        && view
            .answers
            .iter()
            .any(|(addr, answer)| answer.is_err() && needs_line(addr))
    {
        let hint = "A member with a full disk or a damaged log exits at startup, as does a machine whose volume is not mounted; its last log line names the remedy.";
        problems.push(hint.to_owned());
    }
    problems
}

pub(super) fn json(view: &ClusterReport) -> String {
    let group = view.best().map(|best| {
        let members = view.members().iter().map(|member| {
            let status = view.status_of(member.id);
            json!({
                "id": member.id,
                "addr": member.addr,
                "role": view.role(member),
                "answers": status.is_some(),
                "unreachable": view.one_way(member),
                "behind": view.behind(member),
                "applied": status.and_then(|status| status.applied),
                "up_seconds": status.map(|status| status.up_seconds),
                "version": status.map(|status| status.version.clone()),
            })
        });
        json!({
            "leader": best.leader,
            "term": best.term,
            "last_log": best.last_log,
            "open_uploads": best.open_sessions,
            "members": members.collect::<Vec<_>>(),
        })
    });
    let nodes = view.state.nodes.iter().map(|node| node_json(view, node));
    let gateways = view.state.gateways.iter().map(|it| {
        json!({"name": it.name, "state": it.state(), "version": it.version, "nodes_down": it.down})
    });
    let certificates = view.certificates().iter().map(|certificate| {
        json!({
            "names": certificate.names,
            "good_for_seconds": view.seconds_until_expiry(certificate),
            "failure": Some(&certificate.failure).filter(|failure| !failure.is_empty()),
        })
    });
    let answers = view
        .answers
        .iter()
        .map(|(addr, status)| answer(addr, status));
    json!({
        "cluster": view.cluster(),
        "quorum": view.has_quorum,
        "group": group,
        "group_lost": view.state.is_group_lost,
        "gateways": gateways.collect::<Vec<_>>(),
        "problems": problems(view),
        "nodes": nodes.collect::<Vec<_>>(),
        "certificates": certificates.collect::<Vec<_>>(),
        "changes": view.changes().map(changes::json),
        "mirrors": view.mirrors(),
        "retention_problems": view.retention,
        "secret_change_waits_for": secret_change::obstacles(view),
        "versions": view.versions(),
        "asked": answers.collect::<Vec<_>>(),
    })
    .to_string()
}

fn node_json(view: &ClusterReport, node: &NodeStatus) -> Value {
    json!({
        "id": node.lease.as_ref().map(|(id, _)| id.to_string()),
        "addr": node.address,
        "lease": node.lease.as_ref().map(|(_, lease)| lease.epoch),
        "state": node.state(),
        "degraded": node.is_degraded,
        "clock_offset_seconds": view.clock_offset(node),
        "joined_seconds": view.joined_for(node),
        "version": node.version,
    })
}

fn answer(addr: &str, status: &Result<StatusResponse, AdminError>) -> Value {
    match status {
        Ok(status) => json!({
            "addr": addr,
            "id": status.id,
            "blank": status.blank,
            "term": status.term,
            "leader": status.leader,
            "snapshot": status.snapshot,
            "failure": Some(&status.failure).filter(|failure| !failure.is_empty()),
        }),
        Err(error) => json!({ "addr": addr, "error": error.to_string() }),
    }
}

#[cfg(test)]
mod tests;
