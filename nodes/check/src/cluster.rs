//! The members of the metadata service, and the nodes of a gateway.

use std::time::Duration;

use futures::future::join_all;
use roadstead_config::{Config, DriverKind, ExpectedStatus, GatewaySettings};
use roadstead_gateway::{ClusterNodes, ConfiguredNodes, NodeInfo, UpstreamConnector, try_node};
use roadstead_metadata_client::{ClusterView, MemberAnswer, Metadata as _, NO_AUTH};
use roadstead_server::cluster::storage_id;
use roadstead_server::machine;
use roadstead_server::wiring::metadata::{self, is_cluster};

use crate::finding::{Checked, Finding, failed, skipped, warning};
use crate::storage::stored_id;
use crate::within;

const MACHINE: &str = "this machine";

pub(crate) async fn check(config: &Config, limit: Duration) -> Vec<Finding> {
    let (mut findings, mut view) = (Vec::new(), None);
    let own = config.machines().map(machine::own_entry);
    if is_cluster(config) || config.metadata.is_some() {
        let own = own.as_ref().and_then(|it| it.as_deref().ok());
        (findings, view) = Box::pin(members(config, own, limit)).await;
    }
    findings.extend(own.map(|own| match own {
        Ok(own) => Finding::passed(MACHINE, format!("is {own} of cluster.machines")),
        Err(error) => Finding::failed(MACHINE, error, "run the check on a listed machine"),
    }));
    if let Some(view) = &view {
        findings.extend(Box::pin(other_storage(config, view, limit)).await);
    }
    if let Some(settings) = &config.gateway {
        findings.extend(Box::pin(nodes(config, settings, view.as_ref(), limit)).await);
    }
    findings
}

/// A finding if a node would refuse this storage.
async fn other_storage(config: &Config, view: &ClusterView, limit: Duration) -> Option<Finding> {
    // A gateway or a member has no storage.
    if matches!(
        config.storage.driver,
        DriverKind::InMemory | DriverKind::Unnamed
    ) {
        return None;
    }
    let found = stored_id(config, limit).await.ok()?;

    let refusal = storage_id::check(config, view, found.as_deref()).err()?;
    let remedy = "give this node the cluster's storage; it would not start with this one";
    Some(Finding::failed("storage: id", refusal, remedy))
}

/// `entry` is this machine in `cluster.machines`.
async fn members(
    config: &Config,
    entry: Option<&str>,
    limit: Duration,
) -> (Vec<Finding>, Option<ClusterView>) {
    let remote = match metadata::client(config, limit) {
        Ok(remote) => remote,
        Err(error) => {
            let failed = Finding::failed("members", error, "correct the section cluster");
            return (vec![failed], None);
        }
    };
    let answers = remote.status_within(limit).await;
    let statuses = || answers.iter().flat_map(|(_, answer)| answer);
    // The members of a new service start one after the other.
    let own = config.metadata.as_ref().map(|own| own.id);
    let is_before_start = own.is_some_and(|own| statuses().all(|it| it.id != own))
        || answers
            .iter()
            .any(|(address, it)| Some(address.as_str()) == entry && it.is_err());
    let mut findings: Vec<_> = answers
        .iter()
        .map(|it| member(it, is_before_start))
        .collect();
    let (answering, all) = (statuses().count(), answers.len());
    let view = match statuses().find_map(|status| status.leader) {
        Some(_) => within(limit, remote.cluster_view()).await.ok(),
        None => None,
    };
    let counted = format!("{answering} of {all} members answer");
    let quorum = match view.as_ref().map(|view| view.nodes.len()) {
        Some(nodes) => Ok(format!(
            "{counted}, and have a leader; nodes that have joined: {nodes}"
        )),
        None => failed(
            format!("{counted}, and no majority confirms a leader: nodes refuse pushes"),
            "start a majority of the members, or for a new service all of them; `roadstead cluster status` has more",
        ),
    };
    findings.push(Finding::of("quorum", quorum).excused_if(is_before_start));
    (findings, view)
}

