//! A type's name has one meaning in the production code of the workspace.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// Parts of the names of files and directories that hold tests.
const NOT_PRODUCTION: [&str; 4] = ["test", "examples", "simulation", "contract"];

fn sources(path: &Path) -> Vec<PathBuf> {
    let name = path.file_name().expect("a name").to_string_lossy();
    if NOT_PRODUCTION.iter().any(|part| name.contains(part)) {
        return Vec::new();
    }
    let Ok(entries) = std::fs::read_dir(path) else {
        let is_source = path.extension().is_some_and(|extension| extension == "rs");
        return Vec::from_iter(is_source.then(|| path.to_owned()));
    };
    entries
        .flat_map(|entry| sources(&entry.expect("an entry").path()))
        .collect()
}

/// The type that a line declares at the top level of its file.
fn declared(line: &str) -> Option<&str> {
    let line = match line.split_once(' ')? {
        (visibility, rest) if visibility.starts_with("pub") => rest,
        _ => line,
    };
    let (keyword, rest) = line.split_once(' ')?;
    let name = rest.split(|c: char| !c.is_alphanumeric()).next()?;
    ["struct", "enum", "trait", "type"]
        .contains(&keyword)
        .then_some(name)
}

#[test]
fn no_two_files_declare_a_type_of_the_same_name() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let mut files = BTreeMap::<String, BTreeSet<PathBuf>>::new();
    for file in ["nodes", "gateway"]
        .iter()
        .flat_map(|top| sources(&root.join(top)))
    {
        for name in std::fs::read_to_string(&file)
            .unwrap()
            .lines()
            .filter_map(declared)
        {
            files
                .entry(name.to_owned())
                .or_default()
                .insert(file.clone());
        }
    }
    assert!(files.contains_key("Registry"), "no sources were found");
    files.retain(|_, files| files.len() > 1);
    assert!(
        files.is_empty(),
        "rename these by what they are: {files:#?}"
    );
}
