//! `roadstead history`.

use std::collections::HashSet;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::{Context as _, Result, bail};
use clap::{Args, Subcommand};
use roadstead_config::Config;
use roadstead_content::{
    Fate, HistoryPage, HistoryQuery, HistoryRow, ImageReader, Journal, ManifestReader, short_digest,
};
use roadstead_oci::{Digest, Name, Reference, Tag};
use roadstead_repository::Hold;
use roadstead_server::{Right, storage};
use roadstead_util::counted;
use serde_json::{Value, json};

use crate::output::{self, Output, rfc3339};
use crate::table::{Table, or};
use crate::{admin, caller, configuration, process, restore, untagged};

/// The history does not know the age of an image's content, so it says this once for all rows.
const NEEDS_NOW: &str =
    "\nWhile the registry serves, content that is younger than gc.grace goes only with --now.";

#[derive(Debug, Args)]
#[command(subcommand_negates_reqs = true)]
pub(crate) struct HistoryArguments {
    /// A repository (even a deleted one), a tag, or a digest. For a digest, the command shows which tags pointed to it.
    #[arg(value_name = "REPOSITORY[:TAG|@DIGEST]", required = true, value_parser = restore::image)]
    image: Option<restore::Image>,
    /// Show this many changes; 0 shows all.
    #[arg(short = 'n', long, value_name = "NUMBER", default_value_t = 50)]
    limit: usize,
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Stop keeping untagged images, to free space early or to remove a leaked secret.
    ///
    /// With repositories or patterns, the next garbage collection deletes all their untagged images, even those that are restorable
    /// or in use. Tags and other repositories stay as they are. Read the dry run first.
    ///
    /// With one image, it ends the undo period of that image, and leaves its platforms and signatures to the next garbage
    /// collection. Delete the image first.
    ///
    /// `roadstead restore` refuses these images from now on. This command removes nothing: collect garbage afterwards.
    Forget {
        /// `team/app`, a pattern such as `ci/**`, or `team/app@sha256:…`; without the host of the registry.
        #[arg(value_name = "IMAGE", required = true, value_parser = restore::target)]
        targets: Vec<restore::Target>,
        /// List the images, without changing the registry.
        #[arg(short, long)]
        dry_run: bool,
    },
}

impl HistoryArguments {
    /// The repository, if the command only shows its history.
    pub(crate) fn shown(&self) -> Option<&Name> {
        if self.action.is_some() {
            return None;
        }

        let (selection, _digest) = self.image.as_ref()?;
        Some(&selection.repository)
    }
}

/// A remote client sees as much as in the web UI.
fn hide_details(name: &Name, rows: &mut [HistoryRow]) {
    let shows_actors = caller::has(Right::SeeActors(name));
    let shows_reasons = caller::has(Right::Oversee);

    for HistoryRow { change, .. } in rows {
        if !shows_reasons {
            change.reason = None;
        }
        if !shows_actors {
            change.user = None;
            change.token = None;
            change.peer = None;
        }
    }
}

pub(crate) fn run(
    arguments: &HistoryArguments,
    path: Option<PathBuf>,
    output: &Output,
) -> Result<ExitCode> {
    if let Some(Action::Forget { targets, dry_run }) = &arguments.action {
        return restore::forget(targets, *dry_run, path, output);
    }

    let (image, digest) = arguments.image.clone().context("name a repository")?;
    let name = &image.repository;
    let config = configuration::load_for_command(path)?;
    admin::check_storage(&config)?;

    // A former digest is enough to pull its image, and the beginning of one would be completed.
    let shows_former_images = caller::has(Right::SeeActors(name));
    if digest.is_some() && !shows_former_images {
        bail!("denied: this login may not push to {name}, which the history of a digest needs");
    }

    let only = match digest {
        Some(digest) => Some(Reference::Digest(digest.resolve(&config, name)?)),
        None => image.tag.map(Reference::Tag),
    };
    let rows = match arguments.limit {
        0 => usize::MAX,
        limit => limit,
    };
    let query = HistoryQuery {
        name,
        only,
        from: 0,
        rows,
        is_grouped: !output.is_json,
    };
    let mut page = process::block_on(read_page(&config, &query))?;
    if !shows_former_images {
        page.hide_former_images();
    }

    // A page ends with a whole action, so it may have more rows than the limit.
    let has_more = page.next.is_some() || page.rows.len() > query.rows;
    page.rows.truncate(query.rows);
    hide_details(name, &mut page.rows);

    let changes: Value = page.rows.iter().map(change_object).collect();
    let mut document = json!({"repository": name, "changes": changes, "more": has_more});
    let mut text = table(&page.rows, has_more);

    if let Some(Reference::Digest(digest)) = &query.only
        && let Some(fate) = page.fate
    {
        document["image"] = fate_object(fate);

        let is_in_table = page
            .rows
            .iter()
            .any(|row| row.fate.is_some() && row.change.former() == Some(digest));
        if !is_in_table {
            text = format!("{text}\n\n{}: {fate}", short_digest(digest));
        }
    }
    output.report(text, &document)?;

    let is_for_digest = matches!(query.only, Some(Reference::Digest(_)));
    if page.lacks_states && !output.is_json && !is_for_digest {
        output::note(format!(
            "`roadstead history {name}@DIGEST` shows how long a previous image is kept."
        ));
    }
    Ok(ExitCode::SUCCESS)
}

