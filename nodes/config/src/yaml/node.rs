//! The configuration as a tree of texts, before any value has a type.
//!
//! Scalars keep their text: the meaning of `0644`, `1.10` and `yes` depends on the key.

mod builder;

use std::collections::HashSet;

pub use builder::MAX_BYTES;
pub(crate) use builder::parse;

use crate::yaml::ValueOrigin;

/// Deeper than any configuration, and small enough for recursion.
pub(crate) const MAX_DEPTH: usize = 64;

/// A value with its origin: for a value in a map, that of its key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ConfigNode {
    pub kind: NodeValue,
    pub origin: ValueOrigin,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum NodeValue {
    /// In the order of the file; each key once, even if the file repeats it.
    Map(Vec<(String, ConfigNode)>),
    Seq(Vec<ConfigNode>),
    /// Quotes and escapes resolved, otherwise as written.
    Scalar(String),
    /// No value, `~` or `null`: counts as if the key were absent.
    Null,
}

/// The content of a configuration file.
#[derive(Debug)]
pub(crate) struct YamlDocument {
    pub root: ConfigNode,
    /// The line of a second document, which is ignored.
    pub ignored_from: Option<usize>,
    /// Lines, with warnings, that YAML probably reads in another way than the author meant.
    pub warnings: Vec<(usize, String)>,
    pub repeated: Vec<RepeatedKey>,
    /// The keys of the root whose value has an anchor, or a value directly below it.
    pub anchor_holders: HashSet<String>,
}

/// A key that a map has for the second time.
#[derive(Debug)]
pub(crate) struct RepeatedKey {
    /// The path from the root, with a dot before each name: `.rules[0].tags`.
    pub key: String,
    pub origin: ValueOrigin,
    /// The value that it had until then.
    pub earlier: ConfigNode,
}

/// The reason why a text is not valid YAML, or exceeds a limit.
#[derive(Debug)]
pub(crate) struct YamlError {
    pub line: usize,
    pub reason: String,
}

impl ConfigNode {
    pub(crate) fn scalar(text: impl Into<String>, origin: ValueOrigin) -> Self {
        Self {
            kind: NodeValue::Scalar(text.into()),
            origin,
        }
    }

    pub(crate) fn null(origin: ValueOrigin) -> Self {
        Self {
            kind: NodeValue::Null,
            origin,
        }
    }

    /// The value of `name` in a map.
    pub(crate) fn get(&self, name: &str) -> Option<&Self> {
        self.entries()
            .iter()
            .find(|(key, _)| key == name)
            .map(|(_, value)| value)
    }

    /// The value at a path such as `http.tls`.
    pub(crate) fn at(&self, path: &str) -> Option<&Self> {
        path.split('.').try_fold(self, Self::get)
    }

    /// The value at each step of a path, as far as they exist.
    pub(crate) fn along(&self, path: &str) -> impl Iterator<Item = &Self> {
        let names = path.split('.').filter(|name| !name.is_empty());
        names.scan(self, |node, name| node.get(name).inspect(|it| *node = it))
    }

    /// The entries of a map; empty for other values.
    pub(crate) fn entries(&self) -> &[(String, Self)] {
        match &self.kind {
            NodeValue::Map(entries) => entries,
            NodeValue::Seq(_) | NodeValue::Scalar(_) | NodeValue::Null => &[],
        }
    }

    /// The items of a list; empty for other values.
    pub(crate) fn items(&self) -> &[Self] {
        match &self.kind {
            NodeValue::Seq(items) => items,
            NodeValue::Map(_) | NodeValue::Scalar(_) | NodeValue::Null => &[],
        }
    }

    /// The text of a scalar, if it is not empty.
    pub(crate) fn text(&self) -> Option<&str> {
        match &self.kind {
            NodeValue::Scalar(text) if !text.is_empty() => Some(text),
            NodeValue::Map(_) | NodeValue::Seq(_) | NodeValue::Scalar(_) | NodeValue::Null => None,
        }
    }

    /// Whether there is a value: empty strings, nulls, and maps of nothing else do not count.
    pub(crate) fn is_set(&self) -> bool {
        match &self.kind {
            NodeValue::Map(entries) => entries.iter().any(|(_, value)| value.is_set()),
            NodeValue::Seq(items) => !items.is_empty(),
            NodeValue::Scalar(text) => !text.is_empty(),
            NodeValue::Null => false,
        }
    }

    /// Whether the value is null or an empty text. An empty map or list is not blank.
    pub(crate) fn is_blank(&self) -> bool {
        match &self.kind {
            NodeValue::Scalar(text) => text.is_empty(),
            NodeValue::Null => true,
            NodeValue::Map(_) | NodeValue::Seq(_) => false,
        }
    }

    /// The kind of the value, for messages.
    pub(crate) fn kind_name(&self) -> &'static str {
        match self.kind {
            NodeValue::Map(_) => "a map",
            NodeValue::Seq(_) => "a list",
            NodeValue::Scalar(_) => "a single value",
            NodeValue::Null => "nothing",
        }
    }

    /// Applies the later value of a repeated key: two maps are merged, and any other value replaces the earlier one.
    fn overlay(&mut self, mut later: Self) {
        let (NodeValue::Map(entries), NodeValue::Map(added)) = (&mut self.kind, &mut later.kind)
        else {
            *self = later;
            return;
        };
        for (name, value) in added.drain(..) {
            match entries.iter_mut().find(|(key, _)| *key == name) {
                Some((_, entry)) => entry.overlay(value),
                None => entries.push((name, value)),
            }
        }
    }

    pub(crate) fn children(&self) -> impl Iterator<Item = &Self> {
        let values = self.entries().iter().map(|(_, value)| value);
        values.chain(self.items())
    }

    /// The number of levels; 1 for a scalar.
    fn depth(&self) -> usize {
        1 + self.children().map(Self::depth).max().unwrap_or(0)
    }

    /// The number of values, with all below.
    fn count(&self) -> usize {
        1 + self.children().map(Self::count).sum::<usize>()
    }
}

#[cfg(test)]
mod tests;
