//! The processes in the output of `roadstead cluster status`: a row for each machine, and for each separate role.

use std::collections::BTreeSet;

use roadstead_metadata_client::Member;
use roadstead_server::GatewayStatus;
use roadstead_server::cluster_state::NodeStatus;
use roadstead_server::status::ClusterReport;

use crate::table::{Table, columns, or, period};

const NO_ANSWER: &str = "no answer";

pub(super) fn processes(view: &ClusterReport) -> impl Iterator<Item = String> {
    let tables = [machines(view), members(view), nodes(view), gateways(view)];
    tables.into_iter().flatten()
}

fn machines(view: &ClusterReport) -> Option<String> {
    let names = [
        "MACHINE", "MEMBER", "ROLE", "BEHIND", "NODE", "GATEWAY", "UP", "VERSION",
    ];
    let addresses: BTreeSet<_> = view.machines().collect();
    let rows = addresses.into_iter().map(|address| {
        let member = view.member_at(address);
        // A machine with a new disk answers under another id.
        let status = member.and_then(|member| view.status_of(member.id));
        let status = status.or_else(|| view.answer_at(address));
        let node = view.node_of(address);
        let gateway = view
            .state
            .gateways
            .iter()
            .find(|gateway| gateway.name == *address);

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
            or(gateway.map(GatewayStatus::state), "-"),
            or(up.or_else(|| view.joined_for(node?)).map(period), "-"),
            version.unwrap_or(NO_ANSWER).to_owned(),
        ]
    });
    let mut table = vec![names.map(str::to_owned)];
    table.extend(rows);
    let right = [false, true, false, true, false, false, true, false];
    (table.len() > 1).then(|| columns(&table, right))
}

fn members(view: &ClusterReport) -> Option<String> {
    let mut members = Vec::from_iter(view.members());
    members.retain(|it| !view.is_machine(&it.addr));
    let status = |member: &Member| view.status_of(member.id);
    let table = Table::of(&members)
        .right("MEMBER", |it| it.id)
        .left("ADDRESS", |it| &it.addr)
        .left("ROLE", |it| view.role(it))
        .right("BEHIND", |it| number(view.behind(it)))
        .right("APPLIED", |it| number(status(it).and_then(|it| it.applied)))
        .right("UP", |it| {
            or(status(it).map(|it| period(it.up_seconds)), "-")
        })
        .left("VERSION", |it| {
            or(status(it).map(|it| &it.version), NO_ANSWER)
        });
    (!members.is_empty()).then(|| table.text())
}

fn nodes(view: &ClusterReport) -> Option<String> {
    let mut nodes = Vec::from_iter(&view.state.nodes);
    nodes.retain(|it| it.announced.machine.is_none());
    let table = Table::of(&nodes)
        .left("NODE", |it| &it.address)
        .left("STATE", |it| it.state())
        .right("LEASE", |it| number(it.lease.as_ref().map(|it| it.1.epoch)))
        .right("SINCE", |it| or(view.joined_for(it).map(period), "-"))
        .left("VERSION", |it| &it.version);
    (!nodes.is_empty()).then(|| table.text())
}

fn gateways(view: &ClusterReport) -> Option<String> {
    let mut gateways = Vec::from_iter(&view.state.gateways);
    gateways.retain(|it| !view.is_machine(&it.name));
    let table = Table::of(&gateways)
        .left("GATEWAY", |it| &it.name)
        .left("STATE", |it| it.state())
        .left("VERSION", |it| &it.version);
    (!gateways.is_empty()).then(|| table.text())
}

pub(super) fn number(number: Option<u64>) -> String {
    or(number, "-")
}
