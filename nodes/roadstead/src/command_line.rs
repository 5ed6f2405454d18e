//! The command line of `roadstead`: the parser with its help texts, and the call of each command's module.
//!
//! A new command declares `options::config()` and `options::json()` here, gets its examples in `sections.txt`, and prints
//! through `output` and `progress`. The tests in `command_line/tests.rs` name what it lacks.

mod completions;
mod hints;
mod manual;
mod markdown;
pub(crate) mod options;
mod overview;
mod rights;
mod sections;

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt as _;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::{Result, bail};
use clap::{
    ArgMatches, Command, CommandFactory as _, FromArgMatches as _, Parser, Subcommand, ValueHint,
};
use roadstead_config::remote_variables;
use roadstead_server::{Caller, Right, ServerRole};
use roadstead_util::mask_tokens;

use crate::output::Output;
use crate::{
    archive, backup, caller, check, cluster, configuration, find, garbage_collect, history,
    htpasswd, log, mirror, probe, remote, replication, restore, retention, servers, status, token,
    usage, verify,
};
use options::{CommonOptions, UsageError, config, json, remote_capable, server};
use sections::PROGRAM;

/// A highly available container registry.
///
/// Without a command, it serves a registry, as `roadstead serve` does.
///
/// Commands read the configuration file that --config names, before or after the name of the command. A command without other
/// arguments also takes the file as its argument. The default is `REGISTRY_CONFIGURATION_PATH`, then the file installed by the
/// package, image or Helm chart. The installed file is skipped if ./data already holds a registry. Without any file, the registry
/// listens on localhost:5000 and stores images in ./data. Run commands as the registry's user, with the same environment variables.
///
/// With --server, a running registry or cluster runs the command, so you need neither its configuration nor its storage. Log in
/// with `docker login`, or set `ROADSTEAD_TOKEN`. You have the same permissions as in the web UI.
///
/// Results go to standard output; warnings, errors and logs go to standard error. On a terminal, long work shows its
/// progress. With --json, standard output is one JSON document, with sizes in bytes; if the command cannot finish, the
/// document has the field `error`. The exit status is the same with and without --json.
#[derive(Debug, Parser)]
#[command(name = PROGRAM, version = crate::VERSION, max_term_width = 100, arg = config(), args = server())]
struct Arguments {
    #[command(subcommand)]
    command: Option<RoadsteadCommand>,
}

