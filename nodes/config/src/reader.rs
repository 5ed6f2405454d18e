//! Reads typed values from the tree, and reports mistakes.
//!
//! An invalid value is reported and then treated as absent, so that further mistakes are found. The check against the
//! table of keys has reported wrong shapes (a map instead of a list) before; here such values are absent.

use std::path::PathBuf;
use std::time::Duration;

use crate::doubt::{DeletingSection, Doubt};
use crate::mistake::{Findings, Mistake, ValueOrigin, Warning};
use crate::node::ConfigNode;
use crate::scalar::{self, InvalidValue};
use crate::schema;
use crate::secret::Secret;

/// Reads from one node of the tree: the root, a map, or an item of a list.
pub(crate) struct SettingReader<'a> {
    node: Option<&'a ConfigNode>,
    /// The path of the node; empty at the root.
    key: String,
    findings: &'a mut Findings,
}

/// A text with its key and its place.
pub(crate) struct LocatedText<'a> {
    pub(crate) key: String,
    pub(crate) origin: &'a ValueOrigin,
    pub(crate) text: &'a str,
}

impl<'a> SettingReader<'a> {
    pub(crate) fn new(root: &'a ConfigNode, findings: &'a mut Findings) -> Self {
        Self {
            node: Some(root),
            key: String::new(),
            findings,
        }
    }

