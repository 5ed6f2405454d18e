//! `roadstead restore` and `roadstead history forget`.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use roadstead_admin::{RestoreSelection, RetentionCommand, TagSelection};
use roadstead_config::Config;
use roadstead_content::Journal;
use roadstead_oci::{Digest, Name};
use roadstead_server::storage;

use crate::command_line::options::UsageError;
use crate::output::Output;
use crate::{admin, configuration, process, progress, retention};

#[derive(Debug, clap::Args)]
pub(crate) struct RestoreArguments {
    /// `team/app:v1`, `team/app@sha256:…`, or with --since `team/app`; without the host of the registry.
    #[arg(value_parser = image)]
    pub(crate) image: Image,
    /// Give the tag this image, instead of its previous one: a digest, or the 12 digits that the history shows.
    #[arg(long, value_parser = digest)]
    digest: Option<GivenDigest>,
    /// Undo all overwrites and deletions of a period, such as 1h, or from a time on, such as 2026-01-31T12:00:05Z. New
    /// tags stay.
    #[arg(long, value_name = "PERIOD|TIME", value_parser = since)]
    since: Option<RestoreSelection>,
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
        let history = process::block_on(async {
            let store = storage::open_to_read(config).await?;
            let journal = Journal::new(store.context(storage::NO_DRIVER)?);
            Ok(journal.read(name, None).await?)
        })?;
        let entries = history.entries.iter();
        let all = entries.flat_map(|it| it.former().into_iter().chain(&it.new));
        let mut found: BTreeSet<_> = all.filter(|it| it.hex().starts_with(&digits)).collect();
        ensure!(
            found.len() < 2,
            "several images of {name} begin with {digits}; write the whole digest"
        );
        let unknown = || anyhow!("the history of {name} has no image {digits}");
        found.pop_first().cloned().ok_or_else(unknown)
    }
}

fn digest(text: &str) -> Result<GivenDigest> {
    if let Ok(whole) = text.parse() {
        return Ok(GivenDigest::Whole(whole));
    }
    let digits = text.strip_prefix("sha256:").unwrap_or(text);
    ensure!(
        digits.len() >= 12 && digits.bytes().all(|it| it.is_ascii_hexdigit()),
        "write a digest (sha256:…), or at least its first 12 digits"
    );
    Ok(GivenDigest::Short(digits.to_owned()))
}

fn since(text: &str) -> Result<RestoreSelection, String> {
    if let Some(time) = roadstead_util::parse_time(text) {
        return Ok(RestoreSelection::SinceTime(time.into()));
    }
    if text.contains([':', '-']) {
        return Err("write a period such as 1h, or a time such as 2026-01-31T12:00:05Z".to_owned());
    }
    roadstead_config::parse_period(text).map(RestoreSelection::Since)
}

pub(crate) type Image = (TagSelection, Option<GivenDigest>);

pub(crate) fn image(text: &str) -> Result<Image> {
    let (tagged, named) = text.split_once('@').unzip();
    let named = named.map(digest).transpose()?;
    Ok((tagged.unwrap_or(text).parse()?, named))
}

pub(crate) fn run(
    it: RestoreArguments,
    path: Option<PathBuf>,
    output: &Output,
) -> Result<ExitCode> {
    const FORMS: &str =
        "write REPO:TAG [--digest DIGEST], REPO@DIGEST, or REPO --since PERIOD|TIME";
    let config = &configuration::load_for_command(path)?;
    let (TagSelection { repository, tag }, named) = it.image;
    let whole = |digest: GivenDigest| digest.resolve(config, &repository);
    let selection = match (tag, (named, it.digest), it.since) {
        (Some(tag), (digest, None) | (None, digest), None) => {
            RestoreSelection::Tag(tag, digest.map(whole).transpose()?)
        }
        (None, (Some(digest), None), None) => RestoreSelection::Digest(whole(digest)?),
        (None, (None, None), Some(since)) => since,
        _ => bail!(UsageError(FORMS.to_owned())),
    };
    let command = RetentionCommand::Undo(repository, selection, it.dry_run);
    send(&command, config, output)
}

pub(crate) fn forget(image: Image, path: Option<PathBuf>, output: &Output) -> Result<ExitCode> {
    let (TagSelection { repository, .. }, Some(digest)) = image else {
        bail!(UsageError("write REPO@DIGEST".to_owned()));
    };
    let config = &configuration::load_for_command(path)?;
    let digest = digest.resolve(config, &repository)?;
    let command = RetentionCommand::Forget(repository, digest);
    send(&command, config, output)
}

fn send(command: &RetentionCommand, config: &Config, output: &Output) -> Result<ExitCode> {
    let _progress = progress::start("opening the storage");
    crate::interruption::pass_on(process::run_command(config, async |instance| {
        admin::check_storage(config)?;
        retention::answer::run(config, instance, command, output).await
    }))?;
    Ok(ExitCode::SUCCESS)
}
