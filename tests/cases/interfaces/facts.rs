//! What a script may rely on in the result of a command. Each fact is a line of text:
//!
//! | fact | meaning |
//! |---|---|
//! | `exit 1` | the exit code |
//! | `field .parts[].name string` | a field of the JSON output, and its type |
//! | `value .parts[].kind "node"` | a value that scripts compare with |
//! | `columns NAME, SIZE` | the header of a table |

use std::collections::BTreeSet;

use serde_json::{Deserializer, Value};

pub(super) type Facts = BTreeSet<String>;

/// Fields whose value is one of a few words. Other values are names, sentences, times and counts, which vary.
const KEYWORD_FIELDS: [&str; 9] = [
    ".cause",
    ".decision",
    ".kind",
    ".ok",
    ".outcome",
    ".result",
    ".role",
    ".state",
    ".status",
];

/// Some commands print a document in each line.
pub(super) fn of_json(output: &str) -> Facts {
    let mut facts = Facts::new();
    for document in Deserializer::from_str(output).into_iter() {
        let document = document.expect(output);
        add_fields("", &document, &mut facts);
    }
    facts
}

fn add_fields(path: &str, value: &Value, facts: &mut Facts) {
    let kind = match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(items) => {
            for item in items {
                add_fields(&format!("{path}[]"), item, facts);
            }
            "array"
        }
        Value::Object(fields) => {
            for (name, field) in fields {
                // The keys of this object are the versions that run.
                let name = if path == ".versions" { "*" } else { name };
                add_fields(&format!("{path}.{name}"), field, facts);
            }
            "object"
        }
    };
    let shown_path = if path.is_empty() { "." } else { path };
    facts.insert(format!("field {shown_path} {kind}"));

    let is_keyword = KEYWORD_FIELDS.iter().any(|name| path.ends_with(name));
    let is_word = value.as_str().is_some_and(|text| !text.contains(' '));
    if is_keyword && (is_word || value.is_boolean()) {
        facts.insert(format!("value {path} {value}"));
    }
}

/// A header is a line of titles in capitals, with at least two spaces between them.
pub(super) fn of_tables(output: &str) -> Facts {
    let is_title =
        |cell: &&str| cell.starts_with(char::is_uppercase) && !cell.contains(char::is_lowercase);

    let mut facts = Facts::new();
    for line in output.lines() {
        let cells = line.split("  ").map(str::trim);
        let cells: Vec<&str> = cells.filter(|cell| !cell.is_empty()).collect();
        if cells.len() > 1 && cells.iter().all(is_title) {
            facts.insert(format!("columns {}", cells.join(", ")));
        }
    }
    facts
}

/// Whether a script that relies on the recorded fact works with the current result.
pub(super) fn still_holds(recorded: &str, current: &Facts) -> bool {
    let has_prefix = |prefix: &str| current.iter().any(|fact| fact.starts_with(prefix));
    if current.contains(recorded) {
        return true;
    }

    // Scripts count columns from the left, so a new one has to come last.
    if recorded.starts_with("columns ") {
        return has_prefix(&format!("{recorded}, "));
    }

    // A field that was null may get a value, but has to stay.
    recorded.starts_with("field ") && recorded.strip_suffix("null").is_some_and(has_prefix)
}

pub(super) fn all_hold(recorded: &Facts, current: &Facts) -> bool {
    recorded.iter().all(|fact| still_holds(fact, current))
}

#[test]
fn json_may_gain_fields_but_not_lose_or_change_them() {
    let recorded = of_json(r#"{"parts": [{"kind": "node", "bytes": 1}], "error": null}"#);
    let extended =
        r#"{"parts": [{"kind": "node", "bytes": 2, "new": 1}, {"kind": "new"}], "error": "a"}"#;
    assert!(all_hold(&recorded, &of_json(extended)));

    for broken in [
        r#"{"parts": [{"kind": "node", "size": 1}], "error": null}"#,
        r#"{"parts": [{"kind": "node", "bytes": "1"}], "error": null}"#,
        r#"{"parts": [{"kind": "node", "bytes": null}], "error": null}"#,
        r#"{"parts": [{"kind": "machine", "bytes": 1}], "error": null}"#,
        r#"{"parts": [{"kind": "node", "bytes": 1}], "errors": null}"#,
        r#"{"parts": [], "error": null}"#,
        "",
    ] {
        assert!(!all_hold(&recorded, &of_json(broken)), "{broken}");
    }
}

#[test]
fn a_table_may_gain_columns_only_at_its_end() {
    let recorded = of_tables("NAME   LAST USE\nci     never");
    assert!(all_hold(&recorded, &of_tables("NAME  LAST USE  NEW")));

    for broken in [
        "NAME  NEW  LAST USE",
        "LAST USE  NAME",
        "NAME  LAST USER",
        "NAME",
    ] {
        assert!(!all_hold(&recorded, &of_tables(broken)), "{broken}");
    }
}
