//! All keys of the configuration format, and their support in this version.
//!
//! `keys.rs` has the table; this module makes it a tree.

mod comments;
pub(crate) mod content;
mod ignored;
mod keys;
mod lists;

use std::collections::BTreeMap;
use std::sync::LazyLock;

pub(crate) use comments::warn_of_comments;
pub use content::is_file_content;
pub(crate) use keys::{environment_name, key_of_variable};
pub(crate) use lists::complete_lists;

use crate::scalar::InvalidValue;
use crate::suggest;

pub(crate) static ROOT: LazyLock<KeyLevel> = LazyLock::new(|| KeyLevel::of(keys::KEYS));

/// The support of a key in this version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Status {
    /// The key is read.
    Used,
    /// The key has no effect; a warning names it.
    NotYet,
    /// The key is an error, for this reason: ignoring it would serve other content, or with less protection, than the
    /// operator wants.
    Refused(&'static str),
    /// The keys below are alternatives of this kind. An unknown one is an error, and a single word chooses one.
    Kinds(&'static str),
}

/// A row of the table: a pattern of keys, and their support.
///
/// In a pattern `.` leads into a map and `[]` into a list; `*` is any key, `**` anything below, and `{a,b}` at the
/// end stands for several patterns.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeyRow {
    pattern: &'static str,
    pub(crate) status: Status,
    sensitivity: Sensitivity,
    syntax: ValueSyntax,
    pub(crate) check: Option<ValueCheck>,
}

/// Checks the value of a setting that no section reads.
type ValueCheck = fn(&str) -> Result<(), InvalidValue>;

/// Whether the value of a setting may be shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sensitivity {
    /// The value may be shown.
    Plain,
    /// The value is a secret.
    Secret,
    /// The value is the name of a file with certificates, keys or passwords. The name may be shown, the content not.
    File,
}

/// A setting of the format.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setting {
    /// The path, as in `notifications.endpoints[].headers.*[]`: `[]` is an item of a list, `*` any name, `**`
    /// anything below.
    pub key: String,
    /// Whether its value may be shown.
    pub sensitivity: Sensitivity,
    /// Whether this version reads it.
    pub is_used: bool,
}

/// All settings of the format, for tests that cover each.
pub fn settings() -> Vec<Setting> {
    let all = keys::KEYS.iter().flat_map(|row| {
        let (stem, names) = split_braces(row.pattern);
        names.into_iter().map(move |name| Setting {
            key: format!("{stem}{name}"),
            sensitivity: row.sensitivity,
            is_used: row.status == Status::Used,
        })
    });
    all.collect()
}

/// The syntax of a variable's value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum ValueSyntax {
    /// Numbers, names, addresses: YAML.
    #[default]
    Word,
    /// Free text, taken as it is.
    Text,
    /// Free text, in which a comma does not separate values.
    Header,
    /// Taken as it is, without white space at its ends.
    Path,
}

/// The kind of value that a variable sets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ValueShape {
    /// A single value.
    Single(ValueSyntax),
    /// A list of single values.
    List(ValueSyntax),
    /// A map, or a list of maps.
    Structure,
    /// Any YAML.
    Free,
}

impl ValueSyntax {
    /// Whether a text is one item of a list: `a, b` without brackets was meant as two.
    pub(crate) fn is_single(self, text: &str) -> bool {
        self == Self::Header || !text.contains(',')
    }
}

/// The setting that a variable names.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct VariableTarget {
    pub(crate) steps: Vec<PathStep>,
    pub(crate) shape: ValueShape,
    pub(crate) secret: bool,
}

/// A node of the format: a map with known or any names, a list, anything, or a single value.
#[derive(Clone, Debug, Default)]
pub(crate) struct KeyLevel {
    pub(crate) names: BTreeMap<&'static str, Self>,
    any: Option<Box<Self>>,
    pub(crate) item: Option<Box<Self>>,
    pub(crate) free: bool,
    pub(crate) status: Option<Status>,
    syntax: ValueSyntax,
    secret: bool,
    /// The value is the path of a file that is read.
    pub(crate) file: bool,
    pub(crate) check: Option<ValueCheck>,
}

/// A step from the root to a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PathStep {
    /// An entry of a map.
    Key(String),
    /// An item of a list.
    Index(usize),
    /// An entry or an item: the format allows both.
    Free(String),
}

