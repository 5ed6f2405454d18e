//! Text that changed on its way into the file: lines that JSON or a variable joined, and indentation from a web page.

use std::borrow::Cow;

use crate::mistake::{Findings, ValueOrigin};
use crate::node::{self, NodeValue, YamlError};

/// The text with its line ends, and with ordinary spaces as indentation.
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
    let Some(line) = text.lines().position(is_indented_wrongly) else {
        return text;
    };
    let warning = "the indentation has no-break spaces, which are read as ordinary ones";
    warn(findings, line.saturating_add(1), warning);
    let lines = text.lines().map(indented);
    Cow::Owned(lines.collect())
}

/// The remedy for characters that the parser does not take for spaces.
pub(crate) fn hint(text: &str, fault: &YamlError) -> &'static str {
    let mut lines = text.lines().skip(fault.line.saturating_sub(2)).take(2);
    if lines.any(|line| line.contains('\u{a0}')) {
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

fn is_indented_wrongly(line: &str) -> bool {
    indentation(line).contains('\u{a0}')
}

fn indentation(line: &str) -> &str {
    let rest = line.trim_start_matches([' ', '\u{a0}']);
    line.strip_suffix(rest).unwrap_or_default()
}

fn indented(line: &str) -> String {
    let before = indentation(line);
    let rest = line.strip_prefix(before).unwrap_or(line);
    format!("{}{rest}\n", before.replace('\u{a0}', " "))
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
    fn escapes_within_a_document_of_one_line_stay() {
        let text = r#"{"version": "0.1", "storage": "inmemory", "http": {"secret": "a\nb"}}"#;
        let (config, warnings) = load(text);
        assert_eq!(config.http.secret.unwrap().expose(), "a\nb");
        assert_eq!(warnings, [""; 0]);
    }
}