    /// A reader of the map under this key.
    pub(crate) fn below(&mut self, key: &str) -> SettingReader<'_> {
        SettingReader {
            node: self.node(key),
            key: self.full(key),
            findings: self.findings,
        }
    }

    /// Calls `read` for each item of the list under this key.
    pub(crate) fn each<T>(
        &mut self,
        key: &str,
        mut read: impl FnMut(&mut SettingReader<'_>) -> Option<T>,
    ) -> Vec<T> {
        let list = self.node(key);
        let full = self.full(key);
        let items = list.map_or(&[][..], ConfigNode::items).iter().enumerate();
        items
            .filter_map(|(index, item)| {
                read(&mut SettingReader {
                    node: Some(item),
                    key: format!("{full}[{index}]"),
                    findings: self.findings,
                })
            })
            .collect()
    }

    /// Calls `read` for each entry of the map under this key. The names are the operator's and may hold dots.
    pub(crate) fn each_entry<T>(
        &mut self,
        key: &str,
        mut read: impl FnMut(&str, &mut SettingReader<'_>) -> T,
    ) -> Vec<T> {
        let map = self.node(key);
        let full = self.full(key);
        let entries = map.map_or(&[][..], ConfigNode::entries).iter();
        entries
            .map(|(name, value)| {
                let mut reader = SettingReader {
                    node: Some(value),
                    key: format!("{full}.{name}"),
                    findings: self.findings,
                };
                read(name, &mut reader)
            })
            .collect()
    }

    /// Whether the node has a value.
    pub(crate) fn is_set(&self) -> bool {
        self.node.is_some_and(ConfigNode::is_set)
    }

    /// The path of the node.
    pub(crate) fn key(&self) -> &str {
        &self.key
    }

    /// The place of the node.
    pub(crate) fn origin(&self) -> ValueOrigin {
        self.node
            .map_or(ValueOrigin::BuiltIn, |node| node.origin.clone())
    }

    /// The node under a key of the table, or this node for an empty key; `None` without one.
    pub(crate) fn node(&self, key: &str) -> Option<&'a ConfigNode> {
        if key.is_empty() {
            return self.node;
        }
        #[cfg(test)]
        crate::tests::recipe::record(&self.full(key));
        debug_assert!(
            schema::is_known(&self.full(key)),
            "{} is read, but has no line in the table",
            self.full(key)
        );
        let start = self.node?;
        key.split('.').try_fold(start, ConfigNode::get)
    }

    /// The parsed value of a key; `None` if it is absent, empty or invalid.
    pub(crate) fn read<T>(
        &mut self,
        key: &str,
        parse: impl FnOnce(&str) -> Result<T, InvalidValue>,
    ) -> Option<T> {
        let found = self.located(key)?;
        self.parse(&found, parse)
    }

    /// The text of a key with its place; `None` if it is absent or empty.
    pub(crate) fn located(&self, key: &str) -> Option<LocatedText<'a>> {
        let node = self.node(key)?;
        Some(LocatedText {
            key: self.full(key),
            origin: &node.origin,
            text: node.text()?,
        })
    }

    /// As [`read`](Self::read), for a period that needs a unit.
    pub(crate) fn period(
        &mut self,
        key: &str,
        parse: impl FnOnce(&str) -> Result<Duration, InvalidValue>,
    ) -> Option<Duration> {
        let found = self.located(key)?;
        let Some(reason) = scalar::missing_unit(found.text) else {
            return self.parse(&found, parse);
        };
        if DeletingSection::of(&found.key).is_some() {
            self.doubt(&found, reason);
            return None;
        }
        let period = self.parse(&found, parse)?;
        let text =
            format!("has no unit, and counts nanoseconds: {period:?}; write a unit, as in 90s");
        self.warning(key, text);
        Some(period)
    }

    /// Reports a value that is probably not what its author meant. It switches off a section that removes content, and
    /// is a warning in other sections.
    pub(crate) fn doubt(&mut self, found: &LocatedText<'_>, reason: impl Into<String>) {
        let mistake = found.mistake(InvalidValue::new(reason));
        match DeletingSection::of(&found.key) {
            Some(section) => self.findings.doubts.push(Doubt::new(section, mistake)),
            None => self.findings.warnings.push(Warning::Unusable {
                mistake,
                instead: "it is used as it is written".to_owned(),
            }),
        }
    }

    /// As [`read`](Self::read), for a value with which the CNCF registry starts though it is invalid: a warning names
    /// the reason and the consequence, `instead`.
    pub(crate) fn read_or_warn<T>(
        &mut self,
        key: &str,
        instead: &'static str,
        parse: impl FnOnce(&str) -> Result<T, InvalidValue>,
    ) -> Option<T> {
        self.read(key, |text| parse(text).map_err(|it| it.tolerated(instead)))
    }

    /// The text of a key; `None` if it is absent or empty.
    pub(crate) fn text(&mut self, key: &str) -> Option<String> {
        self.read(key, |text| Ok(text.to_owned()))
    }

    /// The path of a key; `None` if it is absent or empty.
    pub(crate) fn path(&mut self, key: &str) -> Option<PathBuf> {
        self.text(key).map(PathBuf::from)
    }

    /// The secret of a key; `None` if it is absent or empty.
    pub(crate) fn secret(&mut self, key: &str) -> Option<Secret> {
        debug_assert!(schema::is_secret(&self.full(key)), "{key} can be shown");
        self.text(key).map(Secret::from)
    }

    /// The value of a mandatory key.
    pub(crate) fn required<T>(
        &mut self,
        key: &str,
        what_to_write: &str,
        parse: impl FnOnce(&str) -> Result<T, InvalidValue>,
    ) -> Option<T> {
        let text = self.node(key).and_then(ConfigNode::text);
        if text.is_none() {
            self.missing(key, what_to_write);
        }
        self.read(key, parse)
    }

    /// The path of a mandatory key.
    pub(crate) fn required_path(&mut self, key: &str, what_to_write: &str) -> Option<PathBuf> {
        self.required(key, what_to_write, |text| Ok(text.into()))
    }

    /// The parsed items of a list, without empty ones.
    pub(crate) fn list<T>(
        &mut self,
        key: &str,
        mut parse: impl FnMut(&str) -> Result<T, InvalidValue>,
    ) -> Vec<T> {
        let texts = self.texts(key);
        texts
            .iter()
            .filter_map(|found| self.parse(found, &mut parse))
            .collect()
    }

    /// As [`list`](Self::list), for items that the CNCF registry skips if they are invalid.
    pub(crate) fn list_or_warn<T>(
        &mut self,
        key: &str,
        instead: &'static str,
        mut parse: impl FnMut(&str) -> Result<T, InvalidValue>,
    ) -> Vec<T> {
        self.list(key, |text| parse(text).map_err(|it| it.tolerated(instead)))
    }

    /// The items of a list, as texts.
    pub(crate) fn texts(&self, key: &str) -> Vec<LocatedText<'a>> {
        let full = self.full(key);
        self.node(key)
            .map_or_else(Vec::new, |list| texts_of(&full, list))
    }

    /// The parsed text; `None`, with a mistake, if it is invalid.
    pub(crate) fn parse<T>(
        &mut self,
        found: &LocatedText<'_>,
        parse: impl FnOnce(&str) -> Result<T, InvalidValue>,
    ) -> Option<T> {
        let parsed = parse(found.text).map_err(|invalid| found.report(invalid, self.findings));
        parsed.ok()
    }

    /// Reports a mistake about a key, present or not; an empty key stands for this node.
    pub(crate) fn mistake(&mut self, key: &str, reason: impl Into<String>) {
        let mistake = Mistake::new(self.full(key), self.place(key), reason);
        self.findings.mistakes.push(mistake);
    }

    /// Reports a missing key.
    pub(crate) fn missing(&mut self, key: &str, what_to_write: &str) {
        self.mistake(key, format!("is missing; {what_to_write}"));
    }

    /// Reports a mistake at another place.
    pub(crate) fn add_mistake(&mut self, mistake: Mistake) {
        self.findings.mistakes.push(mistake);
    }

    /// Reports a warning about a key; an empty key stands for this node.
    pub(crate) fn warning(&mut self, key: &str, text: impl Into<String>) {
        let (full, place) = (self.full(key), self.place(key));
        self.findings.warning(&full, &place, text);
    }

    /// The place of a key, or of the nearest map above it that exists.
    fn place(&self, key: &str) -> ValueOrigin {
        let mut place = self.origin();
        let mut node = self.node;
        for name in key.split('.').filter(|name| !name.is_empty()) {
            node = node.and_then(|node| node.get(name));
            match node {
                Some(node) => place = node.origin.clone(),
                None => break,
            }
        }
        place
    }

    fn full(&self, key: &str) -> String {
        match (self.key.as_str(), key) {
            (at, "") => at.to_owned(),
            ("", key) => key.to_owned(),
            (at, key) => format!("{at}.{key}"),
        }
    }
}

