//! `roadstead garbage-collect`: the registry or cluster that serves the storage collects; without one, this process does.

use std::collections::BTreeSet;
use std::io::{self, BufWriter, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use clap::Args;
use roadstead_admin::{AdminCommand, AdminError, AdminReply, CollectTiming, CollectTotals};
use roadstead_config::{Config, ProgramName};
use roadstead_oci::Digest;
use roadstead_repository::{CollectEvent, CollectOptions, HeldManifests};
use roadstead_server::{program_name, storage};
use roadstead_util::{Age, format_size};
use serde::Serialize;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use crate::admin::{self, Access, Endpoint};
use crate::caller::{self, envelope};
use crate::output::{self, Output};
use crate::{configuration, interruption, log, process, progress, untagged};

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
    /// Also free garbage that is younger than `gc.grace`, and abandoned uploads, without waiting for `gc.window`. Pushes in
    /// progress are kept.
    #[arg(long)]
    pub(crate) now: bool,
    /// Return as soon as a running registry has saved the request. It collects in the background, after `gc.window`.
    #[arg(long, conflicts_with = "dry_run")]
    pub(crate) no_wait: bool,
    /// Print nothing unless the command fails.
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
    if arguments.quiet {
        output::omit_remarks();
    }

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

    let ended = process::run_command(config, async |instance| {
        let endpoint = Box::pin(connect(config, instance, arguments.dry_run)).await?;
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
            lists_objects: is_cncf_command() || (arguments.dry_run && !arguments.now),
            is_json: output.is_json,
            document: CollectDocument::default(),
            held: HeldManifests::default(),
        };
        let ended = Box::pin(collection.run(endpoint)).await;
        output.finish(&collection.document, ended)
    });
    interruption::pass_on(ended)?;
    Ok(ExitCode::SUCCESS)
}

