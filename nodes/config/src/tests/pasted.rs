//! Text that changed on its way into the file.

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
