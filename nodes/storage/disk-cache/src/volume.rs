//! The directory with its index: making room, and adding and removing files. Methods that return `io::Result` block.

use std::collections::HashMap;
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::{Mutex, MutexGuard};
use roadstead_config::DiskCacheSettings;
use roadstead_oci::Digest;
use roadstead_telemetry::metrics::DiskCacheMetrics;
use roadstead_util::format_size;

use crate::demand::Demand;
use crate::directory::{self, Directory, DirectoryLock};
use crate::index::{Blob, Index, Shortage, Tier};
use crate::space::{Limits, Space, Usage, on_disk};

#[derive(Debug)]
pub(crate) struct Volume {
    pub(crate) directory: Directory,
    pub(crate) limits: Limits,
    pub(crate) usage: Arc<Usage>,
    pub(crate) metrics: DiskCacheMetrics,
    /// Never held during I/O.
    pub(crate) index: Mutex<Index>,
    pub(crate) demand: Mutex<Demand>,
    max_size: u64,
    /// Held during each change of the directory, and only by blocking threads.
    lock: Mutex<Option<DirectoryLock>>,
    is_open: AtomicBool,
    /// Files to remove. Their space counts until then.
    garbage: Mutex<Vec<(PathBuf, Arc<Space>)>>,
    /// Whether the pins of the previous process still apply: this one has yet to find its own.
    inherits_pins: AtomicBool,
    has_unsaved_pins: AtomicBool,
    has_excess_pins: AtomicBool,
}

/// The permission to change the directory.
pub(crate) struct Changing<'a> {
    _lock: MutexGuard<'a, Option<DirectoryLock>>,
}

impl Volume {
    pub(crate) fn new(settings: &DiskCacheSettings, metrics: DiskCacheMetrics) -> Self {
        let limits = Limits::of(settings.max_size);
        Self {
            directory: Directory::below(&settings.dir),
            limits,
            usage: Arc::default(),
            metrics,
            index: Mutex::new(Index::new(limits.bytes)),
            demand: Mutex::default(),
            max_size: settings.max_size,
            lock: Mutex::default(),
            is_open: AtomicBool::new(false),
            garbage: Mutex::default(),
            inherits_pins: AtomicBool::new(!settings.pinned.is_empty()),
            has_unsaved_pins: AtomicBool::new(false),
            has_excess_pins: AtomicBool::new(false),
        }
    }

    /// Whether this process has the directory.
    pub(crate) fn is_open(&self) -> bool {
        self.is_open.load(Ordering::SeqCst)
    }

    /// Locks and reads the directory, and brings it within the limits.
    pub(crate) fn open(&self) -> io::Result<()> {
        let mut lock = self.lock.lock();
        let taken = self.directory.lock()?;
        let found = self.directory.scan()?;
        if self.inherits_pins.load(Ordering::SeqCst) {
            let pinned = self.directory.read_pinned();
            let mut index = self.index.lock();
            if self.inherits_pins.load(Ordering::SeqCst) {
                index.set_pinned(pinned);
            }
        }
        self.garbage.lock().clear();
        for file in found {
            let (size, space) = (file.metadata.len(), Space::new(&self.usage));
            space.grow_to(size);
            if let Some(digest) = file.digest {
                let blob = Blob {
                    size,
                    space,
                    verified: None,
                };
                self.index.lock().insert(digest, blob, 0);
            } else {
                self.throw_away(file.path, space);
            }
        }
        let trimmed = self.trim();
        trimmed.inspect_err(|_| self.index.lock().clear())?;
        *lock = Some(taken);
        self.is_open.store(true, Ordering::SeqCst);
        self.report_space();
        tracing::info!(
            dir = %self.directory.path().display(),
            "the disk cache holds {} of {}, in {} files",
            format_size(self.usage.bytes()),
            format_size(self.max_size),
            self.usage.files(),
        );
        Ok(())
    }

    /// After `maxsize` was lowered, the limit takes precedence over pins.
    fn trim(&self) -> io::Result<()> {
        self.remove_garbage()?;
        let mut index = self.index.lock();
        let (victims, _) = index.victims(self.shortage(0), Tier::Pinned);
        self.evict(&mut index, &victims);
        drop(index);
        self.remove_garbage()
    }

