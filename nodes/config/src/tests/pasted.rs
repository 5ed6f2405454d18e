//! Text that changed on its way into the file.

use crate::Config;

const TEXT: &str = "version: 0.1\nstorage:\n  inmemory:\nhttp:\n  secret: \"a\\tb\"\n";

fn load(text: &str) -> (Config, Vec<String>) {
    let loaded = Config::load(text, []).unwrap_or_else(|error| panic!("{text}: {error}"));
    let warnings = loaded.warnings.iter().map(ToString::to_string);
    (loaded.config, warnings.collect())
}

#[test]
fn escaped_line_ends_are_refused_with_their_conversion() {
    let quoted = TEXT.replace('\\', "\\\\").replace('"', "\\\"");
    for text in [
        TEXT.replace('\n', "\\n"),
        TEXT.replace('\n', "\\r\\n"),
        format!("# comment\n{TEXT}").replace('\n', "\\n"),
        format!("\"{}\"\n", quoted.replace('\n', "\\n")),
    ] {
        let refused = Config::load(&text, []).unwrap_err().to_string();
        let expected = r"configuration (line 1): the file has the two characters \n in place of line ends; `sed 's/\\r//g; s/\\n/\n/g' FILE`";
        assert!(refused.starts_with(expected), "{refused}");
    }
}

#[test]
fn a_byte_order_mark_hides_no_section() {
    let joined = format!("{TEXT}\u{feff}auth:\n  htpasswd: {{realm: a, path: b}}\n");
    let refused = Config::load(&joined, []).unwrap_err().to_string();
    let expected = "configuration (line 6): the line begins with a byte-order mark";
    assert!(refused.starts_with(expected), "{refused}");
}

#[test]
fn carriage_returns_end_lines() {
    for end in ["\r\n", "\r"] {
        assert_eq!(load(&TEXT.replace('\n', end)), load(TEXT), "{end:?}");
    }
}

#[test]
fn pasted_indentation_is_read_with_a_warning() {
    let (expected, warnings) = load(TEXT);
    assert_eq!(warnings, [""; 0]);

    let (read, warnings) = load(&TEXT.replace("  ", "\u{a0} "));
    assert_eq!(read, expected);
    assert_eq!(warnings.len(), 1, "{warnings:?}");
    let warning = "configuration (line 3): the indentation has no-break spaces";
    assert!(warnings[0].starts_with(warning), "{warnings:?}");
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