/// The first part of a path that matches no key.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct UnknownPath {
    /// The index of that part.
    pub(crate) at: usize,
    pub(crate) reason: UnknownPathReason,
    /// The known name that is most like that part.
    pub(crate) nearest: Option<&'static str>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum UnknownPathReason {
    Unknown,
    /// There is no alternative of this kind, such as a storage driver, with that name.
    UnknownKind(&'static str),
    /// A number is needed, as the index of a list.
    NotAnIndex,
}

/// Finds the setting of a variable, by the parts of its name in lower case.
pub(crate) fn follow(segments: &[String]) -> Result<VariableTarget, UnknownPath> {
    let mut level = &*ROOT;
    let mut steps = Vec::with_capacity(segments.len());
    for (at, segment) in segments.iter().enumerate() {
        let unknown = move || UnknownPath {
            at,
            reason: match level.status {
                _ if level.item.is_some() => UnknownPathReason::NotAnIndex,
                Some(Status::Kinds(sort)) => UnknownPathReason::UnknownKind(sort),
                _ => UnknownPathReason::Unknown,
            },
            nearest: level.nearest(segment),
        };
        if level.free {
            steps.push(PathStep::Free(segment.clone()));
        } else if let Some(item) = &level.item {
            let index = segment.parse().map_err(|_not_a_number| unknown())?;
            steps.push(PathStep::Index(index));
            level = item;
        } else {
            level = level.child(segment).ok_or_else(unknown)?;
            steps.push(PathStep::Key(segment.clone()));
        }
    }
    Ok(VariableTarget {
        steps,
        shape: level.shape(),
        secret: level.secret,
    })
}

/// Joins the parts of a variable's name where the key itself has an underscore: `azure`, `max`, `retries` becomes `azure`,
/// `max_retries`. In a map of single values whose names the operator chooses, all remaining parts are one name.
pub(crate) fn join_names(parts: &[String]) -> Vec<String> {
    let (mut level, mut key, mut rest) = (&*ROOT, Vec::with_capacity(parts.len()), parts);
    while !rest.is_empty() {
        let is_name = |length: &usize| level.names.contains_key(&*rest[..*length].join("_"));
        let takes_all = level.any.as_ref().is_some_and(|any| any.is_single());
        let length = match (1..=rest.len()).find(is_name) {
            Some(length) => length,
            None if takes_all => rest.len(),
            None => 1,
        };
        let (name, below) = rest.split_at(length);
        let name = name.join("_");
        let next = level.item.as_deref().or_else(|| level.child(&name));
        key.push(name);
        rest = below;
        match next {
            Some(next) if !level.free => level = next,
            _ => break,
        }
    }
    key.extend_from_slice(rest);
    key
}

/// Whether the value of this key is a secret.
///
/// For a map or a list, whether any value in it is; for a key that the table does not have, whether any value beside it is.
pub(crate) fn is_secret(key: &str) -> bool {
    let names = segments(key);
    if let Some(level) = ROOT.find(&names) {
        return level.has_secrets();
    }
    let mut level = &*ROOT;
    for name in names {
        if level.secret {
            return true;
        }
        match level.step(name) {
            Some(next) => level = next,
            None => break,
        }
    }
    level.has_secrets()
}

/// Whether the value of this key is the path of a file that is read.
pub(crate) fn is_file(key: &str) -> bool {
    ROOT.find(&segments(key)).is_some_and(|level| level.file)
}

/// Whether the table has this key, or keys below it.
pub(crate) fn is_known(key: &str) -> bool {
    ROOT.find(&segments(key)).is_some()
}

/// Whether the table has this name at any depth below a key.
pub(crate) fn has_name(key: &str, name: &str) -> bool {
    ROOT.find(&segments(key))
        .is_some_and(|level| level.has_name(name))
}

/// The parts of a key as messages write it: `endpoints[0].url` is `endpoints`, `0]`, `url`.
fn segments(key: &str) -> Vec<&str> {
    key.split(['.', '[']).collect()
}

/// The path of a name below a key. The key of the root is empty.
pub(crate) fn join(parent: &str, name: &str) -> String {
    let dot = if parent.is_empty() { "" } else { "." };
    format!("{parent}{dot}{name}")
}

