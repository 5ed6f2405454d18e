//! The members of the metadata service, and the nodes of a gateway.

use std::time::Duration;

use futures::future::join_all;
use roadstead_config::{Config, ExpectedStatus, GatewaySettings};
use roadstead_gateway::{ClusterNodes, ConfiguredNodes, NodeInfo, UpstreamConnector, try_node};
use roadstead_metadata_client::{ClusterView, MemberAnswer, Metadata as _, NO_AUTH};
use roadstead_server::machine;
use roadstead_server::wiring::metadata::{self, is_cluster};

use crate::finding::Finding;
use crate::within;

const QUORUM: &str = "quorum";
const MACHINE: &str = "this machine";
const NODES: &str = "gateway: nodes";

pub(crate) async fn check(config: &Config, limit: Duration) -> Vec<Finding> {
    let (mut findings, mut view) = (Vec::new(), None);
    let own = config.machines().map(machine::own_entry);
    if is_cluster(config) || config.metadata.is_some() {
        let own = own.as_ref().and_then(|it| it.as_deref().ok());
        (findings, view) = Box::pin(members(config, own, limit)).await;
    }
    findings.extend(own.map(|own| match own {
        Ok(own) => Finding::passed(MACHINE, format!("is {own} of cluster.machines")),
        Err(error) => Finding::failed(
            MACHINE,
            error.to_string(),
            "run the check on a listed machine",
        ),
    }));
    if let Some(settings) = &config.gateway {
        findings.extend(Box::pin(nodes(config, settings, view.as_ref(), limit)).await);
    }
    findings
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
            let failed = Finding::failed(
                "members",
                format!("{error:#}"),
                "correct the section cluster",
            );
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
    findings.push(match &view {
        Some(view) => {
            let nodes = view.nodes.len();
            Finding::passed(QUORUM, format!("{answering} of {all} members answer, and have a leader; nodes that have joined: {nodes}"))
        }
        None => Finding::failed(
            QUORUM,
            format!("{answering} of {all} members answer, and no majority confirms a leader: nodes refuse pushes"),
            "start a majority of the members, or for a new service all of them; `roadstead cluster status` has more",
        )
        .excused_if(is_before_start),
    });
    (findings, view)
}

fn member((address, answer): &MemberAnswer, is_before_start: bool) -> Finding {
    let name = format!("member {address}");
    match answer {
        Ok(status) if !status.failure.is_empty() => Finding::failed(
            name,
            format!("has stopped: {}", status.failure),
            "mend its disk, and start it again",
        ),
        Ok(status) => {
            let role = if status.leader == Some(status.id) {
                ", the leader"
            } else {
                ""
            };
            Finding::passed(
                name,
                format!(
                    "accepts the credentials of the cluster; id {}{role}",
                    status.id
                ),
            )
        }
        Err(error) if error.0.contains("cluster.secret") || error.0.contains("cluster.tls") => {
            Finding::failed(
                name,
                error.to_string(),
                "give all processes the same cluster.secret, or certificates of one authority in cluster.tls",
            )
        }
        Err(error) => Finding::failed(
            name,
            error.to_string(),
            "start the member, or correct its address, or open the firewall",
        )
        .excused_if(is_before_start),
    }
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
            return vec![Finding::failed(
                "gateway.upstreamtls",
                error.to_string(),
                "name readable PEM files",
            )];
        }
    };
    let (nodes, mut findings) = discover(settings, view).await;
    if nodes.is_empty() && findings.is_empty() {
        return vec![match view {
            Some(_) => Finding::warning(
                NODES,
                "no node has joined the cluster",
                "start one with `roadstead registry`",
            ),
            None => Finding::skipped(NODES, "the members cannot list them"),
        }];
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
        findings.push(judged(
            node,
            answer,
            may_be_open && !is_mixed,
            may_be_protected,
        ));
    }
    findings
}

/// The nodes of a gateway, and a finding for each name that leads to none.
async fn discover(
    settings: &GatewaySettings,
    view: Option<&ClusterView>,
) -> (Vec<NodeInfo>, Vec<Finding>) {
    let mut nodes = view.map(ClusterNodes::listed).unwrap_or_default();
    let mut findings = Vec::new();
    // The fallback is used only without a quorum, but must be right by then.
    let upstreams = || settings.upstreams.iter().chain(&settings.fallback);
    let resolved = join_all(upstreams().map(|it| Box::pin(ConfiguredNodes::resolve(it)))).await;
    for (upstream, found) in upstreams().zip(resolved) {
        match found {
            Ok(found) if !found.is_empty() => nodes.extend(found),
            other => findings.push(Finding::failed(
                format!("upstream {upstream}"),
                other
                    .err()
                    .unwrap_or_else(|| "the name has no address".to_owned()),
                "correct the name, or its DNS records",
            )),
        }
    }
    nodes.sort_by(|one, other| one.name.cmp(&other.name));
    nodes.dedup_by(|one, other| one.name == other.name);
    (nodes, findings)
}

/// `answer` tells whether the node asks for a login.
fn judged(
    node: &NodeInfo,
    answer: Result<bool, String>,
    may_be_open: bool,
    may_be_protected: bool,
) -> Finding {
    let name = format!("node {}", node.name);
    match answer {
        Ok(true) if may_be_protected => Finding::passed(name, "answers, and asks for a login"),
        Ok(false) if may_be_open => Finding::passed(name, "answers, without a login"),
        Ok(true) => Finding::failed(
            name,
            "asks for a login, but gateway.health.expect is 200: it gets no traffic",
            "remove gateway.health.expect",
        ),
        Ok(false) => Finding::failed(
            name,
            "accepts requests without credentials: it gets no traffic",
            "configure its auth; or, if this registry is meant to be public, set gateway.health.expect to 200",
        ),
        Err(error) => Finding::failed(
            name,
            error,
            "start the node, or correct its address; gateway.upstreamtls and http.prefix must match its settings",
        ),
    }
}
