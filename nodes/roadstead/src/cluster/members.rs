//! `roadstead cluster apply` and `recover`: make the listed members the group.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use roadstead_config::Config;
use roadstead_metadata_client::{Metadata as _, RemoteMetadata, StatusResponse};
use roadstead_server::cluster::recovery;
use roadstead_server::storage;
use roadstead_server::wiring::metadata;
use roadstead_storage_driver::layout::own;
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::{STATUS_WITHIN, ensure_quorum, with_advice};
use crate::output::Output;
use crate::progress;

/// Members drain, start again and elect a leader.
const FORMED_WITHIN: Duration = Duration::from_mins(2);

const ASK_EVERY: Duration = Duration::from_millis(500);

/// The members that a configuration lists. `metadata.peers` comes first: `cluster.metadata` beside it may name only some.
fn listed(config: &Config) -> Result<Vec<String>> {
    match &config.metadata {
        Some(member) => Ok(member.peers.values().cloned().collect()),
        None => metadata::members(config),
    }
}

/// Adds before it removes, and removes silent members first, so that each step keeps the quorum.
pub(super) async fn apply(
    remote: &RemoteMetadata,
    config: &Config,
    output: &Output,
) -> Result<ExitCode> {
    if config.metadata.is_none() && config.machines().is_none() {
        bail!(
            "this command needs the whole list, and cluster.metadata may name only some members: give it a file with cluster.machines or metadata.peers"
        );
    }
    ensure_quorum(remote).await?;
    let before = leader_status(remote).await?;
    let mut wanted = BTreeMap::new();
    for addr in listed(config)? {
        let recorded = before.members.iter().find(|it| it.addr == addr && it.voter);
        let (id, votes) = match (remote.status_of(&addr, STATUS_WITHIN).await, recorded) {
            (Ok(found), _) => (
                found.id,
                !found.blank && recorded.is_some_and(|it| it.id == found.id),
            ),
            (Err(_down), Some(recorded)) => (recorded.id, true),
            (Err(error), None) => {
                bail!("no member answers at {addr}: {error}; start it first. Nothing has changed")
            }
        };
        if let Some((other, _)) = wanted.insert(id, (addr.clone(), votes)) {
            bail!(
                "{other} and {addr} are both member {id}: give each its own metadata.id and directory. Nothing has changed"
            );
        }
    }
    let (mut added, mut removed, mut lines) = (Vec::new(), Vec::new(), Vec::new());
    for (id, (addr, _)) in wanted.iter().filter(|(_, (_, votes))| !votes) {
        remote.add(*id, addr).await.map_err(|it| with_advice(&it))?;
        lines.push(format!("member {id} at {addr} votes"));
        added.push(*id);
    }
    let mut surplus = leader_status(remote).await?.members;
    surplus.retain(|it| !wanted.contains_key(&it.id));
    surplus.sort_by_key(|it| it.unreachable.is_none());
    for member in surplus {
        let (id, addr) = (member.id, member.addr);
        remote.remove(id).await.map_err(|it| with_advice(&it))?;
        lines.push(format!(
            "member {id} at {addr} is removed; stop it, and empty its metadata.dir before it runs again"
        ));
        removed.push(id);
    }
    if lines.is_empty() {
        lines.push("the listed members vote already; nothing has changed".to_owned());
    }
    output.report(
        lines.join("\n"),
        &json!({"added": added, "removed": removed}),
    )?;
    Ok(ExitCode::SUCCESS)
}

async fn leader_status(remote: &RemoteMetadata) -> Result<StatusResponse> {
    let answers = remote.status().await.into_iter().filter_map(|it| it.1.ok());
    let leaders = answers.filter(|it| it.leader == Some(it.id));
    leaders
        .max_by_key(|it| it.term)
        .context("the leader does not answer; repeat the command")
}

/// Each step can be repeated, so a second run finishes an interrupted one.
pub(super) async fn recover(
    remote: &RemoteMetadata,
    config: &Config,
    output: &Output,
) -> Result<ExitCode> {
    let store = storage::open_unclaimed(config).await;
    let store =
        store.context("this command needs the storage: give it the configuration of a node")?;
    let lost = recovery::cluster_of(&*store).await?;
    let mut members = BTreeMap::new();
    for addr in listed(config)? {
        let status = remote.status_of(&addr, STATUS_WITHIN).await.with_context(|| {
            format!("{addr} may still have its disk: start it, on an empty directory if that is lost, or take it off the list")
        })?;
        members.insert(addr, status);
    }
    let survivors = survivors(members, lost.as_deref())?;
    if let Some(lost) = &lost {
        progress::step("waiting about 45 s, until no node of the lost cluster can write");
        recovery::free_storage(config, &store, lost).await?;
    } else {
        store.remove_if_exists(&own::RECOVERY).await?;
    }
    progress::step("waiting for the new group");
    let forming = async {
        for (addr, status) in &survivors {
            while !remote.retire(addr, &status.incarnation).await? {
                sleep(ASK_EVERY).await;
            }
        }
        while remote.cluster_view().await.is_err() {
            sleep(ASK_EVERY).await;
        }
        anyhow::Ok(())
    };
    let formed = timeout(FORMED_WITHIN, forming).await;
    formed.context("no new group has formed yet; `roadstead cluster status` shows why")??;
    let text = "the members have formed a new group; running nodes join it within seconds";
    output.report(text, &json!({"lost": lost}))?;
    Ok(ExitCode::SUCCESS)
}

/// The members that still have a log of the lost group. Fails unless that group is lost.
fn survivors(
    mut members: BTreeMap<String, StatusResponse>,
    lost: Option<&str>,
) -> Result<BTreeMap<String, StatusResponse>> {
    for (addr, status) in members.iter().filter(|(_, it)| it.leader.is_some()) {
        ensure!(
            lost.is_some_and(|lost| lost != status.cluster),
            "the metadata service is not lost: the member at {addr} has a leader. To change members, run `roadstead cluster apply`"
        );
        ensure!(
            status
                .changes
                .as_ref()
                .is_none_or(|it| it.authentication.is_empty()),
            "the member at {addr} belongs to cluster {}, which has served another storage: check the configuration",
            status.cluster
        );
    }
    members.retain(|_, it| !it.blank && it.leader.is_none());
    for status in members.values() {
        let voters = || status.members.iter().filter(|it| it.voter);
        let intact = voters().filter(|voter| members.values().any(|it| it.id == voter.id));
        ensure!(
            intact.count() <= voters().count() / 2,
            "the metadata service is not lost: most members have their disks; `roadstead cluster status` shows why they have no leader"
        );
    }
    Ok(members)
}
