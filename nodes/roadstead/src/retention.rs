//! `roadstead retention`: lists the tags that no rule keeps, removes them, and restores them.
//!
//! A preview reads the storage by itself. The registry or cluster that serves the storage removes and restores tags;
//! without one, this process does.

mod answer;

use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::{Context as _, Result, bail};
use clap::{Args, Subcommand};
use roadstead_config::{Config, DriverKind};
use roadstead_content::Content;
use roadstead_jobs::{
    ImageReference, RepositoryDecisions, Retention, RetentionCommand, RetentionFingerprint,
    RetentionPlanner, StoreRequest, TagSelection,
};
use roadstead_storage_driver::Driver;
use roadstead_tag_rules::Decision;
use roadstead_telemetry::metrics::RetentionMetrics;
use serde_json::json;

use crate::garbage_collect::{UNASKED, check_is_store, served};
use crate::serve::collect_socket;
use crate::table::columns;
use crate::wiring::storage::{self, OpenStorage};
use crate::{configuration, log, untagged};
use answer::{RetentionAnswer, warn};

/// Hex digits of a digest in the table.
const SHORT: usize = 12;

/// Images in one request to the registry, which reads 64 KiB.
const IMAGES_AT_ONCE: usize = 150;

#[derive(Debug, Args)]
pub(crate) struct RetentionArguments {
    /// The configuration file: that of the registry.
    #[arg(long, global = true, value_name = "FILE")]
    config: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Action {
    /// List the tags of all repositories that a rule names, with the rule that keeps each, or the reason why it goes.
    ///
    /// Removes nothing. The registry may be running.
    Preview {
        /// Print a JSON object for each tag.
        #[arg(long)]
        json: bool,
    },
    /// Remove all tags that no rule keeps.
    ///
    /// Runs at once, also if the rules are new, and whatever the number of tags, and so confirms what scheduled runs wait
    /// for. If a registry serves the storage, it removes them; it refuses if its settings differ from the file's.
    Run,
    /// Restore removed tags within `retention.undo`. Without an image, list those that can be restored.
    #[command(
        after_help = "Examples:\n  roadstead retention restore --config config.yml\n  roadstead retention restore --config config.yml team/app:v1"
    )]
    Restore {
        /// `team/app:v1`, or `team/app` for all removed tags of the repository.
        images: Vec<TagSelection>,
    },
    /// Mark images as in use: they keep their tags for `retention.inuse`, whatever the rules say.
    Mark {
        /// `team/app:v1` or `team/app@sha256:…`, without the host of the registry.
        #[arg(required = true)]
        images: Vec<ImageReference>,
    },
}

pub(crate) fn run(options: RetentionArguments, action: Action) -> Result<ExitCode> {
    let loaded = configuration::load(options.config)?;
    if let Some(refusal) = loaded.config.doubts.retention()
        && matches!(action, Action::Preview { .. } | Action::Run)
    {
        bail!(refusal);
    }
    let instance = uuid::Uuid::new_v4().to_string();
    let logging = log::start(&loaded.config.log, &[], &instance)?;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()?;
    let ended = check(&loaded.config).and_then(|()| {
        let commands = match action {
            Action::Preview { json } => {
                return runtime.block_on(preview(&loaded.config, json));
            }
            Action::Run => vec![RetentionCommand::RunWith(RetentionFingerprint::of(
                &loaded.config,
            ))],
            Action::Restore { images } if images.is_empty() => vec![RetentionCommand::List],
            Action::Restore { images } => in_parts(&images, RetentionCommand::Restore),
            Action::Mark { images } => in_parts(&images, RetentionCommand::Mark),
        };
        let send = |command: &RetentionCommand| {
            if let DriverKind::Filesystem { root, .. } = &loaded.config.storage.driver
                && let Ok(server) = UnixStream::connect(collect_socket::path(root))
            {
                return ask(server, &loaded.config, command);
            }
            runtime.block_on(carry_out_or_ask(&loaded.config, &instance, command))
        };
        // An unknown image in one part does not keep the others from being sent.
        commands
            .iter()
            .map(send)
            .reduce(Result::and)
            .unwrap_or(Ok(()))
    });
    logging.finish(None);
    ended.map(|()| ExitCode::SUCCESS)
}

fn in_parts<T: Clone>(
    images: &[T],
    command: fn(Vec<T>) -> RetentionCommand,
) -> Vec<RetentionCommand> {
    images
        .chunks(IMAGES_AT_ONCE)
        .map(|part| command(part.to_vec()))
        .collect()
}

/// Fails for a storage that another process cannot read.
pub(crate) fn check(config: &Config) -> Result<()> {
    match &config.storage.driver {
        DriverKind::InMemory => bail!(
            "storage.inmemory: there are no tags, since content in memory is lost when its process ends"
        ),
        DriverKind::Unnamed => bail!(storage::NO_DRIVER),
        DriverKind::Filesystem { root, .. } => check_is_store(root),
        DriverKind::S3(_) | DriverKind::Azure(_) | DriverKind::Gcs(_) => Ok(()),
    }
}