// The command reference lists them in this order. `overview.rs` groups them for the help, where a summary must fit one line.
#[derive(Debug, Subcommand)]
enum RoadsteadCommand {
    /// Serve a registry in a single process.
    ///
    /// With `cluster.machines`, the process is one machine of a cluster: member, node and gateway.
    ///
    /// The configuration file has the format of the CNCF registry's config.yml, version 0.1. Environment variables override
    /// its settings: `REGISTRY_HTTP_ADDR` sets `http.addr`. Without a file, the registry serves on port 5000 of the loopback
    /// addresses, stores images in ./data and allows their deletion.
    ///
    /// SIGTERM or SIGINT stops it: /readyz answers 503 for `http.lameduck`, then the port closes, and open requests may take
    /// `http.draintimeout` to finish.
    #[command(arg = config())]
    Serve,
    /// Find all mistakes in a configuration, without serving it.
    ///
    /// With --connect, also try what the configuration depends on: certificates, each operation on the storage, Redis,
    /// members, nodes, mirrored registries, peers, login providers, webhooks and mail. The registry may be running; no image
    /// changes. Run it with the server's environment. If root runs it, it tries the files as the owner of the storage, or as the
    /// user of the package's service.
    #[command(args = [config(), json()])]
    Check(check::CheckArguments),
    /// Add, change, delete and verify users in an htpasswd file.
    ///
    /// The options and the exit status are those of Apache's htpasswd. Passwords are always hashed with bcrypt.
    Htpasswd {
        /// `[-ciBDv] [-C COST] FILE USER`, or `-n USER`; with -b, the password follows.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_hint = ValueHint::AnyPath)]
        arguments: Vec<OsString>,
    },
    /// Create, list and revoke access tokens for `docker login`.
    ///
    /// A token is used in place of a password. Pass the configuration of the registry, which may be running or stopped, or of a
    /// cluster's node. It must have `auth.htpasswd`.
    #[command(args = remote_capable())]
    Token {
        #[command(subcommand)]
        command: token::TokenCommand,
    },
    /// Show whether pulls and pushes work, and how to fix problems.
    ///
    /// Also shows the state of gateways, nodes, members of the metadata service, mirrors and peers.
    #[command(args = remote_capable())]
    Status,
    /// Show the size of namespaces and repositories, and quotas.
    ///
    /// Reads the storage; the registry may be running. Layers that images share count once.
    #[command(args = remote_capable())]
    Usage(usage::UsageArguments),
    /// Find the images that contain a layer or another digest.
    ///
    /// Lists each image with its repository, tags, platforms and last pull. Reads the storage, and counts as no pull; the registry
    /// may be running. Deleted images are left out, even if they can be restored.
    #[command(args = remote_capable())]
    Find(find::FindArguments),
    /// Show who changed or deleted each tag, when and why.
    ///
    /// Reads the storage; the registry may be running. The newest change comes first. In the table, an image's row includes its
    /// platforms and signatures, and shows how long the previous image is kept. --json lists each change, with full digests.
    #[command(args = remote_capable())]
    History(history::HistoryArguments),
    /// Clean up old tags by retention rules, or preview the cleanup.
    ///
    /// The rules are in the section `retention` of the configuration. A garbage collection frees the space afterwards.
    #[command(args = remote_capable())]
    Retention {
        #[command(subcommand)]
        action: retention::Action,
    },
    /// Restore an overwritten or deleted image, with its signatures.
    ///
    /// You can restore an image and its platforms until garbage collection deletes them, and at least for `history.undo`. The
    /// registry may be running or stopped. Immutable tags and quotas apply, as for a push. `roadstead history` lists the changes.
    ///
    /// If a tag's current image lacks a platform or a layer, the command repairs that image, and does not move the tag.
    #[command(args = remote_capable())]
    Restore(restore::RestoreArguments),
    /// Free the space of deleted images.
    ///
    /// Removes blobs that no manifest of any repository refers to, and links to layers that no manifest of their
    /// repository refers to.
    ///
    /// If the registry is stopped, they are removed at once, and the registry cannot start meanwhile. If a registry
    /// or cluster serves the storage, this command asks it to collect, and prints the result. That usually takes under two minutes,
    /// and keeps pushes in progress and content that is younger than `gc.grace`. If you have changed `gc.window`, the command waits
    /// for `gc.window` or `gc.grace`, whichever is longer, unless you pass --now. If you interrupt the command, the collection
    /// continues.
    #[command(args = remote_capable(), alias = "gc")]
    GarbageCollect(garbage_collect::CollectArguments),
    /// Find damaged or missing content, and show how to repair it.
    ///
    /// Checks tags, manifests, links, and the existence and size of each blob; with --content, it also hashes every blob.
    /// The registry may be running. Damaged content is no longer served afterwards, and the next push replaces it.
    #[command(args = remote_capable())]
    Verify(verify::VerifyArguments),
    /// Back up to a directory or a bucket, or restore a backup.
    ///
    /// The registry or cluster may be running. Only new layers are copied, and the copy is verified before it replaces the last
    /// backup. The target is a plain storage, which Roadstead and the CNCF registry can serve. The command refuses to replace the
    /// backup of another storage, or one with tags that have vanished without a deletion.
    #[command(args = [config(), json()])]
    Backup(backup::BackupArguments),
    /// Write images and signatures to an OCI layout, for an air gap.
    ///
    /// Reads the storage; the registry or cluster may be running. skopeo, oras and `roadstead import` read the layout.
    /// An image with missing content is left out, and counts as failed.
    #[command(args = [config(), json()])]
    Export(archive::export::ExportArguments),
    /// Load images and signatures from OCI layouts or `docker save`.
    ///
    /// If the registry or cluster is running, it stores the images; otherwise this command does. An image is tagged only when it is
    /// complete, and a repeated import continues where it ended.
    #[command(args = [config(), json()])]
    Import(archive::import::ImportArguments),
    /// Write the tags by which clients find signatures in the CNCF registry.
    ///
    /// Run it before you switch back. That registry has no referrers API, so clients look for signatures, SBOMs and other
    /// referrers in an index with the tag `sha256-DIGEST`. This command creates and updates these tags in all repositories
    /// except those of mirrors. The registry or cluster may be running or stopped, and the command may be repeated.
    #[command(args = [config(), json()])]
    TagReferrers {
        /// List the tags, without changing the registry.
        #[arg(short, long)]
        dry_run: bool,
    },
    /// List, prefetch, pin and evict images in a pull-through cache.
    ///
    /// Name an image as you pull it from this registry, but without the host. With `mirrors`, the name begins with the mirror's
    /// path. Without a tag, a name stands for all images of the repository.
    ///
    /// The registry or cluster must be running, and its storage must be accessible from here.
    #[command(args = remote_capable())]
    Mirror {
        #[command(subcommand)]
        command: mirror::MirrorSubcommand,
    },
    /// Show replication lag, verify copies, and resolve conflicts.
    ///
    /// The section `replication` of this site's configuration has the peers and their rules. The storage of this site must
    /// be accessible from here. Use the names that the images have at this site.
    #[command(args = remote_capable())]
    Replication(replication::ReplicationArguments),
    /// Serve a registry as a node of a cluster.
    ///
    /// The nodes share the storage and the metadata service. The configuration is that of `serve`, with the section `cluster`:
    /// the addresses of the metadata service, and the credentials of the processes. It must be the same for all nodes; a node
    /// with another one is refused, and the error names the setting and the steps to change it. Any number of nodes work
    /// behind any load balancer, and each may fail at any time.
    ///
    /// Without a quorum of the metadata service, the node serves pulls and joins later. SIGTERM and SIGINT stop it as with `serve`.
    #[command(arg = config())]
    Registry,
    /// Run a member of the metadata service, which coordinates the nodes of a cluster.
    ///
    /// The section `metadata` of the configuration has the id of the member, its directory and its peers; `cluster` has the
    /// credentials of the processes. A new service starts when all of its one, three or five members run. After that, a
    /// majority is enough.
    ///
    /// SIGTERM or SIGINT stops it; a leader first hands over to another member.
    #[command(arg = config())]
    Metadata {
        /// Start a new service with the upload sessions of a single registry: the file roadstead/sessions.redb in the storage
        /// of the stopped registry. Give it to each of the first members. Has no effect once the service has a state.
        #[arg(long, value_name = "FILE")]
        import: Option<PathBuf>,
    },
    /// Proxy requests to the nodes of a cluster, and retry on another node when one fails.
    ///
    /// The section `gateway` of the configuration has the address for clients and the nodes; the file may be that of the
    /// nodes. If a node fails, downloads continue at the byte where they stopped, and uploads at the last acknowledged byte.
    ///
    /// SIGTERM or SIGINT stops it; open requests may take `gateway.timeouts.drain` to finish.
    #[command(arg = config())]
    Gateway,
    /// Inspect a cluster, change its members, and drain nodes.
    ///
    /// The configuration needs `cluster.metadata` and `cluster.secret` (or `cluster.tls`), but no storage. Instead of a file, the
    /// environment variables `REGISTRY_CLUSTER_METADATA` and `REGISTRY_CLUSTER_SECRET` are enough.
    ///
    /// To replace a member of the metadata service, add the new one, then remove the old one. A member that has only lost
    /// its disk recovers by itself.
    #[command(args = [config(), json()])]
    Cluster {
        #[command(subcommand)]
        command: cluster::ClusterSubcommand,
    },
    /// Request a URL and print its HTTP status, as the health check of a container.
    #[command(arg = json())]
    Probe {
        /// /readyz or /livez of a registry, or of a metadata member at its `metadata.debug.addr`.
        url: String,
        /// Accept any certificate, such as one that is not valid for localhost.
        #[arg(short = 'k', long)]
        insecure: bool,
    },
    /// Print the script that completes commands and options in a shell.
    Completions {
        /// The shell that reads the script.
        shell: completions::Shell,
    },
    /// Write the manual pages: roadstead.1, and one for each command.
    Manual {
        /// The directory for the pages. It is created if it is missing; existing pages are replaced.
        #[arg(value_hint = ValueHint::DirPath)]
        directory: PathBuf,
        /// Write a single page in Markdown instead: commands.md.
        #[arg(long)]
        markdown: bool,
    },
}

