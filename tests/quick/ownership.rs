//! Only the crate `repository` lists tags and manifests: no other may name their directories.

use std::path::Path;

use crate::module_circles::{code, names_after, sources, words};

/// The functions of the layout that return these directories. They are found by their paths, whatever their names.
fn directory_functions(layout: &str) -> Vec<&str> {
    let functions = layout.split("pub fn ").skip(1);
    let found = functions.filter(|it| it.contains("{}/tags\"") || it.contains("{}/revisions\""));
    found.filter_map(|it| words(it).next()).collect()
}

/// By a function of the layout, by an import that would hide such a call, by a path of its own, or by a scan for the
/// links of tags.
fn reaches_directories(code: &str, functions: &[&str]) -> bool {
    let has_any = |texts: &[&str]| texts.iter().any(|it| code.contains(it));
    let used = names_after(code, "layout::");
    used.iter().any(|it| functions.contains(it))
        || has_any(&["layout as ", "layout::*", "layout::{self as "])
        || has_any(&["_manifests/", "join(\"tags", "revisions\"", "{}/tags\""])
        || has_any(&[".list_holding("])
        || (has_any(&["ScanContent"]) && has_any(&["CURRENT_LINK", "current/link", "REVISIONS"]))
}

#[test]
fn only_the_reader_lists_tags_and_manifests() {
    let nodes = Path::new(env!("CARGO_MANIFEST_DIR")).join("../nodes");
    let layout = code(&nodes.join("storage/driver/src/layout.rs"));
    let functions = directory_functions(&layout);
    assert_eq!(functions.len(), 2, "{functions:?}");
    let mut files = sources(&nodes);
    files.retain(|it| !it.iter().any(|part| part == "examples"));
    files.retain(|it| !it.starts_with(nodes.join("storage")));
    files.retain(|it| reaches_directories(&code(it), &functions));
    assert!(!files.is_empty(), "the reader itself is not found");
    files.retain(|it| !it.starts_with(nodes.join("registry/repository")));
    assert!(files.is_empty(), "use the crate repository in {files:#?}");
}

#[test]
fn another_name_hides_no_listing() {
    for code in [
        "names.map(layout::tags)",
        "use layout::{own, tags as labels};",
        "use driver::layout as paths;",
        "layout::manifests(name).join(\"tags\")",
        "store.scan(&parent, CURRENT_LINK, ScanContent::Nothing)",
    ] {
        assert!(reaches_directories(code, &["tags"]), "{code}");
    }
    assert!(!reaches_directories("layout::tag(name, tags)", &["tags"]));
}
