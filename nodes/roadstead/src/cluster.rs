//! `roadstead cluster`: shows and changes the members and nodes of a cluster.

mod allow_auth;
mod changes;
mod members;
mod report;
mod rotate;
mod secret_change;
mod tables;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use clap::Subcommand;
use roadstead_commands::MirrorSpaceStatus;
use roadstead_config::Config;
use roadstead_metadata_client::{
    AdminError, BUDGET, ClusterCommand, ClusterOutcome, Command as Proposal, Metadata as _, Nodes,
    Outcome, RemoteMetadata,
};
use roadstead_mirror::read_mirror_space;
use roadstead_retention::retention_differences;
use roadstead_server::cluster_state::StoredReports;
use roadstead_server::status::{ClusterReport, MemberAnswers};
use roadstead_server::storage;
use roadstead_server::wiring::metadata;
use roadstead_storage_driver::Driver;
use serde_json::json;
use tokio::time::Instant;

use crate::output::{self, Output};
use crate::{configuration, process, progress};

/// Time limit of a call of `status`. Members that are down cost time, and an operator waits for the answer.
const STATUS_WITHIN: Duration = Duration::from_secs(4);

/// Silence may come from an overloaded machine. So before `status` reports a missing quorum for it, it asks again with
/// this time limit.
const SECOND_STATUS_WITHIN: Duration = Duration::from_secs(10);

#[derive(Debug, Subcommand)]
pub(crate) enum ClusterSubcommand {
    /// Show the members, nodes and gateways as clients see them, and name their problems.
    ///
    /// With the configuration of a node that has mirrors, it also shows their space and traffic.
    ///
    /// Without a leader and a quorum, it shows the last state that the members know.
    Status,
    /// Add one member to the metadata service. `apply` does that for a whole list.
    ///
    /// Start the member first, with an empty `metadata.dir`, a `metadata.id` of its own, and `metadata.peers` listing all future
    /// members. It receives the state, and then votes.
    Add {
        /// The `metadata.id` of the member.
        id: u64,
        /// `host:port` at which the other members reach it.
        addr: String,
    },
    /// Let nodes switch `auth` off, or change to another kind, within the next hour.
    ///
    /// Without this command, the cluster refuses such nodes as a mistake. Switching `auth` on does not need it.
    ///
    /// To change between `htpasswd` and `token`, restart one node at a time afterwards. For `none` or `silly`, stop all
    /// nodes before the first one starts. To withdraw the permission, name the kind that the cluster has.
    AllowAuth {
        /// The kind of `auth` that the nodes will use.
        #[arg(value_parser = ["none", "htpasswd", "token", "silly"])]
        kind: String,
    },
    /// Add and remove members of the metadata service to match the configuration.
    ///
    /// The list is `cluster.machines`, or `metadata.peers` if that is not set. Start new machines first, and keep at least one
    /// current member on the list. The command adds the new members, and then removes those that are not listed. It refuses each
    /// step after which too few members would answer.
    ///
    /// You do not need this command to change addresses, reorder the list, or replace a disk at the same address.
    Apply,
    /// Send no new requests to the nodes at an address.
    ///
    /// /readyz of these nodes answers 503, so that load balancers remove them. Open requests are finished, and new ones
    /// are still served. To stop a node, SIGTERM is enough: it drains by itself.
    Drain {
        /// A machine, or the address of the nodes (`cluster.advertise`), as `status` shows it.
        addr: String,
        /// Send requests to the nodes again.
        #[arg(long)]
        undo: bool,
    },
    /// Start a new metadata service after most or all members have lost their disks.
    ///
    /// Start all listed members first, and give the command a configuration with the storage. It takes about a minute.
    /// Images, tags and access tokens stay; open uploads are lost. Running members and nodes restart by themselves.
    ///
    /// The command refuses to run if most of the old members still have their data, or an old node still uses the storage.
    Recover,
    /// Replace the secret that signs the state of uploads, if `http.secret` is not set.
    ///
    /// Uploads continue: signatures of the old secret are accepted for another 24 hours.
    RotateSecret,
    /// Remove one member from the metadata service. `apply` does that for a whole list.
    ///
    /// Stop its process afterwards. The removal needs a quorum: 2 of 3 members, or 3 of 5. If several members are lost for
    /// good, remove one after the other while there is a quorum.
    ///
    /// To add the member again, empty its `metadata.dir`, and run `add` or `apply`.
    Remove {
        /// The `metadata.id` of the member.
        id: u64,
    },
}

