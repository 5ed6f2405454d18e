//! `roadstead verify`: checks the storage in this process, whether a registry serves it or not.

mod output;

use std::collections::HashSet;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use roadstead_admin::{AdminCommand, AdminReply};
use roadstead_config::{Config, DriverKind};
use roadstead_journal::Journal;
use roadstead_oci::Name;
use roadstead_replication::offer_repairs;
use roadstead_repository::mirror_scope;
use roadstead_server::storage;
use roadstead_storage_driver::Driver;
use roadstead_verify::{
    ContentCheck, Finding, KNOWN_WITHIN, Repair, StoreVerifier, VerifyError, VerifyReport,
};
use tokio_util::sync::CancellationToken;

use crate::admin::{self, Access, Endpoint};
use crate::output::{Output, note};
use crate::{configuration, log, process, progress};
use output::HashProgressPrinter;
pub(crate) use output::affected;

const DAMAGED: u8 = 1;
const UNCHECKED: u8 = 2;

#[derive(Debug, Args)]
pub(crate) struct VerifyArguments {
    /// Also hash every blob. An interrupted check continues where it ended.
    #[arg(long)]
    content: bool,
    /// With --content: begin with the first blob, also after an interrupted check.
    #[arg(long, requires = "content")]
    restart: bool,
    /// Rewrite links that can be derived, and fetch damaged content from mirrored registries and from peers. Deletes nothing.
    #[arg(long)]
    repair: bool,
    /// With --repair: also link any content that this repository's manifests refer to. That can expose another repository's private
    /// layers. May be repeated.
    #[arg(long, requires = "repair", value_name = "REPOSITORY")]
    trust: Vec<Name>,
    /// Check the last backup in this target of `roadstead backup`, or another copy of the storage, without writing to it. A copy
    /// without any image fails.
    #[arg(long, conflicts_with = "repair", value_name = "TARGET")]
    pub(crate) backup: Option<PathBuf>,
}

/// The result of the command.
struct Verification {
    /// The state after any repairs.
    report: VerifyReport,
    repaired: Vec<Finding>,
}

struct OpenedStorage {
    store: Arc<dyn Driver>,
    /// Whether this process may write to it.
    may_write: bool,
}

pub(crate) fn run(
    options: &VerifyArguments,
    path: Option<PathBuf>,
    form: &Output,
) -> Result<ExitCode> {
    let Verification { report, repaired } =
        load_and_verify(options, path).context("could not check the storage")?;

    let is_empty = report.manifests == 0 && report.findings.is_empty();
    if options.backup.is_some() && is_empty {
        bail!("the backup has no image; check the path from which it was copied");
    }

    output::print(&report, &repaired, form.is_json)?;
    if options.backup.is_some() && !report.findings.is_empty() {
        note(
            "these remedies are for a registry's own storage. In a backup, remove the file of each damaged blob, and repeat the \
             backup. If that fails, run `roadstead verify` on the registry's storage, which may have the same damage",
        );
    }

    Ok(if !report.findings.is_empty() {
        ExitCode::from(DAMAGED)
    } else if !report.unchecked.is_empty() {
        ExitCode::from(UNCHECKED)
    } else {
        ExitCode::SUCCESS
    })
}

fn load_and_verify(options: &VerifyArguments, path: Option<PathBuf>) -> Result<Verification> {
    let mut config = match options.backup {
        // The default settings do for a backup, so they need no warning.
        Some(_) => configuration::load_expecting(path, None)?,
        None => configuration::load_for_command(path)?,
    };
    if let Some(target) = &options.backup {
        config.storage.driver = crate::backup::target::load(target)?.storage.driver;
        config.storage.read_only = true;
    }

    let _progress = progress::start("opening the storage");
    process::run_command(&config, async |instance| {
        verify_and_repair(options, &config, instance).await
    })
}

