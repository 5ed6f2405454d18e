//! Each row of the failure table in nodes/metadata/DESIGN.md has tests that prove it.
//!
//! `tests/cases/failure_table.txt` has the first cell of each row, and below it, indented, the file and the name of each test.

use std::collections::BTreeMap;
use std::path::Path;

fn read(path: &str) -> String {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    std::fs::read_to_string(root.join(path)).expect(path)
}

/// The first cells of the rows in the section "Failures".
fn documented(page: &str) -> Vec<&str> {
    let (_, section) = page.split_once("\n## Failures\n").expect("the section");
    let table = section.lines().skip_while(|line| !line.starts_with('|'));
    let rows = table.take_while(|line| line.starts_with('|')).skip(2);
    rows.filter_map(|row| Some(row.split('|').nth(1)?.trim()))
        .collect()
}

fn mapped(text: &str) -> BTreeMap<&str, Vec<&str>> {
    let (mut rows, mut row) = (BTreeMap::<_, Vec<_>>::new(), "");
    for line in text.lines().filter(|line| !line.is_empty()) {
        if line.starts_with(' ') {
            rows.entry(row).or_default().push(line.trim());
        } else {
            row = line;
        }
    }
    rows
}

/// Whether the source has a test of this name that is not ignored.
fn runs(source: &str, name: &str) -> bool {
    source
        .split_once(&format!("fn {name}()"))
        .is_some_and(|(before, _)| {
            let attributes = before.rsplit("\n\n").next().unwrap_or_default();
            let is_test = attributes.contains("#[test]") || attributes.contains("#[tokio::test");
            is_test && !attributes.contains("#[ignore")
        })
}

#[test]
fn each_row_has_tests_that_run() {
    let page = read("nodes/metadata/DESIGN.md");
    let text = read("tests/cases/failure_table.txt");
    let (rows, tests) = (documented(&page), mapped(&text));
    let untested: Vec<_> = rows
        .iter()
        .filter(|row| !tests.contains_key(*row))
        .collect();
    assert!(
        untested.is_empty(),
        "name their tests in failure_table.txt: {untested:#?}"
    );
    for (row, tests) in tests {
        assert!(rows.contains(&row), "the table has no row {row:?}");
        for test in tests {
            let (file, name) = test.split_once(' ').expect("a file and a name");
            assert!(runs(&read(file), name), "{file} runs no test {name}");
        }
    }
}

#[test]
fn only_a_test_that_runs_counts() {
    let source = "#[test]\nfn a() {}\n\n#[test]\n#[ignore]\nfn b() {}\n\nfn c() {}\n";
    let found = ["a", "b", "c", "d"].map(|name| runs(source, name));
    assert_eq!(found, [true, false, false, false]);
}
