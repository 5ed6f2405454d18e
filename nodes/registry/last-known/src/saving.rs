//! Keeps the known links beside the disk cache, for a start during an outage.

use std::cmp::Reverse;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use roadstead_config::{Config, DriverKind};
use roadstead_oci::{Algorithm, Digest, Name, Tag};
use roadstead_util::Problem;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};

use crate::file::{self, TableEncoder, TableHeader};
use crate::link::Link;
use crate::state::{LastKnownState, WINDOW};

const FILE: &str = "last-known";
const UNFINISHED: &str = "last-known.part";

/// The interval of saves when only times have changed.
const SAVE_INTERVAL: Duration = Duration::from_mins(1);

/// Saves in the background take a twentieth of the time, with pauses within these limits.
const SHORTEST_PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_secs(5);

/// The longest wait for a disk that hangs.
const DISK_WITHIN: Duration = Duration::from_secs(5);

/// How long a stopping node waits for its store.
const LAST_ANSWER_WITHIN: Duration = Duration::from_secs(2);

/// The interval of the question whether the disk cache has opened its directory, or the tokens are listed.
const OPEN_INTERVAL: Duration = Duration::from_millis(200);

/// Seconds for which a node may be down and still take an outage for the one that it saw: enough for a reboot. The store
/// may have worked in between, and other nodes may have moved tags.
const SAME_OUTAGE: u64 = 30 * 60;

impl LastKnownState {
    /// Reads the entries of the previous process, once the disk cache has its directory. Returns whether it has.
    pub(crate) async fn restore(&self) -> bool {
        let mut saved = self.saver.saved.lock().await;
        let Some(directory) = self.disk.last_known_directory().filter(|_| saved.is_none()) else {
            return saved.is_some();
        };
        let reading =
            spawn_blocking(move || file::decode(&fs::read_to_string(directory.join(FILE)).ok()?));
        let Ok(Ok(read)) = timeout(DISK_WITHIN, reading).await else {
            return false;
        };
        *saved = Some(0);
        self.table.revise();
        // This process may have deleted since its start.
        let is_late = self.saver.is_serving.load(Ordering::SeqCst)
            && self.health.since_last_success().is_some();
        let Some((header, repositories)) =
            read.filter(|(it, _)| !is_late && it.storage == self.storage_id())
        else {
            return true;
        };
        let is_continued = self.continues(&header);
        if is_continued {
            self.continue_from(header.worked);
        }
        let mut position = self.follower.position.lock();
        *position = header.position;
        position.was_down |= self.is_node() && !header.was_failing;
        for (name, mut entries) in repositories {
            // Another registry may have served the storage in between.
            if !self.is_node() && !self.pinned.contains(&name) {
                for entry in entries.values_mut() {
                    entry.needs_lookup = true;
                }
            }
            self.table.restore(name, entries);
        }
        drop(position);
        self.recheck_all();
        if self.health.is_degraded() {
            self.report_start(&header, is_continued);
        }
        true
    }

    /// Whether the store can have worked for only a short time since the entries were saved, as far as it matters: a single
    /// registry is the only server that changes its storage.
    fn continues(&self, header: &TableHeader) -> bool {
        let longest = match (header.was_failing, self.is_node()) {
            (false, _) => WINDOW,
            (true, true) => SAME_OUTAGE,
            (true, false) => u64::MAX,
        };
        self.now().saturating_sub(header.saved) <= longest
    }

    fn report_start(&self, header: &TableHeader, is_continued: bool) {
        if !is_continued || self.now().saturating_sub(header.worked) >= self.stale {
            tracing::warn!(
                "the last-known content in the disk cache is too old to be served during this storage outage: pulls get 503"
            );
            return;
        }
        if let Some(names) = &header.token_files {
            (self.listings.tokens.restore)(names);
        }
        if let Some(names) = &header.short_names {
            (self.listings.short_names.restore)(names);
        }
        if let Some(names) = &header.mirror_logins {
            (self.listings.mirror_logins.restore)(names);
        }
        tracing::info!(
            notes = self.table.count(),
            "serving the last-known content of the disk cache until the storage answers"
        );
    }