/// The exit status for a wrong command line, which is that of the parser, and for a check without a result.
const NO_RESULT: u8 = 2;

/// The part of a remote command that the audit log gets. `retention mark` may name thousands of images.
const LOGGED_BYTES: usize = 2000;

fn parser() -> Command {
    let parser = Arguments::command().mut_subcommands(options::spread);
    let parser = overview::add_to_help(parser);
    sections::add_to_help(parser, PROGRAM, &sections::all())
}

/// The program and its commands, each before its nested ones.
fn all_commands() -> Vec<Command> {
    fn add(command: &Command, all: &mut Vec<Command>) {
        all.push(command.clone());
        for nested in command.get_subcommands() {
            add(nested, all);
        }
    }

    let mut program = parser().bin_name(PROGRAM).disable_help_subcommand(true);
    program.build();

    let mut all = Vec::new();
    add(&program, &mut all);
    all
}

/// As in `roadstead token create`.
fn full_name(command: &Command) -> &str {
    command.get_bin_name().unwrap_or(PROGRAM)
}

fn usage_line(command: &Command) -> String {
    let usage = command.clone().render_usage().to_string();
    usage.trim_start_matches("Usage: ").to_owned()
}

pub(crate) fn is_command(word: &str) -> bool {
    RoadsteadCommand::has_subcommand(word)
}