fn member((address, answer): &MemberAnswer, is_before_start: bool) -> Finding {
    let name = format!("member {address}");
    let checked = match answer {
        Ok(status) if !status.failure.is_empty() => failed(
            format!("has stopped: {}", status.failure),
            "mend its disk, and start it again",
        ),
        Ok(status) => {
            let (id, leads) = (status.id, status.leader == Some(status.id));
            let role = if leads { ", the leader" } else { "" };
            Ok(format!(
                "accepts the credentials of the cluster; id {id}{role}"
            ))
        }
        Err(error) if error.0.contains("cluster.secret") || error.0.contains("cluster.tls") => {
            let remedy = "give all processes the same cluster.secret, or certificates of one authority in cluster.tls";
            failed(error, remedy)
        }
        Err(error) => {
            let remedy = "start the member, or correct its address, or open the firewall";
            return Finding::failed(&name, error, remedy).excused_if(is_before_start);
        }
    };
    Finding::of(name, checked)
}

async fn nodes(
    config: &Config,
    settings: &GatewaySettings,
    view: Option<&ClusterView>,
    limit: Duration,
) -> Vec<Finding> {
    let connector = match UpstreamConnector::load(config, settings) {
        Ok(connector) => connector,
        Err(error) => {
            let remedy = "name readable PEM files";
            return vec![Finding::failed("gateway.upstreamtls", error, remedy)];
        }
    };
    let (nodes, mut findings) = discover(settings, view).await;
    if nodes.is_empty() && findings.is_empty() {
        let remedy = "start one with `roadstead registry`";
        let checked = match view {
            Some(_) => warning("no node has joined the cluster", remedy),
            None => skipped("the members cannot list them"),
        };
        return vec![Finding::of("gateway: nodes", checked)];
    }
    let is_open = view.is_some_and(|view| view.authentication.as_deref() == Some(NO_AUTH));
    let may_be_open = settings
        .health
        .expect
        .map_or(is_open, |it| it == ExpectedStatus::Ok);
    let may_be_protected = is_cluster(config) || !may_be_open;
    let trials = nodes
        .iter()
        .map(|node| within(limit, try_node(&connector, node, &config.http.prefix)));
    let answers = join_all(trials).await;
    let is_mixed = may_be_protected && answers.contains(&Ok(true));
    for (node, answer) in nodes.iter().zip(answers) {
        let checked = judged(answer, may_be_open && !is_mixed, may_be_protected);
        findings.push(Finding::of(format!("node {}", node.name), checked));
    }
    findings
}

/// The nodes of a gateway, and a finding for each name that leads to none.
async fn discover(
    settings: &GatewaySettings,
    view: Option<&ClusterView>,
) -> (Vec<NodeInfo>, Vec<Finding>) {
    let mut nodes = view.map_or_default(ClusterNodes::listed);
    let mut findings = Vec::new();
    // The fallback is used only without a quorum, but must be right by then.
    let upstreams = || settings.upstreams.iter().chain(&settings.fallback);
    let resolved = join_all(upstreams().map(|it| Box::pin(ConfiguredNodes::resolve(it)))).await;
    for (upstream, found) in upstreams().zip(resolved) {
        match found {
            Ok(found) if !found.is_empty() => nodes.extend(found),
            other => findings.push(Finding::failed(
                &format!("upstream {upstream}"),
                other.err().as_deref().unwrap_or("the name has no address"),
                "correct the name, or its DNS records",
            )),
        }
    }
    nodes.sort_by(|one, other| one.name.cmp(&other.name));
    nodes.dedup_by(|one, other| one.name == other.name);
    (nodes, findings)
}

/// `answer` tells whether the node asks for a login.
fn judged(answer: Result<bool, String>, may_be_open: bool, may_be_protected: bool) -> Checked {
    match answer {
        Ok(true) if may_be_protected => Ok("answers, and asks for a login".to_owned()),
        Ok(false) if may_be_open => Ok("answers, without a login".to_owned()),
        Ok(true) => failed(
            "asks for a login, but gateway.health.expect is 200: it gets no traffic",
            "remove gateway.health.expect",
        ),
        Ok(false) => failed(
            "accepts requests without credentials: it gets no traffic",
            "configure its auth; or, if this registry is meant to be public, set gateway.health.expect to 200",
        ),
        Err(error) => failed(
            error,
            "start the node, or correct its address; gateway.upstreamtls and http.prefix must match its settings",
        ),
    }
}
