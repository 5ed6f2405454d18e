//! Apache's options: letters, alone or combined (`-Bbn`), followed by a file except with `-n`, a user, and with `-b`
//! a password.

use std::ffi::OsString;
use std::path::PathBuf;

use roadstead_auth::HtpasswdFile;

use super::{HtpasswdError, code};

pub(super) const USAGE: &str = "Usage:
  htpasswd [-ciBDv] [-C cost] file user            asks for the password
  htpasswd -b[cBv] [-C cost] file user password    takes the password from the command line, which other users may see
  htpasswd -n[iB] [-C cost] user                   prints the line instead of writing a file
  htpasswd -nb[B] [-C cost] user password

  -B  hash with bcrypt: the default, and the only hash that a registry accepts
  -C  the cost of bcrypt, 4 to 17; each step doubles the time of a login, and of guessing (default 5)
  -c  create a new file, or replace an existing one
  -n  print the line on standard output instead of writing a file
  -b  take the password from the command line
  -i  take the password from standard input, without asking twice
  -D  delete the user
  -v  verify the user's password

Examples:
  htpasswd -c auth/htpasswd alice                  create a file with one user, and ask for the password
  htpasswd auth/htpasswd bob                       add another user
  docker run --rm --entrypoint htpasswd registry:2 -Bbn alice secret > auth/htpasswd
";

/// Maximum length of a user name, as in Apache's tool.
const LONGEST_USER: usize = 255;

/// The operation and its file.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Mode {
    Print,
    Create(PathBuf),
    Update(PathBuf),
    Delete(PathBuf),
    Verify(PathBuf),
}

/// The source of the password.
#[derive(PartialEq, Eq, derive_more::Debug)]
pub(super) enum PasswordSource {
    #[debug("Terminal")]
    Terminal,
    #[debug("Argument")]
    Argument(String),
    #[debug("Stdin")]
    Stdin,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct HtpasswdArguments {
    pub(super) mode: Mode,
    pub(super) source: PasswordSource,
    pub(super) cost: u32,
    pub(super) user: String,
}

/// The letters of all options, before they are checked together.
#[derive(Debug, Default)]
struct Flags {
    /// `c`, `n`, `D` and `v`, each once.
    modes: Vec<char>,
    argument: bool,
    stdin: bool,
    cost: Option<u32>,
}

impl HtpasswdArguments {
    /// Options end at the first argument that does not begin with a dash, or after `--`.
    pub(super) fn parse(words: impl IntoIterator<Item = OsString>) -> Result<Self, HtpasswdError> {
        let mut words = words.into_iter().map(text).peekable();
        let mut flags = Flags::default();
        while let Some(option) = words.next_if(|next| matches!(next, Ok(text) if is_option(text))) {
            let option = option?;
            if option == "--" {
                break;
            }
            let mut rest = option.chars().skip(1);
            while let Some(letter) = rest.next() {
                if letter == 'C' {
                    // The value is the rest of this argument, or the next argument.
                    let attached: String = rest.by_ref().collect();
                    let value = if attached.is_empty() {
                        words.next().unwrap_or(Ok(attached))?
                    } else {
                        attached
                    };
                    flags.cost = Some(cost(&value)?);
                } else {
                    flags.take(letter)?;
                }
            }
        }
        flags.with(words.collect::<Result<Vec<String>, HtpasswdError>>()?)
    }
}

impl Flags {
    fn take(&mut self, letter: char) -> Result<(), HtpasswdError> {
        match letter {
            'B' => {}
            'b' => self.argument = true,
            'i' => self.stdin = true,
            'c' | 'n' | 'D' | 'v' => {
                if !self.modes.contains(&letter) {
                    self.modes.push(letter);
                }
            }
            'm' | 'd' | 's' | 'p' | '2' | '5' | 'r' => {
                return Err(syntax(format!(
                    "-{letter}: a registry accepts bcrypt hashes alone; use -B instead"
                )));
            }
            other => return Err(syntax(format!("illegal option -- {other}"))),
        }
        Ok(())
    }