/// The configuration files in the command line of another process. `None` unless that process is a server.
pub(crate) fn files_of_server(words: &[&OsStr]) -> Option<Vec<PathBuf>> {
    let matches = parser().try_get_matches_from(words).ok()?;
    let is_server = matches!(
        matches.subcommand_name(),
        None | Some("serve" | "registry" | "metadata" | "gateway")
    );
    if !is_server {
        return None;
    }

    Some(CommonOptions::of(&matches).files)
}

/// The command line of this process. A list with Windows line ends, as in `$(cat images.txt)`, leaves a carriage return after
/// each word, which only a password may be meant to have.
pub(crate) fn words() -> Vec<OsString> {
    let words: Vec<OsString> = std::env::args_os().collect();
    if words.get(1).is_some_and(|command| command == "htpasswd") {
        return words;
    }

    let without_line_end = |word: OsString| match word.as_bytes() {
        b"\r" => None,
        [rest @ .., b'\r'] => Some(OsStr::from_bytes(rest).to_owned()),
        _ => Some(word),
    };
    words.into_iter().filter_map(without_line_end).collect()
}

pub(crate) fn run() -> ExitCode {
    let mut parser = parser();
    match parser.try_get_matches_from_mut(words()) {
        Ok(matches) => run_parsed(&parser, &matches),
        Err(error) => crate::output::masked_usage(hints::add(error)).exit(),
    }
}

/// Runs the command of a remote client, on a thread of the server.
pub(crate) fn run_for(caller: Arc<Caller>, words: &[String]) -> u8 {
    let mut line = mask_tokens(&words.join(" ")).into_owned();
    if line.len() > LOGGED_BYTES {
        line.truncate(line.floor_char_boundary(LOGGED_BYTES));
        line.push('…');
    }
    tracing::info!(
        audit = "command",
        user = caller.user(),
        command = line,
        "remote command"
    );

    let code = caller::with(caller, || {
        let mut parser = parser();
        let words = words.iter().map(String::as_str);
        match parser.try_get_matches_from_mut([PROGRAM].into_iter().chain(words)) {
            Ok(matches) => run_parsed(&parser, &matches),
            Err(error) => wrong_words(&error),
        }
    });

    // An `ExitCode` does not reveal its number, but can be compared.
    let number = (0..=u8::MAX).find(|number| ExitCode::from(*number) == code);
    number.unwrap_or(NO_RESULT)
}

fn wrong_words(error: &clap::Error) -> ExitCode {
    crate::output::note(error.to_string().trim_end());
    ExitCode::from(NO_RESULT)
}

fn run_parsed(parser: &Command, matches: &ArgMatches) -> ExitCode {
    let command = match Arguments::from_arg_matches(matches) {
        Ok(arguments) => arguments.command.unwrap_or(RoadsteadCommand::Serve),
        Err(error) => return wrong_words(&error),
    };

    roadstead_server::running_command::set_name(matches.subcommand_name().unwrap_or("serve"));

    // For these, the exit status 1 is a finding, so an error needs another one.
    let is_check = matches!(
        command,
        RoadsteadCommand::Verify(_)
            | RoadsteadCommand::Find(_)
            | RoadsteadCommand::Replication(_)
            | RoadsteadCommand::Status
    );

    let options = CommonOptions::of(matches);
    let output = Output::new(options.is_json);
    let ended = configuration_file(parser, matches, &options.files)
        .and_then(|path| route(command, path, &options, &output));

    ended.unwrap_or_else(|error| {
        output.fail(&error);
        log::fatal(&error);
        if is_check || error.is::<UsageError>() {
            ExitCode::from(NO_RESULT)
        } else {
            ExitCode::FAILURE
        }
    })
}

