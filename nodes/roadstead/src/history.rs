//! `roadstead history`.

mod repositories;

use std::collections::HashSet;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::{Context as _, Result, bail};
use clap::{Args, Subcommand};
use roadstead_config::Config;
use roadstead_images::{
    ChangeFilter, Fate, HistoryPage, HistoryQuery, HistoryRow, ImageReader, ManifestReader,
    short_digest,
};
use roadstead_journal::Journal;
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Digest, Name, Reference, Tag};
use roadstead_repository::Hold;
use roadstead_server::{Right, storage};
use roadstead_util::counted;
use serde_json::{Value, json};

use crate::log::warn;
use crate::output::{self, Output, rfc3339};
use crate::restore::Target;
use crate::table::{Table, or};
use crate::typed_names::with_host_hint;
use crate::{admin, caller, configuration, process, restore, untagged};
use repositories::PatternQuery;

/// The history does not know the age of an image's content, so it says this once for all rows.
const NEEDS_NOW: &str =
    "\nWhile the registry serves, content that is younger than gc.grace goes only with --now.";

#[derive(Debug, Args)]
#[command(subcommand_negates_reqs = true)]
pub(crate) struct HistoryArguments {
    /// A repository (even a deleted one), a tag, a digest, or a pattern such as `team/**`. For a digest, the command shows which
    /// tags pointed to it.
    #[arg(value_name = "REPOSITORY[:TAG|@DIGEST]", required = true, value_parser = restore::target)]
    image: Option<Target>,
    /// Only the changes of this user, robot or access token.
    #[arg(long)]
    user: Option<String>,
    /// Only the changes in a recent period, such as 7d, or since a time, such as 2026-01-31T12:00:05Z.
    #[arg(long, value_name = "PERIOD|TIME", value_parser = since)]
    since: Option<Timestamp>,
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
        targets: Vec<Target>,
        /// List the images, without changing the registry.
        #[arg(short, long)]
        dry_run: bool,
    },
}

impl HistoryArguments {
    /// The repository whose history the command shows; `None` for a pattern.
    pub(crate) fn shown(&self) -> Option<&Name> {
        match self.image.as_ref()? {
            Target::Image((selection, _digest)) => Some(&selection.repository),
            Target::Pattern(_) => None,
        }
    }

    /// The arguments of `history forget`.
    pub(crate) fn forgotten(&self) -> Option<&[Target]> {
        let Action::Forget { targets, .. } = self.action.as_ref()?;
        Some(targets)
    }

    fn filter(&self) -> ChangeFilter {
        ChangeFilter {
            user: self.user.clone(),
            since: self.since,
        }
    }

    fn rows(&self) -> usize {
        match self.limit {
            0 => usize::MAX,
            limit => limit,
        }
    }
}

fn since(text: &str) -> Result<Timestamp, String> {
    restore::beginning_of(&restore::since(text)?)
        .ok_or_else(|| "write a period or a time".to_owned())
}

/// A remote client sees as much as in the web UI.
fn hide_details(name: &Name, rows: &mut [HistoryRow]) {
    let shows_actors = caller::has(Right::SeeActors(name));
    let shows_reasons = caller::has(Right::RestoreAll(name.as_str()));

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

    let target = arguments.image.clone().context("name a repository")?;
    let config = configuration::load_for_command(path)?;
    admin::check_storage(&config)?;

    let typed = target.repositories().to_owned();
    let shown = match target {
        Target::Image(image) => show_repository(arguments, image, &config, output),
        Target::Pattern(pattern) => show_pattern(arguments, &pattern, &config, output),
    };
    shown.map_err(|error| with_host_hint(error, &config, &typed))?;
    Ok(ExitCode::SUCCESS)
}

fn show_pattern(
    arguments: &HistoryArguments,
    pattern: &str,
    config: &Config,
    output: &Output,
) -> Result<()> {
    let query = PatternQuery {
        pattern,
        filter: arguments.filter(),
        rows: arguments.rows(),
        is_grouped: !output.is_json,
    };
    let changes = process::block_on(repositories::read(config, &query))?;
    let (names, rows): (Vec<Name>, Vec<HistoryRow>) = changes.rows.into_iter().unzip();

    let mut objects = Vec::new();
    for (name, row) in names.iter().zip(&rows) {
        let mut object = change_object(row);
        object["repository"] = json!(name);
        objects.push(object);
    }
    let document = json!({"repository": pattern, "changes": objects, "more": changes.has_more});
    output.report(table(&rows, &names, changes.has_more), &document)?;

    if changes.left_out > 0 {
        let repositories = counted(changes.left_out, "repository", "repositories");
        warn(&format!(
            "not searched: {repositories} that this login may neither push to nor audit"
        ));
    }
    Ok(())
}

fn show_repository(
    arguments: &HistoryArguments,
    (image, digest): restore::Image,
    config: &Config,
    output: &Output,
) -> Result<()> {
    let name = &image.repository;
    if arguments.user.is_some()
        && let Some(caller) = caller::get()
    {
        caller::permit(caller.check(Right::SeeActors(name)))?;
    }

    // A former digest is enough to pull its image, and the beginning of one would be completed.
    let shows_former_images = caller::has(Right::SeeActors(name));
    if digest.is_some() && !shows_former_images {
        return caller::permit(Err(format!(
            "this login may not push to {name} or audit it, which the history of a digest needs"
        )));
    }

    let only = match digest {
        Some(digest) => Some(Reference::Digest(digest.resolve(config, name)?)),
        None => image.tag.map(Reference::Tag),
    };
    let query = HistoryQuery {
        name,
        only,
        filter: arguments.filter(),
        from: 0,
        rows: arguments.rows(),
        is_grouped: !output.is_json,
    };
    let mut page = process::block_on(read_page(config, &query))?;
    if !shows_former_images {
        page.hide_former_images();
    }

    // A page ends with a whole action, so it may have more rows than the limit.
    let has_more = page.next.is_some() || page.rows.len() > query.rows;
    page.rows.truncate(query.rows);
    hide_details(name, &mut page.rows);

    let changes: Value = page.rows.iter().map(change_object).collect();
    let mut document = json!({"repository": name, "changes": changes, "more": has_more});
    let mut text = table(&page.rows, &[], has_more);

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
    Ok(())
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
    let is_filtered = query.filter.user.is_some() || query.filter.since.is_some();
    if !page.rows.is_empty() || page.fate.is_some() || is_filtered {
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

/// Details have a line of their own, so that the table fits a terminal. `names` has the repository of each row, or is empty.
fn table(rows: &[HistoryRow], names: &[Name], has_more: bool) -> String {
    if rows.is_empty() {
        return "No changes are recorded.".to_owned();
    }

    let former = |row: &HistoryRow| {
        let mark = if row.is_collected { "*" } else { "" };
        let digest = row.change.former();
        or(digest.map(|digest| short_digest(digest) + mark), "-")
    };
    let time = |row: &HistoryRow| row.change.time().map(|time| or(rfc3339(time), "-"));
    let mut table = Table::of(rows).left("TIME", |row| or(time(row), "unknown"));
    if !names.is_empty() {
        let name = |row: &HistoryRow| names.get(rows.element_offset(row)?);
        table = table.left("REPOSITORY", |row| or(name(row), "-"));
    }
    let table = table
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
