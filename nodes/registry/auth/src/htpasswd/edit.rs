//! Changes an htpasswd file as Apache's `htpasswd` does. Other lines stay as they are, with Unix line ends.

use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use roadstead_pem::{Contents, FileError};

use super::accounts::{parse_removal_note, removal_note, short_digest};
use super::create::{directory_of, sync_directory};
use super::lines::{self, fields};
use super::password::{APACHE_COST, Hash, PasswordError};
use super::rewrite;
use crate::watched::MAX_FILE;

/// Bytes of a user name at most, as in Apache's tool.
const USER_BYTES: usize = 255;

/// Why a file cannot be changed.
#[derive(Debug, thiserror::Error)]
pub enum EditError {
    /// The user name does not fit into a line.
    #[error(
        "a user's name has 1 to {USER_BYTES} bytes, no colon and no control character, no space at its ends, and no # at its beginning"
    )]
    User,
    /// The password cannot be hashed.
    #[error(transparent)]
    Password(#[from] PasswordError),
    /// An error of the file system.
    #[error("{}: {}", .0.display(), .1)]
    File(PathBuf, #[source] io::Error),
    /// The file cannot be read.
    #[error(transparent)]
    Unreadable(FileError),
    /// The file is not text with one user in each line.
    #[error(transparent)]
    NotText(FileError),
    /// The file changed after it was read.
    #[error("{} was changed by another program meanwhile; nothing was written", .0.display())]
    Changed(PathBuf),
}

/// The content of an htpasswd file.
#[derive(Clone, Default, PartialEq, Eq, derive_more::Debug)]
#[debug("HtpasswdFile({} lines)", self.lines.len())]
pub struct HtpasswdFile {
    lines: Vec<String>,
    /// As it was read, if it existed.
    original: Option<Contents>,
}

impl HtpasswdFile {
    /// The default of Apache's tool.
    pub const DEFAULT_COST: u32 = APACHE_COST;

    /// Reads a file.
    pub fn open(path: &Path) -> Result<Self, EditError> {
        let read = Contents::read_within(path, MAX_FILE);
        let (original, _) = read.map_err(EditError::Unreadable)?;
        let text = original.text().map_err(EditError::NotText)?;
        let lines = lines::lines(&text).map_err(|fault| {
            let path = path.to_owned();
            EditError::NotText(FileError { path, fault })
        })?;

        Ok(Self {
            lines: lines.into_iter().map(str::to_owned).collect(),
            original: Some(original),
        })
    }

    /// The line `user:$2y$…`, without its end. The time depends on the cost. Only the first
    /// [`PASSWORD_BYTES`](super::PASSWORD_BYTES) of a password count.
    pub fn line(user: &str, password: &str, cost: u32) -> Result<String, EditError> {
        if !is_user(user) {
            return Err(EditError::User);
        }
        Ok(format!("{user}:{}", Hash::of(password, cost)?.as_str()))
    }

    /// Sets a user's password. Returns whether the user existed.
    pub fn set(&mut self, user: &str, password: &str, cost: u32) -> Result<bool, EditError> {
        let line = Self::line(user, password, cost)?;
        // The last of several lines for a user counts. One line remains, in the place of the first.
        let first = self.lines.iter().position(|line| is_of(line, user));
        // The notes of removals stay at the end.
        let is_note = |line: &String| parse_removal_note(line).is_some();
        let at = first.or_else(|| self.lines.iter().position(is_note));
        self.delete(user);
        self.lines.insert(at.unwrap_or(self.lines.len()), line);
        Ok(first.is_some())
    }

    /// Deletes a user. Returns whether the user existed.
    pub fn delete(&mut self, user: &str) -> bool {
        let before = self.lines.len();
        self.lines.retain(|line| !is_of(line, user));
        self.lines.len() < before
    }

    /// Records in a comment that the user was removed, which ends their access tokens also if the name comes back before
    /// the registry reads the file.
    pub fn record_removal(&mut self, user: &str, now: SystemTime) {
        let digest = short_digest(user);
        self.lines
            .retain(|line| parse_removal_note(line).is_none_or(|(recorded, _)| recorded != digest));
        self.lines.push(removal_note(user, now));
    }

    /// A file without users to replace this one. It keeps the recorded removals, and records that of each user but `staying`.
    #[must_use]
    pub fn emptied(&self, staying: &str, now: SystemTime) -> Self {
        let mut emptied = self.clone();
        emptied
            .lines
            .retain(|line| parse_removal_note(line).is_some());

        for (user, _hash) in self.lines.iter().filter_map(|line| fields(line.trim())) {
            if user != staying && !user.starts_with('#') {
                emptied.record_removal(user, now);
            }
        }
        emptied
    }

    /// Whether the file has this user.
    pub fn has(&self, user: &str) -> bool {
        self.lines.iter().any(|line| is_of(line, user))
    }

    /// Whether this is the user's password; `None` without such a user. Hashes other than bcrypt match no password.
    pub fn verify(&self, user: &str, password: &str) -> Option<bool> {
        let line = self.lines.iter().rfind(|line| is_of(line, user))?;
        let (_, hash) = fields(line)?;
        Some(Hash::parse(hash).is_ok_and(|hash| hash.fits(password)))
    }

    /// Writes the file durably. An existing file is [rewritten in place](rewrite), so it keeps its mode, owner, links and mounts. A
    /// new file is readable by its owner alone.
    pub fn save(&self, path: &Path) -> Result<(), EditError> {
        let io_error = |source| EditError::File(path.to_owned(), source);
        let content: String = self
            .lines
            .iter()
            .flat_map(|line| [line.as_str(), "\n"])
            .collect();

        let file = match File::options().read(true).write(true).open(path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return create(path, &content).map_err(io_error);
            }
            Err(error) => return Err(io_error(error)),
        };

        // Another `roadstead htpasswd` waits until this file is closed, and then finds it changed.
        file.lock().map_err(io_error)?;
        let (current, _) = Contents::read_within(path, MAX_FILE).map_err(EditError::Unreadable)?;
        if self
            .original
            .as_ref()
            .is_some_and(|it| it.bytes() != current.bytes())
        {
            return Err(EditError::Changed(path.to_owned()));
        }
        rewrite::in_place(&file, current.bytes(), content.as_bytes()).map_err(io_error)
    }
}

/// The file appears atomically, and replaces none that has appeared meanwhile.
fn create(path: &Path, content: &str) -> io::Result<()> {
    let directory = directory_of(path);
    let mut new = tempfile::NamedTempFile::new_in(directory)?;
    new.write_all(content.as_bytes())?;
    new.as_file().sync_all()?;
    new.persist_noclobber(path)?;
    sync_directory(directory)
}

/// Whether a line belongs to a user, by the registry's rules.
fn is_of(line: &str, user: &str) -> bool {
    let line = line.trim();
    !line.starts_with('#') && fields(line).is_some_and(|(name, _)| name == user)
}

fn is_user(user: &str) -> bool {
    let fits = |c: char| c != ':' && !c.is_control();
    (1..=USER_BYTES).contains(&user.len())
        && user.chars().all(fits)
        && user.trim() == user
        && !user.starts_with(['#', '\u{feff}'])
}

#[cfg(test)]
mod tests;
