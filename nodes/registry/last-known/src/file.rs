//! The file of known links. A file that is torn, damaged or of another version counts as absent.
//!
//! ```text
//! roadstead-last-known 1 <digest of all further lines>
//! <header as JSON>
//! repository <name>
//! <confirmed> <used> <target or -> <link>
//! moved <name> <tag>
//! ```
//!
//! The lines `moved` are appended later, and the digest leaves them out. Each invalidates the entry of a tag.

use std::collections::HashMap;
use std::fmt::Write as _;

use roadstead_oci::{Algorithm, Digest, Name, Tag};
use serde::{Deserialize, Serialize};

use crate::link::Link;
use crate::position::ClusterPosition;
use crate::table::{KnownLink, RepositoryTable};

const FORMAT: &str = "roadstead-last-known 1 ";

/// More than the first line has.
const FIRST_LINE_BYTES: usize = 128;

/// The state of the process that saved the entries. Times are seconds since 1970.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TableHeader {
    /// A digest of the storage's location, and of the server's role.
    pub(crate) storage: String,
    pub(crate) saved: u64,
    /// The store's last answer.
    pub(crate) worked: u64,
    pub(crate) was_failing: bool,
    pub(crate) position: ClusterPosition,
    /// The names of the files of access tokens, which tell revocations and owners. They contain no secret.
    pub(crate) token_files: Option<Vec<String>>,
    /// With a mirror of Docker Hub: the repositories whose names do not stand for those below `library/`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) short_names: Option<Vec<String>>,
    /// The mirrors that have had a login, and the private repositories of removed ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) mirror_logins: Option<Vec<String>>,
}

/// Writes a file of limited size. Entries that do not fit are left out, which is safe for any of them.
#[derive(Debug)]
pub(crate) struct TableEncoder {
    text: String,
    limit: usize,
    pub(crate) is_complete: bool,
}

impl TableEncoder {
    pub(crate) fn new(mut header: TableHeader, limit: usize) -> Self {
        let limit = limit.saturating_sub(FIRST_LINE_BYTES);
        let names = header.token_files.iter().chain(&header.short_names);
        let names = names.chain(&header.mirror_logins).flatten();
        let is_complete = names.map(|name| name.len() + 3).sum::<usize>() <= limit / 2;
        if !is_complete {
            (header.token_files, header.short_names) = (None, None);
            header.mirror_logins = None;
        }
        Self {
            text: serde_json::to_string(&header).unwrap_or_default() + "\n",
            limit,
            is_complete,
        }
    }

    pub(crate) fn add<'a>(
        &mut self,
        name: &Name,
        entries: impl Iterator<Item = (&'a Link, &'a KnownLink)>,
    ) {
        let mut heading = format!("repository {name}\n");
        for (link, entry) in entries {
            let before = self.text.len();
            let target = entry.target.as_ref().map_or("-", Digest::as_str);
            let (confirmed, used) = (entry.confirmed, entry.used);
            let _never_fails = writeln!(self.text, "{heading}{confirmed} {used} {target} {link}");
            if self.text.len() > self.limit {
                self.text.truncate(before);
                self.is_complete = false;
                return;
            }
            heading.clear();
        }
    }

    pub(crate) fn finish(self) -> String {
        let digest = Digest::of(Algorithm::Sha256, self.text.as_bytes());
        format!("{FORMAT}{digest}\n{}", self.text)
    }
}

/// The line to append for a tag that has been written.
pub(crate) fn moved_line(name: &Name, tag: &Tag) -> String {
    format!("moved {name} {tag}\n")
}

pub(crate) fn decode(text: &str) -> Option<(TableHeader, HashMap<Name, RepositoryTable>)> {
    let (digest, rest) = text.strip_prefix(FORMAT)?.split_once('\n')?;
    let end = rest.find("\nmoved ").map_or(rest.len(), |at| at + 1);
    let (rest, moves) = rest.split_at_checked(end)?;
    if Digest::of(Algorithm::Sha256, rest.as_bytes()).as_str() != digest {
        return None;
    }
    let mut lines = rest.lines();
    let header = serde_json::from_str(lines.next()?).ok()?;
    let mut repositories: Vec<(Name, RepositoryTable)> = Vec::new();
    for line in lines {
        if let Some(name) = line.strip_prefix("repository ") {
            repositories.push((name.parse().ok()?, RepositoryTable::new()));
        } else {
            let (link, entry) = decode_entry(line)?;
            repositories.last_mut()?.1.insert(link, entry);
        }
    }
    let mut repositories: HashMap<_, _> = repositories.into_iter().collect();
    for line in moves.split_inclusive('\n') {
        let moved = line.strip_prefix("moved ")?.strip_suffix('\n')?;
        let (name, tag) = moved.split_once(' ')?;
        let (name, link) = (name.parse::<Name>().ok()?, Link::Tag(tag.parse().ok()?));
        if let Some(entry) = repositories.get_mut(&name).and_then(|it| it.get_mut(&link)) {
            entry.invalidate();
        }
    }
    Some((header, repositories))
}

fn decode_entry(line: &str) -> Option<(Link, KnownLink)> {
    let mut fields = line.splitn(4, ' ');
    let (confirmed, used) = (fields.next()?.parse().ok()?, fields.next()?.parse().ok()?);
    let target = match fields.next()? {
        "-" => None,
        digest => Some(digest.parse().ok()?),
    };
    let entry = KnownLink {
        target,
        confirmed,
        used,
        needs_lookup: confirmed == 0,
        ..KnownLink::default()
    };
    Some((Link::parse(fields.next()?)?, entry))
}

#[cfg(test)]
mod tests;
