//! The records in memory, and the files of the log that they come from.
//!
//! ```text
//! /roadstead/replication/log/<number in 20 digits>
//!   roadstead replication log 1
//!   <the head, in JSON>
//!   <serial> <repository> <tag or digest> <the record, in JSON>
//! ```

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::ops::Bound;

use roadstead_oci::Name;
use serde::{Deserialize, Serialize};

use crate::deletion_limit::DeletionLimit;
use crate::record::{ImageKey, Key, Record};

const FORMAT: &str = "roadstead replication log ";

/// The state of the site as a whole. Each file repeats it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Head {
    /// `replication.site`.
    pub(crate) site: String,
    /// New when the records begin anew, and when the site gets another name.
    pub(crate) id: String,
    /// The leader's identity in versions. No two leaderships share one, so restored or copied records repeat no change.
    pub(crate) writer: String,
    /// The files from this number on have all records.
    pub(crate) first: u64,
    /// That of the latest change.
    pub(crate) serial: u64,
    /// Whether this leader has compared all links.
    pub(crate) is_compared: bool,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) brakes: BTreeMap<String, DeletionLimit>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Line {
    pub(crate) serial: u64,
    pub(crate) image: ImageKey,
    json: Box<str>,
}

impl Line {
    pub(crate) fn new(serial: u64, image: ImageKey, record: &Record) -> Self {
        let json = serde_json::to_string(record).unwrap_or_default().into();
        Self {
            serial,
            image,
            json,
        }
    }

    pub(crate) fn record(&self) -> Record {
        parse(&self.json)
    }

    /// Faster than parsing the record.
    pub(crate) fn has_losers(&self) -> bool {
        self.json.contains("\"losers\":")
    }

    fn decode(text: &str) -> Option<Self> {
        let mut fields = text.splitn(4, ' ');
        let line = Self {
            serial: fields.next()?.parse().ok()?,
            image: (fields.next()?.parse().ok()?, fields.next()?.parse().ok()?),
            json: fields.next()?.into(),
        };
        serde_json::from_str::<Record>(&line.json).ok()?;
        Some(line)
    }
}

/// The text was checked when it was read.
fn parse(json: &str) -> Record {
    serde_json::from_str(json).unwrap_or_else(|_checked| Record::blank())
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LogFile {
    pub(crate) head: Head,
    pub(crate) lines: Vec<Line>,
}

impl LogFile {
    pub(crate) fn encode(&self) -> String {
        let head = serde_json::to_string(&self.head).unwrap_or_default();
        let mut text = format!("{FORMAT}1\n{head}\n");
        for line in &self.lines {
            let (name, key) = &line.image;
            let _infallible = writeln!(text, "{} {name} {key} {}", line.serial, line.json);
        }
        text
    }

    /// `None` if it is damaged.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let text = std::str::from_utf8(bytes).ok()?.strip_suffix('\n')?;
        let mut lines = text.strip_prefix(FORMAT)?.strip_prefix("1\n")?.lines();
        Some(Self {
            head: serde_json::from_str(lines.next()?).ok()?,
            lines: lines.map(Line::decode).collect::<Option<_>>()?,
        })
    }

    pub(crate) fn is_of_later_release(bytes: &[u8]) -> bool {
        let format = bytes.strip_prefix(FORMAT.as_bytes());
        format.is_some_and(|it| matches!(it, [b'2'..=b'9', ..] | [b'1', b'0'..=b'9', ..]))
    }
}

/// A record stays in JSON, which takes a third of the memory.
#[derive(Debug)]
struct Stored {
    serial: u64,
    json: Box<str>,
    /// A peer has an image there.
    is_offered: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Table {
    pub(crate) head: Head,
    /// That of the last file; 0 before the first.
    pub(crate) number: u64,
    repositories: BTreeMap<Name, BTreeMap<Key, Stored>>,
    by_serial: BTreeMap<u64, ImageKey>,
}

impl Table {
    pub(crate) fn add(&mut self, number: u64, file: LogFile) {
        (self.number, self.head) = (number, file.head);
        for Line {
            serial,
            image: (name, key),
            json,
        } in file.lines
        {
            // All keys of a repository share one name.
            let known = self.repositories.get_key_value(&name);
            let name = known.map_or(name, |(known, _)| known.clone());
            let records = self.repositories.entry(name.clone()).or_default();
            let earlier = records.remove(&key);
            if let Some(earlier) = &earlier {
                self.by_serial.remove(&earlier.serial);
            }
            let stored = Stored {
                serial,
                json,
                is_offered: earlier.is_some_and(|it| it.is_offered),
            };
            records.insert(key.clone(), stored);
            self.by_serial.insert(serial, (name, key));
        }
    }

    fn stored(&self, name: &Name, key: &Key) -> Option<&Stored> {
        self.repositories.get(name)?.get(key)
    }

    pub(crate) fn get(&self, name: &Name, key: &Key) -> Record {
        let stored = self.stored(name, key);
        stored.map_or_else(Record::blank, |it| parse(&it.json))
    }

    /// That of the record's last change; 0 without a record.
    pub(crate) fn serial_of(&self, name: &Name, key: &Key) -> u64 {
        self.stored(name, key).map_or(0, |it| it.serial)
    }

    pub(crate) fn len(&self) -> usize {
        self.by_serial.len()
    }

    pub(crate) fn names(&self) -> Vec<Name> {
        self.repositories.keys().cloned().collect()
    }

    pub(crate) fn keys(&self, name: &Name) -> Vec<Key> {
        let records = self.repositories.get(name).into_iter();
        records.flat_map(BTreeMap::keys).cloned().collect()
    }

    /// The records that changed after this serial, the oldest first.
    pub(crate) fn after(&self, serial: u64) -> impl Iterator<Item = Line> + '_ {
        let later = (Bound::Excluded(serial), Bound::Unbounded);
        self.by_serial.range(later).filter_map(|(serial, image)| {
            Some(Line {
                serial: *serial,
                json: self.stored(&image.0, &image.1)?.json.clone(),
                image: image.clone(),
            })
        })
    }

    pub(crate) fn mark_offered(&mut self, name: &Name, key: &Key) {
        let records = self.repositories.get_mut(name);
        if let Some(stored) = records.and_then(|it| it.get_mut(key)) {
            stored.is_offered = true;
        }
    }

    /// Drops a record unless a peer has an image there, and returns whether it did.
    pub(crate) fn forget(&mut self, (name, key): &ImageKey) -> bool {
        let Some(stored) = self.stored(name, key).filter(|it| !it.is_offered) else {
            return false;
        };
        let serial = stored.serial;
        self.by_serial.remove(&serial);
        if let Some(records) = self.repositories.get_mut(name) {
            records.remove(key);
            if records.is_empty() {
                self.repositories.remove(name);
            }
        }
        true
    }
}
