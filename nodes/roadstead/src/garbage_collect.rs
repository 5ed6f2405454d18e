//! `roadstead garbage-collect`: the registry or cluster that serves the storage collects; without one, this process does.

use std::collections::BTreeSet;
use std::io::{self, BufWriter, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use clap::Args;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use roadstead_admin::{
    AdminClient, AdminCommand, AdminError, AdminReply, CollectTiming, CollectTotals,
};
use roadstead_config::Config;
use roadstead_content::{hold_periods, mirror_scope};
use roadstead_oci::Digest;
use roadstead_repository::{CollectEvent, CollectOptions};
use roadstead_server::storage::{self, OpenStorage};
use roadstead_storage_driver::layout;
use serde::Serialize;
use serde_json::{Value, json};

use crate::admin::{self, Executor};
use crate::caller::envelope;
use crate::output::{self, Output};
use crate::{configuration, log, process, progress, untagged};

/// Requests to the storage at a time.
const AT_ONCE: usize = 16;

const COLLECTING: &str = "the registry collects garbage";

/// The registry's reply does not say whether a collection was running.
const CANCEL_ACCEPTED: &str = "The registry has accepted the request. If a collection is running, it ends, \
    and the registry logs `garbage collection: cancelled`; otherwise nothing changes.";

#[derive(Debug, Default, Args)]
#[expect(clippy::struct_excessive_bools, reason = "options of the command line")]
pub(crate) struct CollectArguments {
    /// List content that would be removed, without removing it.
    #[arg(short, long)]
    pub(crate) dry_run: bool,
    /// Also remove manifests without a tag, unless they refer to a manifest that is kept (signatures, for example).
    #[arg(short = 'm', long)]
    pub(crate) delete_untagged: bool,
    /// Free the space of a running registry, usually within two minutes. Pushes in progress are spared.
    #[arg(long)]
    pub(crate) now: bool,
    /// Return as soon as a running registry has saved the request.
    #[arg(long, conflicts_with = "dry_run")]
    pub(crate) no_wait: bool,
    /// Print no list and no progress.
    #[arg(short, long)]
    pub(crate) quiet: bool,
    /// Cancel the collection of a running registry. Removals that have begun are finished.
    #[arg(long, conflicts_with_all = ["dry_run", "delete_untagged", "now", "no_wait"])]
    pub(crate) cancel: bool,
}

pub(crate) fn run(
    arguments: &CollectArguments,
    path: Option<PathBuf>,
    output: &Output,
) -> Result<ExitCode> {
    let config = &configuration::load_for_command(path)?;
    let _progress = (!arguments.quiet).then(|| progress::start("opening the storage"));
    if arguments.cancel {
        process::run_command(config, async |_instance| cancel(config).await)?;
        if !arguments.quiet {
            output::note(CANCEL_ACCEPTED);
        }
        output.finish(&json!({"cancelled": true}), Ok(()))?;
        return Ok(ExitCode::SUCCESS);
    }
    process::run_command(config, async |instance| {
        let executor = executor(config, instance, arguments.dry_run).await?;
        let mut collection = Collection {
            config,
            options: CollectOptions {
                dry_run: arguments.dry_run,
                delete_untagged: arguments.delete_untagged,
            },
            timing: CollectTiming {
                now: arguments.now,
                no_wait: arguments.no_wait,
            },
            text: (!arguments.quiet && !output.is_json).then(|| BufWriter::new(output::Stdout)),
            is_json: output.is_json,
            document: CollectDocument::default(),
        };
        let ended = Box::pin(collection.run(executor)).await;
        output.finish(&collection.document, ended)
    })?;
    Ok(ExitCode::SUCCESS)
}

/// Cancels the collection of a running registry.
async fn cancel(config: &Config) -> Result<()> {
    admin::check_storage(config)?;
    let server = admin::server(config).await?;
    let server = server.context("no registry serves the storage: there is nothing to cancel")?;
    progress::step("waiting for the registry");
    let command = AdminCommand::CancelCollection;
    Ok(server.send(envelope(command), &mut |_reply| Ok(())).await?)
}

async fn executor(config: &Config, instance: &str, is_dry_run: bool) -> Result<Executor> {
    if let Some(refusal) = config.suspects.collection().filter(|_| !is_dry_run) {
        bail!(refusal);
    }
    // Read-only mode is for clients. A collection takes the lock or claim, which keeps a writing registry out.
    let mut config = Box::new(config.clone());
    config.storage.read_only &= is_dry_run;
    admin::check_storage(&config)?;
    let executor = if is_dry_run {
        admin::executor_of_dry_run(&config, instance).await
    } else {
        admin::executor(&config, instance).await
    };
    match executor {
        Err(error) if format!("{error:#}").contains(" is in use by ") => Err(error).context(
            "garbage-collect cannot use the storage while a registry serves it; stop the registry first",
        ),
        opened => opened,
    }
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
struct Link {
    repository: String,
    digest: Digest,
}

/// The result as JSON. Sets, since a later round of a running registry may list an object again.
#[derive(Debug, Default, Serialize)]
struct CollectDocument {
    dry_run: bool,
    online: bool,
    marked_blobs: usize,
    #[serde(flatten)]
    totals: CollectTotals,
    blobs: BTreeSet<Digest>,
    manifests: BTreeSet<Link>,
    layer_links: BTreeSet<Link>,
    #[serde(skip_serializing_if = "Option::is_none")]
    untagged: Option<Value>,
}

struct Collection<'a> {
    config: &'a Config,
    options: CollectOptions,
    timing: CollectTiming,
    /// `None` with `--quiet` or `--json`.
    text: Option<BufWriter<output::Stdout>>,
    is_json: bool,
    document: CollectDocument,
}

impl Collection<'_> {
    async fn run(&mut self, executor: Executor) -> Result<()> {
        self.document.dry_run = self.options.dry_run;
        match executor {
            Executor::Server(server) => self.online(server).await?,
            Executor::ThisProcess(storage) => self.offline(&storage).await?,
        }
        // Without retention, the output is that of the CNCF registry, and no untagged image is spared.
        if self.options.dry_run
            && self.config.retention.is_some()
            && let Err(error) = self.list_untagged().await
        {
            tracing::warn!(%error, "could not list the images without a tag");
        }
        Ok(self.print_result()?)
    }

    fn print_result(&mut self) -> io::Result<()> {
        if self.document.totals.pending || self.text.is_none() {
            return Ok(());
        }
        let size = roadstead_util::format_size(self.document.totals.bytes);
        let verb = if self.options.dry_run {
            "would free"
        } else {
            "freed"
        };
        // Otherwise the standard output is that of the CNCF registry.
        if self.document.online || self.timing.now {
            self.print(format_args!("{verb} {size}"))?;
        } else {
            output::note(format!("{verb} {size}"));
        }
        self.flush()
    }

    async fn list_untagged(&mut self) -> Result<()> {
        if self.is_json {
            self.document.untagged = Some(untagged::objects(self.config).await?);
        } else if self.text.is_some() {
            untagged::print_all(self.config).await?;
        }
        Ok(())
    }

    async fn online(&mut self, server: AdminClient) -> Result<()> {
        self.document.online = true;
        progress::step(COLLECTING);
        let command = if self.timing == CollectTiming::default() {
            AdminCommand::Collect(self.options)
        } else {
            AdminCommand::CollectWith(self.options, self.timing)
        };
        let mut on_reply = |reply| {
            match reply {
                AdminReply::Collect(event) => self.add(event)?,
                AdminReply::Warning(text) if self.is_json => log::warn(&text),
                AdminReply::Warning(text) => self.print(text)?,
                _ => {}
            }
            self.flush()
        };
        let result = server.send(envelope(command), &mut on_reply).await;
        result.map_err(|error| match error {
            AdminError::Failed(reason) => {
                anyhow!("the registry that serves the storage failed to collect: {reason}")
            }
            AdminError::Disconnected => anyhow!(
                "the registry that serves the storage stopped during the collection, which continues after its next start"
            ),
            error => error.into(),
        })?;
        if self.options.dry_run {
            self.document.totals.bytes = self.size_of_blobs().await?;
        }
        Ok(())
    }

    /// The replies of earlier releases have no sizes.
    async fn size_of_blobs(&self) -> Result<u64> {
        if let Some(bytes) = self.document.totals.planned {
            return Ok(bytes);
        }
        progress::step("reading the sizes of the blobs");
        let store = &progress::metered(storage::open_unclaimed(self.config).await?);
        let paths = self.document.blobs.iter().map(layout::blob_data);
        let stats = stream::iter(paths).map(|path| async move { store.stat_optional(&path).await });
        let (mut stats, mut bytes) = (stats.buffer_unordered(AT_ONCE), 0);
        while let Some(stat) = stats.try_next().await? {
            bytes += stat.map_or(0, |it| it.size);
        }
        Ok(bytes)
    }

    async fn offline(&mut self, storage: &OpenStorage) -> Result<()> {
        progress::step("marking");
        let store = progress::metered(Arc::clone(&storage.driver));
        let (options, mirrors, mut unwritten) = (self.options, mirror_scope(self.config), None);
        let periods = hold_periods(self.config);
        let (config, is_now) = (self.config, self.timing.now);
        let mut print = |event| {
            if let Err(error) = self.add(event) {
                unwritten.get_or_insert(error);
            }
        };
        let collecting = async {
            let used = storage::full::unsaved_uses(config)?;
            let summary =
                roadstead_gc::collect(&*store, options, &mirrors, periods, &used, &mut print)
                    .await?;
            if is_now {
                let uploads = if options.dry_run {
                    roadstead_gc::open_uploads(&*store).await
                } else {
                    let content = Box::pin(storage.content(config)).await?;
                    roadstead_gc::end_abandoned_uploads(&content.backend).await
                };
                let held = CollectEvent::Held(summary.held);
                uploads.into_iter().chain([held]).for_each(&mut print);
            }
            Ok(summary)
        };
        let collected = storage.while_claimed(Box::pin(collecting)).await;
        self.flush()?;
        let summary = collected?;
        self.document.totals.bytes += summary.bytes;
        if !options.dry_run {
            self.document.totals.removed = summary.blobs + summary.manifests + summary.layer_links;
        }
        unwritten.map_or(Ok(()), |error| Err(error.into()))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.text.as_mut().map_or(Ok(()), BufWriter::flush)
    }

    fn print(&mut self, line: impl std::fmt::Display) -> io::Result<()> {
        let text = self.text.as_mut();
        text.map_or(Ok(()), |out| writeln!(out, "{line}"))
    }

    fn add(&mut self, event: CollectEvent) -> io::Result<()> {
        let totals = &mut self.document.totals;
        let lines = match &event {
            CollectEvent::UnneededManifest(..) if self.options.dry_run => vec![event.to_string()],
            _ if self.timing.now => totals.summarize(&event),
            _ => [Some(event.to_string()), totals.add(&event)]
                .into_iter()
                .flatten()
                .collect(),
        };
        lines.iter().try_for_each(|line| self.print(line))?;
        let (document, grace) = (&mut self.document, self.config.gc.grace);
        match event {
            CollectEvent::UnneededManifest(repository, digest, _) if self.is_json => {
                document.manifests.insert(Link { repository, digest });
            }
            CollectEvent::UnneededLink(repository, digest, _) if self.is_json => {
                document.layer_links.insert(Link { repository, digest });
            }
            CollectEvent::UnneededBlob(digest, _) if self.is_json || document.online => {
                document.blobs.insert(digest);
            }
            CollectEvent::Marked { needed, .. } => {
                document.marked_blobs = needed;
                if !document.online && !document.dry_run {
                    progress::step("removing");
                } else if document.online && !grace.is_zero() && !self.timing.now {
                    // An operator who has just deleted content expects it in this number.
                    let seconds = grace.as_secs();
                    self.print(format_args!(
                        "a registry serves the storage: content that is younger than gc.grace ({seconds} s) is kept for now; to remove it at once, stop the registry first, or reduce gc.grace"
                    ))?;
                    self.print("with --now, the registry frees the space within two minutes")?;
                }
            }
            CollectEvent::Waiting { seconds } => {
                let text = "the registry waits for open pushes, then marks again";
                progress::wait(text, Duration::from_secs(seconds));
            }
            CollectEvent::Removing { unneeded, .. } => {
                progress::step(&format!("the registry removes {unneeded} objects"));
            }
            CollectEvent::Removed { .. } => progress::step(COLLECTING),
            _ => {}
        }
        Ok(())
    }
}
