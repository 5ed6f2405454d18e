//! The log and the runtime of a subcommand.

use anyhow::{Context as _, Result};
use roadstead_check::Role;
use roadstead_config::{Config, LoadedConfig};
use roadstead_server::configuration::log_findings;
use roadstead_server::open_files;
use roadstead_telemetry::log::LogHandle;
use tokio::runtime::Runtime;
use uuid::Uuid;

use crate::{caller, log};

const STOPPED: &str =
    "the node that ran the command is stopping; a change that has begun may continue";

/// Runs a command that needs no log.
pub(crate) fn block_on<T>(command: impl Future<Output = Result<T>>) -> Result<T> {
    let command = Box::pin(command);
    match caller::get() {
        Some(caller) => caller.block_on(command).context(STOPPED)?,
        None => Runtime::new()?.block_on(command),
    }
}

/// As [`block_on`], for a local command that ends in time even if one of its threads hangs on a dead mount.
pub(crate) fn block_on_without_waiting<T>(command: impl Future<Output = Result<T>>) -> Result<T> {
    let runtime = Runtime::new()?;
    let ended = runtime.block_on(Box::pin(command));
    // Its shutdown would make the timers of such a thread panic. The process is about to end.
    let _until_the_exit = std::mem::ManuallyDrop::new(runtime);
    ended
}

/// Runs a command with a log. It gets a unique name for this process.
pub(crate) fn run_command<T>(
    config: &Config,
    command: impl AsyncFnOnce(&str) -> Result<T>,
) -> Result<T> {
    let instance = Uuid::new_v4().to_string();
    if caller::get().is_some() {
        return block_on(command(&instance));
    }
    // No mails: the operator sees the output, and the CNCF registry sends none either.
    let logging = log::start(&config.log, &[], &instance)?;
    let ended = block_on(caller::operator().acting(command(&instance)));
    logging.finish(None);
    ended
}

/// Runs a server with a log, and mails the error that ends it. It gets a unique name for this process.
pub(crate) fn run_server<T>(
    loaded: LoadedConfig,
    role: Role,
    server: impl FnOnce(Config, String, LogHandle) -> Result<T>,
) -> Result<T> {
    let instance = Uuid::new_v4().to_string();
    let logging = log::start(&loaded.config.log, &loaded.config.log.hooks, &instance)?;
    if let Some(file) = &loaded.config.file {
        tracing::info!("using the configuration {}", file.display());
    }
    log_findings(&loaded);
    open_files::raise();
    let verdict = role.accepts(&loaded.config);
    let ended = verdict.and_then(|()| server(loaded.config, instance, logging.lines.clone()));
    logging.finish(ended.as_ref().err());
    ended
}
