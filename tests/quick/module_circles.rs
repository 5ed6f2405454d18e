//! The top-level modules of `config` and of the registry's crates form no circles. A module's children count as that module.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// Each module with the modules that it uses.
type Uses = BTreeMap<String, BTreeSet<String>>;

fn entries(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten();
    entries
        .map(|entry| entry.expect("an entry").path())
        .collect()
}

/// The files below a path, without those of tests.
pub(crate) fn sources(path: &Path) -> Vec<PathBuf> {
    if path.file_stem().is_some_and(|stem| stem == "tests") {
        Vec::new()
    } else if path.is_dir() {
        entries(path).iter().flat_map(|it| sources(it)).collect()
    } else if path.extension().is_some_and(|extension| extension == "rs") {
        vec![path.to_owned()]
    } else {
        Vec::new()
    }
}

/// Without comments and inline tests.
pub(crate) fn code(file: &Path) -> String {
    let text = fs::read_to_string(file).expect("a source file");
    let production = text
        .split("#[cfg(test)]\nmod tests {")
        .next()
        .unwrap_or_default();
    let lines = production.lines();
    let lines = lines.filter(|line| !line.trim_start().starts_with("//"));
    lines.collect::<Vec<_>>().join("\n")
}

pub(crate) fn words(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|letter: char| !letter.is_alphanumeric() && letter != '_');
    words.filter(|word| !word.is_empty())
}

/// The names that follow the prefix in paths: `a` and `c` in `crate::{a::B, c}`.
pub(crate) fn names_after<'a>(code: &'a str, prefix: &str) -> Vec<&'a str> {
    let mut names = Vec::new();
    for rest in code.split(prefix).skip(1) {
        let Some(list) = rest.strip_prefix('{') else {
            names.extend(words(rest).next());
            continue;
        };
        let mut depth = 0;
        for item in list.split(';').next().unwrap_or_default().split(',') {
            names.extend(words(item).next().filter(|_| depth == 0));
            depth += item.matches('{').count();
            depth = depth.saturating_sub(item.matches('}').count());
        }
    }
    names
}

fn uses(source: &Path) -> Uses {
    let files = sources(source);
    let module_of = |file: &Path| {
        let first = file
            .strip_prefix(source)
            .expect("a file of the crate")
            .iter()
            .next()
            .unwrap_or_default();
        first.to_string_lossy().replace(".rs", "")
    };
    let mut uses: Uses = files
        .iter()
        .map(|it| (module_of(it), BTreeSet::new()))
        .collect();
    // The module behind each name at the root of the crate.
    let mut owners: BTreeMap<String, String> =
        uses.keys().map(|it| (it.clone(), it.clone())).collect();
    let root = code(&source.join("lib.rs"));
    for import in root.split("use ").skip(1) {
        let mut path = words(import.split(';').next().unwrap_or_default());
        if let Some(module) = path.next().filter(|first| uses.contains_key(*first)) {
            for name in path {
                owners
                    .entry(name.to_owned())
                    .or_insert_with(|| module.to_owned());
            }
        }
    }
    for file in files.iter().filter(|file| module_of(file) != "lib") {
        let (module, code) = (module_of(file), code(file));
        let up = "super::".repeat(
            file.strip_prefix(source)
                .expect("a file of the crate")
                .iter()
                .count(),
        );
        let names = [names_after(&code, "crate::"), names_after(&code, &up)].concat();
        let used = names.into_iter().filter_map(|name| owners.get(name));
        let used = used.filter(|other| **other != module).cloned();
        uses.entry(module.clone()).or_default().extend(used);
    }
    uses
}

/// The modules that are part of a circle, or lie between two.
fn circles(mut uses: Uses) -> Uses {
    loop {
        let before = uses.clone();
        let used: BTreeSet<&String> = before.values().flatten().collect();
        uses.retain(|module, others| {
            others.retain(|other| before.contains_key(other));
            !others.is_empty() && used.contains(module)
        });
        if uses == before {
            return uses;
        }
    }
}

#[test]
fn the_modules_of_the_registry_and_the_configuration_form_no_circles() {
    let registry = Path::new(env!("CARGO_MANIFEST_DIR")).join("../nodes/registry");
    let mut found = Vec::new();
    let folders = [entries(&registry), vec![registry.join("../config")]].concat();
    for folder in folders.iter().filter(|it| it.is_dir()) {
        let circles = circles(uses(&folder.join("src")));
        if !circles.is_empty() {
            found.push(format!(
                "{}: {circles:?}",
                folder.file_name().unwrap().display()
            ));
        }
    }
    assert!(
        found.is_empty(),
        "modules use each other:\n{}",
        found.join("\n")
    );
}

#[test]
fn a_circle_is_found_through_lists_children_and_exported_names() {
    let source = tempfile::tempdir().unwrap();
    fs::create_dir(source.path().join("b")).unwrap();
    for (file, text) in [
        (
            "lib.rs",
            "mod a; mod b; mod c; mod d; pub use c::{One, Two};",
        ),
        ("a.rs", "use crate::{b::{X, Y}, d};"),
        ("b.rs", "// crate::a"),
        ("b/child.rs", "use super::super::Two;"),
        ("c.rs", "fn f() { super::a::g() }"),
        ("d.rs", "#[cfg(test)]\nmod tests { use crate::a; }"),
    ] {
        fs::write(source.path().join(file), text).unwrap();
    }
    let circles = circles(uses(source.path()));
    assert_eq!(circles.keys().collect::<Vec<_>>(), ["a", "b", "c"]);
}
