//! `roadstead history`.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context as _, Result, ensure};
use clap::{Args, Subcommand};
use roadstead_admin::TagSelection;
use roadstead_content::{Journal, JournalEntry};
use roadstead_oci::{Digest, Name, Tag};
use roadstead_server::{Right, storage};
use serde_json::{Value, json};

use crate::output::{Output, rfc3339};
use crate::table::columns;
use crate::{admin, caller, configuration, process, restore};

#[derive(Debug, Args)]
#[command(subcommand_negates_reqs = true)]
pub(crate) struct HistoryArguments {
    /// A repository, also a deleted one, or one of its tags.
    #[arg(value_name = "REPOSITORY[:TAG]", required = true)]
    image: Option<TagSelection>,
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// End the undo of an image, as after the leak of a secret.
    ///
    /// `roadstead restore` refuses it from now on, and garbage collections no longer spare it or its platforms for
    /// `history.undo`. This command deletes nothing: delete the image first, and collect garbage afterwards.
    Forget {
        /// `team/app@sha256:…`, without the host of the registry.
        #[arg(value_parser = restore::image)]
        image: restore::Image,
    },
}

impl HistoryArguments {
    /// The repository, if the command only shows its history.
    pub(crate) fn shown(&self) -> Option<&Name> {
        let image = self.image.as_ref().filter(|_| self.action.is_none());
        image.map(|it| &it.repository)
    }
}

/// A remote client sees as much as in the web UI.
fn hide_details(name: &Name, changes: &mut [JournalEntry]) {
    let (actors, reasons) = (
        caller::has(Right::SeeActors(name)),
        caller::has(Right::Administer),
    );
    for it in changes {
        it.reason.take_if(|_| !reasons);
        if !actors {
            (it.user, it.token, it.peer) = (None, None, None);
        }
    }
}

pub(crate) fn run(
    arguments: &HistoryArguments,
    path: Option<PathBuf>,
    output: &Output,
) -> Result<ExitCode> {
    if let Some(Action::Forget { image }) = &arguments.action {
        return restore::forget(image.clone(), path, output);
    }
    let image = arguments.image.as_ref().context("name a repository")?;
    let (name, tag) = (&image.repository, &image.tag);
    let config = configuration::load_for_command(path)?;
    admin::check_storage(&config)?;
    let mut changes = process::block_on(async {
        let journal = Journal::new(storage::open_unclaimed(&config).await?);
        Ok(journal.changes(name, tag.as_ref()).await?)
    })?;
    hide_details(name, &mut changes);
    ensure!(
        !changes.is_empty(),
        "{image} has no history; `roadstead usage` lists the repositories"
    );
    let mut rows = vec![["TIME", "TAG", "BY", "FROM", "TO", "CHANGE"].map(str::to_owned)];
    rows.extend(changes.iter().map(row));
    let changes: Value = changes.iter().map(object).collect();
    let document = json!({"repository": name, "changes": changes});
    output.report(columns(&rows, [false; 6]), &document)?;
    Ok(ExitCode::SUCCESS)
}

/// Digests are whole, so that they can be pulled and restored.
fn row(change: &JournalEntry) -> [String; 6] {
    let reason = change.reason.as_ref().map(|it| format!(": {it}"));
    let cells = [
        change
            .time()
            .map_or_else(|| Some("unknown".to_owned()), rfc3339),
        change.tag().map(Tag::to_string),
        change.actor(),
        change.former().map(Digest::to_string),
        change.new.as_ref().map(Digest::to_string),
        Some(format!(
            "{}{}",
            change.cause.label(),
            reason.unwrap_or_default()
        )),
    ];
    cells.map(|it| it.unwrap_or_else(|| "-".to_owned()))
}

fn object(it: &JournalEntry) -> Value {
    let pushed = it.pushed.map(Into::into).or_else(|| it.time());
    json!({
        "time": it.time().and_then(rfc3339),
        "tag": it.tag().map(Tag::as_str),
        "old": it.former(),
        "new": it.new,
        "cause": it.cause,
        "reason": it.reason,
        "user": it.user,
        "token": it.token,
        "peer": it.peer,
        "pushed": pushed.filter(|_| it.new.is_some()).and_then(rfc3339),
    })
}