impl LocatedText<'_> {
    /// Reports the text as a mistake, or as a warning if it is tolerated.
    pub(crate) fn report(&self, invalid: InvalidValue, findings: &mut Findings) {
        let instead = invalid.instead.map(str::to_owned);
        let mistake = self.mistake(invalid);
        match instead {
            Some(instead) => findings
                .warnings
                .push(Warning::Unusable { mistake, instead }),
            None => findings.mistakes.push(mistake),
        }
    }

    fn mistake(&self, invalid: InvalidValue) -> Mistake {
        let mut mistake = Mistake::new(&self.key, self.origin.clone(), invalid.reason);
        if self.key.ends_with(']') && self.text.contains(',') {
            mistake.reason += "; several values are written as [a, b]";
        }
        if !invalid.hidden && !schema::is_secret(&self.key) {
            mistake.value = Some(self.text.to_owned());
        }
        mistake.suggest(invalid.suggestion)
    }
}

/// The items of a list as texts, each with its index; without empty ones.
pub(crate) fn texts_of<'a>(key: &str, list: &'a ConfigNode) -> Vec<LocatedText<'a>> {
    let items = list.items().iter().enumerate();
    items
        .filter_map(|(index, item)| {
            Some(LocatedText {
                key: format!("{key}[{index}]"),
                origin: &item.origin,
                text: item.text()?,
            })
        })
        .collect()
}
