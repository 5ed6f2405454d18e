//! The Markdown files of the repository: their links, their tables, and the navigation of the manual.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};
use roadstead_tests::Run;

/// Directories with the results of builds and runs.
const SKIPPED: [&str; 3] = [".git", "target", "data"];

#[derive(Debug, Default)]
struct Document {
    /// The destinations of links and pictures in this repository.
    links: Vec<String>,
    anchors: BTreeSet<String>,
    /// The lines of tables that have an empty header cell.
    unnamed_columns: BTreeSet<usize>,
}

impl Document {
    fn parse(markdown: &str) -> Self {
        let mut document = Self::default();
        let (mut text, mut is_header) = (String::new(), false);
        for (event, range) in Parser::new_ext(markdown, Options::ENABLE_TABLES).into_offset_iter() {
            match event {
                Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. })
                    if !dest_url.contains(':') =>
                {
                    document.links.push(dest_url.into_string());
                }
                Event::Start(Tag::Heading { .. } | Tag::TableCell) => text.clear(),
                Event::Text(part) | Event::Code(part) => text.push_str(&part),
                Event::End(TagEnd::Heading(_)) => document.add_anchor(&text),
                Event::Start(Tag::TableHead) => is_header = true,
                Event::End(TagEnd::TableHead) => is_header = false,
                Event::End(TagEnd::TableCell) if is_header && text.trim().is_empty() => {
                    let before = markdown.split_at(range.start).0;
                    document.unnamed_columns.insert(before.split('\n').count());
                }
                _ => {}
            }
        }
        document
    }

    /// As GitHub does: small letters, dashes for spaces, no punctuation, and a number after a repeated heading.
    fn add_anchor(&mut self, heading: &str) {
        let mut name = heading.to_lowercase().replace(' ', "-");
        name.retain(|letter| letter.is_alphanumeric() || matches!(letter, '-' | '_'));
        let (mut anchor, mut repeats) = (name.clone(), 0);
        while !self.anchors.insert(anchor) {
            repeats += 1;
            anchor = format!("{name}-{repeats}");
        }
    }
}

fn root() -> PathBuf {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    root.canonicalize().expect("the repository")
}

fn documents() -> BTreeMap<PathBuf, Document> {
    let (mut documents, mut directories) = (BTreeMap::new(), vec![root()]);
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(directory).expect("a directory") {
            let path = entry.expect("an entry").path();
            if path.is_dir() && !SKIPPED.iter().any(|name| path.ends_with(name)) {
                directories.push(path);
            } else if path.extension().is_some_and(|extension| extension == "md") {
                let markdown = fs::read_to_string(&path).expect("a document");
                documents.insert(path, Document::parse(&markdown));
            }
        }
    }
    assert!(documents.contains_key(&root().join("tests/README.md")));
    documents
}

/// The existing file that a link leads to, and its anchor.
fn target<'a>(from: &Path, link: &'a str) -> Option<(PathBuf, &'a str)> {
    let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
    let file = match path {
        "" => from.to_owned(),
        path => from.with_file_name(path).canonicalize().ok()?,
    };
    file.starts_with(root()).then_some((file, anchor))
}

#[test]
fn links_lead_to_files_and_headings() {
    let documents = documents();
    let resolves = |from: &Path, link: &str| {
        target(from, link).is_some_and(|(file, anchor)| {
            let has_anchor = |document: &Document| document.anchors.contains(anchor);
            anchor.is_empty() || documents.get(&file).is_some_and(has_anchor)
        })
    };
    let mut broken = Vec::new();
    for (path, document) in &documents {
        let links = document.links.iter().filter(|link| !resolves(path, link));
        broken.extend(links.map(|link| format!("{}: {link}", path.display())));
    }
    assert!(broken.is_empty(), "broken links: {broken:#?}");
}

#[test]
fn each_column_of_a_table_has_a_header() {
    let mut tables = Vec::new();
    for (path, document) in documents() {
        let lines = document.unnamed_columns.iter();
        tables.extend(lines.map(|line| format!("{}:{line}", path.display())));
    }
    assert!(tables.is_empty(), "empty header cells: {tables:#?}");
}

#[test]
fn the_navigation_lists_each_page() {
    let summary = root().join("docs/SUMMARY.md");
    let text = fs::read_to_string(&summary).expect("the navigation");
    let links = Document::parse(&text).links;
    let listed = links.iter().filter_map(|link| target(&summary, link));
    let mut listed: BTreeSet<_> = listed.map(|(file, _)| file).collect();
    listed.insert(summary);
    let mut missing = documents();
    missing.retain(|path, _| path.starts_with(root().join("docs")) && !listed.contains(path));
    assert!(missing.is_empty(), "not listed: {:#?}", missing.keys());
}

#[test]
fn links_anchors_and_empty_headers_are_found_outside_of_code() {
    let document = Document::parse(
        "# `http.tls` and Let's Encrypt\n## Limits\n## Limits\n\
         [a](a.md#b) ![c](c.png) [d](https://example.com) `[e](e.md)`\n\n\
         | | a |\n|---|---|\n| b | c |\n\n\
         | `a` | b |\n|---|---|\n| | c |\n\n\
         ```sh\n# comment\n```\n",
    );
    assert_eq!(document.links, ["a.md#b", "c.png"]);
    assert_eq!(
        Vec::from_iter(document.anchors),
        ["httptls-and-lets-encrypt", "limits", "limits-1"]
    );
    assert_eq!(Vec::from_iter(document.unnamed_columns), [6]);
}

#[test]
fn each_guarantee_names_tests_that_exist() {
    let page = fs::read_to_string(root().join("docs/guarantees.md")).expect("the page");
    let sources = Run::new("grep")
        .dir(&root())
        .args(["-rhoE", "--include=*.rs", r"fn \w+\(", "tests", "nodes"])
        .ok();
    let functions = sources.text();

    let guarantees: Vec<_> = page.split("\n## ").skip(1).collect();
    assert!(!guarantees.is_empty());
    for guarantee in guarantees {
        let (_, tests) = guarantee.rsplit_once("\nTest").expect(guarantee);
        let names: Vec<_> = tests.split('`').skip(1).step_by(2).collect();
        assert!(!names.is_empty(), "{guarantee}");
        for name in names {
            assert!(functions.contains(&format!("fn {name}(")), "no test {name}");
        }
    }
}
