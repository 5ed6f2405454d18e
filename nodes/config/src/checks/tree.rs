//! Checks a tree against the table: unknown keys, wrong shapes, and settings without effect.

use super::keys;
use crate::findings::Findings;
use crate::mistake::{Mistake, Warning};
use crate::node::{ConfigNode, NodeValue};
use crate::reader::LocatedText;
use crate::schema::{self, KeyLevel, ROOT, Status, content};

/// Expands a single word to the alternative of that name: `storage: inmemory`.
pub(crate) fn expand_single_words(root: &mut ConfigNode) {
    let NodeValue::Map(entries) = &mut root.kind else {
        return;
    };
    for (name, value) in entries {
        let level = ROOT.child(name);
        let kinds = level.is_some_and(|level| matches!(level.status, Some(Status::Kinds(_))));
        if kinds && let Some(word) = value.text() {
            let chosen = ConfigNode::null(value.origin.clone());
            value.kind = NodeValue::Map(vec![(word.to_owned(), chosen)]);
        }
    }
}

/// Reports all findings about the keys of the tree.
pub(crate) fn check(root: &ConfigNode, findings: &mut Findings) {
    let mut check = SchemaCheck {
        root,
        findings,
        not_yet: Vec::new(),
    };
    check.value(root, &ROOT, KeyPosition::default());
    if !check.not_yet.is_empty() {
        check.findings.warnings.push(Warning::NotYet(check.not_yet));
    }
}

struct SchemaCheck<'f> {
    root: &'f ConfigNode,
    findings: &'f mut Findings,
    /// The shortest paths of settings without effect.
    not_yet: Vec<String>,
}

/// The position in the tree.
#[derive(Default)]
struct KeyPosition {
    key: String,
    /// The key names a storage driver or an access controller, which it selects even without a value.
    chosen: bool,
    /// A key above is reported as having no effect.
    reported: bool,
}

impl SchemaCheck<'_> {
    fn value(&mut self, node: &ConfigNode, level: &KeyLevel, mut position: KeyPosition) {
        if let Some(Status::Refused(reason)) = level.status
            && (position.chosen || node.is_set())
        {
            let mistake = Mistake::new(&position.key, node.origin.clone(), reason);
            self.findings.mistakes.push(mistake);
            position.reported = true;
        }
        let has_no_effect = !level.is_used() && !level.refuses();
        if has_no_effect && !position.key.is_empty() && !position.reported && node.is_set() {
            self.not_yet.push(position.key.clone());
            position.reported = true;
        }
        if !level.free {
            self.shaped(node, level, &position);
        }
    }

    fn shaped(&mut self, node: &ConfigNode, level: &KeyLevel, position: &KeyPosition) {
        let expected = level.kind_name();
        match &node.kind {
            NodeValue::Null => {}
            _ if node.is_blank() => {}
            NodeValue::Map(entries) if expected == Some("a map") => {
                for (name, value) in entries {
                    self.entry(name, value, level, position);
                }
            }
            NodeValue::Seq(items) if expected == Some("a list") => {
                for (index, item) in items.iter().enumerate() {
                    let below = position.below(format!("{}[{index}]", position.key));
                    if let Some(level) = &level.item {
                        self.value(item, level, below);
                    }
                }
            }
            NodeValue::Scalar(text) if level.file && content::is_file_content(text) => {
                let mistake = content::mistake(&position.key, node.origin.clone());
                self.findings.mistakes.push(mistake);
            }
            NodeValue::Scalar(text) if expected == Some("a single value") => {
                if level.file && !position.reported {
                    self.findings
                        .files
                        .push((position.key.clone(), text.clone()));
                }
                #[cfg(test)]
                if level.check.is_some() {
                    crate::tests::recipe::record(&position.key);
                }
                if let Some(Err(invalid)) = level.check.map(|check| check(text)) {
                    let (key, origin) = (position.key.clone(), &node.origin);
                    LocatedText { key, origin, text }.report(invalid, self.findings);
                }
            }
            _ => self.report_wrong_shape(node, level, position),
        }
    }

    fn entry(&mut self, name: &str, value: &ConfigNode, level: &KeyLevel, position: &KeyPosition) {
        let key = schema::join(&position.key, name);
        let Some(child) = level.child(name) else {
            self.report_unknown_key(key, name, value, level);
            return;
        };
        let mut below = position.below(key);
        below.chosen = matches!(level.status, Some(Status::Kinds(_)));
        self.value(value, child, below);
    }

    fn report_unknown_key(
        &mut self,
        key: String,
        name: &str,
        value: &ConfigNode,
        level: &KeyLevel,
    ) {
        let (origin, nearest) = (value.origin.clone(), level.nearest(name));
        let suggestion = nearest.map(str::to_owned);
        if let Some(Status::Kinds(sort)) = level.status {
            // Other programs keep a login in `REGISTRY_AUTH`.
            let is_name = nearest.is_some() || name.bytes().all(|it| it.is_ascii_lowercase());
            let parent = key.split('.').next().filter(|it| *it == "auth" && !is_name);
            let mistake = Mistake::new(
                parent.unwrap_or(&key),
                origin,
                format!("there is no such {sort}"),
            );
            self.findings.mistakes.push(mistake.suggest(suggestion));
        } else {
            keys::unknown_key(self.root, (&key, name, value), nearest, self.findings);
            let reason = "ignoring a key that the configuration format does not have";
            let mistake = Mistake::new(key, origin, reason).suggest(suggestion);
            self.findings.warnings.push(Warning::UnknownKey(mistake));
        }
    }

    fn report_wrong_shape(&mut self, node: &ConfigNode, level: &KeyLevel, position: &KeyPosition) {
        let expected = level.kind_name().unwrap_or_default();
        let mut reason = format!("expected {expected}, found {}", node.kind_name());
        if level.item.is_some() && node.text().is_some_and(|text| text.contains(',')) {
            reason.push_str("; several values are written as [a, b]");
        }
        let key = match position.key.as_str() {
            "" => "configuration",
            key => key,
        };
        // `delete: true` means `delete.enabled: true`.
        let is_switch = node.text().is_some() && level.names.contains_key("enabled");
        let meant = is_switch.then(|| format!("{key}.enabled"));
        let mistake = Mistake::new(key, node.origin.clone(), reason);
        self.findings.mistakes.push(mistake.suggest(meant));
    }
}

impl KeyPosition {
    fn below(&self, key: String) -> Self {
        Self {
            key,
            chosen: false,
            reported: self.reported,
        }
    }
}
