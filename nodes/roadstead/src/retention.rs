//! `roadstead retention`: lists the tags that no rule keeps, removes them, and restores them.
//!
//! A preview reads the storage by itself. The registry or cluster that serves the storage removes and restores tags;
//! without one, this process does.

mod answer;

use std::io::Write as _;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context as _, Result, bail};
use clap::Subcommand;
use roadstead_config::Config;
use roadstead_jobs::{
    ImageReference, RepositoryDecisions, Retention, RetentionCommand, RetentionFingerprint,
    RetentionPlanner, TagSelection,
};
use roadstead_tag_rules::Decision;
use roadstead_telemetry::metrics::RetentionMetrics;
use serde_json::json;

use crate::admin::{self, Executor};
use crate::log::warn;
use crate::table::columns;
use crate::wiring::storage;
use crate::{configuration, process, untagged};

/// Hex digits of a digest in the table.
const SHORT: usize = 12;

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

pub(crate) fn run(path: Option<PathBuf>, action: Action) -> Result<ExitCode> {
    let config = &configuration::load(path)?.config;
    if let Some(refusal) = config.doubts.retention()
        && matches!(action, Action::Preview { .. } | Action::Run)
    {
        bail!(refusal);
    }
    process::run_command(config, async |instance| {
        admin::check_storage(config)?;
        let command = match action {
            Action::Preview { json } => return preview(config, json).await,
            Action::Run => RetentionCommand::RunWith(RetentionFingerprint::of(config)),
            Action::Restore { images } if images.is_empty() => RetentionCommand::List,
            Action::Restore { images } => RetentionCommand::Restore(images),
            Action::Mark { images } => RetentionCommand::Mark(images),
        };
        carry_out(config, instance, &command).await
    })?;
    Ok(ExitCode::SUCCESS)
}

async fn carry_out(config: &Config, instance: &str, command: &RetentionCommand) -> Result<()> {
    let executor = admin::executor(config, instance).await;
    let storage = match executor.context("could not use the storage")? {
        Executor::Server(server) => return answer::send(server, config, command).await,
        Executor::ThisProcess(storage) => storage,
    };
    if config.storage.read_only {
        bail!("storage.maintenance.readonly: the storage is read-only");
    }
    let carrying_out = async {
        let content = storage.content(config).await?;
        let print = |line: String| drop(writeln!(std::io::stdout(), "{line}"));
        let retention = Retention::new(&content, RetentionMetrics::default());
        Ok(retention.carry_out(command, &print).await?)
    };
    storage.while_claimed(Box::pin(carrying_out)).await
}

async fn preview(config: &Config, json: bool) -> Result<()> {
    let store = storage::open_unclaimed(config).await?;
    let planner = RetentionPlanner::new(store, config);
    let planner = planner.context("retention: the configuration has no rules")?;
    let (mut walk, mut all, mut to_remove) = (planner.walk().await?, 0, 0);
    let (mut out, mut warnings) = (std::io::stdout().lock(), Vec::new());
    while let Some(decided) = walk.next().await? {
        let decisions = decided.images.iter().map(|(_, decision)| decision);
        to_remove += decisions.filter(|decision| decision.removes()).count();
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
        writeln!(out, "{to_remove} of {all} tags would be removed")?;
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
