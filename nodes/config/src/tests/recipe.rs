//! Each step of "How to add a setting" in `DESIGN.md` that the compiler cannot check.

use std::cell::RefCell;
use std::collections::BTreeSet;

use crate::findings::Findings;
use crate::mistake::ValueOrigin;
use crate::schema::{Setting, settings};
use crate::{Config, node};

thread_local! {
    /// The keys that were read on this thread, without indexes.
    static READ: RefCell<BTreeSet<String>> = const { RefCell::new(BTreeSet::new()) };
}

/// Notes that a key is read. Called by `SettingReader`, and for keys whose type the table checks.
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
        "{middleware: {storage: [{name: cloudfront}, {name: rewrite}]}}",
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
