//! `roadstead verify --repair`: the registry or cluster that serves the storage carries out the repairs; without one, this
//! process does.

use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::net::UnixStream;
use std::sync::Arc;

use anyhow::{Context as _, Result, anyhow, bail};
use roadstead_config::{Config, DriverKind};
use roadstead_content::Content;
use roadstead_jobs::{DONE, FAILED, Repairer, StoreRequest};
use roadstead_mirror::{Mirrors, Upstreams};
use roadstead_storage_driver::Driver;
use roadstead_telemetry::metrics::Metrics;
use roadstead_verify::Repair;

use crate::garbage_collect::{UNASKED, served};
use crate::serve::collect_socket;
use crate::wiring::storage::{self, OpenStorage};

/// Repairs in one request to the registry, which reads 64 KiB.
const AT_ONCE: usize = 120;

pub(super) async fn carry_out(config: &Config, instance: &str, repairs: &[Repair]) -> Result<()> {
    if connect(config).is_some() {
        for part in repairs.chunks(AT_ONCE) {
            let (server, part) = (
                connect(config).context(UNASKED)?,
                serde_json::to_string(part)?,
            );
            tokio::task::spawn_blocking(move || ask(server, &part)).await??;
        }
        return Ok(());
    }
    // The lock or the claim keeps a registry from starting meanwhile.
    let refused = match storage::open(config, instance).await {
        Ok(opened) => return repair_here(config, opened, repairs).await,
        Err(refused) => refused,
    };
    let store = served(config).await.ok_or(refused)?;
    for part in repairs.chunks(AT_ONCE) {
        ask_through_storage(Arc::clone(&store), part).await?;
    }
    Ok(())
}

/// The registry that serves a directory alone.
pub(super) fn connect(config: &Config) -> Option<UnixStream> {
    match &config.storage.driver {
        DriverKind::Filesystem { root, .. } => UnixStream::connect(collect_socket::path(root)).ok(),
        _ => None,
    }
}

fn ask(mut server: UnixStream, repairs: &str) -> Result<()> {
    writeln!(server, "{}{repairs}", collect_socket::REPAIR).context(UNASKED)?;
    for line in BufReader::new(server).lines() {
        if let Some(ended) = print_line(&line.context(UNASKED)?) {
            return ended;
        }
    }
    bail!(
        "the registry ended the connection: it has stopped, or its release is older than this command"
    )
}

async fn ask_through_storage(store: Arc<dyn Driver>, repairs: &[Repair]) -> Result<()> {
    let mut request = StoreRequest::send_repairs(store, repairs)
        .await
        .context(UNASKED)?;
    loop {
        for line in request.next_lines().await.context(UNASKED)? {
            if let Some(ended) = print_line(&line) {
                let _or_by_the_next_request = request.remove_response().await;
                return ended;
            }
        }
    }
}

/// The result, if this is the last line.
fn print_line(line: &str) -> Option<Result<()>> {
    if line == DONE {
        return Some(Ok(()));
    }
    if let Some(reason) = line.strip_prefix(FAILED) {
        return Some(Err(anyhow!("{reason}")));
    }
    let _closed = writeln!(std::io::stderr(), "{line}");
    None
}

async fn repair_here(config: &Config, opened: OpenStorage, repairs: &[Repair]) -> Result<()> {
    let OpenStorage {
        driver,
        metadata,
        claim,
        lock: _lock,
        ..
    } = opened;
    let repairing = async {
        let metrics = Metrics::new(env!("CARGO_PKG_VERSION"), roadstead_util::system_clock()());
        let upstreams = Upstreams::of(config, &metrics).context("proxy or mirrors")?;
        let content = Content::open(driver, metadata, config.clone()).await?;
        let mirrors = Mirrors::open(&content, &upstreams, roadstead_util::system_clock()).await;
        content.backend.collection.begin_alone().await?;
        let repairer = Repairer { content, mirrors };
        repairer
            .carry_out(repairs, &|line| drop(print_line(&line)))
            .await;
        repairer.mirrors.stop();
        repairer.content.backend.quiesce().await;
        Ok::<(), anyhow::Error>(())
    };
    let Some(claim) = claim else {
        return repairing.await;
    };
    let ended = tokio::select! {
        ended = repairing => ended,
        lost = claim.keep() => Err(lost).context("the storage"),
    };
    if let Err(error) = claim.release().await {
        tracing::warn!(%error, "could not release the claim on the storage: the next start may wait until it expires");
    }
    ended
}
