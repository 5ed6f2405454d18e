//! `roadstead history`.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Result, ensure};
use clap::Args;
use roadstead_content::{Journal, JournalEntry};
use roadstead_oci::{Digest, Name, Tag};
use roadstead_server::storage;
use serde_json::{Value, json};

use crate::output::{Output, rfc3339};
use crate::table::columns;
use crate::{admin, configuration, process};

#[derive(Debug, Args)]
pub(crate) struct HistoryArguments {
    /// A repository, also a deleted one, or one of its tags.
    #[arg(value_name = "REPOSITORY[:TAG]", value_parser = parse_image)]
    image: (Name, Option<Tag>),
}

fn parse_image(text: &str) -> Result<(Name, Option<Tag>)> {
    ensure!(
        !text.contains('@'),
        "name a repository or a tag, without a digest"
    );
    let (name, tag) = text.split_once(':').unzip();
    let tag = tag.map(str::parse).transpose()?;
    Ok((name.unwrap_or(text).parse()?, tag))
}

pub(crate) fn run(
    arguments: &HistoryArguments,
    path: Option<PathBuf>,
    output: &Output,
) -> Result<ExitCode> {
    let (config, (name, tag)) = (configuration::load_for_command(path)?, &arguments.image);
    admin::check_storage(&config)?;
    let changes = process::block_on(async {
        let journal = Journal::new(storage::open_unclaimed(&config).await?);
        Ok(journal.changes(name, tag.as_ref()).await?)
    })?;
    let tag = tag.as_ref().map_or_else(String::new, |it| format!(":{it}"));
    ensure!(
        !changes.is_empty(),
        "{name}{tag} has no history; `roadstead usage` lists the repositories"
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
