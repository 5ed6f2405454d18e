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

    /// Makes it a warning that ends with what happens instead.
    pub(crate) fn tolerated(mut self, instead: &str) -> Warning {
        self.reason = format!("{}; {instead}", self.reason);
        Warning::Unusable(self)
    }
}

impl fmt::Display for Mistake {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let origin = match &self.origin {
            ValueOrigin::Line(line) => format!(" (line {line})"),
            ValueOrigin::Variable(name) if *name != self.key => format!(" ({})", shown_name(name)),
            ValueOrigin::Variable(_) | ValueOrigin::BuiltIn => String::new(),
        };
        let key = shown_name(&self.key);
        let value = self.value.as_deref().map_or_default(shown_value);
        // The reason may repeat a value.
        let words: Vec<_> = self.reason.split(' ').map(without_password).collect();
        let (reason, meant) = (words.join(" "), did_you_mean(self.suggestion.as_deref()));
        write_escaped(f, &format!("{key}{origin}: {value}{reason}{meant}"))
    }
}

/// Escapes characters that are not printable. A key of the file may hold any character, and must neither begin a line
/// nor control the terminal.
fn write_escaped(f: &mut fmt::Formatter<'_>, text: &str) -> fmt::Result {
    text.chars().try_for_each(|character| match character {
        '"' | '\'' | '\\' => f.write_char(character),
        _ => write!(f, "{}", character.escape_debug()),
    })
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
        let mut lines: Vec<_> = self.mistakes.iter().map(Mistake::to_string).collect();
        lines.extend(self.warnings.iter().map(|it| format!("warning: {it}")));
        f.write_str(&lines.join("\n"))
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
    UnknownKey(Mistake),
    /// A `REGISTRY_*` variable that matches no key, and the variable that was probably meant.
    UnknownVariable(String, Option<String>),
    /// The shortest paths that cover all keys which are set and have no effect in this version.
    NotYet(Vec<String>),
    /// An invalid value with which the CNCF registry starts all the same.
    Unusable(Mistake),
    /// A value that is used in another way than it is written.
    Adjusted(Mistake),
}

impl Warning {
    /// Whether the warning is about the key or variable that a mistake is about.
    pub(crate) fn is_about_key_of(&self, mistake: &Mistake) -> bool {
        match self {
            Self::UnknownKey(own) => own.key == mistake.key,
            Self::UnknownVariable(variable, _) => {
                matches!(&mistake.origin, ValueOrigin::Variable(name) if name == variable)
            }
            Self::Adjusted(own) => own.origin == mistake.origin,
            Self::NotYet(_) | Self::Unusable(_) => false,
        }
    }
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let line = match self {
            Self::UnknownKey(it) | Self::Unusable(it) | Self::Adjusted(it) => return it.fmt(f),
            Self::UnknownVariable(variable, meant) => {
                let (variable, meant) = (shown_name(variable), did_you_mean(meant.as_deref()));
                format!("Ignoring unrecognized environment variable {variable}{meant}")
            }
            Self::NotYet(keys) => {
                let keys: Vec<_> = keys.iter().map(|key| shown_name(key)).collect();
                "these settings have no effect in this version: ".to_owned() + &keys.join(", ")
            }
        };
        write_escaped(f, &line)
    }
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

/// A key or a variable, shortened if it is very long, and quoted if it has spaces or quotes. If the space after a
/// colon is missing, the value is part of the key, and may be a secret.
fn shown_name(name: &str) -> String {
    if let Some((name, _value)) = name.split_once(':') {
        return shown_name(name) + ":... (a space is missing after the colon)";
    }
    let needs_quotes = name.contains(|c: char| c.is_whitespace() || "\"'".contains(c));
    match name.char_indices().nth(SHOWN_NAME_CHARS) {
        Some((end, _)) => format!("{}...", name.split_at(end).0),
        None if needs_quotes => format!("\"{name}\""),
        None => name.to_owned(),
    }
}

fn shown_value(value: &str) -> String {
    let value = without_password(value);
    let shown: String = value.chars().take(SHOWN_VALUE_CHARS).collect();
    let cut = if shown.len() < value.len() { "..." } else { "" };
    format!("{shown:?}{cut} ")
}

/// The end of a message; empty without a suggestion.
pub(crate) fn did_you_mean(meant: Option<&str>) -> String {
    let question = |meant| format!("; did you mean {}?", without_password(meant));
    meant.map_or_default(question)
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
