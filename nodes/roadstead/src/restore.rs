//! `roadstead restore` and `roadstead history forget`.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, bail};
use roadstead_admin::{RestoreSelection, RetentionCommand, TagSelection};
use roadstead_oci::Digest;

use crate::command_line::options::UsageError;
use crate::output::Output;
use crate::{admin, configuration, process, progress, retention};

#[derive(Debug, clap::Args)]
pub(crate) struct RestoreArguments {
    /// `team/app:v1`, `team/app@sha256:…`, or with --since `team/app`; without the host of the registry.
    #[arg(value_parser = image)]
    pub(crate) image: Image,
    /// Give the tag this image, instead of its previous one.
    #[arg(long)]
    digest: Option<Digest>,
    /// Undo all overwrites and deletions of this period, such as 1h. New tags stay.
    #[arg(long, value_name = "PERIOD", value_parser = roadstead_config::parse_period)]
    since: Option<Duration>,
    /// List the images, without changing the registry.
    #[arg(short, long)]
    dry_run: bool,
}

pub(crate) type Image = (TagSelection, Option<Digest>);

pub(crate) fn image(text: &str) -> Result<Image> {
    let (tagged, digest) = text.split_once('@').unzip();
    let digest = digest.map(str::parse).transpose()?;
    Ok((tagged.unwrap_or(text).parse()?, digest))
}

pub(crate) fn run(
    it: RestoreArguments,
    path: Option<PathBuf>,
    output: &Output,
) -> Result<ExitCode> {
    const FORMS: &str = "write REPO:TAG [--digest DIGEST], REPO@DIGEST, or REPO --since PERIOD";
    let (TagSelection { repository, tag }, named) = it.image;
    let selection = match (tag, (named, it.digest), it.since) {
        (Some(tag), (digest, None) | (None, digest), None) => RestoreSelection::Tag(tag, digest),
        (None, (Some(digest), None), None) => RestoreSelection::Digest(digest),
        (None, (None, None), Some(age)) => RestoreSelection::Since(age),
        _ => bail!(UsageError(FORMS.to_owned())),
    };
    let command = RetentionCommand::Undo(repository, selection, it.dry_run);
    send(&command, path, output)
}

pub(crate) fn forget(image: Image, path: Option<PathBuf>, output: &Output) -> Result<ExitCode> {
    let (TagSelection { repository, .. }, Some(digest)) = image else {
        bail!(UsageError("write REPO@DIGEST".to_owned()));
    };
    send(&RetentionCommand::Forget(repository, digest), path, output)
}

fn send(command: &RetentionCommand, path: Option<PathBuf>, output: &Output) -> Result<ExitCode> {
    let config = &configuration::load_for_command(path)?;
    let _progress = progress::start("opening the storage");
    process::run_command(config, async |instance| {
        admin::check_storage(config)?;
        retention::answer::run(config, instance, command, output).await
    })?;
    Ok(ExitCode::SUCCESS)
}
