//! `roadstead verify --repair`: the registry or cluster that serves the storage carries out the repairs; without one, this
//! process does.

use anyhow::{Context as _, Result};
use roadstead_admin::{AdminCommand, AdminReply};
use roadstead_config::Config;
use roadstead_jobs::Repairer;
use roadstead_mirror::{Mirrors, Upstreams};
use roadstead_server::storage::OpenStorage;
use roadstead_telemetry::metrics::Metrics;
use roadstead_util::system_clock;
use roadstead_verify::Repair;

use crate::admin::{self, Executor};
use crate::{output, progress};

pub(super) async fn carry_out(config: &Config, instance: &str, repairs: Vec<Repair>) -> Result<()> {
    progress::step("repairing");
    match admin::executor(config, instance).await? {
        Executor::Server(server) => {
            let mut on_reply = |reply| {
                if let AdminReply::Warning(line) = reply {
                    output::note(line);
                }
                Ok(())
            };
            let command = AdminCommand::Repair(repairs);
            Ok(server.send(command, &mut on_reply).await?)
        }
        Executor::ThisProcess(storage) => {
            let repairing = repair_here(config, &storage, &repairs);
            storage.while_claimed(Box::pin(repairing)).await
        }
    }
}

async fn repair_here(config: &Config, storage: &OpenStorage, repairs: &[Repair]) -> Result<()> {
    let metrics = Metrics::new(crate::VERSION, system_clock()());
    let upstreams = Upstreams::of(config, &metrics).context("proxy or mirrors")?;
    let content = storage.content(config).await?;
    let mirrors = Mirrors::open(&content, &upstreams, system_clock()).await;
    let repairer = Repairer { content, mirrors };
    repairer
        .carry_out(repairs, &|line: String| output::note(line))
        .await;
    repairer.mirrors.stop();
    repairer.content.backend.quiesce().await;
    Ok(())
}
