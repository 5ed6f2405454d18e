//! `roadstead garbage-collect`. Without a running registry it collects itself. Otherwise it asks the registry or
//! cluster that serves the storage: through a socket in the storage root, or through the storage.

use std::io::{BufRead as _, BufReader, BufWriter, Write as _};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use roadstead_config::{Config, DriverKind};
use roadstead_content::mirror_scope;
use roadstead_garbage::{CollectError, CollectOptions, CollectSummary, MirrorScope, collect};
use roadstead_jobs::{DONE, FAILED, StoreRequest, cancel_collection};
use roadstead_storage_driver::claim::Claim;
use roadstead_storage_driver::{Driver, layout};
use tokio::runtime::Runtime;

use crate::serve::collect_socket;
use crate::wiring::storage::{self, OpenStorage};
use crate::{configuration, log, untagged};

/// The request of the operator.
#[derive(Debug, Clone, Copy)]
pub(crate) enum CollectRequest {
    Collect(CollectOptions),
    /// Cancel the running collection.
    Cancel,
}

pub(crate) fn run(path: Option<PathBuf>, request: CollectRequest, quiet: bool) -> Result<ExitCode> {
    let loaded = configuration::load(path)?;
    let instance = uuid::Uuid::new_v4().to_string();
    // No mails: the operator sees the output, and the CNCF registry sends none either.
    let logging = log::start(&loaded.config.log, &[], &instance)?;
    let ended = run_logged(&loaded.config, &instance, request, quiet);
    let is_dry_run = matches!(request, CollectRequest::Collect(options) if options.dry_run);
    // Without retention, the output is that of the CNCF registry, and no untagged image is spared.
    if ended.is_ok()
        && is_dry_run
        && !quiet
        && loaded.config.retention.is_some()
        && let Err(error) = untagged::print_all(&loaded.config)
    {
        tracing::warn!(%error, "could not list the images without a tag");
    }
    logging.finish(None);
    ended
}

fn run_logged(
    config: &Config,
    instance: &str,
    request: CollectRequest,
    quiet: bool,
) -> Result<ExitCode> {
    check(config, request)?;
    if let DriverKind::Filesystem { root, .. } = &config.storage.driver {
        check_is_store(root)?;
        // If no registry answers, none serves this root, or the lock will report it.
        if let Ok(server) = UnixStream::connect(collect_socket::path(root)) {
            return ask(server, request, ProgressPrinter::of(config, quiet));
        }
    }
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()?;
    match request {
        CollectRequest::Cancel => runtime.block_on(cancel(config)),
        CollectRequest::Collect(options) => {
            collect_or_ask(&runtime, config, instance, options, quiet)
        }
    }
}

/// Refuses storage that cannot be collected.
fn check(config: &Config, request: CollectRequest) -> Result<()> {
    let storage = &config.storage;
    if matches!(storage.driver, DriverKind::InMemory) {
        bail!(
            "storage.inmemory: there is nothing to collect, since content in memory is lost when its process ends"
        );
    }
    if matches!(storage.driver, DriverKind::Unnamed) {
        bail!(storage::NO_DRIVER);
    }
    let removes = matches!(request, CollectRequest::Collect(options) if !options.dry_run);
    if let Some(refusal) = config.doubts.collection().filter(|_| removes) {
        bail!(refusal);
    }
    if storage.read_only && removes {
        bail!(
            "storage.maintenance.readonly: the storage is read-only; --dry-run lists content that could be removed"
        );
    }
    Ok(())
}

/// Collects in this process, or asks the registry or cluster that has claimed the storage.
fn collect_or_ask(
    runtime: &Runtime,
    config: &Config,
    instance: &str,
    options: CollectOptions,
    quiet: bool,
) -> Result<ExitCode> {
    // The lock or the claim keeps a registry from starting during the collection.
    match runtime.block_on(storage::open(config, instance)) {
        Ok(opened) => offline(runtime, opened, &mirror_scope(config), options, quiet),
        Err(refused) => runtime.block_on(async {
            match served(config).await {
                Some(store) => ask_through_storage(store, options, ProgressPrinter::of(config, quiet)).await,
                None => Err(refused)
                    .context("garbage-collect cannot use the storage while a registry serves it; stop the registry first"),
            }
        }),
    }
}

/// The storage, if a registry or cluster has claimed it.
pub(crate) async fn served(config: &Config) -> Option<Arc<dyn Driver>> {
    let store = storage::open_unclaimed(config).await.ok()??;
    let is_claimed = Claim::is_made(&*store).await;
    is_claimed.is_ok_and(|is| is).then_some(store)
}

pub(crate) const UNASKED: &str =
    "could not send the request to the registry that serves the storage";

async fn cancel(config: &Config) -> Result<ExitCode> {
    let Some(store) = served(config).await else {
        bail!("no registry serves the storage: there is nothing to cancel");
    };
    cancel_collection(&*store).await.context(UNASKED)?;
    Ok(ExitCode::SUCCESS)
}