    /// Waits for other changes to end, and checks that the directory is still the locked one.
    pub(crate) fn change(&self) -> io::Result<Changing<'_>> {
        let mut lock = self.lock.lock();
        let Some(held) = &*lock else {
            return Err(io::Error::other("the directory is not open"));
        };
        if let Err(error) = self.directory.check(held) {
            *lock = None;
            self.index.lock().clear();
            self.is_open.store(false, Ordering::SeqCst);
            return Err(error);
        }
        self.remove_garbage()?;
        Ok(Changing { _lock: lock })
    }

    /// Removes garbage, and saves the pins.
    pub(crate) fn tidy(&self) -> io::Result<()> {
        let _changing = self.change()?;
        if !self.has_unsaved_pins.swap(false, Ordering::SeqCst) {
            return Ok(());
        }
        let most = usize::try_from(self.limits.files).unwrap_or(usize::MAX);
        let pinned = self.index.lock().pinned().clone();
        let pinned: Vec<_> = pinned.into_iter().take(most).collect();
        let saved = self.directory.write_pinned(&pinned);
        saved.inspect_err(|_| self.has_unsaved_pins.store(true, Ordering::SeqCst))
    }

    /// Reserves space for a file of this length, by evicting others. Returns false, and evicts nothing, if pinned, open
    /// and unfinished files leave no room.
    pub(crate) fn reserve(
        &self,
        _changing: &Changing<'_>,
        space: &Space,
        size: u64,
    ) -> io::Result<bool> {
        let more = space.lacking(size);
        let on_disk = self.directory.lacking_on_disk(more)?;
        let mut lacking = self.shortage(more);
        let is_disk_short = on_disk > lacking.bytes;
        lacking.bytes = lacking.bytes.max(on_disk);
        let mut index = self.index.lock();
        let (victims, left) = index.victims(lacking, Tier::ReadAgain);
        if is_disk_short && left.bytes > 0 {
            let text = "the disk is full; make room on it, or lower storage.cache.disk.maxsize";
            return Err(io::Error::new(ErrorKind::StorageFull, text));
        }
        if left != Shortage::default() {
            return Ok(false);
        }
        self.evict(&mut index, &victims);
        drop(index);
        self.remove_garbage()?;
        space.grow_to(size);
        self.report_space();
        Ok(true)
    }

    fn shortage(&self, more: u64) -> Shortage {
        let bytes = self.usage.bytes().saturating_add(more);
        Shortage {
            bytes: bytes.saturating_sub(self.limits.bytes),
            files: self.usage.files().saturating_sub(self.limits.files),
        }
    }

    fn evict(&self, index: &mut Index, victims: &[Digest]) {
        for digest in victims {
            self.remove(index, digest);
            self.metrics.evicted();
        }
    }

    /// Forgets a blob at once. Its file goes with the next change of the directory.
    pub(crate) fn remove(&self, index: &mut Index, digest: &Digest) {
        if let Some(blob) = index.remove(digest) {
            self.throw_away(self.directory.blob(digest), blob.space);
        }
    }

    pub(crate) fn throw_away(&self, path: PathBuf, space: Arc<Space>) {
        self.garbage.lock().push((path, space));
    }

    fn remove_garbage(&self) -> io::Result<()> {
        loop {
            let Some((path, space)) = self.garbage.lock().pop() else {
                return Ok(());
            };
            if let Err(error) = directory::remove(&path) {
                self.throw_away(path, space);
                return Err(error);
            }
        }
    }

    pub(crate) fn report_space(&self) {
        self.metrics.set_space(self.usage.bytes(), self.max_size);
    }

    /// Whether the cache takes a blob, as far as its size decides.
    pub(crate) fn admits(&self, digest: &Digest, size: u64) -> bool {
        let is_wanted = || self.demand.lock().is_repeated(digest);
        let is_pinned = || self.index.lock().is_pinned(digest);
        size <= self.limits.largest
            || (on_disk(size) <= self.limits.bytes && (is_wanted() || is_pinned()))
    }

    pub(crate) fn set_pinned(&self, pinned: HashMap<Digest, u64>) {
        let sizes = pinned.values().map(|size| on_disk(*size));
        let (bytes, files) = (sizes.fold(0, u64::saturating_add), pinned.len() as u64);
        let beyond_files = files.saturating_sub(self.limits.files) * (bytes / files.max(1));
        let excess = bytes.saturating_sub(self.limits.bytes).max(beyond_files);
        self.metrics.set_pinned(bytes, excess);
        if !self.has_excess_pins.swap(excess > 0, Ordering::SeqCst) && excess > 0 {
            tracing::warn!(
                "the pinned images do not fit into the disk cache: they need {} in {files} files, and it has room for {} in {}; \
                 some cannot be pulled during an outage; raise storage.cache.disk.maxsize, or pin fewer repositories",
                format_size(bytes),
                format_size(self.limits.bytes),
                self.limits.files,
            );
        }
        let mut index = self.index.lock();
        self.inherits_pins.store(false, Ordering::SeqCst);
        if *index.pinned() != pinned {
            index.set_pinned(pinned);
            self.has_unsaved_pins.store(true, Ordering::SeqCst);
        }
    }
}