pub(crate) fn run(
    command: ClusterSubcommand,
    path: Option<PathBuf>,
    output: &Output,
) -> Result<ExitCode> {
    let config = configuration::load_for_cluster_command(path)?;
    let budget = match command {
        ClusterSubcommand::Status => STATUS_WITHIN,
        _ => BUDGET,
    };
    let _progress = progress::start("waiting for the metadata service");
    process::block_on(async {
        let remote = metadata::client(&config, budget)?;
        remote.look_up_members().await;

        match command {
            ClusterSubcommand::Status => status(&remote, &config, output.is_json).await,
            ClusterSubcommand::Add { id, addr } => Box::pin(add(&remote, id, &addr, output)).await,
            ClusterSubcommand::AllowAuth { kind } => allow_auth::run(&remote, &kind, output).await,
            ClusterSubcommand::Apply => Box::pin(members::apply(&remote, &config, output)).await,
            ClusterSubcommand::Recover => {
                Box::pin(members::recover(&remote, &config, output)).await
            }
            ClusterSubcommand::Drain { addr, undo } => drain(&remote, addr, !undo, output).await,
            ClusterSubcommand::RotateSecret => rotate::secret(&remote, output).await,
            ClusterSubcommand::Remove { id } => {
                ensure_quorum(&remote).await?;
                remote
                    .remove(id)
                    .await
                    .map_err(|refused| with_advice(&refused))?;
                let text = format!("member {id} is removed; stop its process now");
                output.report(text, &json!({"removed": id}))?;
                Ok(ExitCode::SUCCESS)
            }
        }
    })
}

/// A repeated command succeeds, and says that nothing has changed.
async fn add(remote: &RemoteMetadata, id: u64, addr: &str, output: &Output) -> Result<ExitCode> {
    ensure_quorum(remote).await?;
    let before = ClusterReport::new(remote.status_within(STATUS_WITHIN / 2).await, None);
    let mut voters = before.members().iter().filter(|it| it.voter);
    // A voter with an empty disk is replaced.
    let has_voted = voters.any(|it| it.id == id && it.addr == addr)
        && before.status_of(id).is_some_and(|it| !it.blank);
    let added = remote.add(id, addr).await;
    added.map_err(|refused| with_advice(&refused))?;
    let text = if has_voted {
        format!("member {id} at {addr} votes already; nothing has changed")
    } else {
        format!("member {id} at {addr} votes")
    };
    output.report(text, &json!({"added": id, "changed": !has_voted}))?;
    Ok(ExitCode::SUCCESS)
}

/// Without a quorum, a change of the group would be retried for a minute before it fails.
async fn ensure_quorum(remote: &RemoteMetadata) -> Result<()> {
    match remote.cluster_view().await {
        Ok(_confirmed) => Ok(()),
        Err(error) => bail!(
            "{error}: adding or removing a member needs a quorum; `roadstead cluster status` shows which members answer"
        ),
    }
}

fn with_advice(refused: &AdminError) -> anyhow::Error {
    anyhow!(
        "{refused} (`roadstead cluster status` shows the present members; it is safe to repeat the command)"
    )
}

/// The answers of the members, and the nodes if a quorum confirms them.
async fn ask_members(remote: &RemoteMetadata, within: Duration) -> (MemberAnswers, Option<Nodes>) {
    let answers = remote.status_within(within).await;
    let is_led = answers
        .iter()
        .any(|(_, answer)| answer.as_ref().is_ok_and(|status| status.leader.is_some()));
    // A leader may have lost its followers without noticing. Only an answer here proves that a quorum confirms it.
    if !is_led {
        return (answers, None);
    }
    match remote.cluster_view().await {
        Ok(view) => (answers, Some(view.nodes)),
        // Those answers may name a leader that had just failed.
        Err(_unconfirmed) => (remote.status_within(within).await, None),
    }
}

