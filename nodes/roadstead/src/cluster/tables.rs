//! The processes in the output of `roadstead cluster status`: a row for each machine, and for each separate role.

use std::collections::BTreeSet;

use roadstead_metadata_client::StatusResponse;
use roadstead_server::GatewayStatus;
use roadstead_server::cluster_state::NodeStatus;

use super::view::ClusterReport;
use crate::table::{columns, period};

const NO_ANSWER: &str = "no answer";

pub(super) fn processes(view: &ClusterReport) -> impl Iterator<Item = String> {
    let tables = [machines(view), members(view), nodes(view), gateways(view)];
    tables.into_iter().flatten()
}

/// `None` without rows.
fn table<const N: usize>(
    names: [&str; N],
    rows: impl Iterator<Item = [String; N]>,
    right: [bool; N],
) -> Option<String> {
    let rows: Vec<_> = std::iter::once(names.map(str::to_owned))
        .chain(rows)
        .collect();
    (rows.len() > 1).then(|| columns(&rows, right))
}

fn machines(view: &ClusterReport) -> Option<String> {
    let names = [
        "MACHINE", "MEMBER", "ROLE", "BEHIND", "NODE", "GATEWAY", "UP", "VERSION",
    ];
    let (nodes, gateways) = (&view.state.nodes, &view.state.gateways);
    let addresses: BTreeSet<_> = view.machines().collect();
    let rows = addresses.into_iter().map(|address| {
        let member = view.members().iter().find(|it| it.addr == *address);
        // A machine with a new disk answers under another id.
        let asked = view.answers.iter().find(|it| it.0 == *address);
        let status = member.and_then(|it| view.status_of(it.id));
        let status = status.or_else(|| asked?.1.as_ref().ok());
        let node = nodes
            .iter()
            .find(|it| it.announced.machine.as_ref() == Some(address));
        let gateway = gateways.iter().find(|it| it.name == *address);
        let gateway = gateway.filter(|_| !view.is_silent(address));
        let up = status.map(|it| it.up_seconds);
        let version = match member {
            Some(_) => status.map(|it| it.version.as_str()),
            None => node.map(|it| it.version.as_str()),
        };
        [
            address.clone(),
            number(member.map(|it| it.id)),
            member.map_or("-", |it| view.role(it)).to_owned(),
            number(member.and_then(|it| view.behind(it))),
            node.map_or("-", NodeStatus::state).to_owned(),
            gateway.map_or_else(dash, GatewayStatus::state),
            up.or_else(|| view.joined_for(node?))
                .map_or_else(dash, period),
            version.unwrap_or(NO_ANSWER).to_owned(),
        ]
    });
    table(
        names,
        rows,
        [false, true, false, true, false, false, true, false],
    )
}

fn members(view: &ClusterReport) -> Option<String> {
    let names = [
        "MEMBER", "ADDRESS", "ROLE", "BEHIND", "APPLIED", "UP", "VERSION",
    ];
    let members = view
        .members()
        .iter()
        .filter(|it| !view.is_machine(&it.addr));
    let rows = members.map(|member| {
        let status = view.status_of(member.id);
        let cell = |text: fn(&StatusResponse) -> String| status.map_or_else(dash, text);
        [
            member.id.to_string(),
            member.addr.clone(),
            view.role(member).to_owned(),
            number(view.behind(member)),
            cell(|status| number(status.applied)),
            cell(|status| period(status.up_seconds)),
            status
                .map_or(NO_ANSWER, |status| &status.version)
                .to_owned(),
        ]
    });
    table(names, rows, [true, false, false, true, true, true, false])
}

fn nodes(view: &ClusterReport) -> Option<String> {
    let names = ["NODE", "STATE", "LEASE", "SINCE", "VERSION"];
    let nodes = view
        .state
        .nodes
        .iter()
        .filter(|it| it.announced.machine.is_none());
    let rows = nodes.map(|node| {
        [
            node.address.clone(),
            node.state().to_owned(),
            number(node.lease.as_ref().map(|(_, lease)| lease.epoch)),
            view.joined_for(node).map_or_else(dash, period),
            node.version.clone(),
        ]
    });
    table(names, rows, [false, false, true, true, false])
}

fn gateways(view: &ClusterReport) -> Option<String> {
    let gateways = view
        .state
        .gateways
        .iter()
        .filter(|it| !view.is_machine(&it.name));
    let rows = gateways.map(|it| [it.name.clone(), it.state(), it.version.clone()]);
    table(["GATEWAY", "STATE", "VERSION"], rows, [false; 3])
}

fn dash() -> String {
    "-".to_owned()
}

pub(super) fn number(number: Option<u64>) -> String {
    number.map_or_else(dash, |number| number.to_string())
}
