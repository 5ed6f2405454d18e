//! Reading directories with bounded memory.

use std::ffi::CStr;
use std::os::fd::{AsFd, OwnedFd};

use rustix::fs::{AtFlags, Dir, FileType, statat};
use rustix::io::Errno;

use crate::driver::DirectoryEntry;

/// Consecutive names of a directory.
#[derive(Debug)]
pub(super) struct Listed {
    /// In byte order.
    pub(super) entries: Vec<DirectoryEntry>,
    /// No names follow.
    pub(super) is_end: bool,
}

/// The first `limit` names after `after`, in byte order. Reads the whole directory, and holds twice as many names. Bytes
/// that are not UTF-8 become U+FFFD, which no path of a store holds: so such a directory never passes for an absent one.
pub(super) fn list(
    directory: &OwnedFd,
    after: Option<&str>,
    limit: usize,
) -> Result<Vec<DirectoryEntry>, Errno> {
    let listed = read(directory, after, limit, false)?;
    Ok(listed.map_or_default(|listed| listed.entries))
}

/// The same, but `None` if any name may be a link, whose target changes without a trace in the directory.
pub(super) fn list_plain(
    directory: &OwnedFd,
    after: Option<&str>,
    limit: usize,
) -> Result<Option<Listed>, Errno> {
    read(directory, after, limit, true)
}

fn read(
    directory: &OwnedFd,
    after: Option<&str>,
    limit: usize,
    is_plain: bool,
) -> Result<Option<Listed>, Errno> {
    let (mut entries, mut is_end) = (Vec::new(), true);
    // The first name beyond the limit, as far as is known.
    let mut bound: Option<String> = None;
    for item in Dir::read_from(directory)? {
        let item = item?;
        let name = item.file_name().to_string_lossy();
        let name = name.as_ref();
        let is_behind = bound.as_deref().is_some_and(|bound| name >= bound);
        if matches!(name, "." | "..") || after.is_some_and(|after| name <= after) || is_behind {
            continue;
        }
        if is_plain
            && !matches!(
                item.file_type(),
                FileType::Directory | FileType::RegularFile
            )
        {
            return Ok(None);
        }
        let Some(is_directory) = is_directory(directory, item.file_name(), item.file_type())?
        else {
            continue;
        };
        entries.push(DirectoryEntry {
            name: name.to_owned(),
            is_directory,
        });
        if entries.len() > limit.saturating_mul(2).saturating_add(ROOM) {
            bound = cut(&mut entries, limit).or(bound);
            is_end = false;
        }
    }
    is_end &= cut(&mut entries, limit).is_none();
    entries.sort_unstable();
    Ok(Some(Listed { entries, is_end }))
}

/// Names held beyond twice the limit, so that the selection does not run for every few names.
const ROOM: usize = 64;

/// Keeps the first `limit`, in no order, and returns the name that follows them.
fn cut(entries: &mut Vec<DirectoryEntry>, limit: usize) -> Option<String> {
    if entries.len() <= limit {
        return None;
    }
    let (_, next, _) = entries.select_nth_unstable(limit);
    let next = std::mem::take(&mut next.name);
    entries.truncate(limit);
    Some(next)
}

/// `None` when the name is gone meanwhile. A dangling link counts as a file.
fn is_directory(directory: impl AsFd, name: &CStr, kind: FileType) -> Result<Option<bool>, Errno> {
    match kind {
        FileType::Directory => return Ok(Some(true)),
        FileType::RegularFile => return Ok(Some(false)),
        // Links are followed, and some file systems do not say.
        _ => {}
    }
    match statat(&directory, name, AtFlags::empty()) {
        Ok(stat) => Ok(Some(
            FileType::from_raw_mode(stat.st_mode) == FileType::Directory,
        )),
        Err(Errno::NOENT) => match statat(&directory, name, AtFlags::SYMLINK_NOFOLLOW) {
            Ok(_) => Ok(Some(false)),
            Err(Errno::NOENT) => Ok(None),
            Err(error) => Err(error),
        },
        Err(error) => Err(error),
    }
}
