//! `roadstead restore` and `roadstead history forget`.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use roadstead_admin::{RestoreSelection, RetentionCommand, TagSelection};
use roadstead_config::Config;
use roadstead_journal::Journal;
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Digest, Name, is_name_pattern};
use roadstead_server::storage;
use roadstead_util::system_clock;

use crate::command_line::options::UsageError;
use crate::output::Output;
use crate::typed_names::with_host_hint;
use crate::{admin, configuration, process, progress, retention};

#[derive(Debug, clap::Args)]
pub(crate) struct RestoreArguments {
    /// `team/app:v1` or `team/app@sha256:…`, without the host of the registry. With --since: `team/app`, or a pattern such as
    /// `team/**`.
    #[arg(value_parser = target)]
    pub(crate) image: Target,
    /// Restore this image instead of the tag's previous one: a digest, or the 12 digits that the history shows.
    #[arg(long, value_parser = digest)]
    digest: Option<GivenDigest>,
    /// Undo all overwrites and deletions in a recent period, such as 1h, or since a time, such as 2026-01-31T12:00:05Z. No tag is
    /// removed.
    #[arg(long, value_name = "PERIOD|TIME", value_parser = since)]
    since: Option<RestoreSelection>,
    /// With --since: undo only the deletions, so that no existing tag moves.
    #[arg(long, requires = "since")]
    deletions: bool,
    /// List the images, without changing the registry.
    #[arg(short, long)]
    dry_run: bool,
}

#[derive(Debug, Clone)]
pub(crate) enum GivenDigest {
    Whole(Digest),
    /// The first digits.
    Short(String),
}

impl GivenDigest {
    /// A short digest must match one image in the history of the repository.
    pub(crate) fn resolve(self, config: &Config, name: &Name) -> Result<Digest> {
        let digits = match self {
            Self::Whole(digest) => return Ok(digest),
            Self::Short(digits) => digits,
        };

        admin::check_storage(config)?;
        let mut found = process::block_on(digests_beginning_with(&digits, config, name))?;
        ensure!(
            found.len() < 2,
            "several images of {name} begin with {digits}; write the whole digest"
        );

        found
            .pop_first()
            .ok_or_else(|| anyhow!("the history of {name} has no image {digits}"))
    }
}

/// Searches the entries and the notes in the history of a repository.
async fn digests_beginning_with(
    digits: &str,
    config: &Config,
    name: &Name,
) -> Result<BTreeSet<Digest>> {
    let store = storage::open_to_read(config).await?;
    let journal = Journal::new(store.context(storage::NO_DRIVER)?);
    let notes = journal.notes(name).await.unwrap_or_default();
    let history = journal.read(name, None).await?;

    let of_entries = history
        .entries
        .iter()
        .flat_map(|entry| entry.former().into_iter().chain(&entry.new));
    let of_notes = notes.iter().map(|note| &note.digest);

    let matching = of_entries
        .chain(of_notes)
        .filter(|digest| digest.hex().starts_with(digits));
    Ok(matching.cloned().collect())
}

pub(crate) fn digest(text: &str) -> Result<GivenDigest> {
    if let Ok(whole) = text.parse() {
        return Ok(GivenDigest::Whole(whole));
    }

    let digits = text.strip_prefix("sha256:").unwrap_or(text);
    ensure!(
        digits.len() >= 12 && digits.bytes().all(|byte| byte.is_ascii_hexdigit()),
        "write a digest (sha256:…), or at least its first 12 digits"
    );
    Ok(GivenDigest::Short(digits.to_ascii_lowercase()))
}

pub(crate) fn since(text: &str) -> Result<RestoreSelection, String> {
    if let Some(time) = roadstead_util::parse_time(text) {
        return Ok(RestoreSelection::SinceTime(time.into()));
    }

    // This looks like a mistyped time or a day in words, so an error about periods alone would mislead.
    if text.contains([':', '-']) || !text.contains(|letter: char| letter.is_ascii_digit()) {
        return Err("write a period such as 1h, or a time such as 2026-01-31T12:00:05Z".to_owned());
    }

    roadstead_config::parse_period(text).map(RestoreSelection::Since)
}

/// A repository or a tag, and the digest after its `@`.
pub(crate) type Image = (TagSelection, Option<GivenDigest>);

pub(crate) fn image(text: &str) -> Result<Image> {
    let (selection, digest) = match text.split_once('@') {
        Some((selection, after_at)) => (selection, Some(digest(after_at)?)),
        None => (text, None),
    };
    Ok((selection.parse()?, digest))
}

/// An argument that names an image, a repository, or several repositories.
#[derive(Debug, Clone)]
pub(crate) enum Target {
    Image(Image),
    Pattern(String),
}

