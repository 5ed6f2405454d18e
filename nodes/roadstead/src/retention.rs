//! `roadstead retention`: lists the tags that are due for removal, removes them, and restores them.
//!
//! A preview reads the storage by itself. The registry or cluster that serves the storage removes and restores tags;
//! without one, this process does.

pub(crate) mod answer;

use std::io::Write as _;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context as _, Result, bail};
use clap::Subcommand;
use roadstead_admin::{ImageReference, RetentionCommand, TagSelection};
use roadstead_config::Config;
use roadstead_images::short_digest;
use roadstead_retention::{
    Removals, RepositoryDecisions, Retention, RetentionPlanner, TagCount, retention_fingerprint,
};
use roadstead_server::storage;
use roadstead_tag_rules::Decision;
use roadstead_telemetry::metrics::RetentionMetrics;
use roadstead_util::counted;
use serde_json::{Value, json};

use crate::log::warn;
use crate::output::{self, Output};
use crate::table::Table;
use crate::{admin, caller, configuration, process, progress, untagged};

#[derive(Debug, Subcommand)]
pub(crate) enum Action {
    /// List each tag with the rule that keeps it, or the reason for its removal.
    ///
    /// Lists the repositories that a rule names. Removes nothing; the registry may be running.
    Preview,
    /// Remove the tags that the rules match and do not keep, now.
    ///
    /// A scheduled run skips repositories whose rules are new, and waits if unusually many tags would be removed. This command removes them
    /// anyway, which confirms the rules. If a registry serves the storage, it does the work; it refuses if its settings differ from
    /// those of the file.
    Run {
        /// Also apply `removeuntagged` to repositories without any tag, whose clients may pull by digest.
        #[arg(long)]
        include_digest_only: bool,
    },
    /// Restore removed tags, or list those that can be restored.
    ///
    /// A tag can be restored for `retention.undo` after its removal, unless it was pushed again.
    Restore {
        /// `team/app:v1`, or `team/app` for all removed tags of the repository. Without one, the tags are listed.
        #[arg(value_name = "IMAGE")]
        images: Vec<TagSelection>,
    },
    /// Mark images as in use: they keep their tags for `retention.inuse`, despite the rules.
    Mark {
        /// `team/app:v1` or `team/app@sha256:…`, without the host of the registry.
        #[arg(required = true, value_name = "IMAGE")]
        images: Vec<ImageReference>,
    },
}

pub(crate) fn run(action: Action, path: Option<PathBuf>, output: &Output) -> Result<ExitCode> {
    let config = &configuration::load_for_command(path)?;
    let doubt = caller::get().map_or_else(
        || config.suspects.retention(),
        |caller| caller.retention_doubt(),
    );
    if let Some(refusal) = doubt
        && matches!(action, Action::Preview | Action::Run { .. })
    {
        bail!(refusal);
    }
    let _progress = progress::start("opening the storage");
    crate::interruption::pass_on(process::run_command(config, async |instance| {
        admin::check_storage(config)?;
        let command = match action {
            Action::Preview => return preview(config, output.is_json).await,
            Action::Run {
                include_digest_only: true,
            } => RetentionCommand::RunWithDigestOnly(retention_fingerprint(config)),
            Action::Run { .. } => RetentionCommand::Run(retention_fingerprint(config)),
            Action::Restore { images } if !images.is_empty() => RetentionCommand::Restore(images),
            Action::Restore { .. } if output.is_json => {
                let restorable = Box::pin(restorable(config)).await?;
                return output.finish(&json!({"restorable": restorable}), Ok(()));
            }
            Action::Restore { .. } => RetentionCommand::List,
            Action::Mark { images } => RetentionCommand::Mark(images),
        };
        answer::run(config, instance, &command, output).await
    }))?;
    Ok(ExitCode::SUCCESS)
}

/// From the storage, since the replies of a registry have no times.
async fn restorable(config: &Config) -> Result<Value> {
    let content = storage::content_to_read(config).await?;
    let mut retention = Retention::new(&content, RetentionMetrics::default());
    retention.within = caller::administered();
    let objects = retention.restorable().await?.into_iter().map(|it| {
        json!({
            "repository": it.repository,
            "tag": it.listed_tag(),
            "digest": it.digest,
            "removed": output::rfc3339(it.at.into()),
            "until": output::rfc3339(it.until.into()),
        })
    });
    Ok(objects.collect())
}

async fn preview(config: &Config, json: bool) -> Result<()> {
    progress::step("applying the rules");
    let store = progress::metered(storage::open_unclaimed(config).await?);
    let planner = RetentionPlanner::new(store, config);
    let planner = planner.context("retention: the configuration has no rules")?;
    let planner = planner.within(caller::administered());
    let (mut walk, mut count, mut failure) = (planner.walk().await?, TagCount::default(), None);
    walk.lists_kept = true;
    let (mut out, mut warnings) = (output::Stdout, Vec::new());
    while let Some(decided) = walk.next().await? {
        count.add(&decided);
        let text = if json {
            objects(&decided)
        } else {
            table(&decided)
        };
        if !decided.images.is_empty() {
            writeln!(out, "{text}")?;
        }
        let untagged = untagged::previewed(decided.name.as_str(), &decided.untagged, json);
        write!(out, "{untagged}")?;
        if output::is_closed() {
            return Ok(());
        }
        warnings.extend(decided.warning());
        failure = failure.or(decided.failure);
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
        let Removals { tags, untagged } = count.to_remove;
        if untagged > 0 {
            let images = counted(untagged, "untagged image", "untagged images");
            writeln!(out, "{images} would be removed")?;
        }
        writeln!(out, "{tags} of {} tags would be removed", count.all)?;
    }
    failure.map_or(Ok(()), |error| Err(error.into()))
}

fn verdict(decision: &Decision) -> &'static str {
    if decision.removes() { "remove" } else { "keep" }
}

fn table(decided: &RepositoryDecisions) -> String {
    let table = Table::of(&decided.images)
        .left("TAG", |(image, _)| &image.tag)
        .left("IMAGE", |(image, _)| short_digest(&image.digest))
        .left("DECISION", |(_, decision)| verdict(decision))
        .left("REASON", |(_, decision)| decision.reason());
    format!("{}\n{}\n", decided.name, table.text())
}

fn objects(decided: &RepositoryDecisions) -> String {
    let objects = decided.images.iter().map(|(image, decision)| {
        let object = json!({
            "repository": decided.name.as_str(),
            "tag": image.tag.as_str(),
            "digest": image.digest.to_string(),
            "decision": verdict(decision),
            "reason": decision.reason(),
        });
        object.to_string()
    });
    objects.collect::<Vec<_>>().join("\n")
}
