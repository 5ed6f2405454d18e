//! `roadstead backup`: makes, lists and restores backups, in this process.

mod output;
pub(crate) mod target;

use std::num::NonZeroU32;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::{Context as _, Result, bail, ensure};
use clap::{Args, ValueHint};
use roadstead_backup::{Backup, Restore, Storage, check_target, list_backups};
use roadstead_config::{Config, DriverKind};
use roadstead_server::{serve, storage};
use roadstead_storage_driver::Driver;

use crate::output::{Output, note};
use crate::{admin, configuration, interruption, log, owner, process, progress};
use output::StepPrinter;

#[derive(Debug, Args)]
pub(crate) struct BackupArguments {
    /// A directory. For a bucket, a configuration file whose section `storage` names it.
    #[arg(value_hint = ValueHint::AnyPath)]
    target: PathBuf,
    /// Keep this many backups, which share their layers. Default: as many as the last time, and at first one.
    #[arg(long, value_name = "COUNT", value_parser = parse_count, conflicts_with_all = ["list", "restore"])]
    keep: Option<NonZeroU32>,
    /// List the backups in the target.
    #[arg(long, conflicts_with = "restore")]
    list: bool,
    /// Copy the last backup from the target into the registry's storage, which must be empty. Stop the registry first.
    #[arg(long)]
    restore: bool,
    /// With --restore: take this backup, by its number in --list.
    #[arg(long, requires = "restore")]
    number: Option<u64>,
}

fn parse_count(text: &str) -> Result<NonZeroU32, &'static str> {
    text.trim()
        .parse()
        .map_err(|_invalid| "write a whole number from 1 on")
}

pub(crate) fn run(
    arguments: &BackupArguments,
    file: Option<PathBuf>,
    form: &Output,
) -> Result<ExitCode> {
    let target = target::load(&arguments.target)?;
    if arguments.list {
        let backups =
            process::block_on(async { Ok(list_backups(&to_read(&target).await?).await?) })?;
        output::print_list(&backups, &target, form)?;
        return Ok(ExitCode::SUCCESS);
    }

    let config = configuration::load_expecting(file, Some(configuration::STORAGE))?;
    let ended = if arguments.restore {
        restore(&config, &target, arguments.number, form)
    } else {
        back_up(&config, &target, arguments.keep, form)
    };
    interruption::pass_on(ended)?;
    Ok(ExitCode::SUCCESS)
}

fn back_up(
    config: &Config,
    target: &Config,
    keep: Option<NonZeroU32>,
    form: &Output,
) -> Result<()> {
    admin::check_storage(config)?;
    target::refuse_within(target, config)?;
    owner::act_as_owner(target)?;

    let line = progress::start("opening the storage");
    let report = process::run_command(config, async |instance| {
        let source = to_read(config).await?;

        // Before the lock or the claim, which are files in the target.
        target::prepare(target)?;
        if !check_target(&to_read(target).await?).await? {
            target::make_private(target);
            note(format!("making the first backup in {}", location(target)));
        }

        let backing_up = async |target: Storage| {
            let printer = StepPrinter::default();
            let backup = Backup {
                config,
                source: &source,
                target: &target,
                keep,
                progress: &|step| printer.print(step),
            };
            Box::pin(backup.run()).await.map_err(output::backup_failure)
        };
        let remedy = "wait until the other backup has ended, or stop the registry that serves it";
        Box::pin(with_writes(target, instance, remedy, backing_up)).await
    })?;

    drop(line);
    output::print_backup(&report, target, form)
}

fn restore(config: &Config, target: &Config, number: Option<u64>, form: &Output) -> Result<()> {
    ensure!(
        !config.storage.read_only,
        "storage.maintenance.readonly: the registry's storage is read-only; switch that off for the restore"
    );
    if !matches!(config.storage.driver, DriverKind::Filesystem { .. }) {
        admin::check_storage(config)?;
    }
    owner::act_as_owner(config)?;
    if let DriverKind::Filesystem { root, .. } = &config.storage.driver
        && !root.is_dir()
        && rustix::process::geteuid().is_root()
    {
        log::warn(&format!(
            "{0} does not exist, and will belong to root; if the registry runs as another user, run `chown -R USER: {0}` afterwards",
            root.display()
        ));
    }

    let line = progress::start("opening the storage");
    let report = process::run_command(config, async |instance| {
        let backups = to_read(target).await?;
        let restoring = async |destination: Storage| {
            let printer = StepPrinter::default();
            let restore = Restore {
                config,
                backups: &backups,
                number,
                destination: &destination,
                progress: &|step| printer.print(step),
            };
            Ok(Box::pin(restore.run()).await?)
        };
        let remedy = "stop the registry, or all nodes of the cluster, before a restore";
        Box::pin(with_writes(config, instance, remedy, restoring)).await
    })?;

    drop(line);
    output::print_restore(report, config, form)
}

/// Runs `work` as the only writer of a storage, until an interruption.
async fn with_writes<T>(
    config: &Config,
    instance: &str,
    remedy: &str,
    work: impl AsyncFnOnce(Storage) -> Result<T>,
) -> Result<T> {
    let interruptible = async |driver| {
        let interrupted = interruption::listen()?;
        let working = Box::pin(work(described(config, driver)));
        let ended = interrupted.run_until_cancelled(working).await;
        ended.context("interrupted; run the command again to continue")?
    };

    match storage::with_exclusive(config, instance, interruptible).await {
        Err(error) if storage::is_in_use(&error) => {
            bail!("{} is in use; {remedy}", location(config))
        }
        ended => ended,
    }
}

async fn to_read(config: &Config) -> Result<Storage> {
    if let DriverKind::Filesystem { root, .. } = &config.storage.driver {
        root.read_dir()
            .with_context(|| format!("could not read {}", location(config)))?;
    }

    let opened = storage::open_to_read(config).await;
    let driver = opened.with_context(|| format!("could not open {}", location(config)))?;
    Ok(described(config, driver.context(storage::NO_DRIVER)?))
}

fn described(config: &Config, driver: Arc<dyn Driver>) -> Storage {
    let directory = match &config.storage.driver {
        DriverKind::Filesystem { root, .. } => Some(root.clone()),
        _ => None,
    };
    Storage {
        driver,
        location: location(config),
        directory,
    }
}

fn location(config: &Config) -> String {
    serve::storage_location(&config.storage)
}
