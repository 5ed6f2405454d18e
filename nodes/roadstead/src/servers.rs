//! `roadstead serve`, `registry`, `gateway` and `metadata`: gives each server its configuration, its log and its checks.

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::{Context as _, Result};
use roadstead_check::{PushTrial, Role};
use roadstead_config::systemd_variables;
use roadstead_content::Backend;
use roadstead_listen::SystemdSockets;
use roadstead_metadata_client::read_state;
use roadstead_objects::ObjectDriver;
use roadstead_server::serve::{self, ServerProcess};
use roadstead_server::wiring::metadata::identity;
use roadstead_server::{ServerRole, gateway, machine, member};
use roadstead_storage_state::PushRefusal;
use roadstead_util::{Problems, Supervisor};

use crate::{configuration, process};

pub(crate) fn registry(path: Option<PathBuf>, role: ServerRole) -> Result<ExitCode> {
    // This changes the environment, so it precedes the first thread.
    let inherited = SystemdSockets::take(&systemd_variables())?;
    let loaded = configuration::load_for_server(path)?;
    let is_machine = role == ServerRole::Alone && loaded.config.machines().is_some();
    let role = if is_machine { ServerRole::Node } else { role };
    let text = loaded.text.clone();
    process::run_server(loaded, role.into(), |mut config, instance, log| {
        if is_machine {
            machine::settle(&mut config)?;
        }
        let process = ServerProcess {
            instance,
            inherited,
            role,
            text,
            accepts: |role, config| Role::from(role).accepts(config),
            watch_pushes,
            run_command: crate::command_line::run_for,
        };
        serve::run(config, process, log)
    })
}

fn watch_pushes(backend: &Backend, bucket: Option<ObjectDriver>, workers: &Supervisor) {
    let Some(trial) = PushTrial::of(&backend.config.storage, bucket) else {
        return;
    };
    let storage = backend.storage.clone();
    let refusals = Arc::clone(&backend.storage.refusals);
    let may_write = move || storage.writes().are_tried();
    let report = move |detail: Option<String>| {
        let cause = "refused at the start";
        *refusals.trial.lock() = detail.map(|detail| PushRefusal { cause, detail });
    };
    // The process waits for it at its end, so that the trial removes its objects.
    let workers = workers.clone().tracked_by(backend.background().clone());
    let trying = trial.watch(may_write, report, workers.stop.clone());
    workers.spawn_graceful("push trial", trying);
}

pub(crate) fn gateway(path: Option<PathBuf>) -> Result<ExitCode> {
    let loaded = configuration::load_for_gateway(path)?;
    let text = loaded.text.clone();
    process::run_server(loaded, Role::Gateway, |config, _instance, log| {
        let settings = config.gateway.clone().unwrap_or_default();
        let serving = Box::pin(gateway::serve(&config, text.as_ref(), &settings, log));
        process::block_on(Problems::default().around(serving))
    })
}

pub(crate) fn member(import: Option<PathBuf>, path: Option<PathBuf>) -> Result<ExitCode> {
    let loaded = configuration::load_for_server(path)?;
    let text = loaded.text.clone();
    process::run_server(loaded, Role::Member, |config, _instance, log| {
        let identity = identity(config.cluster.as_ref())?;
        let member = config.metadata.clone().context(
            "metadata is missing from the configuration; write id, dir and peers (see docs/configuration.md)",
        )?;
        let import = import.map(|path| read_state(&path)).transpose()?;
        process::block_on(member::serve(
            &config,
            text.as_ref(),
            member,
            identity,
            import,
            log,
        ))
    })
}
