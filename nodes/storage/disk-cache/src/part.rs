//! An unfinished file. Methods that return `io::Result` block.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use roadstead_oci::{Algorithm, Digest, Hasher};
use rustix::fs::FallocateFlags;
use rustix::io::Errno;
use tokio::time::Instant;

use crate::directory::Stamp;
use crate::index::{Blob, Verified};
use crate::space::Space;
use crate::volume::{Changing, Volume};

/// A file is dated back by this much: a change within the same tick of the kernel's clock then alters its stamp, too.
const DATED_BACK: Duration = Duration::from_secs(2);

/// An open file of the cache. Its space counts while a clone exists.
#[derive(Debug, Clone)]
pub(crate) struct HeldFile {
    pub(crate) file: Arc<File>,
    pub(crate) length: u64,
    pub(crate) space: Arc<Space>,
}

/// A file that is being written. Dropping it removes the file.
#[derive(Debug)]
pub(crate) struct Part {
    volume: Arc<Volume>,
    /// `None` when the file has its final name.
    path: Option<PathBuf>,
    held: HeldFile,
    hasher: Hasher,
}

impl Part {
    /// An empty file with room for `size` bytes; `None` without that room.
    pub(crate) fn create(
        volume: &Arc<Volume>,
        algorithm: Algorithm,
        size: u64,
    ) -> io::Result<Option<Self>> {
        let changing = volume.change()?;
        // First, so that a read-only disk evicts nothing.
        let (path, file) = volume.directory.create_part()?;
        let part = Self {
            volume: Arc::clone(volume),
            path: Some(path),
            held: HeldFile {
                file: Arc::new(file),
                length: 0,
                space: Space::new(&volume.usage),
            },
            hasher: Hasher::new(algorithm),
        };
        Ok(part.reserve(&changing, size)?.then_some(part))
    }

    /// Allocates the blocks, too: the free space of the disk is then right for the next file.
    fn reserve(&self, changing: &Changing<'_>, size: u64) -> io::Result<bool> {
        let HeldFile {
            file,
            length,
            space,
        } = &self.held;
        if !self.volume.reserve(changing, space, size)? {
            return Ok(false);
        }
        match rustix::fs::fallocate(file, FallocateFlags::KEEP_SIZE, *length, size - length) {
            Err(error @ (Errno::NOSPC | Errno::DQUOT)) => Err(error.into()),
            _done_or_unsupported => Ok(true),
        }
    }

    /// The bytes so far.
    pub(crate) fn held(&self) -> &HeldFile {
        &self.held
    }

    /// `None` without room for the pieces.
    pub(crate) fn append(mut self, pieces: &[Bytes]) -> io::Result<Option<Self>> {
        let length = self.held.length + pieces.iter().map(|it| it.len() as u64).sum::<u64>();
        if self.held.space.lacking(length) > 0 && !self.reserve(&self.volume.change()?, length)? {
            return Ok(None);
        }
        for piece in pieces {
            (&*self.held.file).write_all(piece)?;
            self.hasher.update(piece);
        }
        self.held.length = length;
        Ok(Some(self))
    }

    /// Adds the file to the cache under this digest; `None` if its bytes do not match.
    pub(crate) fn finish(mut self, digest: &Digest, reads: usize) -> io::Result<Option<HeldFile>> {
        let (volume, held) = (Arc::clone(&self.volume), self.held.clone());
        let is_sound = self.hasher.clone().finish() == *digest;
        let Some(path) = self.path.as_ref().filter(|_| is_sound) else {
            return Ok(None);
        };
        if let Some(earlier) = held.file.metadata()?.modified()?.checked_sub(DATED_BACK) {
            held.file.set_modified(earlier)?;
        }
        let _changing = volume.change()?;
        fs::rename(path, volume.directory.blob(digest))?;
        self.path = None;
        let stamp = Stamp::of(&held.file).ok();
        let blob = Blob {
            size: held.length,
            space: Arc::clone(&held.space),
            verified: stamp.map(|stamp| Verified {
                stamp,
                at: Instant::now(),
            }),
        };
        volume.index.lock().insert(digest.clone(), blob, reads);
        volume.metrics.filled(held.length);
        Ok(Some(held))
    }
}

impl Drop for Part {
    fn drop(&mut self) {
        if let Some(path) = self.path.take() {
            self.volume.throw_away(path, Arc::clone(&self.held.space));
        }
    }
}
