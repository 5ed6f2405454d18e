//! The tables of metrics in `docs/metrics.md`, from what the processes export.
//!
//! A table follows a line such as `<!-- Generated for a gateway: roadstead_gateway_ roadstead_buffer_ -->`, and has the
//! metrics of that process whose names begin with one of these words.

use std::fmt::Write as _;

use super::*;

const MARK: &str = "<!-- Generated for a ";

/// In the order of [`exported`].
const PROCESSES: [&str; 3] = ["registry", "gateway", "member"];

fn row(process: &Exposition, name: &str) -> String {
    let (kind, help) = (&process.families[name], &process.helps[name]);
    let suffix = if kind == "histogram" { "_count" } else { "" };
    let mut samples = process.samples.keys();
    let sample = samples.find(|(sample, _)| *sample == format!("{name}{suffix}"));
    let labels = sample.expect(name).1.keys().map(|it| format!("`{it}`"));
    let labels = labels.collect::<Vec<_>>().join(", ");
    format!("| `{name}` | {kind} | {labels} | {help} |\n")
}

fn table(exported: &[Exposition], mark: &str) -> String {
    let (process, beginnings) = mark.split_once(": ").expect(mark);
    let process = &exported[PROCESSES.iter().position(|it| *it == process).expect(mark)];
    let mut table = "| metric | type | labels | help |\n|---|---|---|---|\n".to_owned();
    for beginning in beginnings.trim_end_matches(" -->").split(' ') {
        let names = process.families.keys();
        let names = names.filter(|name| name.starts_with(beginning));
        let rows: String = names.map(|name| row(process, name)).collect();
        assert!(!rows.is_empty(), "no metric begins with {beginning}");
        table.push_str(&rows);
    }
    table
}

/// The page with a new table after each mark.
fn regenerated(page: &str, exported: &[Exposition]) -> String {
    let (mut lines, mut new) = (page.lines().peekable(), String::new());
    while let Some(line) = lines.next() {
        writeln!(new, "{line}").unwrap();
        if let Some(mark) = line.strip_prefix(MARK) {
            lines.next_if_eq(&"");
            while lines.next_if(|line| line.starts_with('|')).is_some() {}
            write!(new, "\n{}", table(exported, mark)).unwrap();
        }
    }
    new
}

#[test]
fn the_manual_has_each_metric_as_it_is_exported() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/metrics.md");
    let (page, exported) = (std::fs::read_to_string(path).expect(path), exported());
    let new = regenerated(&page, &exported);
    for process in &exported {
        for name in process.families.keys() {
            assert!(
                new.contains(&row(process, name)),
                "docs/metrics.md has no table for {name}; add its beginning to a line `{MARK}…`"
            );
        }
    }
    if new != page {
        let file = tempfile::NamedTempFile::with_suffix(".md").unwrap();
        let (_, copy) = file.keep().unwrap();
        std::fs::write(&copy, new).unwrap();
        let copy = copy.display();
        panic!("docs/metrics.md is out of date; run: cp {copy} docs/metrics.md");
    }
}