async fn preview(config: &Config, json: bool) -> Result<()> {
    let store = storage::open_unclaimed(config).await?;
    let store = store.context(storage::NO_DRIVER)?;
    let planner = RetentionPlanner::new(store, config);
    let planner = planner.context("retention: the configuration has no rules")?;
    let (mut walk, mut all, mut going) = (planner.walk().await?, 0, 0);
    let (mut out, mut warnings) = (std::io::stdout().lock(), Vec::new());
    while let Some(decided) = walk.next().await? {
        let decisions = decided.images.iter().map(|(_, decision)| decision);
        going += decisions.filter(|decision| decision.removes()).count();
        all += decided.images.len();
        let text = if json {
            objects(&decided)
        } else {
            table(&decided)
        };
        if !decided.images.is_empty() {
            writeln!(out, "{text}")?;
        }
        let untagged = walk.untagged(&decided.name).await?;
        write!(
            out,
            "{}",
            untagged::previewed(decided.name.as_str(), &untagged, json)
        )?;
        warnings.extend(decided.warning());
    }
    warnings.extend(walk.unmatched_patterns());
    for warning in &warnings {
        if json {
            warn(warning);
        } else {
            writeln!(out, "warning: {warning}")?;
        }
    }
    if !json {
        if !warnings.is_empty() {
            writeln!(
                out,
                "`roadstead retention run` carries out these decisions, and confirms them"
            )?;
        }
        writeln!(out, "{going} of {all} tags would be removed")?;
    }
    Ok(())
}

/// `keep` or `remove`, and the reason.
fn explained(decision: &Decision) -> (&'static str, String) {
    let word = if decision.removes() { "remove" } else { "keep" };
    (word, decision.reason())
}

fn table(decided: &RepositoryDecisions) -> String {
    let names = ["TAG", "IMAGE", "DECISION", "REASON"];
    let mut rows = vec![names.map(str::to_owned)];
    rows.extend(decided.images.iter().map(|(image, decision)| {
        let (decision, reason) = explained(decision);
        let digest = image.digest.hex().chars().take(SHORT).collect();
        [image.tag.to_string(), digest, decision.to_owned(), reason]
    }));
    format!("{}\n{}\n", decided.name, columns(&rows, [false; 4]))
}

fn objects(decided: &RepositoryDecisions) -> String {
    let objects = decided.images.iter().map(|(image, decision)| {
        let (decision, reason) = explained(decision);
        let object = json!({
            "repository": decided.name.as_str(),
            "tag": image.tag.as_str(),
            "digest": image.digest.to_string(),
            "decision": decision,
            "reason": reason,
        });
        object.to_string()
    });
    objects.collect::<Vec<_>>().join("\n")
}

/// Asks through the socket in the storage root.
fn ask(mut server: UnixStream, config: &Config, command: &RetentionCommand) -> Result<()> {
    let question = collect_socket::retention_question(command);
    writeln!(server, "{question}").context(UNASKED)?;
    let mut answer = RetentionAnswer::new(config, command);
    for line in BufReader::new(server).lines() {
        if let Some(ended) = answer.add(&line.context(UNASKED)?) {
            return ended;
        }
    }
    Err(answer.interrupted())
}

async fn carry_out_or_ask(
    config: &Config,
    instance: &str,
    command: &RetentionCommand,
) -> Result<()> {
    // The lock or the claim keeps a registry from starting meanwhile.
    match storage::open(config, instance).await {
        Ok(opened) => carry_out(config, opened, command).await,
        Err(refused) => match served(config).await {
            Some(store) => ask_through_storage(store, config, command).await,
            None => Err(refused).context("could not use the storage"),
        },
    }
}

async fn carry_out(config: &Config, opened: OpenStorage, command: &RetentionCommand) -> Result<()> {
    if config.storage.read_only {
        bail!("storage.maintenance.readonly: the storage is read-only");
    }
    let OpenStorage {
        driver,
        metadata,
        claim,
        lock: _lock,
        ..
    } = opened;
    let carrying_out = async {
        let content = Content::open(driver, metadata, config.clone()).await?;
        content.backend.collection.begin_alone().await?;
        let print = |line: String| {
            let _no_reader = writeln!(std::io::stdout(), "{line}");
        };
        let retention = Retention::new(&content, RetentionMetrics::default());
        retention.carry_out(command, &print).await?;
        Ok::<(), anyhow::Error>(())
    };
    let Some(claim) = claim else {
        return carrying_out.await;
    };
    let ended = tokio::select! {
        ended = carrying_out => ended,
        lost = claim.keep() => Err(lost).context("the storage"),
    };
    if let Err(error) = claim.release().await {
        tracing::warn!(%error, "could not release the claim on the storage: the next start may wait until it expires");
    }
    ended
}

async fn ask_through_storage(
    store: Arc<dyn Driver>,
    config: &Config,
    command: &RetentionCommand,
) -> Result<()> {
    let mut answer = RetentionAnswer::new(config, command);
    let request = StoreRequest::send_retention(store, command);
    let mut request = request.await.context(UNASKED)?;
    loop {
        for line in request.next_lines().await.context(UNASKED)? {
            if let Some(ended) = answer.add(&line) {
                // The next request removes what is left.
                if let Err(error) = request.remove_response().await {
                    tracing::debug!(%error, "could not remove the answered request from the storage");
                }
                return ended;
            }
        }
    }
}
