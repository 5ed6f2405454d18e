//! The options that commands share. A command only declares them; [`CommonOptions`] has their values.
//!
//! They are no global options of the parser, which would let the last of two files win without a word.

use std::path::{Path, PathBuf};

use anyhow::Result;
use clap::{Arg, ArgAction, ArgMatches, Command, ValueHint, value_parser};

pub(super) const CONFIG: &str = "config";
pub(super) const JSON: &str = "json";
pub(super) const FILE: &str = "file";
pub(super) const SERVER: &str = "server";
pub(super) const SERVER_CA: &str = "server-ca";

/// After the options of each command.
const LAST: usize = 100;

pub(crate) fn config() -> Arg {
    Arg::new(CONFIG)
        .long(CONFIG)
        .value_name("FILE")
        .value_parser(value_parser!(PathBuf))
        .value_hint(ValueHint::FilePath)
        .action(ArgAction::Append)
        .display_order(LAST)
        .help("The configuration file. Default: `REGISTRY_CONFIGURATION_PATH`, then the installed file, such as /etc/roadstead/config.yml")
}

pub(crate) fn json() -> Arg {
    Arg::new(JSON)
        .long(JSON)
        .action(ArgAction::SetTrue)
        .display_order(LAST + 1)
        .help("Print the result as JSON")
}

pub(crate) fn server() -> [Arg; 2] {
    let url = Arg::new(SERVER)
        .long(SERVER)
        .value_name("URL")
        .value_hint(ValueHint::Url)
        .help("Run the command at this registry, gateway or load balancer. Default without --config: `ROADSTEAD_SERVER`");
    let ca = Arg::new(SERVER_CA)
        .long(SERVER_CA)
        .value_name("FILE")
        .value_parser(value_parser!(PathBuf))
        .value_hint(ValueHint::FilePath)
        .help("The CA certificates for --server. Default: `ROADSTEAD_SERVER_CA`, or those of this machine");
    [url, ca].map(|it| it.display_order(LAST + 2))
}

/// The options of a command that also works with `--server`.
pub(crate) fn remote_capable() -> Vec<Arg> {
    [[config(), json()], server()].concat()
}

/// The configuration as an argument.
pub(crate) fn file() -> Arg {
    Arg::new(FILE)
        .value_name("CONFIG")
        .value_parser(value_parser!(PathBuf))
        .value_hint(ValueHint::FilePath)
        .help("The configuration file, as with --config")
}

pub(super) fn has(command: &Command, id: &str) -> bool {
    command.get_arguments().any(|it| it.get_id() == id)
}

/// Gives nested commands the options of their group, and commands without other arguments the [`file()`].
pub(crate) fn spread(command: Command) -> Command {
    if command.has_subcommands() {
        let mut shared = remote_capable();
        shared.retain(|option| has(&command, option.get_id().as_str()));
        command.mut_subcommands(|nested| spread(nested.args(shared.clone())))
    } else if has(&command, CONFIG) && command.get_positionals().next().is_none() {
        command.arg(file())
    } else {
        command
    }
}

/// The shared options, wherever they stand in the command line.
#[derive(Debug, Default)]
pub(crate) struct CommonOptions {
    pub(crate) files: Vec<PathBuf>,
    pub(crate) is_json: bool,
    servers: Vec<String>,
    pub(crate) ca: Option<PathBuf>,
}

impl CommonOptions {
    pub(crate) fn of(matches: &ArgMatches) -> Self {
        let mut options = Self::default();
        for level in std::iter::successors(Some(matches), |it| Some(it.subcommand()?.1)) {
            for id in [CONFIG, FILE] {
                let files = level.try_get_many::<PathBuf>(id).ok().flatten();
                options.files.extend(files.into_iter().flatten().cloned());
            }
            options.is_json |= matches!(level.try_get_one::<bool>(JSON), Ok(Some(true)));
            let server = level.try_get_one::<String>(SERVER).ok().flatten();
            options.servers.extend(server.cloned());
            let ca = level.try_get_one::<PathBuf>(SERVER_CA).ok().flatten();
            options.ca = ca.cloned().or(options.ca);
        }
        options
    }

    pub(crate) fn server(&self) -> Result<Option<String>, UsageError> {
        match &self.servers[..] {
            [_, _, ..] => Err(UsageError("--server is given twice; name one".to_owned())),
            named => Ok(named.first().cloned()),
        }
    }
}

/// A mistake in the command line that the parser cannot see. It has the parser's exit status.
#[derive(Debug, derive_more::Display)]
pub(crate) struct UsageError(pub(crate) String);

impl std::error::Error for UsageError {}

/// The configuration file, which may be named several times. Fails if the names are those of different files.
pub(crate) fn one_file(files: &[PathBuf]) -> Result<Option<PathBuf>> {
    let Some((first, others)) = files.split_first() else {
        return Ok(None);
    };
    let resolved = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
    match others.iter().find(|it| resolved(it) != resolved(first)) {
        None => Ok(Some(first.clone())),
        Some(other) => Err(UsageError(format!(
            "two configuration files are named, {} and {}; name one, and see --help for the other arguments",
            first.display(),
            other.display()
        ))
        .into()),
    }
}
