//! Mistakes and warnings about a configuration, with remedies.
//!
//! A configuration is read to its end, so that all findings are reported at once.

use std::borrow::Cow;
use std::fmt::{self, Write as _};

pub use crate::yaml::ValueOrigin;

/// Longer values are shortened in messages: the beginning is enough to find them.
const SHOWN_VALUE_CHARS: usize = 80;

/// Longer names are shortened, too. The longest keys have a hundred characters.
const SHOWN_NAME_CHARS: usize = 256;

/// A mistake that makes the configuration unusable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mistake {
    /// The key with its path (`storage.delete.enabled`), or the name of an environment variable that matches no key.
    pub key: String,
    /// Where the value was set.
    pub origin: ValueOrigin,
    /// The value as written. `None` for secrets, and if the mistake is not about the value.
    pub value: Option<String>,
    /// The mistake and its remedy. Follows the value in the sentence, if there is one.
    pub reason: String,
    /// The value or key that was probably meant.
    pub suggestion: Option<String>,
}

impl Mistake {
    pub(crate) fn new(
        key: impl Into<String>,
        origin: ValueOrigin,
        reason: impl Into<String>,
    ) -> Self {
        Self {
            key: key.into(),
            origin,
            value: None,
            reason: reason.into(),
            suggestion: None,
        }
    }

    /// A mistake about a variable as a whole.
    pub(crate) fn of_variable(variable: &str, reason: impl Into<String>) -> Self {
        Self::new(variable, ValueOrigin::Variable(variable.to_owned()), reason)
    }

    pub(crate) fn suggest(mut self, suggestion: Option<String>) -> Self {
        self.suggestion = suggestion;
        self
    }

    fn write_reason(&self, line: &mut Printable<'_, '_>) -> fmt::Result {
        write_key_and_origin(line, &self.key, &self.origin)?;
        if let Some(value) = &self.value {
            let value = without_password(value);
            let shown: String = value.chars().take(SHOWN_VALUE_CHARS).collect();
            let cut = if shown.len() < value.len() { "..." } else { "" };
            write!(line, "{shown:?}{cut} ")?;
        }
        write_text(line, &self.reason)
    }
}

impl fmt::Display for Mistake {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut line = Printable(f);
        self.write_reason(&mut line)?;
        let suggestion = self.suggestion.as_deref().map(without_password);
        write_suggestion(&mut line, suggestion.as_deref())
    }
}

/// Escapes characters that are not printable. A key of the file may hold any character, and must neither begin a line
/// nor control the terminal.
struct Printable<'a, 'f>(&'a mut fmt::Formatter<'f>);

impl fmt::Write for Printable<'_, '_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        for character in text.chars() {
            match character {
                '"' | '\'' | '\\' => self.0.write_char(character)?,
                _ => write!(self.0, "{}", character.escape_debug())?,
            }
        }
        Ok(())
    }
}

/// All mistakes of a configuration, with its warnings. Printed one per line, mistakes first.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct Mistakes {
    /// In the order in which they were found. Never empty.
    pub mistakes: Vec<Mistake>,
    /// An unknown key is often the cause of a missing one.
    pub warnings: Vec<Warning>,
}

impl fmt::Display for Mistakes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, mistake) in self.mistakes.iter().enumerate() {
            if index > 0 {
                f.write_str("\n")?;
            }
            write!(f, "{mistake}")?;
        }
        for warning in &self.warnings {
            write!(f, "\nwarning: {warning}")?;
        }
        Ok(())
    }
}

impl From<Mistake> for Mistakes {
    fn from(mistake: Mistake) -> Self {
        let (mistakes, warnings) = (vec![mistake], Vec::new());
        Self { mistakes, warnings }
    }
}

/// A warning about a valid configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Warning {
    /// A key of the file that the format does not have.
    UnknownKey {
        /// The key with its path.
        key: String,
        /// Where the key was set.
        origin: ValueOrigin,
        /// The key that was probably meant.
        suggestion: Option<String>,
    },
    /// A `REGISTRY_*` variable that matches no key.
    UnknownVariable {
        /// The variable's name.
        variable: String,
        /// The variable that was probably meant.
        suggestion: Option<String>,
    },
    /// Keys that are set and have no effect in this version.
    NotYet {
        /// The shortest paths that cover all of them.
        keys: Vec<String>,
    },
    /// An invalid value with which the CNCF registry starts all the same.
    Unusable {
        /// The reason why the value is invalid.
        mistake: Mistake,
        /// The consequence.
        instead: String,
    },
    /// A value that is used in another way than it is written.
    Adjusted {
        /// The key with its path.
        key: String,
        /// Where the value was set.
        origin: ValueOrigin,
        /// The way in which it is used.
        text: String,
    },
}

