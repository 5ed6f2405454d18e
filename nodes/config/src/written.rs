//! Names the settings in which two texts of a configuration file differ.
//!
//! The typed [`Config`] decides whether they differ: so a comment, another order, another spelling of a value, and a key that a
//! variable overrides are no change. The trees only supply the names.

use std::collections::HashSet;

use crate::findings::Findings;
use crate::node::{self, ConfigNode, NodeValue};
use crate::schema::{KeyLevel, ROOT};
use crate::{Config, SuspectSettings, ValueOrigin, pasted};

/// The settings of a configuration file, with the variables of its process.
#[derive(Clone, derive_more::Debug)]
#[debug("WrittenSettings")]
pub struct WrittenSettings {
    tree: ConfigNode,
    anchor_holders: HashSet<String>,
    variables: Vec<(String, String)>,
}

impl WrittenSettings {
    /// `None` if the text is not YAML.
    pub fn parse(text: &str, variables: Vec<(String, String)>) -> Option<Self> {
        let text = pasted::repaired(text, |_line, _warning| {});
        let mut document = node::parse(&text, &ValueOrigin::Line).ok()?;
        sort_maps(&mut document.root);
        Some(Self {
            tree: document.root,
            anchor_holders: document.anchor_holders,
            variables,
        })
    }

    /// Takes over the value at a key such as `access.blocked`, or its absence.
    pub fn adopt(&mut self, other: &Self, key: &str) {
        let names: Vec<_> = key.split('.').collect();
        replace(&mut self.tree, &names, other.tree.at(key));
        self.anchor_holders.extend(other.anchor_holders.clone());
    }

    /// The keys whose values in `other` give another configuration. Each is a key of the format, so none reveals the text. A list,
    /// and a section that only one of the two has, are named as a whole.
    pub fn changes(&self, other: &Self) -> Vec<String> {
        let config = self.config();
        if config == other.config() {
            return Vec::new();
        }

        let comparison = Comparison {
            before: self,
            after: other,
            config,
        };
        let changes = comparison.changes_below("", &ROOT);
        if changes.is_empty() {
            // The keys have an effect only together.
            let sections = ROOT.names.keys().filter(|key| comparison.is_rewritten(key));
            return sections.map(|key| (*key).to_owned()).collect();
        }
        changes
    }

    /// Mistakes are ignored, since a key of one text need not fit the rest of the other.
    fn config(&self) -> Config {
        let findings = Findings {
            anchor_holders: self.anchor_holders.clone(),
            ..Findings::default()
        };
        let (mut config, _findings) =
            Config::with_findings(self.tree.clone(), self.variables.clone(), None, findings);

        // They have line numbers.
        config.suspects = SuspectSettings::default();
        config
    }
}

struct Comparison<'a> {
    before: &'a WrittenSettings,
    after: &'a WrittenSettings,
    /// That of `before`.
    config: Config,
}

impl Comparison<'_> {
    /// `prefix` is empty, or a key with a dot at its end.
    fn changes_below(&self, prefix: &str, level: &KeyLevel) -> Vec<String> {
        let mut changes = Vec::new();
        for (name, below) in &level.names {
            let key = format!("{prefix}{name}");
            if !self.is_rewritten(&key) || !self.has_effect(&key) {
                continue;
            }

            let has_keys = |settings: &WrittenSettings| {
                let value = settings.tree.at(&key);
                value.is_some_and(|value| !value.entries().is_empty())
            };
            let mut named = Vec::new();
            if has_keys(self.before) && has_keys(self.after) {
                named = self.changes_below(&format!("{key}."), below);
            }
            if named.is_empty() {
                named.push(key);
            }
            changes.extend(named);
        }
        changes
    }

    fn is_rewritten(&self, key: &str) -> bool {
        match (self.before.tree.at(key), self.after.tree.at(key)) {
            (Some(before), Some(after)) => !is_written_alike(before, after),
            (before, after) => before.is_some() != after.is_some(),
        }
    }

    fn has_effect(&self, key: &str) -> bool {
        let mut changed = self.before.clone();
        changed.adopt(self.after, key);
        changed.config() != self.config
    }
}

