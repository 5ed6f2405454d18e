//! Text that changed on its way into the file: by JSON or a variable, by `cat`, or on a web page.

use std::borrow::Cow;

use crate::yaml::ValueOrigin;
use crate::yaml::node::{self, NodeValue, YamlError};

const NO_BREAK: char = '\u{a0}';

const ESCAPED_LINE_ENDS: &str = r"the file has the two characters \n in place of line ends; `sed 's/\\r//g; s/\\n/\n/g' FILE` converts it, or `jq -r . FILE` if it is in quotes";
const INNER_MARK: &str = r"the line begins with a byte-order mark, as in files that were joined; `sed 's/^\xef\xbb\xbf//' FILE` removes it";

/// The line and the remedy, if the text must be converted. The parser would take a mark for a part of the key behind it, and
/// so hide a section.
pub(crate) fn refusal(text: &str) -> Option<(usize, &'static str)> {
    if has_escaped_line_ends(text) {
        return Some((1, ESCAPED_LINE_ENDS));
    }

    let mut lines = (1..).zip(text.lines());
    let (number, _) = lines.find(|(_, line)| line.starts_with('\u{feff}'))?;
    Some((number, INNER_MARK))
}

/// The text with ordinary spaces as indentation and around keys. `warn` gets a line and a text.
pub(crate) fn repaired(text: &str, mut warn: impl FnMut(usize, &str)) -> Cow<'_, str> {
    let mut changed = text.lines().enumerate();
    let Some((index, line)) = changed.find(|(_, line)| spaced(line) != *line) else {
        return Cow::Borrowed(text);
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

/// A document in one line may have the two characters `\n` within its values.
fn has_escaped_line_ends(text: &str) -> bool {
    if text.trim_end().contains('\n') || !text.contains("\\n") {
        return false;
    }

    let document = node::parse(text, &ValueOrigin::Line);
    !document.is_ok_and(|document| matches!(document.root.kind, NodeValue::Map(_)))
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
