//! Reads typed values from the tree, and reports mistakes.
//!
//! An invalid value is reported and then treated as absent, so that further mistakes are found. The check against the
//! table of keys has reported wrong shapes (a map instead of a list) before; here such values are absent.

use std::path::PathBuf;
use std::time::Duration;

use crate::findings::Findings;
use crate::mistake::{Mistake, ValueOrigin};
use crate::node::ConfigNode;
use crate::scalar::{self, InvalidValue};
use crate::schema;
use crate::secret::{Secret, SecretSource};
use crate::suspect::StrictSection;

/// The minimum length of a shared secret, in bytes: a client that reaches a port can guess short ones.
const SHORTEST_SECRET: usize = 16;

/// Parses the text of a setting.
pub(crate) type Parse<T> = fn(&str) -> Result<T, InvalidValue>;

/// Reads from one node of the tree: the root, a map, or an item of a list.
pub(crate) struct SettingReader<'a> {
    node: Option<&'a ConfigNode>,
    /// The path of the node; empty at the root.
    key: String,
    findings: &'a mut Findings,
}

/// A text with its key and its origin.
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

    /// Runs `read` on an empty section, which yields its defaults. So each default is written once, where its key is read.
    pub(crate) fn defaults<T>(key: &str, read: impl FnOnce(&mut SettingReader<'_>) -> T) -> T {
        read(&mut SettingReader {
            node: None,
            key: key.to_owned(),
            findings: &mut Findings::default(),
        })
    }

    /// A reader of the map under this key.
    pub(crate) fn below(&mut self, key: &str) -> SettingReader<'_> {
        self.of(self.node(key), self.full(key))
    }

    fn of<'b>(&'b mut self, node: Option<&'b ConfigNode>, key: String) -> SettingReader<'b> {
        SettingReader {
            node,
            key,
            findings: self.findings,
        }
    }

    /// Calls `read` for each item of the list under this key.
    pub(crate) fn each<T>(
        &mut self,
        key: &str,
        mut read: impl FnMut(&mut SettingReader<'_>) -> Option<T>,
    ) -> Vec<T> {
        let full = self.full(key);
        let items = self.items(key).iter().enumerate();
        items
            .filter_map(|(index, item)| read(&mut self.of(Some(item), format!("{full}[{index}]"))))
            .collect()
    }

    /// Calls `read` for each entry of the map under this key. The names are the operator's and may hold dots.
    pub(crate) fn each_entry<T>(
        &mut self,
        key: &str,
        mut read: impl FnMut(&str, &mut SettingReader<'_>) -> T,
    ) -> Vec<T> {
        let full = self.full(key);
        let entries = self.entries(key).iter();
        entries
            .map(|(name, value)| read(name, &mut self.of(Some(value), format!("{full}.{name}"))))
            .collect()
    }

    /// Whether a key has a value; an empty key stands for this node.
    pub(crate) fn is_set(&self, key: &str) -> bool {
        self.node(key).is_some_and(ConfigNode::is_set)
    }

    /// Whether a key is absent or has no text. An empty map or list is not blank.
    pub(crate) fn is_blank(&self, key: &str) -> bool {
        self.node(key).is_none_or(ConfigNode::is_blank)
    }

    /// The entries of the map under this key.
    pub(crate) fn entries(&self, key: &str) -> &'a [(String, ConfigNode)] {
        self.node(key).map_or(&[], ConfigNode::entries)
    }

    /// The items of the list under this key.
    pub(crate) fn items(&self, key: &str) -> &'a [ConfigNode] {
        self.node(key).map_or(&[], ConfigNode::items)
    }

    /// The drivers or access controllers under this key, in order. Unknown names are reported already.
    pub(crate) fn alternatives(&self, key: &str) -> Vec<(&'a str, &'a ValueOrigin)> {
        let named = self
            .entries(key)
            .iter()
            .map(|(name, value)| (name.as_str(), &value.origin));
        named
            .filter(|(name, _)| schema::is_known(&format!("{key}.{name}")))
            .collect()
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
        self.node?.at(key)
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

    /// As [`read`](Self::read), with a default.
    pub(crate) fn read_or<T>(&mut self, key: &str, parse: Parse<T>, default: T) -> T {
        self.read(key, parse).unwrap_or(default)
    }

    /// A boolean that is false by default.
    pub(crate) fn flag(&mut self, key: &str) -> bool {
        self.read_or(key, scalar::boolean, false)
    }

    /// A boolean of a storage driver, which may also be written as Go reads it: `1`, `t`.
    pub(crate) fn driver_flag(&mut self, key: &str, default: bool) -> bool {
        self.read_or(key, scalar::driver_boolean, default)
    }

    /// The value that the table `words` gives to the word under this key.
    pub(crate) fn choice<T: Copy>(&mut self, key: &str, words: &[(&'static str, T)]) -> Option<T> {
        self.read(key, |text| scalar::one_of(text, words))
    }

    /// As [`period`](Self::period), with a default. Zero is allowed.
    pub(crate) fn period_or(&mut self, key: &str, default: Duration) -> Duration {
        let is_long = default >= Duration::from_hours(1);
        let parse: Parse<Duration> = if is_long {
            long_period
        } else {
            scalar::duration
        };
        self.period(key, parse).unwrap_or(default)
    }

    /// As [`period_or`](Self::period_or), for a period above zero.
    pub(crate) fn positive_period_or(&mut self, key: &str, default: Duration) -> Duration {
        let period = self.period(key, scalar::positive_duration);
        period.unwrap_or(default)
    }

    /// A duration for which zero means the default.
    pub(crate) fn nonzero_duration_or(&mut self, key: &str, default: Duration) -> Duration {
        let duration = self.read(key, scalar::duration);
        duration.filter(|it| !it.is_zero()).unwrap_or(default)
    }

    /// The text of a key with its origin; `None` if it is absent or empty.
    pub(crate) fn located(&self, key: &str) -> Option<LocatedText<'a>> {
        let node = self.node(key)?;
        Some(LocatedText {
            key: self.full(key),
            origin: &node.origin,
            text: node.text()?,
        })
    }

    /// As [`read`](Self::read), for a period that needs a unit.
    pub(crate) fn period(&mut self, key: &str, parse: Parse<Duration>) -> Option<Duration> {
        let found = self.located(key)?;
        if KEEPING_PERIODS.iter().any(|name| key.ends_with(name))
            && let Some(reason) = scalar::minutes_or_months(found.text)
        {
            self.suspect(&found, reason);
            return None;
        }

        let Some(reason) = scalar::missing_unit(found.text) else {
            return self.parse(&found, parse);
        };
        let removes = StrictSection::of(&found.key).is_some() && key != "freshness";
        if removes && !scalar::means_nanoseconds(found.text) {
            self.suspect(&found, reason);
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
    pub(crate) fn suspect(&mut self, found: &LocatedText<'_>, reason: impl Into<String>) {
        let mistake = found.mistake(InvalidValue::new(reason));
        let instead = "it is used as it is written";
        match StrictSection::of(&found.key) {
            Some(section) => self.findings.suspects.push((section, mistake)),
            None => self.findings.warnings.push(mistake.tolerated(instead)),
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
        let text = self.text(key)?;
        let is_variable = |part: &str| part.starts_with('$') || part.contains("${");
        if text.starts_with('~') || text.split('/').any(is_variable) {
            self.warning(key, "~ and variables are not expanded; write the full path");
        }
        Some(text.into())
    }

    /// The secret of a key; `None` if it is absent or empty.
    pub(crate) fn secret(&mut self, key: &str) -> Option<Secret> {
        debug_assert!(schema::is_secret(&self.full(key)), "{key} can be shown");
        self.text(key).map(Secret::from)
    }

    /// The secret of `key`, or the path of the same key with `file` at its end.
    pub(crate) fn secret_or_file(&mut self, key: &str) -> Option<SecretSource> {
        let file_key = format!("{key}file");
        let written = self.secret(key);
        let file = self.path(&file_key);

        if written.is_some() && file.is_some() {
            let reason = format!("cannot be used together with {key}; remove one of them");
            self.mistake(&file_key, reason);
        }
        written
            .map(SecretSource::Written)
            .or_else(|| file.map(SecretSource::File))
    }

    /// As [`secret`](Self::secret), for a secret that must not be guessed.
    pub(crate) fn long_secret(&mut self, key: &str) -> Option<Secret> {
        let secret = self.secret(key)?;
        if secret.expose().len() < SHORTEST_SECRET {
            let reason = format!(
                "is too short; write at least {SHORTEST_SECRET} random characters, for example of openssl rand -base64 32"
            );
            self.mistake(key, reason);
        }
        Some(secret)
    }

    /// The value of a mandatory key.
    pub(crate) fn required<T>(
        &mut self,
        key: &str,
        what_to_write: &str,
        parse: Parse<T>,
    ) -> Option<T> {
        if self.located(key).is_none() {
            self.missing(key, what_to_write);
        }
        self.read(key, parse)
    }

    /// The path of a mandatory key.
    pub(crate) fn required_path(&mut self, key: &str, what_to_write: &str) -> Option<PathBuf> {
        self.required(key, what_to_write, |_| Ok(()))?;
        self.path(key)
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
        parse: Parse<T>,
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
        self.mistake_at(key, self.origin(key), reason);
    }

    /// Reports a missing key.
    pub(crate) fn missing(&mut self, key: &str, what_to_write: &str) {
        self.mistake(key, format!("is missing; {what_to_write}"));
    }

    /// Reports a mistake about a key that was caused at this origin.
    pub(crate) fn mistake_at(&mut self, key: &str, origin: ValueOrigin, reason: impl Into<String>) {
        let mistake = Mistake::new(self.full(key), origin, reason);
        self.findings.mistakes.push(mistake);
    }

    /// Reports a warning about a key; an empty key stands for this node.
    pub(crate) fn warning(&mut self, key: &str, text: impl Into<String>) {
        let (full, origin) = (self.full(key), self.origin(key));
        self.findings.warning(&full, &origin, text);
    }

    /// The origin of a key, or of the nearest map above it that exists.
    fn origin(&self, key: &str) -> ValueOrigin {
        let nearest = self.node.map(|node| node.along(key).last().unwrap_or(node));
        nearest.map_or(ValueOrigin::BuiltIn, |node| node.origin.clone())
    }

    /// The path of a key from the root.
    pub(crate) fn full(&self, key: &str) -> String {
        match key {
            "" => self.key.clone(),
            key => schema::join(&self.key, key),
        }
    }
}

impl LocatedText<'_> {
    /// Reports the text as a mistake, or as a warning if it is tolerated.
    pub(crate) fn report(&self, invalid: InvalidValue, findings: &mut Findings) {
        let instead = invalid.instead;
        let mistake = self.mistake(invalid);
        match instead {
            Some(instead) => findings.warnings.push(mistake.tolerated(instead)),
            None => findings.mistakes.push(mistake),
        }
    }

    fn mistake(&self, invalid: InvalidValue) -> Mistake {
        let mut mistake = Mistake::new(&self.key, self.origin.clone(), invalid.reason);
        if self.key.ends_with(']') && self.text.contains(',') {
            mistake.reason += "; several values are written as [a, b]";
        }
        let is_content = schema::is_file(&self.key) && schema::is_file_content(self.text);
        if !invalid.hidden && !schema::is_secret(&self.key) && !is_content {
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

/// These keep images, often for months. Minutes in their place would remove nearly all.
const KEEPING_PERIODS: [&str; 4] = ["pushedwithin", "pulledwithin", "inuse", "undo"];

/// A period of hours or days: for a number without a unit, the message does not suggest milliseconds.
pub(crate) fn long_period(text: &str) -> Result<Duration, InvalidValue> {
    scalar::duration(text).map_err(|invalid| match scalar::missing_unit(text) {
        Some(remedy) => InvalidValue::new(remedy).tolerated("the default is used"),
        None => invalid,
    })
}

/// A list in a rule. Unlike in [`SettingReader::list`], an empty item is a mistake: skipping it would change the rule.
pub(crate) fn texts<T>(
    reader: &mut SettingReader<'_>,
    key: &str,
    parse: impl Fn(&str) -> Result<T, InvalidValue>,
) -> Vec<T> {
    if reader.items(key).iter().any(ConfigNode::is_blank) {
        reader.mistake(key, "has an empty item");
    }
    reader.list(key, parse)
}

/// `rootdirectory` of a bucket, without slashes at its ends.
pub(crate) fn root_prefix(bucket: &mut SettingReader<'_>) -> String {
    let root = bucket.text("rootdirectory").unwrap_or_default();
    root.trim_matches('/').to_owned()
}
