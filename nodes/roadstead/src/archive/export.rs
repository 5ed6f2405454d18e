//! `roadstead export`.

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::{Context as _, Result};
use clap::Args;
use roadstead_archive::{ExportOptions, Layout, export};
use roadstead_replication::Records;
use roadstead_server::storage;

use super::CommonArguments;
use super::output::{Action, Printer};
use crate::output::Output;
use crate::{admin, process};

#[derive(Debug, Args)]
pub(crate) struct ExportArguments {
    #[command(flatten)]
    common: CommonArguments,
    /// Leave out the layers of an earlier export: its directory, its tar file, or a copy of its index.json. May be repeated.
    #[arg(long, value_name = "LAYOUT")]
    since: Vec<PathBuf>,
    /// Also export images without a tag.
    #[arg(long, conflicts_with = "tags")]
    untagged: bool,
    /// Export a multi-platform image even if the registry lacks some of its platforms, as a mirror often does.
    #[arg(long)]
    partial: bool,
    /// Replace an existing tar file, or the index of an existing layout.
    #[arg(long)]
    overwrite: bool,
}

pub(crate) fn run(
    arguments: &ExportArguments,
    file: Option<PathBuf>,
    output: &Output,
) -> Result<ExitCode> {
    let mut printer = Printer::new(Action::Export, output.is_json);
    let ended = write_layout(arguments, file, &mut printer);
    printer.finish(output, ended)
}

fn write_layout(
    arguments: &ExportArguments,
    file: Option<PathBuf>,
    printer: &mut Printer,
) -> Result<()> {
    let (config, path, selection) = arguments.common.load(file)?;
    admin::check_storage(&config)?;
    let since = arguments.since.iter().map(|path| Layout::open(path));
    let options = ExportOptions {
        selection,
        since: since.collect::<Result<_, _>>().context("--since")?,
        untagged: arguments.untagged,
        partial: arguments.partial,
        overwrite: arguments.overwrite,
    };
    process::block_on(async {
        let content = Box::pin(storage::content_to_read(&config)).await?;
        let records = Records::new(Arc::clone(&content.backend.store));
        if let Err(error) = records.refresh().await {
            crate::log::warn(&format!(
                "could not read the records of replication, so the export may have tags in the order of their copies: {error}"
            ));
        }
        let push_time =
            move |history: &_, tag: (&_, &_), file| records.push_time(history, tag, file);
        Ok(Box::pin(export(&content, path, &options, &push_time, printer)).await?)
    })
}
