//! The entry point of the image: turns the arguments of `docker run IMAGE …` into a command, and becomes that.
//!
//! It is no shell script, because shells drop variables with hyphens, such as `REGISTRY_HTTP_HEADERS_Access-Control-Allow-Origin`.

use std::ffi::OsString;
use std::io::ErrorKind;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, ExitCode};

use crate::{command_line, output};

/// Returns only if the command cannot be started, with a shell's exit status for that.
pub(crate) fn run() -> ExitCode {
    // The kernel puts the interpreter and the path of the script before the arguments.
    let arguments: Vec<OsString> = std::env::args_os().skip(2).collect();
    let first = arguments.first().map(|word| word.to_string_lossy());
    let before = words_before(first.as_deref());

    let mut words = before.iter().map(OsString::from).chain(arguments);
    let program = words.next().unwrap_or_default();
    let error = Command::new(&program).args(words).exec();

    output::note(format!("could not start {}: {error}", program.display()));
    ExitCode::from(if error.kind() == ErrorKind::NotFound {
        127
    } else {
        126
    })
}

/// The forms of the CNCF registry's image come first. Any other word names a program, such as `sh`.
fn words_before(first: Option<&str>) -> &'static [&'static str] {
    match first {
        None => &["registry", "serve"],
        Some(file) if matches!(file.rsplit_once('.'), Some((_, "yml" | "yaml"))) => {
            &["registry", "serve"]
        }
        Some("serve" | "garbage-collect" | "help") => &["registry"],
        Some(option) if option.starts_with('-') => &["registry"],
        Some("registry" | "htpasswd") => &[],
        Some(word) if command_line::is_command(word) => &["roadstead"],
        Some(_program) => &[],
    }
}
