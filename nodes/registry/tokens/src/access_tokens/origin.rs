//! Notices that the files of the tokens are a restored copy, which may lack later revocations.
//!
//! Copying a file changes its time of creation and its inode, or in a bucket its time of upload. So the registry writes a
//! *mark*: an empty file, and a second file whose name records these properties of the first. If they differ later, the
//! files were copied. Each revocation replaces the mark, so that tools which restore only changed files restore it, too.

use std::os::unix::fs::MetadataExt as _;
use std::time::SystemTime;

use roadstead_metadata_client::Timestamp;
use roadstead_storage_driver::layout::own;
use roadstead_storage_driver::{Driver, Optional as _, Put, StoreError};
use uuid::Uuid;

/// Listings at most, while other nodes replace the mark.
const LISTINGS: usize = 5;

/// Milliseconds and the inode; 0 where the store has none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct FileIdentity {
    modified: u64,
    created: u64,
    inode: u64,
}

impl FileIdentity {
    async fn of(store: &dyn Driver, mark: &str) -> Result<Option<Self>, StoreError> {
        let path = own::TOKEN_MARKS.join(mark)?;
        let Some(open) = store.open(&path).await.optional()? else {
            return Ok(None);
        };
        let millis = |time: Option<SystemTime>| time.map_or(0, |time| Timestamp::from(time).0);
        let local = open.object.file().and_then(|file| file.metadata().ok());
        Ok(Some(Self {
            modified: millis(open.modified),
            created: millis(local.as_ref().and_then(|local| local.created().ok())),
            inode: local.map_or(0, |local| local.ino()),
        }))
    }

    fn name(self, mark: &str) -> String {
        format!("{mark}.{}.{}.{}", self.modified, self.created, self.inode)
    }

    fn parse(name: &str) -> Option<(&str, Self)> {
        let mut parts = name.split('.');
        let mark = parts.next().filter(|mark| !mark.is_empty())?;
        let mut number = || parts.next()?.parse().ok();
        let identity = Self {
            modified: number()?,
            created: number()?,
            inode: number()?,
        };
        Some((mark, identity))
    }

    /// Some mounts number their inodes anew, and not every client of a share gets times of creation. Clients that
    /// cache see other fractions of a second than the server.
    fn is_same(self, other: Self) -> bool {
        let is_same_file = match (self.created, other.created) {
            (0, _) | (_, 0) => self.inode == other.inode,
            (own, others) => own == others,
        };
        is_same_file && self.modified / 1000 == other.modified / 1000
    }
}

/// Whether a mark is still the file that a registry wrote here.
pub(super) async fn is_original(store: &dyn Driver) -> Result<bool, StoreError> {
    let mut before = None;
    for _listing in 0..LISTINGS {
        let paths = store.list_paths(&own::TOKEN_MARKS).await?;
        for (mark, recorded) in paths.iter().filter_map(|it| FileIdentity::parse(it.name())) {
            let found = FileIdentity::of(store, mark).await?;
            if found.is_some_and(|found| found.is_same(recorded)) {
                return Ok(true);
            }
        }
        if before.as_ref() == Some(&paths) {
            return Ok(false);
        }
        before = Some(paths);
    }
    // Only a registry that writes here changes the marks.
    Ok(true)
}

/// Writes a new mark, and removes those that existed before. Of concurrent callers, the last one's mark stays.
pub(super) async fn renew(store: &dyn Driver) -> Result<(), StoreError> {
    let earlier = store.list_paths(&own::TOKEN_MARKS).await?;
    let mark = Uuid::new_v4().simple().to_string();
    let path = own::TOKEN_MARKS.join(&mark)?;
    store.put(vec![Put::flag(path)]).await?;
    if let Some(identity) = FileIdentity::of(store, &mark).await? {
        let path = own::TOKEN_MARKS.join(&identity.name(&mark))?;
        store.put(vec![Put::flag(path)]).await?;
    }
    for path in earlier {
        store.remove_if_exists(&path).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_a_mark_is_frozen() {
        let identity = FileIdentity {
            modified: 2000,
            created: 1999,
            inode: 7,
        };
        assert_eq!(identity.name("ab"), "ab.2000.1999.7");
        assert_eq!(
            FileIdentity::parse("ab.2000.1999.7"),
            Some(("ab", identity))
        );
        assert_eq!(FileIdentity::parse("ab"), None);
    }

    #[test]
    fn a_copy_differs_also_with_the_same_times_or_inode() {
        let file = |modified, created, inode| FileIdentity {
            modified,
            created,
            inode,
        };
        let original = file(2000, 1999, 7);
        assert!(original.is_same(file(2000, 1999, 8)) && original.is_same(file(2000, 0, 7)));
        for copy in [file(2000, 5000, 7), file(2000, 0, 8), file(5000, 1999, 7)] {
            assert!(!original.is_same(copy), "{copy:?}");
        }
    }
}