impl KeyLevel {
    fn of(rows: &[KeyRow]) -> Self {
        let mut root = Self::default();
        for row in rows {
            let (stem, names) = split_braces(row.pattern);
            for name in names {
                let level = root.descend(stem).descend(name);
                level.status.get_or_insert(row.status);
                level.syntax = row.syntax;
                level.check = row.check;
                level.file = row.sensitivity == Sensitivity::File && row.status == Status::Used;
                level.secret |= row.sensitivity == Sensitivity::Secret;
            }
        }
        // `s3aws` is another name of the driver.
        let s3 = root.descend("storage.s3").clone();
        *root.descend("storage.s3aws") = s3;
        root
    }

    /// The node of a pattern, created if necessary.
    fn descend(&mut self, pattern: &'static str) -> &mut Self {
        let segments = pattern.split('.').filter(|segment| !segment.is_empty());
        segments.fold(self, |level, segment| {
            let name = segment.trim_end_matches("[]");
            let lists = (segment.len() - name.len()) / "[]".len();
            let level = match name {
                "*" => level.any.get_or_insert_default(),
                "**" => {
                    level.free = true;
                    level
                }
                _ => level.names.entry(name).or_default(),
            };
            (0..lists).fold(level, |level, _| level.item.get_or_insert_default())
        })
    }

    pub(crate) fn child(&self, name: &str) -> Option<&Self> {
        self.names.get(name).or(self.any.as_deref())
    }

    /// As [`Self::child`]; a part that ends in `]` is the index of a list.
    fn step(&self, segment: &str) -> Option<&Self> {
        match &self.item {
            Some(item) if segment.ends_with(']') => Some(item),
            _ => self.child(segment),
        }
    }

    /// The node of a key that was split at its dots. A name that the operator chooses, such as `docker.io`, may span several
    /// parts; the shortest match wins.
    fn find(&self, names: &[&str]) -> Option<&Self> {
        let Some((name, rest)) = names.split_first() else {
            return Some(self);
        };
        let next = self.step(name)?;
        if self.names.contains_key(name) || self.any.is_none() {
            return next.find(rest);
        }
        (0..=rest.len()).find_map(|end| next.find(&rest[end..]))
    }

    fn shape(&self) -> ValueShape {
        match &self.item {
            _ if self.free => ValueShape::Free,
            Some(item) if item.is_single() => ValueShape::List(item.syntax),
            None if self.is_single() => ValueShape::Single(self.syntax),
            _ => ValueShape::Structure,
        }
    }

    fn is_single(&self) -> bool {
        self.kind_name() == Some("a single value")
    }

    fn has_name(&self, name: &str) -> bool {
        self.names.contains_key(name) || self.children().any(|level| level.has_name(name))
    }

    fn has_secrets(&self) -> bool {
        self.secret || self.children().any(Self::has_secrets)
    }

    pub(crate) fn nearest(&self, name: &str) -> Option<&'static str> {
        suggest::nearest(name, self.names.keys().copied())
    }

    fn children(&self) -> impl Iterator<Item = &Self> {
        let unnamed = self.any.as_deref().into_iter().chain(self.item.as_deref());
        self.names.values().chain(unnamed)
    }

    /// Whether this version reads the value, or one below it.
    pub(crate) fn is_used(&self) -> bool {
        matches!(self.status, Some(Status::Used | Status::Kinds(_)))
            || self.children().any(Self::is_used)
    }

    /// Whether the value, or one below it, is an error.
    pub(crate) fn refuses(&self) -> bool {
        matches!(self.status, Some(Status::Refused(_))) || self.children().any(Self::refuses)
    }

    /// The expected kind of value, for messages; `None` if any may be there.
    pub(crate) fn kind_name(&self) -> Option<&'static str> {
        if self.free {
            None
        } else if self.item.is_some() {
            Some("a list")
        } else if self.any.is_some() || !self.names.is_empty() {
            Some("a map")
        } else {
            Some("a single value")
        }
    }
}

/// `a.{b,c}` is `a.` with `b` and `c`.
fn split_braces(pattern: &'static str) -> (&'static str, Vec<&'static str>) {
    match pattern.split_once('{') {
        Some((stem, names)) => (stem, names.trim_end_matches('}').split(',').collect()),
        None => ("", vec![pattern]),
    }
}

#[cfg(test)]
mod tests;