    /// Never ends.
    pub(crate) async fn keep_saved(&self) {
        self.saver.is_serving.store(true, Ordering::SeqCst);
        while !self.restore().await {
            sleep(OPEN_INTERVAL).await;
        }
        let (mut revisions, started) = (self.table.revision.subscribe(), Instant::now());
        loop {
            let (began, was_failing) = (Instant::now(), self.health.is_failing());
            // The first save may precede the listing of the tokens. A registry without users never lists them.
            let lacks_tokens = started.elapsed() < SAVE_INTERVAL && !self.has_token_names();
            revisions.mark_unchanged();
            self.save().await;
            sleep((began.elapsed() * 20).clamp(SHORTEST_PAUSE, LONGEST_PAUSE)).await;
            tokio::select! {
                _revised = revisions.changed() => continue,
                _outage = self.health.until_failing(), if !was_failing => {}
                () = self.health.until_working(), if was_failing => {}
                () = self.until_token_names(), if lacks_tokens => {}
                () = sleep(SAVE_INTERVAL) => {}
            }
            self.table.revise();
        }
    }

    fn has_token_names(&self) -> bool {
        (self.listings.tokens.names)().is_some()
    }

    async fn until_token_names(&self) {
        while !self.has_token_names() {
            sleep(OPEN_INTERVAL).await;
        }
    }

    /// Afterwards the disk has all changes from before the call, or no entries, unless it fails.
    pub(crate) async fn save(&self) {
        let wanted = *self.table.revision.borrow();
        let saving = async {
            let mut saved = Arc::clone(&self.saver.saved).lock_owned().await;
            let is_due = saved.is_some_and(|saved| saved < wanted);
            let Some(directory) = self.disk.last_known_directory().filter(|_| is_due) else {
                return Ok(());
            };
            let revision = *self.table.revision.borrow();
            let encoded = self.encode();
            let writing = spawn_blocking(move || {
                let written = write(&directory, encoded.finish().as_bytes());
                if written.is_ok() || remove(&directory).is_ok() {
                    *saved = Some(revision);
                }
                written
            });
            writing.await.map_err(io::Error::other)?
        };
        let saved = timeout(DISK_WITHIN, saving).await;
        let saved = saved.unwrap_or_else(|_late| Err(io::ErrorKind::TimedOut.into()));
        let Err(error) = saved else {
            return self.saver.unsaved.clear();
        };

        let sentence = "The last-known content cannot be saved in storage.cache.disk.dir, so a restart during a storage outage may lose it: check that disk";
        if self
            .saver
            .unsaved
            .raise(Problem::warning("disk cache", sentence))
        {
            tracing::warn!(%error, "could not save the last-known content in storage.cache.disk.dir: a restart during a storage outage may lose it");
        }
    }

    /// An idle node may not have noticed an outage, and its next start needs to know whether it stopped in one.
    pub(crate) async fn ask_store_at_stop(&self) {
        let is_open = self.is_node() && self.disk.is_enabled() && !self.health.is_failing();
        if let Some(name) = self.table.names().pop().filter(|_| is_open)
            && let Ok(path) = Link::Public.path(&name)
        {
            let answer = timeout(LAST_ANSWER_WITHIN, self.backend().exists(&path)).await;
            let has_failed = !matches!(answer, Ok(Ok(_)));
            self.saver
                .stops_in_outage
                .store(has_failed, Ordering::SeqCst);
        }
    }

