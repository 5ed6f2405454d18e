//! The processes in the output of `roadstead cluster status`: a row for each machine, and for each separate role.

use std::collections::BTreeSet;

use roadstead_metadata_client::{Member, StatusResponse};
use roadstead_server::GatewayStatus;
use roadstead_server::cluster_state::NodeStatus;
use roadstead_server::status::ClusterReport;

use crate::table::{Table, or, period};

const NO_ANSWER: &str = "no answer";

pub(super) fn processes(view: &ClusterReport) -> impl Iterator<Item = String> {
    let tables = [machines(view), members(view), nodes(view), gateways(view)];
    tables.into_iter().flatten()
}

/// The roles of one machine, as far as they are known.
struct Machine<'a> {
    address: &'a str,
    member: Option<&'a Member>,
    /// The answer of its member.
    status: Option<&'a StatusResponse>,
    node: Option<&'a NodeStatus>,
    gateway: Option<&'a GatewayStatus>,
}

impl<'a> Machine<'a> {
    fn at(view: &'a ClusterReport, address: &'a str) -> Self {
        let member = view.member_at(address);

        // A machine with a new disk answers under another id.
        let status = member
            .and_then(|member| view.status_of(member.id))
            .or_else(|| view.answer_at(address));

        let gateway = view
            .state
            .gateways
            .iter()
            .find(|gateway| gateway.name == address);

        Self {
            address,
            member,
            status,
            node: view.node_of(address),
            gateway,
        }
    }

    /// The uptime of its member, or else the time since its node joined.
    fn up_seconds(&self, view: &ClusterReport) -> Option<u64> {
        match self.status {
            Some(status) => Some(status.up_seconds),
            None => view.joined_for(self.node?),
        }
    }

    fn version(&self) -> Option<&str> {
        if self.member.is_some() {
            self.status.map(|status| status.version.as_str())
        } else {
            self.node.map(|node| node.version.as_str())
        }
    }
}

fn machines(view: &ClusterReport) -> Option<String> {
    let addresses: BTreeSet<_> = view.machines().collect();
    if addresses.is_empty() {
        return None;
    }

    let machines: Vec<_> = addresses
        .into_iter()
        .map(|address| Machine::at(view, address))
        .collect();
    let table = Table::of(&machines)
        .left("MACHINE", |machine| machine.address)
        .right("MEMBER", |machine| {
            number(machine.member.map(|member| member.id))
        })
        .left("ROLE", |machine| {
            machine.member.map_or("-", |member| view.role(member))
        })
        .right("BEHIND", |machine| {
            number(machine.member.and_then(|member| view.behind(member)))
        })
        .left("NODE", |machine| {
            machine.node.map_or("-", NodeStatus::state)
        })
        .left("GATEWAY", |machine| {
            or(machine.gateway.map(GatewayStatus::state), "-")
        })
        .right("UP", |machine| {
            or(machine.up_seconds(view).map(period), "-")
        })
        .left("VERSION", |machine| or(machine.version(), NO_ANSWER));
    Some(table.text())
}

fn members(view: &ClusterReport) -> Option<String> {
    let mut members = Vec::from_iter(view.members());
    members.retain(|member| !view.is_machine(&member.addr));
    if members.is_empty() {
        return None;
    }

    let status_of = |member: &Member| view.status_of(member.id);
    let table = Table::of(&members)
        .right("MEMBER", |member| member.id)
        .left("ADDRESS", |member| &member.addr)
        .left("ROLE", |member| view.role(member))
        .right("BEHIND", |member| number(view.behind(member)))
        .right("APPLIED", |member| {
            number(status_of(member).and_then(|status| status.applied))
        })
        .right("UP", |member| {
            let up = status_of(member).map(|status| period(status.up_seconds));
            or(up, "-")
        })
        .left("VERSION", |member| {
            or(status_of(member).map(|status| &status.version), NO_ANSWER)
        });
    Some(table.text())
}

fn nodes(view: &ClusterReport) -> Option<String> {
    let mut nodes = Vec::from_iter(&view.state.nodes);
    nodes.retain(|node| node.announced.machine.is_none());
    if nodes.is_empty() {
        return None;
    }

    let table = Table::of(&nodes)
        .left("NODE", |node| &node.address)
        .left("STATE", |node| node.state())
        .right("LEASE", |node| {
            number(node.lease.as_ref().map(|(_, lease)| lease.epoch))
        })
        .right("SINCE", |node| or(view.joined_for(node).map(period), "-"))
        .left("VERSION", |node| &node.version);
    Some(table.text())
}

fn gateways(view: &ClusterReport) -> Option<String> {
    let mut gateways = Vec::from_iter(&view.state.gateways);
    gateways.retain(|gateway| !view.is_machine(&gateway.name));
    if gateways.is_empty() {
        return None;
    }

    let table = Table::of(&gateways)
        .left("GATEWAY", |gateway| &gateway.name)
        .left("STATE", |gateway| gateway.state())
        .left("VERSION", |gateway| &gateway.version);
    Some(table.text())
}

pub(super) fn number(number: Option<u64>) -> String {
    or(number, "-")
}