    /// Checks the letters together with the other arguments.
    fn with(self, rest: Vec<String>) -> Result<HtpasswdArguments, HtpasswdError> {
        if self.modes.len() > 1 {
            return Err(syntax("only one of -c -n -v -D may be specified"));
        }
        if self.argument && self.stdin {
            return Err(syntax("only one of -b and -i may be specified"));
        }
        let mode = self.modes.first().copied();
        let mut rest = rest.into_iter();
        let mut next = || rest.next().ok_or_else(|| syntax(""));
        let mode = match mode {
            Some('n') => Mode::Print,
            Some('c') => Mode::Create(next()?.into()),
            Some('D') => Mode::Delete(next()?.into()),
            Some('v') => Mode::Verify(next()?.into()),
            _ => Mode::Update(next()?.into()),
        };
        let user = next()?;
        let source = match (self.argument, self.stdin) {
            (true, _) => PasswordSource::Argument(next()?),
            (false, true) => PasswordSource::Stdin,
            (false, false) => PasswordSource::Terminal,
        };
        if rest.next().is_some() {
            return Err(syntax(""));
        }
        if user.len() > LONGEST_USER {
            let message = format!("username too long (> {LONGEST_USER})");
            return Err(HtpasswdError::new(code::TOO_LONG, message));
        }
        if user.contains(':') {
            let message = "username contains illegal character ':'";
            return Err(HtpasswdError::new(code::USER, message));
        }
        Ok(HtpasswdArguments {
            mode,
            source,
            cost: self.cost.unwrap_or(HtpasswdFile::DEFAULT_COST),
            user,
        })
    }
}

fn is_option(text: &str) -> bool {
    text.len() > 1 && text.starts_with('-')
}

fn cost(value: &str) -> Result<u32, HtpasswdError> {
    value
        .parse()
        .map_err(|_no_number| syntax("argument to -C must be a positive integer"))
}

fn text(argument: OsString) -> Result<String, HtpasswdError> {
    argument
        .into_string()
        .map_err(|_other| syntax("an argument is not UTF-8"))
}

fn syntax(message: impl Into<String>) -> HtpasswdError {
    HtpasswdError::new(code::SYNTAX, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<HtpasswdArguments, u8> {
        let words = line.split(' ').filter(|word| !word.is_empty());
        HtpasswdArguments::parse(words.map(OsString::from)).map_err(|error| error.code)
    }

    fn assert_parses(line: &str, mode: Mode, source: PasswordSource, cost: u32) {
        let user = "u".to_owned();
        let wanted = HtpasswdArguments {
            mode,
            source,
            cost,
            user,
        };
        assert_eq!(parse(line), Ok(wanted), "{line}");
    }

    #[test]
    fn short_flags_can_be_combined() {
        let password = || PasswordSource::Argument("p".to_owned());
        for line in ["-Bbn u p", "-B -b -n u p"] {
            assert_parses(line, Mode::Print, password(), 5);
        }
        let new = || Mode::Create("f".into());
        assert_parses("-cBb f u p", new(), password(), 5);
        assert_parses("-cBbC 10 f u p", new(), password(), 10);
        assert_parses("-cBb -C10 f u p", new(), password(), 10);
    }

    #[test]
    fn passwords_come_from_three_places() {
        let update = || Mode::Update("f".into());
        assert_parses("f u", update(), PasswordSource::Terminal, 5);
        assert_parses("-i f u", update(), PasswordSource::Stdin, 5);
        // An argument after the file name is not an option.
        assert_parses(
            "-b f u --",
            update(),
            PasswordSource::Argument("--".into()),
            5,
        );
        assert_parses(
            "-v f u",
            Mode::Verify("f".into()),
            PasswordSource::Terminal,
            5,
        );
        assert_parses(
            "-D -- f u",
            Mode::Delete("f".into()),
            PasswordSource::Terminal,
            5,
        );
    }

    #[test]
    fn exit_codes_equal_those_of_apache() {
        for wrong in [
            "",
            "-n",
            "-Bbn u",
            "-nb u p more",
            "-cD f u",
            "-nv u",
            "-bi f u p",
            "-z f u",
            "-m f u",
            "-s f u",
            "-C",
            "-C x -n u",
            "f",
        ] {
            assert_eq!(parse(wrong), Err(code::SYNTAX), "{wrong}");
        }
        assert_eq!(parse("-nb a:b p"), Err(code::USER));
        assert_eq!(
            parse(&format!("-nb {} p", "a".repeat(256))),
            Err(code::TOO_LONG)
        );
    }

    #[test]
    fn an_unsupported_hash_is_refused_with_a_suggestion() {
        let words = ["-ms", "f", "u"].map(OsString::from);
        let error = HtpasswdArguments::parse(words).expect_err("refused");
        assert_eq!(
            error.message,
            "-m: a registry accepts bcrypt hashes alone; use -B instead"
        );
    }

    #[test]
    fn a_password_is_not_shown() {
        let shown = format!("{:?}", parse("-nb u secret"));
        assert!(!shown.contains("secret"), "{shown}");
    }
}