/// Asks through the storage, and prints the progress.
async fn ask_through_storage(
    store: Arc<dyn Driver>,
    options: CollectOptions,
    printer: ProgressPrinter,
) -> Result<ExitCode> {
    let request = StoreRequest::send(store, options.dry_run, options.delete_untagged);
    let mut request = request.await.context(UNASKED)?;
    loop {
        for line in request.next_lines().await.context(UNASKED)? {
            if let Some(ended) = printer.print(&line) {
                // The next request removes what is left.
                if let Err(error) = request.remove_response().await {
                    tracing::debug!(%error, "could not remove the answered request from the storage");
                }
                return ended;
            }
        }
    }
}

/// Prints the progress of a collection in another process.
#[derive(Clone, Copy)]
struct ProgressPrinter {
    quiet: bool,
    /// `gc.grace`.
    grace: Duration,
}

/// The end of the line with the number of removable manifests.
const COUNTED: &str = "manifests eligible for deletion";

impl ProgressPrinter {
    fn of(config: &Config, quiet: bool) -> Self {
        let grace = config.gc.grace;
        Self { quiet, grace }
    }

    /// The result, if this is the last line.
    fn print(self, line: &str) -> Option<Result<ExitCode>> {
        if line == DONE {
            return Some(Ok(ExitCode::SUCCESS));
        }
        if let Some(reason) = line.strip_prefix(FAILED) {
            return Some(Err(anyhow!(
                "the registry that serves the storage failed to collect: {reason}"
            )));
        }
        if self.quiet {
            return None;
        }
        let mut out = std::io::stdout();
        let mut written = writeln!(out, "{line}");
        if line.ends_with(COUNTED) && !self.grace.is_zero() {
            // An operator who has just deleted content expects it in this number.
            let seconds = self.grace.as_secs();
            let explained = writeln!(
                out,
                "a registry serves the storage: content that is younger than gc.grace ({seconds} s) is kept for now; to remove it at once, stop the registry first, or reduce gc.grace"
            );
            written = written.and(explained);
        }
        written.err().map(|error| Err(error.into()))
    }
}

fn offline(
    runtime: &Runtime,
    opened: OpenStorage,
    mirrors: &MirrorScope,
    options: CollectOptions,
    quiet: bool,
) -> Result<ExitCode> {
    let OpenStorage {
        driver,
        metadata: _sessions,
        claim,
        lock: _lock,
        ..
    } = opened;
    let mut out = BufWriter::new(std::io::stdout());
    let mut unwritten = None;
    let mut tell = |line: String| {
        if !quiet && let Err(error) = writeln!(out, "{line}") {
            unwritten.get_or_insert(error);
        }
    };
    let collected = runtime.block_on(while_claimed(
        claim.as_ref(),
        collect(&*driver, options, mirrors, &mut tell),
    ));
    out.flush()?;
    if let Some(claim) = claim
        && let Err(error) = runtime.block_on(claim.release())
    {
        tracing::warn!(%error, "could not release the claim on the storage: the next start may wait until it expires");
    }
    collected?;
    unwritten.map_or(Ok(ExitCode::SUCCESS), |error| Err(error.into()))
}

/// Asks through the socket in the storage root, and prints the progress.
fn ask(
    mut server: UnixStream,
    request: CollectRequest,
    printer: ProgressPrinter,
) -> Result<ExitCode> {
    let question = match request {
        CollectRequest::Cancel => collect_socket::CANCEL,
        CollectRequest::Collect(options) => {
            collect_socket::question(options.dry_run, options.delete_untagged)
        }
    };
    writeln!(server, "{question}").context("the registry that serves the storage")?;
    for line in BufReader::new(server).lines() {
        let line = line.context("the registry that serves the storage")?;
        if let Some(ended) = printer.print(&line) {
            return ended;
        }
    }
    bail!(
        "the registry that serves the storage stopped during the collection, which continues after its next start"
    )
}

/// Refuses a root without repositories: opening it would create an empty storage under a misspelt path or an
/// unmounted volume. A root with a directory `roadstead` may be in use, for which there is a better message.
pub(crate) fn check_is_store(root: &Path) -> Result<()> {
    let repositories = root.join(layout::repositories().relative());
    let error = match std::fs::metadata(&repositories) {
        Err(error) if std::fs::metadata(root.join("roadstead")).is_err() => error,
        _ => return Ok(()),
    };
    bail!(
        "storage.filesystem.rootdirectory: {} has no content of a registry ({}: {error}); check the path, and whether the volume is mounted",
        root.display(),
        repositories.display()
    )
}

/// Stops when another registry takes over the storage.
async fn while_claimed(
    claim: Option<&Claim>,
    collecting: impl Future<Output = Result<CollectSummary, CollectError>>,
) -> Result<CollectSummary> {
    let Some(claim) = claim else {
        return Ok(collecting.await?);
    };
    tokio::select! {
        collected = collecting => Ok(collected?),
        lost = claim.keep() => Err(lost).context("the store"),
    }
}
