//! A file that is read again after changes. An invalid new version is ignored, and the old one stays in use.

use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use roadstead_pem::{Contents, FileFault};
use roadstead_util::{Alarm, Clock, Problem, from_unix_seconds, system_clock};
use sha2::{Digest as _, Sha256};
use tokio::sync::Mutex;

/// File times have a resolution of up to two seconds (FAT; NFS caches for longer). A file that changed more recently may change
/// again with the same times, and is read again.
const SETTLED_AFTER: Duration = Duration::from_secs(2);

/// Bytes of a file at most: a hundred thousand users.
pub(crate) const MAX_FILE: u64 = 16 << 20;

/// Reads of a file that keeps changing, before it counts as unreadable. One edit changes it ten times at most.
const READS: usize = 100;

/// Why a file cannot be used: its name, the cause and the remedy, without its contents.
#[derive(Debug, thiserror::Error)]
pub enum WatchedFileError {
    /// It cannot be read.
    #[error(transparent)]
    Read(#[from] roadstead_pem::FileError),
    /// Its content is invalid.
    #[error("{}: {}", .0.display(), .1)]
    Invalid(PathBuf, String),
}

type Parse<T> = fn(&[u8]) -> Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// The last valid version of a file.
#[derive(derive_more::Debug)]
#[debug("WatchedFile({path:?})")]
pub(crate) struct WatchedFile<T> {
    path: PathBuf,
    parse: Parse<T>,
    clock: Clock,
    /// Locked while the file is checked: that takes one thread, however many requests wait.
    state: Arc<Mutex<WatchedContent<T>>>,
}

struct WatchedContent<T> {
    valid: Arc<T>,
    /// The digest of the last parsed version, valid or not.
    digest_of_last: [u8; 32],
    /// The stamp of that version, unless a later change could have the same.
    stamp_of_last: Option<FileStamp>,
    /// Why the last parsed version is invalid.
    mistake: Option<String>,
    alarm: Alarm,
}

/// Distinguishes the versions of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct FileStamp {
    device: u64,
    inode: u64,
    size: u64,
    modified: (i64, i64),
    /// Cannot be set back, as `modified` can.
    changed: (i64, i64),
}

impl<T: Send + Sync + 'static> WatchedFile<T> {
    /// Reads the file, which must be valid now. Blocks.
    pub(crate) fn open(path: PathBuf, parse: Parse<T>) -> Result<Self, WatchedFileError> {
        // Compared with the file system's times, so never another clock.
        let clock = system_clock();
        let (content, stamp) = read(&path)?;
        let state = WatchedContent {
            valid: Arc::new(parsed(&path, parse, content.bytes())?),
            digest_of_last: Sha256::digest(content.bytes()).into(),
            stamp_of_last: stamp.settled(clock()),
            mistake: None,
            alarm: Alarm::default(),
        };
        Ok(Self {
            path,
            parse,
            clock,
            state: Arc::new(Mutex::new(state)),
        })
    }

    /// The newest valid version.
    pub(crate) async fn current(&self) -> Arc<T> {
        let mut state = Arc::clone(&self.state).lock_owned().await;
        let (path, parse, now) = (self.path.clone(), self.parse, (self.clock)());
        // The check continues and holds the lock if this request is cancelled.
        let refresh = tokio::task::spawn_blocking(move || {
            state.refresh(&path, parse, now);
            Arc::clone(&state.valid)
        });
        match refresh.await {
            Ok(valid) => valid,
            Err(_stopped) => Arc::clone(&self.state.lock().await.valid),
        }
    }
}

impl<T> WatchedContent<T> {
    fn refresh(&mut self, path: &Path, parse: Parse<T>, now: SystemTime) {
        let unreadable = self.renew(path, parse, now).err();
        let error = unreadable.map(|error| error.to_string());
        let Some(error) = error.or_else(|| self.mistake.clone()) else {
            return self.alarm.clear();
        };

        let sentence = format!(
            "A file for logins has become invalid, so its previous users or keys stay in effect: {error}"
        );
        if self.alarm.raise(Problem::warning("logins", sentence)) {
            tracing::error!(%error, "changed file is invalid; using its last valid version");
        }
    }

    /// Fails only if the file cannot be read.
    fn renew(
        &mut self,
        path: &Path,
        parse: Parse<T>,
        now: SystemTime,
    ) -> Result<(), WatchedFileError> {
        let metadata = path.metadata().map_err(|source| io_error(path, source))?;
        if self.stamp_of_last == Some(FileStamp::of(&metadata)) {
            return Ok(());
        }
        let (content, stamp) = read(path)?;
        let digest: [u8; 32] = Sha256::digest(content.bytes()).into();
        self.stamp_of_last = stamp.settled(now);
        if self.digest_of_last != digest {
            self.digest_of_last = digest;
            match parsed(path, parse, content.bytes()) {
                Ok(valid) => {
                    self.valid = Arc::new(valid);
                    self.mistake = None;
                    tracing::info!(path = %path.display(), "changed file loaded");
                }
                Err(mistake) => self.mistake = Some(mistake.to_string()),
            }
        }
        Ok(())
    }
}

impl FileStamp {
    fn of(metadata: &Metadata) -> Self {
        Self {
            device: metadata.dev(),
            inode: metadata.ino(),
            size: metadata.size(),
            modified: (metadata.mtime(), metadata.mtime_nsec()),
            changed: (metadata.ctime(), metadata.ctime_nsec()),
        }
    }

    /// `None` if the file changed so recently that another change could leave the same stamp.
    fn settled(self, now: SystemTime) -> Option<Self> {
        let seconds = u64::try_from(self.changed.0).ok()?;
        let changed = from_unix_seconds(seconds)?;
        let age = match now.duration_since(changed) {
            Ok(age) => age,
            Err(ahead) => ahead.duration(),
        };
        (age > SETTLED_AFTER).then_some(self)
    }
}

fn parsed<T>(path: &Path, parse: Parse<T>, content: &[u8]) -> Result<T, WatchedFileError> {
    parse(content).map_err(|mistake| WatchedFileError::Invalid(path.into(), mistake.to_string()))
}

pub(crate) fn io_error(path: &Path, source: io::Error) -> WatchedFileError {
    WatchedFileError::Read(roadstead_pem::FileError {
        path: path.to_owned(),
        fault: FileFault::Unreadable(roadstead_util::with_permission_remedy(path, source)),
    })
}

/// The file, with its stamp from before the read: a change meanwhile is found the next time.
///
/// A read during a write in place may join pieces of two versions, such as one user's name and another's hash. So two reads in a
/// row have to agree.
fn read(path: &Path) -> Result<(Contents, FileStamp), WatchedFileError> {
    let mut previous = None;
    for _ in 0..READS {
        let (contents, metadata) = Contents::read_within(path, MAX_FILE)?;
        if previous.as_ref() == Some(&contents) {
            return Ok((contents, FileStamp::of(&metadata)));
        }
        previous = Some(contents);
    }
    Err(io_error(path, io::Error::other("it keeps changing")))
}

#[cfg(test)]
mod tests;