impl Warning {
    /// Whether the warning is about the key or variable that a mistake is about.
    pub(crate) fn is_about_key_of(&self, mistake: &Mistake) -> bool {
        match self {
            Self::UnknownKey { key, .. } => *key == mistake.key,
            Self::UnknownVariable { variable, .. } => {
                matches!(&mistake.origin, ValueOrigin::Variable(name) if name == variable)
            }
            Self::Adjusted { origin, .. } => *origin == mistake.origin,
            Self::NotYet { .. } | Self::Unusable { .. } => false,
        }
    }
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let f = &mut Printable(f);
        match self {
            Self::UnknownKey {
                key,
                origin,
                suggestion,
            } => {
                write_key_and_origin(f, key, origin)?;
                f.write_str("ignoring a key that the configuration format does not have")?;
                write_suggestion(f, suggestion.as_deref())
            }
            Self::UnknownVariable {
                variable,
                suggestion,
            } => {
                f.write_str("Ignoring unrecognized environment variable ")?;
                write_name(f, variable)?;
                write_suggestion(f, suggestion.as_deref())
            }
            Self::NotYet { keys } => {
                f.write_str("these settings have no effect in this version: ")?;
                for (index, key) in keys.iter().enumerate() {
                    f.write_str(if index == 0 { "" } else { ", " })?;
                    write_name(f, key)?;
                }
                Ok(())
            }
            Self::Unusable { mistake, instead } => {
                mistake.write_reason(f)?;
                write!(f, "; {instead}")?;
                write_suggestion(f, mistake.suggestion.as_deref())
            }
            Self::Adjusted { key, origin, text } => {
                write_key_and_origin(f, key, origin)?;
                write_text(f, text)
            }
        }
    }
}

fn write_key_and_origin(f: &mut Printable<'_, '_>, key: &str, origin: &ValueOrigin) -> fmt::Result {
    write_name(f, key)?;
    match origin {
        ValueOrigin::Line(line) => write!(f, " (line {line}): "),
        ValueOrigin::Variable(variable) if variable != key => {
            f.write_str(" (")?;
            write_name(f, variable)?;
            f.write_str("): ")
        }
        ValueOrigin::Variable(_) | ValueOrigin::BuiltIn => f.write_str(": "),
    }
}

/// Writes a sentence, which may repeat a value.
fn write_text(f: &mut Printable<'_, '_>, text: &str) -> fmt::Result {
    for (index, word) in text.split(' ').enumerate() {
        f.write_str(if index == 0 { "" } else { " " })?;
        f.write_str(&without_password(word))?;
    }
    Ok(())
}

/// The value without passwords: addresses of all kinds are written with a password (`redis://user:password@host`) or
/// with a token in the query, even under keys that take neither.
pub fn without_password(value: &str) -> Cow<'_, str> {
    let (scheme, rest) = match value.split_once("://") {
        Some((scheme, rest)) => (Some(scheme), rest),
        None => (None, value),
    };
    let (user, location) = match rest.rsplit_once('@') {
        Some((user, location)) if scheme.is_some() || user.contains(':') => ("...@", location),
        _ => ("", rest),
    };
    let (location, query) = match location.split_once('?') {
        Some((location, _)) if scheme.is_some() => (location, "?..."),
        _ => (location, ""),
    };
    if user.is_empty() && query.is_empty() {
        return value.into();
    }
    let scheme = scheme.map_or_else(String::new, |scheme| format!("{scheme}://"));
    format!("{scheme}{user}{location}{query}").into()
}

/// Writes a key or a variable, shortened if it is very long, and quoted if it has spaces or quotes. If the space after a
/// colon is missing, the value is part of the key, and may be a secret.
fn write_name(f: &mut Printable<'_, '_>, name: &str) -> fmt::Result {
    if let Some((name, _value)) = name.split_once(':') {
        write_name(f, name)?;
        return f.write_str(":... (a space is missing after the colon)");
    }
    match name.char_indices().nth(SHOWN_NAME_CHARS) {
        Some((end, _)) => write!(f, "{}...", name.split_at(end).0),
        None if name.contains(|c: char| c.is_whitespace() || "\"'".contains(c)) => {
            write!(f, "\"{name}\"")
        }
        None => f.write_str(name),
    }
}

fn write_suggestion(f: &mut Printable<'_, '_>, suggestion: Option<&str>) -> fmt::Result {
    match suggestion {
        Some(meant) => write!(f, "; did you mean {meant}?"),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::findings::Findings;

    #[test]
    fn passwords_in_addresses_are_not_shown() {
        for (value, shown) in [
            ("redis://me:hunter2@a:6379/0", "redis://...@a:6379/0"),
            ("me:hunter2@a:6379", "...@a:6379"),
            ("https://a/b?token=hunter2", "https://a/b?..."),
            ("s3://hunter2@a", "s3://...@a"),
            ("me@a.example", "me@a.example"),
            ("a?b", "a?b"),
        ] {
            assert_eq!(without_password(value), shown);
        }
    }

    #[test]
    fn passwords_in_warnings_are_not_shown() {
        let mut findings = Findings::default();
        findings.warning(
            "http.prefix",
            &ValueOrigin::Line(1),
            "is read as /me:hunter2@a/ here",
        );
        let reported = findings.warnings[0].to_string();
        assert_eq!(reported, "http.prefix (line 1): is read as ...@a/ here");
    }

    #[test]
    fn a_value_merged_into_its_key_is_not_shown() {
        let mistake = Mistake::new("http.secret:hunter2", ValueOrigin::Line(3), "is wrong");
        let reported = mistake.to_string();
        assert!(
            reported.starts_with("http.secret:...") && !reported.contains("hunter2"),
            "{reported}"
        );
    }
}
