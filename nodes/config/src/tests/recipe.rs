//! Each step of "How to add a setting" in `DESIGN.md` that the compiler cannot check.

use std::cell::RefCell;
use std::collections::{BTreeSet, HashSet};
use std::path::Path;

use regex::Regex;

use crate::mistake::{Findings, ValueOrigin};
use crate::schema::{Setting, settings};
use crate::{Config, node};

thread_local! {
    /// The keys that were read on this thread, without indexes.
    static READ: RefCell<BTreeSet<String>> = const { RefCell::new(BTreeSet::new()) };
}

/// Notes that a key is read. Called by `SettingReader`.
pub(crate) fn record(key: &str) {
    let names = key
        .split('[')
        .map(|part| part.split_once(']').map_or(part, |(_, rest)| rest));
    let key: String = names.collect();
    READ.with_borrow_mut(|read| read.insert(key));
}

/// A value under a key, as YAML: `a.b[]` is `{a: {b: [x]}}`.
fn with_value(key: &str) -> String {
    let Some((name, rest)) = key.split_once('.') else {
        let name = key.trim_end_matches("[]");
        return if key.ends_with("[]") {
            format!("{{{name}: [x]}}")
        } else {
            format!("{{{name}: x}}")
        };
    };
    let below = with_value(rest);
    match name.strip_suffix("[]") {
        Some(name) => format!("{{{name}: [{below}]}}"),
        None => format!("{{{name}: {below}}}"),
    }
}

fn read(yaml: &str) {
    let document = node::parse(yaml, &ValueOrigin::Line).unwrap();
    let _found = Config::with_findings(document.root, [], None, Findings::default());
}

#[test]
fn every_key_that_is_marked_as_used_is_read() {
    let used: Vec<Setting> = settings()
        .into_iter()
        .filter(|setting| setting.is_used && !setting.key.ends_with("**"))
        .collect();
    for setting in &used {
        read(&with_value(&setting.key.replace('*', "x")));
    }
    // Settings that are read only beside others.
    for yaml in [
        "{gateway: {tls: {certificate: x, key: x}, upstreamtls: {ca: x}}}",
        "{metadata: {id: 1}}",
    ] {
        read(yaml);
    }
    let read = READ.take();
    for Setting { key, .. } in used {
        let key = key.replace("[]", "");
        let (of_map, of_entry) = (key.replace(".*", ""), key.replace('*', "x"));
        assert!(
            key == "version" || read.contains(&of_map) || read.contains(&of_entry),
            "{key} is marked as used in the table of keys, but is not read"
        );
    }
}

/// Fields without effect. `docs/configuration.md` says so, too.
const WITHOUT_EFFECT: &[&str] = &[
    "by_context",
    "fifo",
    "h2c_enabled",
    "idle_time",
    "lifetime",
    "log_level",
    "max_active",
    "max_backoff",
    "max_idle",
    "min_backoff",
    "min_idle",
    "repository_classes",
    "tag_concurrency",
    "unstable_resp3",
];

/// The text of all Rust files below a directory, except this crate's.
fn sources(directory: &Path, text: &mut String) {
    for entry in std::fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.ends_with("nodes/config") {
            continue;
        }
        if path.is_dir() {
            sources(&path, text);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            text.push_str(&std::fs::read_to_string(&path).unwrap());
        }
    }
}

/// The words that are used like fields: after a dot, or last in a line or a pattern.
fn used_as_fields(text: &str) -> HashSet<&str> {
    let is_in_word = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
    let (mut used, mut end) = (HashSet::new(), 0);
    for run in text
        .as_bytes()
        .chunk_by(|one, next| is_in_word(one) == is_in_word(next))
    {
        let start = end;
        end += run.len();
        let (Some(before), Some(word), Some(after)) =
            (text.get(..start), text.get(start..end), text.get(end..))
        else {
            continue;
        };
        let after = after
            .strip_prefix(',')
            .unwrap_or(after)
            .trim_start_matches(' ');
        if before.ends_with('.') || after.starts_with(['\n', '}']) || after.starts_with("..") {
            used.insert(word);
        }
    }
    used
}

#[test]
fn every_field_of_a_section_is_used_by_another_crate() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut others = String::new();
    sources(&root.join("../../nodes"), &mut others);
    sources(&root.join("../../gateway"), &mut others);
    let used = used_as_fields(&others);
    let section =
        Regex::new(r"(?s)/// (?:Settings under|An item of) .*?\npub struct \w+ \{\n(.*?)\n\}")
            .unwrap();
    let field = Regex::new(r"(?m)^    pub (\w+): ").unwrap();
    for entry in std::fs::read_dir(root.join("src")).unwrap() {
        let path = entry.unwrap().path();
        let Ok(text) = std::fs::read_to_string(&path) else {
            continue;
        };
        for section in section.captures_iter(&text) {
            for name in field
                .captures_iter(&section[1])
                .map(|found| found[1].to_owned())
            {
                assert_eq!(
                    used.contains(name.as_str()),
                    !WITHOUT_EFFECT.contains(&name.as_str()),
                    "{name} in {}: use the setting, or list it as one without effect",
                    path.display()
                );
            }
        }
    }
}
