//! Parses YAML into a tree.

use super::{ConfigNode, NodeValue, YamlDocument, YamlError};
use crate::yaml::ValueOrigin;

fn document(text: &str) -> Result<YamlDocument, YamlError> {
    super::parse(text, &ValueOrigin::Line)
}

fn root(text: &str) -> ConfigNode {
    document(text).unwrap().root
}

fn fault(text: &str) -> (usize, String) {
    let fault = document(text).unwrap_err();
    (fault.line, fault.reason)
}

#[test]
fn scalars_keep_their_original_text() {
    let root = root("a: 0644\nb: 1.10\nc: yes\nd: 'yes'\ne: \"a\\tb\"\nf: 1_000\n");
    let texts: Vec<_> = root
        .entries()
        .iter()
        .map(|(_, value)| value.text())
        .collect();
    let expected = ["0644", "1.10", "yes", "yes", "a\tb", "1_000"];
    assert_eq!(texts, expected.map(Some));
}

#[test]
fn values_know_the_line_of_their_key() {
    let root = root("a:\n  b:\n    c: 1\nd:\n  - 1\n  - 2\n");
    let a = root.get("a").unwrap();
    assert_eq!(a.origin, ValueOrigin::Line(1));
    assert_eq!(a.get("b").unwrap().origin, ValueOrigin::Line(2));
    assert_eq!(
        root.get("d").unwrap().items()[1].origin,
        ValueOrigin::Line(6)
    );
}

#[test]
fn a_quoted_null_is_text() {
    let root = root("a:\nb: ~\nc: null\nd: 'null'\ne: ''\nf: !!str null\n");
    let nulls: Vec<_> = root
        .entries()
        .iter()
        .map(|(_, value)| value.kind == NodeValue::Null)
        .collect();
    assert_eq!(nulls, [true, true, true, false, false, false]);
}

#[test]
fn an_empty_document_is_null() {
    assert_eq!(root("").kind, NodeValue::Null);
    assert_eq!(root("# only a comment\n").kind, NodeValue::Null);
}

#[test]
fn an_alias_repeats_its_anchor() {
    let root = root("a: &x {k: v}\nb: *x\n");
    assert_eq!(root.get("a").unwrap().kind, root.get("b").unwrap().kind);
    assert_eq!(root.get("b").unwrap().origin, ValueOrigin::Line(2));
}

#[test]
fn written_entries_and_earlier_merges_override_merged_entries() {
    let root = root("x: &x {a: 1, b: 1}\ny: &y {b: 2, c: 2}\nz:\n  <<: [*x, *y]\n  a: 3\n");
    let z = root.get("z").unwrap();
    let text = |key| z.get(key).and_then(ConfigNode::text);
    assert_eq!(
        (text("a"), text("b"), text("c")),
        (Some("3"), Some("1"), Some("2"))
    );
    assert_eq!(z.entries().len(), 3);
}

#[test]
fn a_merge_key_takes_maps_only() {
    assert_eq!(
        fault("a:\n  <<: 1\n"),
        (2, "a merge key takes a map or a list of maps".to_owned())
    );
}

#[test]
fn the_last_of_duplicate_keys_wins() {
    let document = document("a: 1\nb: 2\na: 3\n").unwrap();
    let expected = "the key a is repeated (first on line 1); this value takes precedence";
    assert_eq!(document.warnings, [(3, expected.to_owned())]);
    assert_eq!(document.root.get("a").and_then(ConfigNode::text), Some("3"));
    assert_eq!(document.root.entries().len(), 2);
    let many = "a: 1\n".repeat(200);
    assert!(fault(&many).1.contains("too many keys"));
}

#[test]
fn maps_of_duplicate_keys_merge_except_drivers_and_controllers() {
    let entries = |text: &str| {
        let root = root(text);
        let (_, map) = &root.entries()[0];
        let text =
            |(name, value): &(String, ConfigNode)| format!("{name} {}", value.text().unwrap());
        map.entries().iter().map(text).collect::<Vec<_>>()
    };
    let twice = |key: &str| format!("{key}: {{a: 1, b: 2}}\n{key}: {{b: 3, c: 4}}\n");
    assert_eq!(entries(&twice("http")), ["a 1", "b 3", "c 4"]);
    assert_eq!(entries(&twice("storage")), ["b 3", "c 4"]);
}

#[test]
fn characters_that_yaml_drops_from_a_value_cause_a_warning() {
    let warnings = |text: &str| document(text).unwrap().warnings;
    assert!(
        warnings("a: 1\nb: !abc\n")[0]
            .1
            .starts_with("a value begins with !")
    );
    assert!(
        warnings("a: 1\nb: &abc\n")[0]
            .1
            .starts_with("a value begins with &")
    );
    assert_eq!(warnings("a: &x {b: 1}\nc: !!str 1\nd: &y 1\n"), []);
    for sign in ['*', '%', '@', '`'] {
        let (line, reason) = fault(&format!("a: 1\nb: {sign}abc\n"));
        let expected = format!("a text that begins with {sign} needs quotes");
        assert!(line == 2 && reason.ends_with(&expected), "{line}: {reason}");
    }
}

#[test]
fn a_key_is_a_single_value() {
    assert_eq!(fault("? [a]\n: b\n").1, "a key must be a single value");
}

#[test]
fn a_recursive_alias_is_refused() {
    assert!(
        fault("a: &x\n  b: *x\n")
            .1
            .contains("inside the value that it names")
    );
}

#[test]
fn nested_aliases_are_limited() {
    let lines = (1..10).map(|i| {
        let before = i - 1;
        let items = vec![format!("*a{before}"); 10].join(", ");
        format!("a{i}: &a{i} [{items}]\n")
    });
    let text = format!("a0: &a0 [x]\n{}", lines.collect::<String>());
    assert!(fault(&text).1.contains("more than 100000 values"));
}

#[test]
fn depth_is_limited_with_and_without_aliases() {
    let deep = |levels: usize| format!("{}{}", "[".repeat(levels), "]".repeat(levels));
    assert!(document(&deep(60)).is_ok());
    assert!(fault(&deep(100)).1.contains("nested deeper"));
    let doubled = format!(
        "a: &a {}\nb: {}*a{}\n",
        deep(40),
        "[".repeat(40),
        "]".repeat(40)
    );
    assert!(fault(&doubled).1.contains("nested deeper"));
}

#[test]
fn size_is_limited() {
    let text = format!("a: {}", "x".repeat(1 << 20));
    assert!(fault(&text).1.contains("longer than 1048576 bytes"));
}

#[test]
fn a_second_document_causes_a_warning_unless_empty() {
    assert_eq!(document("a: 1\n---\nb: 2\n").unwrap().ignored_from, Some(3));
    assert_eq!(document("---\na: 1\n---\n").unwrap().ignored_from, None);
    assert_eq!(document("---\na: 1\n...\n").unwrap().ignored_from, None);
}

#[test]
fn broken_yaml_names_its_line() {
    assert_eq!(fault("a: 1\nb: [1, 2\n").0, 3);
    assert_eq!(fault("a: 1\n  b: 2\n").0, 2);
}

#[test]
fn binary_values_are_refused() {
    assert_eq!(
        fault("a: !!binary aGk=\n").1,
        "binary values are not supported"
    );
}

/// YAML forbids this, but the CNCF registry accepts it.
#[test]
fn a_quoted_item_may_continue_below_its_dash() {
    let root = root("a:\n  - \"b\n  c\"\n");
    assert_eq!(root.get("a").unwrap().items()[0].text(), Some("b c"));
}
