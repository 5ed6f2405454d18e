//! The blocks of commands and of settings in the manual's pages.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use pulldown_cmark::{CodeBlockKind, Event, HeadingLevel, Parser, Tag, TagEnd};

#[derive(Debug)]
pub(super) struct Block {
    /// The heading in small letters with dashes, or `top`. Further blocks under it are `heading.2`, `heading.3`.
    pub(super) name: String,
    /// `sh`, `yaml`, or `conf` for the configuration of a proxy.
    pub(super) language: &'static str,
    pub(super) text: String,
}

pub(super) fn manual() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs")
}

/// The blocks of a page, such as `clients`.
pub(super) fn blocks_of(page: &str) -> Vec<Block> {
    let path = manual().join(page).with_extension("md");
    blocks(&std::fs::read_to_string(path).expect(page))
}

fn blocks(markdown: &str) -> Vec<Block> {
    let (mut blocks, mut counts) = (Vec::new(), BTreeMap::<String, usize>::new());
    let (mut heading, mut fence, mut text) = (String::new(), String::new(), String::new());
    for event in Parser::new(markdown) {
        match event {
            Event::Start(Tag::Heading { .. }) => text.clear(),
            Event::Start(Tag::CodeBlock(CodeBlockKind::Fenced(info))) => {
                (fence, text) = (info.into_string(), String::new());
            }
            Event::Text(part) | Event::Code(part) => text.push_str(&part),
            Event::End(TagEnd::Heading(HeadingLevel::H1)) => "top".clone_into(&mut heading),
            Event::End(TagEnd::Heading(_)) => {
                heading = text.to_lowercase().replace(' ', "-");
                heading.retain(|letter| letter.is_alphanumeric() || letter == '-');
            }
            Event::End(TagEnd::CodeBlock) => {
                let (language, text) = match std::mem::take(&mut fence).as_str() {
                    "sh" | "bash" | "shell" => ("sh", text.clone()),
                    "console" => ("sh", typed(&text)),
                    "yaml" | "yml" => ("yaml", text.clone()),
                    "apache" | "caddyfile" => ("conf", text.clone()),
                    _ => continue,
                };
                let count = counts.entry(heading.clone()).or_default();
                *count += 1;
                let name = match count {
                    1 => heading.clone(),
                    _ => format!("{heading}.{count}"),
                };
                blocks.push(Block {
                    name,
                    language,
                    text,
                });
            }
            _ => {}
        }
    }
    blocks
}

/// The commands of a session, without their output.
fn typed(session: &str) -> String {
    let lines = session.split_inclusive('\n');
    lines.filter_map(|line| line.strip_prefix("$ ")).collect()
}

#[test]
fn blocks_are_named_by_their_headings_and_found_in_lists() {
    let found = blocks(
        "# Title\n```sh\n# comment\n```\n## List, and `copy`\n```json\n{}\n```\n```yaml\na: b\n```\n\
         1. Step\n\n   ```console\n   $ ls\n   file\n   ```\n",
    );
    let found: Vec<_> = found
        .iter()
        .map(|it| (it.name.as_str(), it.language, it.text.as_str()))
        .collect();
    let expected = [
        ("top", "sh", "# comment\n"),
        ("list-and-copy", "yaml", "a: b\n"),
        ("list-and-copy.2", "sh", "ls\n"),
    ];
    assert_eq!(found, expected);
}
