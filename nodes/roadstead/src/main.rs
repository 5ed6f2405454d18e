//! `roadstead`: the program. `command_line` has the parser, and each command has a module.

mod admin;
mod archive;
mod backup;
mod caller;
mod check;
mod cluster;
mod cncf_registry;
mod command_line;
mod configuration;
mod entrypoint;
mod find;
mod garbage_collect;
mod history;
mod htpasswd;
mod interruption;
mod log;
mod mirror;
mod output;
mod owner;
mod probe;
mod process;
mod progress;
mod remote;
mod replication;
mod restore;
mod retention;
mod servers;
mod status;
mod table;
mod token;
mod typed_names;
mod untagged;
mod usage;
mod verify;

use std::process::ExitCode;

use roadstead_config::ProgramName;

/// The version with the commit, from the build script.
const VERSION: &str = env!("ROADSTEAD_VERSION");

fn main() -> ExitCode {
    if roadstead_config::wants_short_times() {
        roadstead_util::shorten_times();
    }
    roadstead_server::memory::configure_allocator();
    log::use_proxies_of_the_environment();
    let outcome = match roadstead_server::program_name() {
        ProgramName::Roadstead => Ok(command_line::run()),
        ProgramName::Registry => cncf_registry::run(),
        ProgramName::Entrypoint => Ok(entrypoint::run()),
        ProgramName::Htpasswd => htpasswd::run(std::env::args_os().skip(1), false),
    };
    let outcome = roadstead_server::restart::if_requested().and(outcome);
    outcome.unwrap_or_else(|error| {
        log::fatal(&error);
        ExitCode::FAILURE
    })
}
