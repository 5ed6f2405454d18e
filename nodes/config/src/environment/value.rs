//! Reads the value of a variable: text as it is, every other value as YAML.
//!
//! The CNCF registry reads every value as YAML, which cuts `Team #1` after the first word and makes nothing of
//! `#S3cret` or `!pass`. Settings that the table of keys marks as text are not YAML here, with two exceptions for
//! variables from files of `docker run --env-file` and from Kubernetes: a value that is quoted as a whole loses its
//! quotes, and a line break at the end is dropped.

use crate::checks;
use crate::findings::Findings;
use crate::mistake::ValueOrigin;
use crate::node::{self, ConfigNode, NodeValue, YamlError};
use crate::schema::{ValueShape, ValueSyntax};

/// The setting that a variable names.
pub(super) struct ValueReader<'a> {
    pub(super) variable: &'a str,
    /// The path of the setting.
    pub(super) key: &'a str,
    pub(super) origin: &'a ValueOrigin,
    pub(super) shape: ValueShape,
    pub(super) secret: bool,
}

impl ValueReader<'_> {
    /// The value as a node. Fails only for maps and lists of maps that are not YAML.
    pub(super) fn read(
        &self,
        value: &str,
        findings: &mut Findings,
    ) -> Result<ConfigNode, YamlError> {
        let value = value.trim_end_matches(['\n', '\r']);
        match self.shape {
            ValueShape::Single(syntax) => Ok(self.single(value, syntax, findings)),
            ValueShape::List(syntax) => Ok(self.list(value, syntax, findings)),
            ValueShape::Structure => self.structure(value, findings),
            ValueShape::Free => Ok(self
                .yaml(value)
                .unwrap_or_else(|_text| ConfigNode::scalar(value, self.origin.clone()))),
        }
    }

    fn structure(&self, value: &str, findings: &mut Findings) -> Result<ConfigNode, YamlError> {
        let document = node::parse(value, &|_line| self.origin.clone())?;
        for repeated in &document.repeated {
            checks::repeated_key(&format!("{}{}", self.key, repeated.key), repeated, findings);
        }
        Ok(document.root)
    }

    fn yaml(&self, value: &str) -> Result<ConfigNode, YamlError> {
        node::parse(value, &|_line| self.origin.clone()).map(|document| document.root)
    }

    fn single(&self, value: &str, syntax: ValueSyntax, findings: &mut Findings) -> ConfigNode {
        let text = match syntax {
            ValueSyntax::Word => return self.word(value),
            ValueSyntax::Text | ValueSyntax::Header => value,
            ValueSyntax::Path => value.trim(),
        };
        if text.is_empty() {
            return ConfigNode::null(self.origin.clone());
        }
        if let Some(inner) = self.unquoted(text) {
            if self.secret {
                let warning = "the quotes around the value are not part of it; a value that has quotes of its own \
                              stands in a second pair, as in '\"value\"'";
                findings.warning(self.variable, self.origin, warning);
            }
            return inner;
        }
        if syntax == ValueSyntax::Path && text.contains(" #") {
            let warning = "the path is the whole value, with \" #\" and what follows; a comment needs a line of its own";
            findings.warning(self.variable, self.origin, warning);
        }
        ConfigNode::scalar(text, self.origin.clone())
    }

    /// The value as YAML, without comments. An address such as `[::1]:5000` is not YAML, and is taken as it is.
    fn word(&self, value: &str) -> ConfigNode {
        match self.yaml(value) {
            Ok(node) if matches!(node.kind, NodeValue::Scalar(_) | NodeValue::Null) => node,
            Ok(_) | Err(_) => ConfigNode::scalar(value.trim(), self.origin.clone()),
        }
    }

    /// A YAML list, or a single value, which becomes a list of one.
    fn list(&self, value: &str, syntax: ValueSyntax, findings: &mut Findings) -> ConfigNode {
        let items = match self.yaml(value).map(|node| node.kind) {
            Ok(NodeValue::Seq(items)) => items,
            _ => match bracketed(value) {
                Some(items) => items
                    .map(|item| self.single(item.trim(), syntax, findings))
                    .collect(),
                None if syntax.is_single(value) => vec![self.single(value, syntax, findings)],
                // The check of shapes reports it.
                None => return ConfigNode::scalar(value, self.origin.clone()),
            },
        };
        let kind = match items.as_slice() {
            [only] if only.is_blank() => NodeValue::Null,
            _ => NodeValue::Seq(items),
        };
        ConfigNode {
            kind,
            origin: self.origin.clone(),
        }
    }

    /// The text inside quotes that enclose the whole value.
    fn unquoted(&self, text: &str) -> Option<ConfigNode> {
        let encloses = |quote: char| text.starts_with(quote) && text.ends_with(quote);
        if text.len() < 2 || !(encloses('"') || encloses('\'')) {
            return None;
        }
        let node = self.yaml(text).ok()?;
        matches!(node.kind, NodeValue::Scalar(_)).then_some(node)
    }
}

/// The items of lists that are not YAML: `[*]`, `[#1, !2]`.
fn bracketed(value: &str) -> Option<std::str::Split<'_, char>> {
    let inner = value.trim().strip_prefix('[')?.strip_suffix(']')?;
    Some(inner.split(','))
}

#[cfg(test)]
mod tests;