    /// Like [`Self::save`] for tags that have been written, but it only appends a line for each that has an entry.
    pub(crate) async fn save_moves(&self, name: &Name, tags: &[Tag]) {
        let is_known = |tag: &&Tag| self.table.get(name, &Link::Tag((*tag).clone())).is_some();
        let known = tags.iter().filter(is_known);
        let lines: String = known.map(|tag| file::moved_line(name, tag)).collect();
        if lines.is_empty() {
            return;
        }
        let (wanted, limit) = (*self.table.revision.borrow(), self.file_limit());
        let appending = async {
            let saved = Arc::clone(&self.saver.saved).lock_owned().await;
            let is_due = saved.is_some_and(|saved| saved < wanted);
            let Some(directory) = self.disk.last_known_directory().filter(|_| is_due) else {
                return Ok(());
            };
            let writing = spawn_blocking(move || -> io::Result<()> {
                let mut file = File::options().append(true).open(directory.join(FILE))?;
                if file.metadata()?.len() + lines.len() as u64 > limit {
                    return Err(io::ErrorKind::FileTooLarge.into());
                }
                file.write_all(lines.as_bytes())?;
                // Concurrent moves share the wait for the disk.
                drop(saved);
                file.sync_data()
            });
            writing.await.map_err(io::Error::other)?
        };
        if let Ok(Err(_not_appended)) = timeout(DISK_WITHIN, appending).await {
            self.save().await;
        }
    }

    /// The old file stays until the new one is complete.
    fn file_limit(&self) -> u64 {
        self.disk.last_known_limit() / 2
    }

    fn encode(&self) -> TableEncoder {
        // Before the entries, which then reflect at least this.
        let position = *self.follower.position.lock();
        let header = TableHeader {
            storage: self.storage_id(),
            saved: self.now(),
            worked: self.last_worked(),
            was_failing: self.health.is_failing()
                || self.saver.stops_in_outage.load(Ordering::SeqCst),
            position,
            token_files: (self.listings.tokens.names)(),
            short_names: (self.listings.short_names.names)(),
            mirror_logins: (self.listings.mirror_logins.names)(),
        };
        let limit = usize::try_from(self.file_limit()).unwrap_or(usize::MAX);
        let (mut writer, mut names) = (TableEncoder::new(header, limit), self.table.names());
        names.sort_by_cached_key(|name| {
            let used = self
                .table
                .read(name, |entries| entries.values().map(|it| it.used).max());
            Reverse((self.pinned.contains(name), used))
        });
        for name in &names {
            self.table
                .read(name, |entries| writer.add(name, entries.iter()));
        }
        if !writer.is_complete && !self.saver.is_cut.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                "the last-known content does not fit into its share of the disk cache: after a restart during a storage outage, some images cannot be pulled; raise storage.cache.disk.maxsize"
            );
        }
        writer
    }

    fn storage_id(&self) -> String {
        let place = match &self.backend().config.storage.driver {
            DriverKind::S3(s3) => {
                let endpoint = s3.endpoint.as_deref().unwrap_or_default();
                ["s3", endpoint, &s3.bucket, &s3.root].join("\n")
            }
            DriverKind::Azure(it) => ["azure", &it.service_url, &it.container, &it.root].join("\n"),
            DriverKind::Gcs(gcs) => ["gcs", &gcs.bucket, &gcs.root].join("\n"),
            DriverKind::Filesystem { .. } | DriverKind::InMemory | DriverKind::Unnamed => {
                String::new()
            }
        };
        let id = format!(
            "{place}\n{}",
            if self.is_node() { "node" } else { "single" }
        );
        Digest::of(Algorithm::Sha256, id.as_bytes()).to_string()
    }
}

fn write(directory: &Path, content: &[u8]) -> io::Result<()> {
    let mut file = File::options()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(directory.join(UNFINISHED))?;
    file.write_all(content)?;
    file.sync_all()?;
    fs::rename(directory.join(UNFINISHED), directory.join(FILE))?;
    File::open(directory)?.sync_all()
}

fn remove(directory: &Path) -> io::Result<()> {
    for name in [FILE, UNFINISHED] {
        match fs::remove_file(directory.join(name)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    File::open(directory)?.sync_all()
}

/// Removes the saved links. For a process that deletes, or lets others delete, without keeping them. Blocks.
pub fn discard_saved_links(config: &Config) {
    if let Some(settings) = &config.storage.disk_cache
        && let Err(error) = remove(&roadstead_disk_cache::last_known_directory(settings))
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::warn!(%error, "could not remove the last-known content in storage.cache.disk.dir: a start during a storage outage may serve content that is deleted now");
    }
}
