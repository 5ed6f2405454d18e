//! Text that changed on its way into the file: lines that JSON or a variable joined, and indentation from a web page.

use std::borrow::Cow;

use crate::mistake::{Findings, ValueOrigin};
use crate::node::{self, NodeValue, YamlError};

const NO_BREAK: char = '\u{a0}';

/// The text with its line ends, and with ordinary spaces as indentation and around keys.
pub(crate) fn repaired<'t>(text: &'t str, findings: &mut Findings) -> Cow<'t, str> {
    let text = match separated(text) {
        Some(separated) => {
            warn(
                findings,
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
    warn(findings, index.saturating_add(1), warning);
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

fn warn(findings: &mut Findings, line: usize, text: &str) {
    findings.warning("configuration", &ValueOrigin::Line(line), text);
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

#[cfg(test)]
mod tests {
    use crate::Config;

    const TEXT: &str = "version: 0.1\nstorage:\n  inmemory:\nhttp:\n  secret: \"a\\tb\"\n";

    fn load(text: &str) -> (Config, Vec<String>) {
        let loaded = Config::load(text, []).unwrap_or_else(|error| panic!("{text}: {error}"));
        let warnings = loaded.warnings.iter().map(ToString::to_string);
        (loaded.config, warnings.collect())
    }

    #[test]
    fn joined_lines_and_pasted_indentation_are_read_with_a_warning() {
        let (expected, warnings) = load(TEXT);
        assert_eq!(warnings, [""; 0]);
        let quoted = TEXT.replace('\\', "\\\\").replace('"', "\\\"");
        for (text, warning) in [
            (
                TEXT.replace('\n', "\\n"),
                "configuration (line 1): the lines are joined",
            ),
            (
                TEXT.replace('\n', "\\r\\n"),
                "configuration (line 1): the lines are joined",
            ),
            (
                format!("\"{}\"\n", quoted.replace('\n', "\\n")),
                "configuration (line 1): the lines are joined",
            ),
            (
                TEXT.replace("  ", "\u{a0} "),
                "configuration (line 3): the indentation has no-break spaces",
            ),
        ] {
            let (read, warnings) = load(&text);
            assert_eq!(read, expected, "{text}");
            assert_eq!(warnings.len(), 1, "{warnings:?}");
            assert!(warnings[0].starts_with(warning), "{warnings:?}");
        }
    }

    #[test]
    fn no_break_spaces_around_a_key_are_read_with_a_warning() {
        let text = format!("{TEXT}immutable:\n  - repositories: [a]\n    tags: [b]\n");
        let (expected, _) = load(&text);
        for (from, to) in [
            (": ", ":\u{a0}"),
            (":\n", ":\u{a0}\n"),
            (":", "\u{a0}:"),
            ("- ", "-\u{a0}"),
        ] {
            let (read, warnings) = load(&text.replace(from, to));
            assert_eq!(read, expected, "{to:?}");
            assert!(
                warnings[0].contains("no-break spaces around the key"),
                "{warnings:?}"
            );
        }
        let (config, _) = load(&TEXT.replace("\"a\\tb\"", "\u{a0}a:\u{a0}b"));
        assert_eq!(config.http.secret.unwrap().expose(), "\u{a0}a:\u{a0}b");
    }

    #[test]
    fn escapes_within_a_document_of_one_line_stay() {
        let text = r#"{"version": "0.1", "storage": "inmemory", "http": {"secret": "a\nb"}}"#;
        let (config, warnings) = load(text);
        assert_eq!(config.http.secret.unwrap().expose(), "a\nb");
        assert_eq!(warnings, [""; 0]);
    }
}
