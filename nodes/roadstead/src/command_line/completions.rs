//! `roadstead completions`.

use std::io::Write as _;
use std::process::ExitCode;

use anyhow::Result;
use clap::{Arg, Command, ValueEnum, ValueHint};

use super::sections::PROGRAM;
use crate::output;

#[derive(Debug, Clone, Copy, ValueEnum)]
pub(super) enum Shell {
    Bash,
    Zsh,
    Fish,
}

/// The generated script for bash offers options for an empty word. Without them, bash completes files there.
const ALL_WORDS: &str = r#"compgen -W "${opts}" --"#;
const OPTIONS_AFTER_A_DASH: &str = r#"compgen -W "${opts}" -X "${cur:+_}-*" --"#;

pub(super) fn run(shell: Shell) -> Result<ExitCode> {
    let script = match shell {
        Shell::Bash => {
            generate(clap_complete::Shell::Bash)?.replace(ALL_WORDS, OPTIONS_AFTER_A_DASH)
        }
        Shell::Zsh => generate(clap_complete::Shell::Zsh)?,
        Shell::Fish => generate(clap_complete::Shell::Fish)? + &fish_arguments(),
    };
    output::Stdout.write_all(script.as_bytes())?;
    Ok(ExitCode::SUCCESS)
}

fn generate(shell: clap_complete::Shell) -> Result<String> {
    let (mut parser, mut script) = (files_only_for_paths(super::parser()), Vec::new());
    clap_complete::generate(shell, &mut parser, PROGRAM, &mut script);
    Ok(String::from_utf8(script)?)
}

/// Shells offer files for each value of an unknown kind.
fn files_only_for_paths(command: Command) -> Command {
    let hinted = |argument: Arg| {
        if argument.get_action().takes_values() && argument.get_value_hint() == ValueHint::Unknown {
            argument.value_hint(ValueHint::Other)
        } else {
            argument
        }
    };
    command
        .mut_args(hinted)
        .mut_subcommands(files_only_for_paths)
}

/// The generator for fish omits the possible values of positional arguments.
fn fish_arguments() -> String {
    let mut lines = Vec::new();
    for command in super::all_commands() {
        let values = command.get_positionals().flat_map(Arg::get_possible_values);
        let values: Vec<String> = values.map(|it| it.get_name().to_owned()).collect();
        if !values.is_empty() {
            let (name, values) = (command.get_name(), values.join(" "));
            lines.push(format!(
                "complete -c {PROGRAM} -n \"__fish_seen_subcommand_from {name}\" -f -a \"{values}\"\n"
            ));
        }
    }
    lines.concat()
}
