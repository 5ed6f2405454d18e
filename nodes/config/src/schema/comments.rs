//! Warns of text that YAML cuts at a `#`: `secret: #S3cret` is empty, and `realm: Team #1` ends after the first word.

use super::{KeyLevel, ROOT, ValueShape, ValueSyntax};
use crate::findings::Findings;
use crate::mistake::ValueOrigin;
use crate::node::ConfigNode;

/// Warns of text settings that end at a `#` followed by a word, which is seldom meant as a comment.
pub(crate) fn warn_of_comments(source: &str, root: &ConfigNode, findings: &mut Findings) {
    let lines: Vec<&str> = source.lines().collect();
    check_node(&lines, root, &ROOT, "", findings);
}

fn check_node(
    lines: &[&str],
    node: &ConfigNode,
    level: &KeyLevel,
    key: &str,
    findings: &mut Findings,
) {
    if let (ValueShape::Single(ValueSyntax::Text), ValueOrigin::Line(line)) =
        (level.shape(), &node.origin)
        && lines
            .get(line.saturating_sub(1))
            .is_some_and(|line| has_suspicious_comment(line))
    {
        let text =
            "ends before the #, where YAML begins a comment; a text with # needs quotes around it";
        findings.warning(key, &node.origin, text);
    }
    for (name, value) in node.entries() {
        if let Some(below) = level.child(name) {
            check_node(lines, value, below, &super::join(key, name), findings);
        }
    }
    for (index, item) in node.items().iter().enumerate() {
        if let Some(below) = &level.item {
            check_node(lines, item, below, &format!("{key}[{index}]"), findings);
        }
    }
}

/// Whether a line `key: value` has a comment that looks like text.
fn has_suspicious_comment(line: &str) -> bool {
    let Some((_, value)) = line.split_once(": ") else {
        return false;
    };
    let is_plain = !value
        .trim_start()
        .starts_with(['"', '\'', '{', '[', '|', '>']);
    let begins_word = |rest: &str| rest.starts_with(|c: char| c.is_alphanumeric());
    // The space before the value may be the one before the `#`.
    let behind = line.split(" #").nth(1);
    is_plain && behind.is_some_and(begins_word)
}
