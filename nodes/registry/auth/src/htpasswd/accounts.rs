//! The users of an htpasswd file as owners of access tokens: whether a name still belongs to the same person.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use roadstead_util::since_epoch;
use sha2::{Digest as _, Sha256};

use super::create;
use super::file::UserFile;
use crate::watched::{WatchedFile, WatchedFileError};

/// The beginning of the comment with which `roadstead htpasswd -D` records a removal.
const REMOVED: &str = "# removed user ";

/// One version of the htpasswd file.
#[derive(Debug, Clone)]
pub struct UserAccounts(Arc<UserFile>);

/// The htpasswd file of a running registry.
#[derive(Debug, Clone)]
pub struct AccountSource(pub(super) Arc<WatchedFile<UserFile>>);

impl AccountSource {
    /// Reads a file, which must be valid. Blocks.
    pub fn watch(path: PathBuf) -> Result<Self, WatchedFileError> {
        let file = WatchedFile::open(path, |content| Ok(UserFile::parse(content)?))?;
        Ok(Self(Arc::new(file)))
    }

    /// The newest valid version.
    pub async fn current(&self) -> UserAccounts {
        UserAccounts(self.0.current().await)
    }
}

impl UserAccounts {
    /// Identifies the user's password hash; `None` if the user cannot log in. It allows no guesses at the password,
    /// since the salt stays unknown.
    pub fn fingerprint(&self, user: &str) -> Option<String> {
        self.0.get(user).map(|hash| short_digest(hash.as_str()))
    }

    /// Equal for files with the same users and hashes, whatever their order and comments.
    pub fn fingerprint_of_all(&self) -> &str {
        self.0.fingerprint.get_or_init(|| {
            let users = self.0.users.iter();
            let mut lines: Vec<_> = users
                .map(|(user, hash)| format!("{user}:{}", hash.as_str()))
                .collect();
            lines.sort_unstable();
            short_digest(&lines.join("\n"))
        })
    }

    /// Whether the file has a line for the user, also one with an unsupported hash.
    pub fn lists(&self, user: &str) -> bool {
        self.0.get(user).is_some() || self.0.without_hash.contains(user)
    }

    /// The number of users, without the one that the registry puts into a missing file.
    pub fn count(&self) -> usize {
        self.0.users.len() - usize::from(self.0.get(create::USER).is_some())
    }

    /// When `roadstead htpasswd -D` last removed a user of this name.
    pub fn removed_at(&self, user: &str) -> Option<SystemTime> {
        self.0.removed.get(&short_digest(user)).copied()
    }

    /// Whether this looks like the beginning of a new file: it lacks several users of the earlier one, and has none of its
    /// lines.
    pub fn is_rebuild_of(&self, earlier: &Self) -> bool {
        let mut users = self.0.users.iter();
        self.0.users.len() + 1 < earlier.0.users.len()
            && users.all(|(user, hash)| earlier.0.get(user) != Some(hash))
    }

    pub fn is_same_version(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

/// The comment for a removal. It has a digest of the name, since scripts search the file for names.
pub(super) fn removal_note(user: &str, at: SystemTime) -> String {
    let at = since_epoch(at);
    format!("{REMOVED}{} at {}", short_digest(user), at.as_millis())
}

/// The digest of the name, and the time.
pub(super) fn parse_removal_note(line: &str) -> Option<(&str, SystemTime)> {
    let (user, at) = line.trim().strip_prefix(REMOVED)?.split_once(" at ")?;
    let at = UNIX_EPOCH.checked_add(Duration::from_millis(at.parse().ok()?))?;
    Some((user, at))
}

pub(super) fn short_digest(text: &str) -> String {
    let digest = Sha256::digest(text);
    let first = digest.first_chunk().copied().unwrap_or_default();
    format!("{:016x}", u64::from_be_bytes(first))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_users_and_hashes_change_the_fingerprint() {
        const HASH: &str = "$2y$05$P82Zkl3AzqP8Rx.AhAh4uuGqZvnXZNtoxI69SKqXqZm91hiUFbeIa";
        let of = |text: &str| {
            let text = text.replace("OTHER", &HASH.replace("P82", "Q82"));
            let file = UserFile::parse(text.replace("HASH", HASH).as_bytes()).unwrap();
            UserAccounts(Arc::new(file)).fingerprint_of_all().to_owned()
        };

        let both = of("ann:HASH\nbob:HASH\n");
        assert_eq!(both, of("# users\r\nbob:HASH\r\n\r\nann:HASH"));
        for other in [
            "ann:HASH\n",
            "ann:HASH\neve:HASH\n",
            "ann:HASH\nbob:OTHER\n",
        ] {
            assert_ne!(both, of(other), "{other}");
        }
    }

    #[test]
    fn the_note_of_a_removal_is_frozen() {
        let at = UNIX_EPOCH + Duration::from_millis(1_790_000_000_123);
        let note = "# removed user ba7816bf8f01cfea at 1790000000123";
        assert_eq!(removal_note("abc", at), note);
        let file = UserFile::parse(format!("{note}\r\n").as_bytes()).unwrap();
        let accounts = UserAccounts(Arc::new(file));
        assert_eq!(accounts.removed_at("abc"), Some(at));
        assert_eq!(accounts.removed_at("ab"), None);
    }
}
