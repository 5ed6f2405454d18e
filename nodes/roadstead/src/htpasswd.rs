//! `htpasswd`: Apache's tool for files of users and passwords, which the CNCF registry's image used to have. Supports
//! bcrypt only.
//!
//! Options, exit codes and messages are Apache's, since scripts depend on them.

mod arguments;

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::path::Path;
use std::process::ExitCode;

use anyhow::Result;
use roadstead_auth::{EditError, HtpasswdFile, PASSWORD_BYTES};
use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};

use arguments::{HtpasswdArguments, Mode, PasswordSource, USAGE};

/// Maximum length of a password, as in Apache's tool.
const LONGEST: usize = 256;

/// The reason why the tool fails, with its exit code.
#[derive(Debug, PartialEq, Eq)]
struct HtpasswdError {
    code: u8,
    message: String,
}

/// Apache's exit codes.
mod code {
    pub(super) const FILE: u8 = 1;
    pub(super) const SYNTAX: u8 = 2;
    pub(super) const PASSWORD: u8 = 3;
    pub(super) const INTERRUPTED: u8 = 4;
    pub(super) const TOO_LONG: u8 = 5;
    pub(super) const USER: u8 = 6;
    pub(super) const NO_PASSWORD_FILE: u8 = 7;
}

impl HtpasswdError {
    fn new(code: u8, message: impl Into<String>) -> Self {
        let message = message.into();
        Self { code, message }
    }
}

/// With `notes_removals`, `-D` leaves a comment that ends the user's access tokens. Scripts for Apache's tool expect none.
pub(crate) fn run(
    arguments: impl IntoIterator<Item = OsString>,
    notes_removals: bool,
) -> Result<ExitCode> {
    let mut err = io::stderr();
    let parsed = HtpasswdArguments::parse(arguments);
    let Err(error) = parsed.and_then(|it| execute(&it, notes_removals)) else {
        return Ok(ExitCode::SUCCESS);
    };
    if !error.message.is_empty() {
        writeln!(err, "htpasswd: {}", error.message)?;
    }
    if error.code == code::SYNTAX {
        write!(err, "{USAGE}")?;
    }
    Ok(ExitCode::from(error.code))
}

fn execute(arguments: &HtpasswdArguments, notes_removals: bool) -> Result<(), HtpasswdError> {
    let user = arguments.user.as_str();
    match &arguments.mode {
        Mode::Print => {
            let line = HtpasswdFile::line(user, &new_password(arguments)?, arguments.cost)?;
            Ok(writeln!(io::stdout(), "{line}")?)
        }
        Mode::Create(path) => {
            let replaced = HtpasswdFile::open(path).ok().filter(|_| notes_removals);
            let now = roadstead_util::system_clock()();
            let file = replaced.map(|replaced| replaced.emptied(user, now));
            set(file.unwrap_or_default(), path, arguments)
        }
        Mode::Update(path) => set(open(path)?, path, arguments),
        Mode::Delete(path) => {
            let mut file = open(path)?;
            if !file.delete(user) {
                // Exit code 0, as in Apache's tool: the user does not exist, as requested.
                return print(&format!("User {user} not found"));
            }
            if notes_removals {
                file.record_removal(user, roadstead_util::system_clock()());
            }
            file.save(path)?;
            print(&format!("Deleting password for user {user}"))
        }
        Mode::Verify(path) => verify(&open(path)?, arguments),
    }
}

fn open(path: &Path) -> Result<HtpasswdFile, HtpasswdError> {
    if !path.try_exists().unwrap_or(true) {
        let path = path.display();
        let message = format!("cannot modify file {path}; use '-c' to create it");
        return Err(HtpasswdError::new(code::FILE, message));
    }
    Ok(HtpasswdFile::open(path)?)
}

fn set(
    mut file: HtpasswdFile,
    path: &Path,
    arguments: &HtpasswdArguments,
) -> Result<(), HtpasswdError> {
    let user = arguments.user.as_str();
    let password = new_password(arguments)?;
    let was_there = file.set(user, &password, arguments.cost)?;
    file.save(path)?;
    let doing = if was_there { "Updating" } else { "Adding" };
    print(&format!("{doing} password for user {user}"))
}

