//! `roadstead tag-referrers`.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Result;
use roadstead_archive::{UndeliveredFiles, tag_referrers};
use roadstead_server::storage;

use super::import::with_registry;
use super::output::{Action, Printer};
use crate::output::Output;
use crate::{admin, configuration};

pub(crate) fn run(dry_run: bool, file: Option<PathBuf>, output: &Output) -> Result<ExitCode> {
    let config = configuration::load_for_command(file)?;
    admin::check_storage(&config)?;
    let action = if dry_run {
        Action::TagDryRun
    } else {
        Action::Tag
    };
    let mut printer = Printer::new(action, output.is_json);
    let ended = with_registry(
        &config,
        dry_run,
        &UndeliveredFiles::default(),
        async |registry| {
            let content = Box::pin(storage::content_to_read(&config)).await?;
            Ok(Box::pin(tag_referrers(&content, registry, &mut printer)).await?)
        },
    );
    printer.finish(output, ended)
}
