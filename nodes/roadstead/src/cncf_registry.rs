//! The command line of the CNCF registry: `registry serve <config>`, `registry garbage-collect [-d] [-m] [-q]
//! <config>`, `registry --version`, `registry help`.
//!
//! As there, mistakes in the configuration are printed on standard error together with the usage, with exit code 1.

use std::io::Write as _;
use std::process::ExitCode;

use anyhow::Result;
use clap::{ArgAction, Command, CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use roadstead_server::ServerRole;

use crate::command_line::options::{self, CommonOptions};
use crate::garbage_collect::CollectArguments;
use crate::output::{self, Output};
use crate::{configuration, garbage_collect, log, servers};

/// A container registry (Roadstead, with the command line of the CNCF registry).
#[derive(Debug, Parser)]
#[command(name = "registry", max_term_width = 100, disable_version_flag = true)]
struct RegistryArguments {
    /// Print the version and exit.
    #[arg(short = 'v', long, global = true)]
    version: bool,
    #[command(subcommand)]
    command: Option<RegistryCommand>,
}

#[derive(Debug, Subcommand)]
enum RegistryCommand {
    /// Serve a registry.
    #[command(arg = options::config())]
    Serve,
    /// Remove blobs that no manifest refers to.
    #[command(arg = options::config())]
    GarbageCollect {
        /// List content that would be removed, without removing it.
        #[arg(short, long, value_name = "BOOL", num_args = 0..=1, require_equals = true,
            default_missing_value = "true", default_value = "false", action = ArgAction::Set)]
        dry_run: bool,
        /// Also remove manifests without a tag.
        #[arg(short = 'm', long, value_name = "BOOL", num_args = 0..=1, require_equals = true,
            default_missing_value = "true", default_value = "false", action = ArgAction::Set)]
        delete_untagged: bool,
        /// Print nothing but errors.
        #[arg(short, long, value_name = "BOOL", num_args = 0..=1, require_equals = true,
            default_missing_value = "true", default_value = "false", action = ArgAction::Set)]
        quiet: bool,
    },
}

fn parser() -> Command {
    RegistryArguments::command().mut_subcommands(options::spread)
}

pub(crate) fn run() -> Result<ExitCode> {
    // The CNCF registry does not name its configuration or its user.
    output::omit_remarks();

    let matches = match parser().try_get_matches() {
        Ok(matches) => matches,
        Err(error) => {
            let failed = error.use_stderr();
            let _closed = output::masked_usage(error).print();
            return Ok(ExitCode::from(u8::from(failed)));
        }
    };
    let arguments = RegistryArguments::from_arg_matches(&matches)?;
    let config = options::one_file(&CommonOptions::of(&matches).files)?;
    let mut out = output::Stdout;
    if arguments.version {
        // Three words, as the CNCF registry prints them: name, program, version.
        writeln!(out, "registry roadstead v{}", crate::VERSION)?;
        return Ok(ExitCode::SUCCESS);
    }
    let (Some(command), Some(name)) = (arguments.command, matches.subcommand_name()) else {
        write!(out, "{}", parser().render_help())?;
        return Ok(ExitCode::SUCCESS);
    };
    let loaded = match command {
        RegistryCommand::Serve => configuration::load_for_server(config.clone()).map(drop),
        RegistryCommand::GarbageCollect { .. } => {
            configuration::load_expecting(config.clone(), None).map(drop)
        }
    };
    if let Err(error) = loaded {
        return misconfigured(name, &error);
    }
    match command {
        RegistryCommand::Serve => servers::registry(config, ServerRole::Alone),
        RegistryCommand::GarbageCollect {
            dry_run,
            delete_untagged,
            quiet,
        } => {
            let arguments = CollectArguments {
                dry_run,
                delete_untagged,
                quiet,
                ..CollectArguments::default()
            };
            garbage_collect::run(&arguments, config, &Output::default())
        }
    }
}

/// Prints the mistakes of the configuration, and the usage.
fn misconfigured(subcommand: &str, error: &anyhow::Error) -> Result<ExitCode> {
    let mut err = std::io::stderr();
    writeln!(err, "configuration error: {}", log::causes(error))?;
    let mut command = parser();
    command.build();
    if let Some(subcommand) = command.find_subcommand_mut(subcommand) {
        write!(err, "{}", subcommand.render_help())?;
    }
    Ok(ExitCode::FAILURE)
}