fn verify(file: &HtpasswdFile, arguments: &HtpasswdArguments) -> Result<(), HtpasswdError> {
    let user = arguments.user.as_str();
    let password = read_password(&arguments.source, "Enter password: ")?;
    match file.verify(user, &password) {
        Some(true) => print(&format!("Password for user {user} correct.")),
        Some(false) => {
            print("password verification failed")?;
            Err(HtpasswdError::new(code::PASSWORD, ""))
        }
        None => {
            print(&format!("User {user} not found"))?;
            Err(HtpasswdError::new(code::USER, ""))
        }
    }
}

/// The password from the source that the options name. A terminal asks twice.
fn new_password(arguments: &HtpasswdArguments) -> Result<String, HtpasswdError> {
    let source = &arguments.source;
    let password = read_password(source, "New password: ")?;
    if *source == PasswordSource::Terminal
        && read_password(source, "Re-type new password: ")? != password
    {
        let message = "password verification error";
        return Err(HtpasswdError::new(code::PASSWORD, message));
    }
    if password.len() > PASSWORD_BYTES {
        print(&format!(
            "Warning: bcrypt sees the first {PASSWORD_BYTES} bytes of a password; the rest makes no difference."
        ))?;
    }
    Ok(password)
}

/// The prompt is for a terminal.
fn read_password(source: &PasswordSource, prompt: &str) -> Result<String, HtpasswdError> {
    let without_end = |line: String| line.trim_end_matches(['\r', '\n']).to_owned();
    let read = match source {
        PasswordSource::Argument(password) => Ok(password.clone()),
        PasswordSource::Terminal => ask(prompt).map(without_end),
        PasswordSource::Stdin => {
            let (mut input, mut line) =
                (io::stdin().lock().take(LONGEST as u64 + 3), String::new());
            input.read_line(&mut line).map(|_| without_end(line))
        }
    };
    let unread = |error| format!("the password cannot be read: {error}");
    let password = read.map_err(|error| HtpasswdError::new(code::PASSWORD, unread(error)))?;
    if *source == PasswordSource::Terminal && password.contains('\u{3}') {
        return Err(HtpasswdError::new(code::INTERRUPTED, "interrupted"));
    }
    if password.len() > LONGEST {
        let message = format!("password too long (> {LONGEST})");
        return Err(HtpasswdError::new(code::TOO_LONG, message));
    }
    Ok(password)
}

/// Apache's exit code for an error of the file.
impl From<EditError> for HtpasswdError {
    fn from(error: EditError) -> Self {
        let code = match error {
            EditError::User => code::USER,
            EditError::Password(_) => code::PASSWORD,
            EditError::NotText(_) => code::NO_PASSWORD_FILE,
            EditError::File { .. } | EditError::Unreadable(_) | EditError::Changed { .. } => {
                code::FILE
            }
        };
        Self::new(code, error.to_string())
    }
}

/// A line could not be printed.
impl From<io::Error> for HtpasswdError {
    fn from(error: io::Error) -> Self {
        Self::new(code::FILE, error.to_string())
    }
}

/// Prints a message on standard error, as Apache's tool does.
fn print(sentence: &str) -> Result<(), HtpasswdError> {
    Ok(writeln!(io::stderr(), "{sentence}")?)
}

/// Reads a line without echo from the process's terminal; without one, from standard input, with the prompt on standard error.
/// Ctrl-C sends no signal meanwhile, which would leave the terminal without echo: it is U+0003 in the line.
fn ask(prompt: &str) -> io::Result<String> {
    let mut line = String::new();
    let Ok(mut terminal) = File::options().read(true).write(true).open("/dev/tty") else {
        write!(io::stderr(), "{prompt}")?;
        io::stdin().lock().read_line(&mut line)?;
        writeln!(io::stderr())?;
        return Ok(line);
    };
    let before = tcgetattr(&terminal)?;
    let mut silent = before.clone();
    silent.local_modes -= LocalModes::ECHO | LocalModes::ISIG;
    tcsetattr(&terminal, OptionalActions::Flush, &silent)?;
    let asked = terminal.write_all(prompt.as_bytes());
    let read = asked.and_then(|()| BufReader::new(&terminal).read_line(&mut line));
    let _or_gone = tcsetattr(&terminal, OptionalActions::Flush, &before);
    read.and_then(|_| terminal.write_all(b"\n"))?;
    Ok(line)
}