/// The configuration keeps the order of some maps, such as `http.headers`, although it means nothing.
fn sort_maps(node: &mut ConfigNode) {
    match &mut node.kind {
        NodeValue::Map(entries) => {
            entries.sort_by(|(one, _), (other, _)| one.cmp(other));
            for (_name, value) in entries {
                sort_maps(value);
            }
        }
        NodeValue::Seq(items) => items.iter_mut().for_each(sort_maps),
        NodeValue::Scalar(_) | NodeValue::Null => {}
    }
}

/// Equality without the lines of the values.
fn is_written_alike(one: &ConfigNode, other: &ConfigNode) -> bool {
    match (&one.kind, &other.kind) {
        (NodeValue::Map(entries), NodeValue::Map(others)) => {
            let is_alike = |((name, value), (other_name, other)): (&(_, _), &(_, _))| {
                name == other_name && is_written_alike(value, other)
            };
            entries.len() == others.len() && entries.iter().zip(others).all(is_alike)
        }
        (NodeValue::Seq(items), NodeValue::Seq(others)) => {
            let is_alike = |(item, other)| is_written_alike(item, other);
            items.len() == others.len() && items.iter().zip(others).all(is_alike)
        }
        (one, other) => one == other,
    }
}

/// Sets or removes the value at a path of names, and creates the maps on the way to a new one.
fn replace(node: &mut ConfigNode, names: &[&str], value: Option<&ConfigNode>) {
    let Some((name, rest)) = names.split_first() else {
        if let Some(value) = value {
            node.clone_from(value);
        }
        return;
    };
    if value.is_some() && !matches!(node.kind, NodeValue::Map(_)) {
        node.kind = NodeValue::Map(Vec::new());
    }
    let NodeValue::Map(entries) = &mut node.kind else {
        return;
    };

    match (entries.iter().position(|(key, _)| key == name), value) {
        (None, None) => {}
        (Some(position), None) if rest.is_empty() => drop(entries.remove(position)),
        (Some(position), _) => replace(&mut entries[position].1, rest, value),
        (None, Some(new)) => {
            let mut added = ConfigNode::null(new.origin.clone());
            replace(&mut added, rest, value);
            entries.push(((*name).to_owned(), added));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STARTED: &str = "version: 0.1
storage: {filesystem: {rootdirectory: /a}, delete: {enabled: true}}
http: {addr: ':5000', secret: first, headers: {X-One: [a], X-Two: [b]}}
log: {fields: {one: a, two: b}}
quotas: [{prefix: team, limit: 1GB}]
";

    fn settings(text: &str) -> WrittenSettings {
        let variables = vec![("REGISTRY_HTTP_ADDR".to_owned(), ":80".to_owned())];
        WrittenSettings::parse(text, variables).unwrap()
    }

    fn changes(text: &str) -> Vec<String> {
        settings(STARTED).changes(&settings(text))
    }

    #[test]
    fn another_form_of_the_same_settings_is_no_change() {
        let reformatted = "# Comment
version: 0.1
quotas:
  - limit: 1000MB
    prefix: team/
log: {level: info, fields: {two: b, one: a}}
http: {secret: 'first', addr: ':5001', headers: {X-Two: [b], X-One: [a]}}
storage: {delete: {enabled: true}, filesystem: {rootdirectory: /a, maxthreads: 100}}
";
        assert_eq!(changes(reformatted), [""; 0]);

        let with_a_change = reformatted.replace("'first'", "second");
        assert_eq!(changes(&with_a_change), ["http.secret"]);
    }

    #[test]
    fn changed_added_and_removed_settings_are_named_by_keys_of_the_format() {
        let changed = STARTED
            .replace(", delete: {enabled: true}", "")
            .replace("X-One", "X-Private")
            .replace("1GB", "2GB");
        let changed = format!(
            "{changed}gc: {{interval: 7h}}
"
        );
        assert_eq!(
            changes(&changed),
            ["gc", "http.headers", "quotas", "storage.delete"]
        );
    }

    #[test]
    fn an_adopted_setting_is_no_change() {
        let changed = settings(&STARTED.replace("first", "second").replace("1GB", "2GB"));
        let mut in_force = settings(STARTED);
        in_force.adopt(&changed, "http.secret");
        assert_eq!(in_force.changes(&changed), ["quotas"]);
    }
}
