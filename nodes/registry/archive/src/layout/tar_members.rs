//! The places of the files in a tar file. Nothing is unpacked.

use std::cell::Cell;
use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};

use tar::{Archive, EntryType};

use super::files::{leads_outside, not_a_file};
use crate::error::{ArchiveError, refuse};

/// These two bound the memory. No name in a layout is longer.
const MAX_MEMBERS: usize = 1_000_000;
const MAX_NAME: usize = 255;

/// Bytes of the headers of one member. The library reads extended headers whole, whatever their size.
const MAX_HEADERS: usize = 1 << 20;

/// `docker save` writes a repeated layer as a link to the first one.
const MAX_LINKS: usize = 8;

#[derive(Debug)]
enum Member {
    File {
        start: u64,
        size: u64,
    },
    /// `None` if its target is outside.
    Link(Option<String>),
    Other,
}

#[derive(Debug)]
pub(super) struct TarMembers(HashMap<String, Member>);

impl TarMembers {
    /// Of members with the same name the last one counts, as for `tar`.
    pub(super) fn read(file: &File, length: u64) -> Result<Self, ArchiveError> {
        let invalid = |error: io::Error| {
            let error: String = error.to_string().escape_default().take(100).collect();
            ArchiveError::Refused(format!(
                "this is not a tar file, or it is damaged or cut off ({error}); copy it again"
            ))
        };
        let (left, mut members) = (Cell::new(MAX_HEADERS), HashMap::new());
        let mut archive = Archive::new(HeaderReader { file, left: &left });
        for entry in archive.entries_with_seek().map_err(invalid)? {
            let entry = entry.map_err(invalid)?;
            left.set(MAX_HEADERS);
            let (start, size) = (entry.raw_file_position(), entry.size());
            let Some(name) = resolve("", &String::from_utf8_lossy(&entry.path_bytes())) else {
                continue;
            };
            let link = entry.link_name_bytes().unwrap_or_default();
            let link = String::from_utf8_lossy(&link);
            let member = match entry.header().entry_type() {
                EntryType::Regular if start.saturating_add(size) > length => {
                    return refuse(format!(
                        "the tar file is cut off within {name:?}; copy it again"
                    ));
                }
                EntryType::Regular => Member::File { start, size },
                // GNU tar writes a file that it is given twice as a link to itself.
                EntryType::Link if resolve("", &link).as_ref() == Some(&name) => continue,
                EntryType::Link => Member::Link(resolve("", &link)),
                EntryType::Symlink if link.starts_with('/') => Member::Link(None),
                EntryType::Symlink => Member::Link(resolve(&format!("{name}/.."), &link)),
                _ => Member::Other,
            };
            members.insert(name, member);
            if members.len() > MAX_MEMBERS {
                return refuse(format!(
                    "the tar file has more than {MAX_MEMBERS} files; unpack it, and name the directory"
                ));
            }
        }
        Ok(Self(members))
    }

    /// The offset and the size of a file.
    pub(super) fn find(&self, name: &str) -> Result<Option<(u64, u64)>, ArchiveError> {
        let first = resolve("", name);
        let mut next = first.as_ref();
        for _ in 0..MAX_LINKS {
            let Some(path) = next else {
                return leads_outside(name);
            };
            match self.0.get(path) {
                None => return Ok(None),
                Some(Member::File { start, size }) => return Ok(Some((*start, *size))),
                Some(Member::Link(target)) => next = target.as_ref(),
                Some(Member::Other) => break,
            }
        }
        not_a_file(name)
    }
}

/// The path without `.` and `..`. `None` if it leaves the archive, or is too long.
fn resolve(directory: &str, path: &str) -> Option<String> {
    if path.len() > MAX_NAME {
        return None;
    }
    let mut components = Vec::new();
    for component in directory.split('/').chain(path.split('/')) {
        match component {
            "" | "." => {}
            ".." => {
                components.pop()?;
            }
            name => components.push(name),
        }
    }
    Some(components.join("/"))
}

/// Reads a limited number of bytes. The content of members is skipped by seeking.
struct HeaderReader<'a> {
    file: &'a File,
    left: &'a Cell<usize>,
}

impl Read for HeaderReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.file.read(buffer)?;
        let left = self.left.get().checked_sub(read);
        self.left
            .set(left.ok_or_else(|| io::Error::other("a header is too long"))?);
        Ok(read)
    }
}

impl Seek for HeaderReader<'_> {
    fn seek(&mut self, position: SeekFrom) -> io::Result<u64> {
        self.file.seek(position)
    }
}