async fn status(remote: &RemoteMetadata, config: &Config, json: bool) -> Result<ExitCode> {
    let asking = Box::pin(async {
        let (began, within) = (Instant::now(), STATUS_WITHIN / 2);
        let (answers, nodes) = ask_members(remote, within).await;
        let has_waited = began.elapsed() >= within;
        // A member that refuses the connection has failed for certain.
        let is_silent = |(_, answer): &(_, Result<_, AdminError>)| {
            answer.as_ref().is_err_and(|it| it.0.contains("no answer"))
        };
        let is_doubtful = answers.iter().any(is_silent) || answers.iter().all(|(_, it)| it.is_ok());
        if nodes.is_some() || !(has_waited && is_doubtful) {
            return anyhow::Ok((answers, nodes));
        }
        let patient = metadata::client(config, SECOND_STATUS_WITHIN)?;
        Ok(ask_members(&patient, SECOND_STATUS_WITHIN).await)
    });
    let stored = read_storage(config, async |store, _| {
        Ok(StoredReports::read(store).await?)
    });
    let (asked, mirrors, stored) = tokio::join!(asking, mirror_space(config), stored);
    let (answers, nodes) = asked?;
    let retention = retention_problems(config, nodes.as_ref()).await;
    let mut view = ClusterReport::new(answers, nodes)
        .with_stored(stored)
        .expecting(config);
    view.mirrors = mirrors;
    view.retention = retention;
    let text = if json {
        report::json(&view)
    } else {
        report::report_text(&view)
    };
    output::line(text)?;
    Ok(ExitCode::from(u8::from(!view.is_complete())))
}

/// The space of the mirrors, if the configuration has some, and the storage of the nodes.
async fn mirror_space(config: &Config) -> Result<Vec<MirrorSpaceStatus>, String> {
    if config.proxy.is_none() && config.mirrors.is_empty() {
        return Ok(Vec::new());
    }
    let read = read_storage(config, async |store, config| {
        Ok(read_mirror_space(store, config).await?)
    });
    read.await
}

/// Reads from the storage of the nodes. The result is empty if the configuration names none. A directory that hangs
/// blocks its thread, so the command does not wait for that.
async fn read_storage<T: Default + Send + 'static>(
    config: &Config,
    read: impl AsyncFnOnce(&dyn Driver, &Config) -> Result<T> + Send + 'static,
) -> Result<T, String> {
    let (config, (done, result)) = (config.clone(), tokio::sync::oneshot::channel());
    std::thread::spawn(move || {
        let _too_late = done.send(process::block_on(async {
            match storage::open_to_read(&config).await? {
                Some(store) => read(&*store, &config).await,
                None => Ok(T::default()),
            }
        }));
    });
    match tokio::time::timeout(STATUS_WITHIN, result).await {
        Ok(Ok(read)) => read.map_err(|error| format!("{error:#}")),
        _ => Err("the storage does not answer".to_owned()),
    }
}

/// The nodes with other settings for retention, if the configuration has rules, and the storage of the nodes.
async fn retention_problems(config: &Config, nodes: Option<&Nodes>) -> Vec<String> {
    let Some(nodes) = nodes.filter(|_| config.retention.is_some()) else {
        return Vec::new();
    };
    let nodes = nodes.clone();
    let read = read_storage(config, async move |store, _| {
        Ok(retention_differences(store, &nodes).await?)
    });
    read.await.unwrap_or_else(|error| {
        vec![format!(
            "the nodes' settings for retention are unknown: {error}"
        )]
    })
}

/// The node's address for the name of a machine, with or without its port. Any other name stays as it is.
async fn node_address(remote: &RemoteMetadata, name: String) -> String {
    let cluster = ClusterReport::new(remote.status().await, None);
    let is_meant = |machine: &&String| **machine == name || cluster.short_name(machine) == name;

    let node = cluster
        .machines()
        .find(is_meant)
        .and_then(|machine| cluster.node_of(machine));
    node.map_or(name, |node| node.address.clone())
}

async fn drain(
    remote: &RemoteMetadata,
    addr: String,
    on: bool,
    output: &Output,
) -> Result<ExitCode> {
    let addr = node_address(remote, addr).await;
    let command = Proposal::Cluster(ClusterCommand::Drain {
        address: addr.clone(),
        on,
    });
    let drained = match remote.propose(command).await? {
        Outcome::Cluster(ClusterOutcome::DrainSet { nodes }) => nodes,
        other => bail!("unexpected reply from the metadata service: {other:?}"),
    };
    if drained == 0 {
        let nodes = remote.cluster_view().await.unwrap_or_default().nodes;
        let known: Vec<&str> = nodes.values().map(|node| node.address.as_str()).collect();
        bail!(
            "no node has the address {addr}; the nodes are: {}",
            known.join(", ")
        );
    }
    let what = if on {
        "is draining"
    } else {
        "accepts requests again"
    };
    let fields = json!({"addr": addr, "draining": on, "nodes": drained});
    output.report(format!("{addr} {what}"), &fields)?;
    Ok(ExitCode::SUCCESS)
}
