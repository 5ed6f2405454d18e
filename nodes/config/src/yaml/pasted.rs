//! Text that changed on its way into the file: lines that JSON or a variable joined, and indentation from a web page.

use std::borrow::Cow;

use crate::yaml::ValueOrigin;
use crate::yaml::node::{self, NodeValue, YamlError};

const NO_BREAK: char = '\u{a0}';

/// The text with its line ends, and with ordinary spaces as indentation and around keys. `warn` gets a line and a text.
pub(crate) fn repaired(text: &str, mut warn: impl FnMut(usize, &str)) -> Cow<'_, str> {
    let text = match separated(text) {
        Some(separated) => {
            warn(
                1,
                "the lines are joined by the characters \\n, which are read as line ends",
            );
            Cow::Owned(separated)
        }
        None => Cow::Borrowed(text),
    };
    let mut changed = text.lines().enumerate();
    let Some((index, line)) = changed.find(|(_, line)| spaced(line) != *line) else {
        return text;
    };
    let warning = if line.trim_start_matches(' ').starts_with(NO_BREAK) {
        "the indentation has no-break spaces, which are read as ordinary ones"
    } else {
        "there are no-break spaces around the key, which are read as ordinary ones"
    };
    warn(index.saturating_add(1), warning);
    let lines: Vec<String> = text.lines().map(spaced).collect();
    Cow::Owned(lines.join("\n") + "\n")
}

/// The remedy for characters that the parser does not take for spaces.
pub(crate) fn hint(text: &str, fault: &YamlError) -> &'static str {
    let mut lines = text.lines().skip(fault.line.saturating_sub(2)).take(2);
    if lines.any(|line| line.contains(NO_BREAK)) {
        "; there is a no-break space on this line or the one before; replace it with an ordinary one"
    } else if fault.reason.starts_with("tabs") {
        "; indent with spaces"
    } else {
        ""
    }
}

/// The lines of a text that has the two characters `\n` instead of line ends. A document in one line may have them within
/// its values.
fn separated(text: &str) -> Option<String> {
    if text.trim_end().contains('\n') || !text.contains("\\n") {
        return None;
    }
    match node::parse(text, &ValueOrigin::Line) {
        Ok(document) => match document.root.kind {
            NodeValue::Scalar(lines) if lines.contains('\n') => Some(lines),
            _ => None,
        },
        Err(_joined) => Some(text.replace("\\r", "").replace("\\n", "\n")),
    }
}

/// A line with ordinary spaces up to its value, which stays as it is.
fn spaced(line: &str) -> String {
    let is_in_key = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-' | '/');
    let mut rest = line.trim_start_matches([' ', NO_BREAK]);
    if let Some(item) = rest.strip_prefix('-').filter(|it| it.starts_with(NO_BREAK)) {
        rest = item.trim_start_matches(NO_BREAK);
    }
    let after_key = rest
        .strip_prefix("- ")
        .unwrap_or(rest)
        .trim_start_matches(is_in_key);
    if let Some(value) = after_key.trim_start_matches(NO_BREAK).strip_prefix(':') {
        rest = value.trim_start_matches(NO_BREAK);
    }
    // Spaces alone are no value.
    if rest.trim().is_empty() {
        rest = "";
    }
    let before = line.strip_suffix(rest).unwrap_or_default();
    format!("{}{rest}", before.replace(NO_BREAK, " "))
}