impl Target {
    /// The repository or the pattern.
    pub(crate) fn repositories(&self) -> &str {
        match self {
            Self::Image((selection, _digest)) => selection.repository.as_str(),
            Self::Pattern(pattern) => pattern,
        }
    }
}

pub(crate) fn target(text: &str) -> Result<Target> {
    if !text.contains('*') {
        return image(text).map(Target::Image);
    }

    ensure!(
        is_name_pattern(text),
        "a pattern selects whole repositories: write for example 'team/**', without a host, tag or digest"
    );
    Ok(Target::Pattern(text.to_owned()))
}

/// The time that a value of `--since` stands for.
pub(crate) fn beginning_of(since: &RestoreSelection) -> Option<Timestamp> {
    match since {
        RestoreSelection::Since(age) => Some(Timestamp::from(system_clock()()).minus(*age)),
        RestoreSelection::SinceTime(time) => Some(*time),
        _ => None,
    }
}

fn only_deletions(since: RestoreSelection) -> RestoreSelection {
    match beginning_of(&since) {
        Some(from) => RestoreSelection::Deletions(from..=Timestamp(u64::MAX)),
        None => since,
    }
}

pub(crate) fn run(
    arguments: RestoreArguments,
    path: Option<PathBuf>,
    output: &Output,
) -> Result<ExitCode> {
    const FORMS: &str =
        "write REPO:TAG [--digest DIGEST], REPO@DIGEST, or REPO --since PERIOD|TIME";

    let config = &configuration::load_for_command(path)?;
    let RestoreArguments {
        image,
        digest,
        mut since,
        deletions,
        dry_run,
    } = arguments;
    if deletions {
        since = since.map(only_deletions);
    }

    let (TagSelection { repository, tag }, digest_in_name) = match image {
        Target::Image(image) => image,
        Target::Pattern(pattern) => {
            let (Some(since), None) = (since, digest) else {
                bail!(UsageError(
                    "a pattern needs --since, and takes no --digest".to_owned()
                ));
            };
            let command =
                RetentionCommand::UndoInRepositories(vec![pattern.clone()], since, dry_run);
            return send(&command, &pattern, config, output);
        }
    };

    let resolve = |digest: GivenDigest| digest.resolve(config, &repository);
    let selection = match (tag, (digest_in_name, digest), since) {
        // REPO:TAG, with at most one digest: after `@`, or in --digest.
        (Some(tag), (digest, None) | (None, digest), None) => {
            RestoreSelection::Tag(tag, digest.map(resolve).transpose()?)
        }
        // REPO@DIGEST
        (None, (Some(digest), None), None) => RestoreSelection::Digest(resolve(digest)?),
        // REPO --since
        (None, (None, None), Some(since)) => since,
        _ => bail!(UsageError(FORMS.to_owned())),
    };

    let command = RetentionCommand::Undo(repository.clone(), selection, dry_run);
    send(&command, repository.as_str(), config, output)
}

pub(crate) fn forget(
    targets: &[Target],
    dry_run: bool,
    path: Option<PathBuf>,
    output: &Output,
) -> Result<ExitCode> {
    if let [Target::Image((TagSelection { repository, .. }, Some(digest)))] = targets {
        let config = &configuration::load_for_command(path)?;
        let digest = digest.clone().resolve(config, repository)?;

        let command = if dry_run {
            RetentionCommand::PreviewForget(repository.clone(), digest)
        } else {
            RetentionCommand::Forget(repository.clone(), digest)
        };
        return send(&command, repository.as_str(), config, output);
    }

    let mut patterns = Vec::new();
    for target in targets {
        let pattern = match target {
            Target::Pattern(pattern) => pattern.clone(),
            Target::Image((selection, None)) if selection.tag.is_none() => {
                selection.repository.to_string()
            }
            Target::Image(_) => bail!(UsageError(
                "write REPO@DIGEST for one image, or name whole repositories".to_owned()
            )),
        };
        patterns.push(pattern);
    }

    let config = &configuration::load_for_command(path)?;
    let command = RetentionCommand::ForgetRepositories(patterns, dry_run);
    let first = targets.first().map_or_default(Target::repositories);
    send(&command, first, config, output)
}

/// `typed` is the repository or the pattern that the operator has named first.
fn send(
    command: &RetentionCommand,
    typed: &str,
    config: &Config,
    output: &Output,
) -> Result<ExitCode> {
    let _progress = progress::start("opening the storage");
    let ended = process::run_command(config, async |instance| {
        admin::check_storage(config)?;
        retention::answer::run(config, instance, command, output).await
    });

    crate::interruption::pass_on(ended).map_err(|error| with_host_hint(error, config, typed))?;
    Ok(ExitCode::SUCCESS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_digest_may_be_typed_in_upper_case() {
        let given = digest("sha256:ABCDEF012345").unwrap();
        assert!(matches!(given, GivenDigest::Short(digits) if digits == "abcdef012345"));
    }
}