/// Runs a command here, for this process's user or for a remote client, or sends it to a server.
fn route(
    command: RoadsteadCommand,
    path: Option<PathBuf>,
    options: &CommonOptions,
    output: &Output,
) -> Result<ExitCode> {
    let has_config = path.is_some();

    if let Some(caller) = caller::get() {
        let right = right_for_remote_use(&command, has_config)?;
        caller::permit(rights::check(&caller, &command, right))?;
    } else if let Some(server) = chosen_server(&command, has_config, options)? {
        // The server checks the right. This only refuses a command that cannot be sent.
        right_for_remote_use(&command, has_config)?;

        let ca = options.ca.clone().or_else(|| remote_variables().ca);
        let status = remote::run(&server, ca.as_deref(), output)?;

        let prints_secret =
            matches!(&command, RoadsteadCommand::Token { command } if command.prints_secret());
        if prints_secret && crate::output::is_closed() {
            bail!("could not print the new token; revoke it");
        }
        return Ok(status);
    }

    execute(command, path, output)
}

/// The right that a remote client needs. Fails if the command works only locally, or names a configuration file.
fn right_for_remote_use(
    command: &RoadsteadCommand,
    has_config: bool,
) -> Result<Right<'_>, UsageError> {
    const LOCAL: &str = "this command does not work with --server or ROADSTEAD_SERVER; run it where the configuration is, with --config";
    const BOTH: &str =
        "a remote command uses the server's configuration; remove --config or --server";

    let Some(right) = rights::needed(command) else {
        return Err(UsageError(LOCAL.to_owned()));
    };
    if has_config {
        return Err(UsageError(BOTH.to_owned()));
    }
    Ok(right)
}

/// The server that is to run the command. Both --server and --config take precedence over `ROADSTEAD_SERVER`.
fn chosen_server(
    command: &RoadsteadCommand,
    has_config: bool,
    options: &CommonOptions,
) -> Result<Option<String>> {
    if let Some(named) = options.server()? {
        return Ok(Some(named));
    }
    if has_config || !rights::is_for_a_registry(command) {
        return Ok(None);
    }

    exported_server()
}

/// `ROADSTEAD_SERVER`. Fails beside an exported configuration, storage or cluster: one of the two is left over from work on
/// another registry.
fn exported_server() -> Result<Option<String>> {
    let server = remote_variables().server;
    if server.is_some()
        && let Some(variable) = configuration::exported_target()?
    {
        bail!(UsageError(format!(
            "ROADSTEAD_SERVER and {variable} both name a registry; unset one, or choose with --server or --config"
        )));
    }
    Ok(server)
}

fn configuration_file(
    parser: &Command,
    matches: &ArgMatches,
    files: &[PathBuf],
) -> Result<Option<PathBuf>> {
    let name = matches.subcommand_name();
    if let Some(command) = name.and_then(|name| parser.find_subcommand(name))
        && !files.is_empty()
        && !options::has(command, options::CONFIG)
    {
        let name = command.get_name();
        let text = format!("{name} reads no configuration; remove --config");
        bail!(UsageError(text));
    }

    options::one_file(files)
}

fn execute(command: RoadsteadCommand, path: Option<PathBuf>, output: &Output) -> Result<ExitCode> {
    use RoadsteadCommand as C;
    match command {
        C::Serve => servers::registry(path, ServerRole::Alone),
        C::Check(arguments) => check::run(&arguments, path, output),
        C::Htpasswd { arguments } => htpasswd::run(arguments, true),
        C::Token { command } => token::run(command, path, output),
        C::Status => status::run(path, output),
        C::Usage(arguments) => usage::run(&arguments, path, output),
        C::Find(arguments) => find::run(&arguments, path, output),
        C::History(arguments) => history::run(&arguments, path, output),
        C::Retention { action } => retention::run(action, path, output),
        C::Restore(arguments) => restore::run(arguments, path, output),
        C::GarbageCollect(arguments) => garbage_collect::run(&arguments, path, output),
        C::Verify(arguments) => verify::run(&arguments, path, output),
        C::Backup(arguments) => backup::run(&arguments, path, output),
        C::Export(arguments) => archive::export::run(&arguments, path, output),
        C::Import(arguments) => archive::import::run(&arguments, path, output),
        C::TagReferrers { dry_run } => archive::tag_referrers::run(dry_run, path, output),
        C::Mirror { command } => mirror::run(command, path, output),
        C::Replication(arguments) => replication::run(arguments, path, output),
        C::Registry => servers::registry(path, ServerRole::Node),
        C::Metadata { import } => servers::member(import, path),
        C::Gateway => servers::gateway(path),
        C::Cluster { command } => cluster::run(command, path, output),
        C::Probe { url, insecure } => probe::run(&url, insecure, output),
        C::Completions { shell } => completions::run(shell),
        C::Manual {
            directory,
            markdown,
        } => manual::run(&directory, markdown),
    }
}

#[cfg(test)]
mod tests;