/// A server that was started as `registry` runs the remote commands of `roadstead`.
fn is_cncf_command() -> bool {
    program_name() == ProgramName::Registry && caller::get().is_none()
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

async fn connect(config: &Config, instance: &str, is_dry_run: bool) -> Result<Endpoint> {
    if let Some(refusal) = config.suspects.collection().filter(|_| !is_dry_run) {
        bail!(refusal);
    }
    // Read-only mode is for clients. A collection takes the lock or claim, which keeps a writing registry out.
    let mut config = Box::new(config.clone());
    config.storage.read_only &= is_dry_run;
    admin::check_storage(&config)?;

    let access = if is_dry_run {
        Access::Read
    } else {
        Access::Collect
    };
    match Endpoint::connect(&config, instance, access).await {
        Err(error) if storage::is_in_use(&error) => Err(error).context(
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
    #[serde(skip_serializing_if = "Option::is_none")]
    schedule: Option<Value>,
}

struct Collection<'a> {
    config: &'a Config,
    options: CollectOptions,
    timing: CollectTiming,
    /// `None` with `--quiet` or `--json`.
    text: Option<BufWriter<output::Stdout>>,
    /// Whether the text names each object, in the words of the CNCF registry.
    lists_objects: bool,
    is_json: bool,
    document: CollectDocument,
    held: HeldManifests,
}

impl Collection<'_> {
    async fn run(&mut self, endpoint: Endpoint) -> Result<()> {
        self.document.dry_run = self.options.dry_run;
        self.document.online = endpoint.is_server();

        // A signal may end this process at any time, unless it has events to pass on.
        let interrupted = if endpoint.is_server() || self.config.notifications.endpoints.is_empty()
        {
            CancellationToken::new()
        } else {
            interruption::listen()?
        };
        let collected = interrupted
            .run_until_cancelled(Box::pin(self.collect(&endpoint)))
            .await;
        let collected = collected
            .context("interrupted; run the command again to continue")
            .flatten();
        endpoint.close().await.and(collected)?;

        // Without retention and undo, the output is that of the CNCF registry.
        if self.options.dry_run
            && (self.config.retention.is_some() || self.has_dated_images())
            && let Err(error) = self.list_untagged().await
        {
            tracing::warn!(%error, "could not list the images without a tag");
        }
        Ok(self.print_result()?)
    }

    fn has_dated_images(&self) -> bool {
        self.held.restorable + self.held.in_use > 0
    }

    fn print_result(&mut self) -> io::Result<()> {
        if self.document.totals.pending || self.text.is_none() {
            return Ok(());
        }

        let held = CollectEvent::Held(self.held);
        let mut sentences = self.document.totals.summarize(&held);
        sentences.extend(self.advice_on_young_content());

        let size = format_size(self.document.totals.bytes);
        sentences.push(if self.options.dry_run {
            format!("would free {size}")
        } else {
            format!("freed {size}")
        });

        sentences
            .iter()
            .try_for_each(|sentence| self.tell(sentence))?;
        self.flush()
    }

    /// An operator who has just deleted an image expects it in the result, but a running registry counts no young content.
    fn advice_on_young_content(&self) -> Option<String> {
        let grace = self.config.gc.grace;
        if !self.document.online || self.timing.now || grace.is_zero() {
            return None;
        }

        let advice = format!(
            "to free content that is younger than gc.grace ({}), add --now",
            Age(grace)
        );
        let is_unexplained = self.document.totals.bytes == 0
            && self.held == HeldManifests::default()
            && self.options == CollectOptions::default();
        if is_unexplained {
            return Some(format!(
                "{advice}; for untagged images, also add --delete-untagged, or name their repositories to `roadstead history forget`"
            ));
        }
        Some(advice)
    }

    async fn list_untagged(&mut self) -> Result<()> {
        if !self.is_json && self.text.is_none() {
            return Ok(());
        }
        let mut schedule = Vec::new();
        if self.has_dated_images() {
            schedule = Box::pin(untagged::count_schedule(self.config)).await?;
        }

        if self.is_json {
            self.document.untagged = Some(untagged::objects(self.config).await?);
            self.document.schedule = Some(untagged::schedule_objects(&schedule));
        } else {
            untagged::print_all(self.config).await?;
            if !schedule.is_empty() {
                output::line(format!(
                    "\n{}\n",
                    untagged::schedule_table(&schedule).trim_start()
                ))?;
            }
        }
        Ok(())
    }

    async fn collect(&mut self, endpoint: &Endpoint) -> Result<()> {
        let is_online = self.document.online;
        progress::step(if is_online { COLLECTING } else { "marking" });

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
            // A running registry may wait for days after a line. A stopped one prints millions of them in a row.
            if is_online { self.flush() } else { Ok(()) }
        };
        let result = endpoint.send(envelope(command), &mut on_reply).await;
        self.flush()?;

        result.map_err(|error| match error {
            AdminError::Failed(reason) if is_online => {
                anyhow!("the registry that serves the storage failed to collect: {reason}")
            }
            AdminError::Disconnected => anyhow!(
                "the registry that serves the storage stopped during the collection, which continues after its next start"
            ),
            error => error.into(),
        })?;
        if self.options.dry_run
            && let Some(planned) = self.document.totals.planned
        {
            self.document.totals.bytes = planned;
        }
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.text.as_mut().map_or(Ok(()), BufWriter::flush)
    }

    fn print(&mut self, line: impl std::fmt::Display) -> io::Result<()> {
        let text = self.text.as_mut();
        text.map_or(Ok(()), |out| writeln!(out, "{line}"))
    }

    /// Prints a sentence of the summary. The list of a stopped registry stays alone on standard output, since scripts for the CNCF
    /// registry read it.
    fn tell(&mut self, sentence: &str) -> io::Result<()> {
        if self.text.is_none() || self.document.online || !self.lists_objects {
            return self.print(sentence);
        }

        self.flush()?;
        output::note(sentence);
        Ok(())
    }

    fn is_listed(&self, event: &CollectEvent) -> bool {
        match event {
            CollectEvent::UnneededManifest(..) => self.lists_objects || self.options.dry_run,
            CollectEvent::Repository(_)
            | CollectEvent::NeededManifest(..)
            | CollectEvent::NeededBlob(..)
            | CollectEvent::UnneededLink(..)
            | CollectEvent::UnneededBlob(..)
            | CollectEvent::Marked { .. } => self.lists_objects,
            _ => false,
        }
    }

    fn add(&mut self, event: CollectEvent) -> io::Result<()> {
        // Each round counts them again, so the result has the last numbers.
        if let CollectEvent::Held(held) = event {
            self.held = held;
            return Ok(());
        }

        if self.is_listed(&event) {
            self.print(&event)?;
        }
        for sentence in self.document.totals.summarize(&event) {
            self.tell(&sentence)?;
        }

        let document = &mut self.document;
        match event {
            CollectEvent::UnneededManifest(repository, digest, _) if self.is_json => {
                document.manifests.insert(Link { repository, digest });
            }
            CollectEvent::UnneededLink(repository, digest, _) if self.is_json => {
                document.layer_links.insert(Link { repository, digest });
            }
            CollectEvent::UnneededBlob(digest, _) if self.is_json => {
                document.blobs.insert(digest);
            }
            CollectEvent::Marked { needed, .. } => {
                document.marked_blobs = needed;
                if !document.online && !document.dry_run {
                    progress::step("removing");
                }
            }
            CollectEvent::Waiting { seconds } => {
                let text = "the registry waits for open pushes, then marks again";
                progress::wait(text, Duration::from_secs(seconds));
            }
            CollectEvent::Removing { unneeded, .. } => {
                progress::step(&format!("the registry removes {unneeded} objects"));
            }
            CollectEvent::Removed { .. } if document.online => progress::step(COLLECTING),
            _ => {}
        }
        Ok(())
    }
}