/// Fails if the history knows nothing of the repository, tag or image that the query names.
async fn read_page(config: &Config, query: &HistoryQuery<'_>) -> Result<HistoryPage> {
    let store = storage::open_to_read(config)
        .await?
        .context(storage::NO_DRIVER)?;
    let reader = ImageReader::new(
        &store,
        &ManifestReader::uncached(Arc::clone(&store)),
        config,
    );

    let page = Box::pin(reader.history(query)).await?;
    let journal = Journal::new(store);
    if !page.rows.is_empty() || page.fate.is_some() {
        return Ok(page);
    }

    let name = query.name;
    if let Some(reference) = &query.only {
        bail!("{name} has no history of {reference}; `roadstead history {name}` lists its changes");
    }
    if !journal.has_tags(name).await? {
        bail!("{name} has no history; `roadstead usage` lists the repositories");
    }
    Ok(page)
}

/// Details have a line of their own, so that the table fits a terminal.
fn table(rows: &[HistoryRow], has_more: bool) -> String {
    if rows.is_empty() {
        return "No changes are recorded.".to_owned();
    }

    let former = |row: &HistoryRow| {
        let mark = if row.is_collected { "*" } else { "" };
        let digest = row.change.former();
        or(digest.map(|digest| short_digest(digest) + mark), "-")
    };
    let time = |row: &HistoryRow| row.change.time().map(|time| or(rfc3339(time), "-"));
    let table = Table::of(rows)
        .left("TIME", |row| or(time(row), "unknown"))
        .left("TAG", |row| or(row.tag_label(), "-"))
        .left("CHANGE", |row| row.change.cause.label())
        .left("FROM", former)
        .left("TO", |row| {
            or(row.change.new.as_ref().map(short_digest), "-")
        })
        .left("BY", |row| or(row.change.actor(), "-"))
        .text();

    let indent = " ".repeat(table.find("TAG").unwrap_or(0));
    let mut lines: Vec<_> = table.lines().take(1).map(str::to_owned).collect();
    let mut explained = HashSet::new();
    for (line, row) in table.lines().skip(1).zip(rows) {
        lines.push(line.to_owned());

        if row.parts > 0 {
            let parts = counted(row.parts, "more manifest", "more manifests");
            lines.push(format!("{indent}with {parts}"));
        }
        if let Some(reason) = &row.change.reason {
            lines.push(format!("{indent}{reason}"));
        }

        // Several rows may have the same former image. Only the newest one states its fate.
        if let Some(digest) = row.change.former()
            && let Some(fate) = row.fate
            && explained.insert(digest)
        {
            lines.push(fate_lines(digest, fate));
        }
    }

    if rows.iter().any(|row| row.is_collected) {
        lines.push("\n* collected: the image can no longer be restored".to_owned());
    }
    if rows.iter().any(is_garbage) {
        lines.push(NEEDS_NOW.to_owned());
    }
    if has_more {
        lines.push("\nThere are older changes; --limit 0 shows all.".to_owned());
    }
    lines.join("\n")
}

/// Whether the row says that its former image goes with the next garbage collection.
fn is_garbage(row: &HistoryRow) -> bool {
    matches!(row.fate, Some(Fate::Stored(state)) if state.hold == Hold::Released)
}

/// A long sentence has its last clause on a second line.
fn fate_lines(digest: &Digest, fate: Fate) -> String {
    const LONGEST_LINE: usize = 100;
    let label = format!("  {}: ", short_digest(digest));
    let line = format!("{label}{fate}");

    match line.rsplit_once(", ") {
        Some((first, last)) if line.len() > LONGEST_LINE && !last.starts_with("because") => {
            format!("{first},\n{}{last}", " ".repeat(label.len()))
        }
        _ => line,
    }
}

fn fate_object(fate: Fate) -> Value {
    match fate {
        Fate::Stored(state) => untagged::state_object(state),
        Fate::Collected(at) => {
            json!({"state": "collected", "since": rfc3339(at.into()), "text": fate.to_string()})
        }
    }
}

fn change_object(row: &HistoryRow) -> Value {
    let change = &row.change;

    // A deletion has no new image, and so no push time.
    let pushed = if change.new.is_some() {
        change.pushed.map(Into::into).or_else(|| change.time())
    } else {
        None
    };

    json!({
        "time": change.time().and_then(rfc3339),
        "tag": change.tag().map(Tag::as_str),
        "old": change.former(),
        "collected": row.is_collected,
        "old_image": row.fate.map(fate_object),
        "new": change.new,
        "cause": change.cause,
        "reason": change.reason,
        "user": change.user,
        "token": change.token,
        "peer": change.peer,
        "pushed": pushed.and_then(rfc3339),
    })
}