async fn verify_and_repair(
    options: &VerifyArguments,
    config: &Config,
    instance: &str,
) -> Result<Verification> {
    let OpenedStorage { store, may_write } = open(config).await?;
    if options.repair && !may_write {
        bail!("the storage is read-only, so --repair cannot change it");
    }

    storage::identity::refuse_unfinished(storage::identity::read(&*store).await?.as_deref())?;

    let interrupted = crate::interruption::listen()?;
    let check = async |content: Option<ContentCheck>| -> Result<VerifyReport> {
        progress::step("checking");
        let verifier = StoreVerifier::new(
            progress::metered(Arc::clone(&store)),
            config,
            mirror_scope(config),
            may_write,
            interrupted.clone(),
        )
        .trusting(options.trust.clone());
        let printer = HashProgressPrinter::new(config.verify.bytes);
        let checked = verifier.run(content, &|hashed| printer.print(hashed)).await;

        let can_continue = content.is_some() && may_write;
        if can_continue && matches!(checked, Err(VerifyError::Interrupted)) {
            bail!("interrupted; run the command again to continue");
        }

        let mut report = checked?;
        offer_repairs(config, &mut report.findings);
        Ok(report)
    };

    let mut report = check(content_check(options)).await?;

    let repairs: Vec<_> = report
        .findings
        .iter()
        .filter_map(|finding| finding.repair.clone())
        .collect();
    let mut repaired = Vec::new();
    if options.repair && !repairs.is_empty() {
        let ended = Box::pin(repair(config, instance, repairs, &interrupted)).await;
        ensure!(!interrupted.is_cancelled(), "interrupted");

        // Some repairs may have succeeded before an error, so the second check runs in any case.
        if let Err(error) = ended {
            log::fatal(&error.context("could not repair"));
        }
        let after = check(None).await?;
        repaired = update(&mut report, after);
    }

    // An operator may push the image again at once, which replaces it only if the registry knows of the damage by then.
    if report.is_announced
        && !report.findings.is_empty()
        && !matches!(admin::server(config).await, Ok(None))
    {
        progress::wait("the registry reads the findings", KNOWN_WITHIN);
        tokio::time::sleep(KNOWN_WITHIN).await;
    }

    // No registry has to learn of a missing tag, or of damage in a backup.
    if report.findings.is_empty() || options.backup.is_some() {
        report.is_announced = true;
    }

    let mirrors = mirror_scope(config);
    interrupted
        .run_until_cancelled(Journal::verify(&store, &mirrors, &mut report))
        .await
        .context("interrupted")?;
    Ok(Verification { report, repaired })
}

/// `None` if the blobs are not hashed.
fn content_check(options: &VerifyArguments) -> Option<ContentCheck> {
    if !options.content {
        return None;
    }

    if options.restart {
        Some(ContentCheck::Restarted)
    } else {
        Some(ContentCheck::Continued)
    }
}

/// Takes the findings of the check after the repairs. Returns those that are gone.
fn update(report: &mut VerifyReport, after: VerifyReport) -> Vec<Finding> {
    let still_needed: HashSet<_> = after
        .findings
        .iter()
        .filter_map(|finding| finding.repair.clone())
        .collect();

    let mut repaired = std::mem::replace(&mut report.findings, after.findings);
    repaired.retain(|finding| {
        let repair = finding.repair.as_ref();
        repair.is_some_and(|repair| !still_needed.contains(repair))
    });

    report.unchecked.extend(after.unchecked);
    report.unchecked.sort_unstable();
    report.unchecked.dedup();
    repaired
}

async fn open(config: &Config) -> Result<OpenedStorage> {
    admin::check_storage(config)?;

    let is_directory = matches!(config.storage.driver, DriverKind::Filesystem { .. });
    if !config.storage.read_only {
        match storage::open_unclaimed(config).await {
            // A snapshot, or a user who may only read.
            Err(_unwritable) if is_directory => {}
            opened => {
                return Ok(OpenedStorage {
                    store: opened?,
                    may_write: true,
                });
            }
        }
    }

    let store = storage::open_to_read(config).await?;
    Ok(OpenedStorage {
        store: store.context(storage::NO_DRIVER)?,
        may_write: false,
    })
}

/// `roadstead verify --repair`: the registry or cluster that serves the storage carries out the repairs; without one, this
/// process does.
async fn repair(
    config: &Config,
    instance: &str,
    repairs: Vec<Repair>,
    interrupted: &CancellationToken,
) -> Result<()> {
    progress::step("repairing");
    let connecting = Box::pin(Endpoint::connect(config, instance, Access::Write));
    let endpoint = interrupted
        .run_until_cancelled(connecting)
        .await
        .context("interrupted")??;

    let mut on_reply = |reply| {
        if let AdminReply::Warning(line) = reply {
            note(line);
        }
        Ok(())
    };
    let command = crate::caller::envelope(AdminCommand::Repair(repairs));
    let ended = interrupted
        .run_until_cancelled(endpoint.send(command, &mut on_reply))
        .await;

    endpoint.close().await?;
    Ok(ended.context("interrupted")??)
}
