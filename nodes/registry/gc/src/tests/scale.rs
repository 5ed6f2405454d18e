//! The requests and the memory of a mark, in a simulated store of any size.
//! `ROADSTEAD_MARK_BLOBS=10000000` sets its size.

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use async_trait::async_trait;
use bytes::Bytes;
use roadstead_oci::{Algorithm, Digest};
use roadstead_repository::{HoldPeriods, Inventory, MirrorScope};
use roadstead_storage_driver::{
    BulkReads, DirectoryEntry, Expected, FencedPut, FencedWrites, FencingToken, FileStore,
    FileVersion, OpenFile, PublishAttempt, PublishOutcome, Put, RemovalOutcome, ScanContent,
    ScannedEntry, ScannedFile, StagedUpload, Stat, StillAllowed, StoreError, StoreKind, StorePath,
    UploadStore, UploadWriter,
};

use crate::*;

type Result<T> = std::result::Result<T, StoreError>;

const MANIFESTS: u64 = 100;
/// Of each manifest; no other manifest references them.
const LAYERS: u64 = 10;
/// With the manifest itself.
const OBJECTS: u64 = LAYERS + 1;
const SHARDS: u64 = 256;

/// The size of a page in a bucket's listing.
const PAGE: u64 = 1000;

/// Repositories of a hundred tagged images each, with one unreferenced blob each.
#[derive(Debug)]
struct SimulatedStore {
    repositories: u64,
    /// The hex digits of each manifest, which a mark compares with its content, and the reverse.
    digests: Vec<String>,
    numbers: std::collections::HashMap<String, u64>,
    listings: AtomicU64,
    reads: AtomicU64,
}

fn mixed(n: u64) -> u64 {
    let n = (n ^ (n >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let n = (n ^ (n >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    n ^ (n >> 31)
}

/// The hex digits of a blob: they end with its number.
fn hex(n: u64) -> String {
    let (shard, mixed) = (n % SHARDS, mixed(n + 1));
    format!("{shard:02x}{mixed:016x}{mixed:016x}{:014x}{n:016x}", 0)
}

fn directory(name: impl Into<String>) -> DirectoryEntry {
    let name = name.into();
    DirectoryEntry {
        name,
        is_directory: true,
    }
}

impl SimulatedStore {
    fn new(repositories: u64) -> Self {
        let digest = |m| {
            let content = Self::manifest(m * OBJECTS);
            let digest = Digest::of(Algorithm::Sha256, &content);
            digest.hex().to_owned()
        };
        let digests: Vec<String> = (0..repositories * MANIFESTS).map(digest).collect();
        let numbers = digests.iter().cloned().zip((0..).map(|m| m * OBJECTS));
        Self {
            repositories,
            numbers: numbers.collect(),
            digests,
            listings: AtomicU64::new(0),
            reads: AtomicU64::new(0),
        }
    }

    fn manifests(&self) -> u64 {
        self.repositories * MANIFESTS
    }

    /// The unreferenced blob of a repository.
    fn orphan(&self, repository: u64) -> u64 {
        self.manifests() * OBJECTS + repository
    }

    fn objects(&self) -> u64 {
        self.orphan(self.repositories)
    }

    fn counted(&self, names: usize) {
        let pages = (names as u64).div_ceil(PAGE).max(1);
        self.listings.fetch_add(pages, Ordering::Relaxed);
    }

    fn manifest(at: u64) -> Bytes {
        let named = |at: u64| format!(r#"{{"digest":"sha256:{}","size":1}}"#, hex(at));
        let layers: Vec<String> = (at + 2..=at + LAYERS).map(named).collect();
        let (config, layers) = (named(at + 1), layers.join(","));
        format!(r#"{{"schemaVersion":2,"config":{config},"layers":[{layers}]}}"#).into()
    }

    fn manifests_of(repository: u64) -> Range<u64> {
        repository * MANIFESTS..(repository + 1) * MANIFESTS
    }

    /// The names in a directory and, for links, their content.
    fn names(&self, path: &[&str]) -> Vec<(String, Option<String>)> {
        let link = |hex: String| (hex.clone(), Some(format!("sha256:{hex}")));
        let own = |at: u64| link(hex(at));
        let manifest = |m: u64| link(self.digests[usize::try_from(m).unwrap()].clone());
        let repository = |name: &&str| name.trim_start_matches('r').parse().unwrap();
        match path {
            ["repositories", name, "_manifests", "revisions", "sha256"] => {
                let manifests = Self::manifests_of(repository(name));
                manifests.map(manifest).collect()
            }
            ["repositories", name, "_manifests", "tags"] => {
                let manifests = Self::manifests_of(repository(name));
                let tag = |m: u64| (format!("t{m}"), manifest(m).1);
                manifests.map(tag).collect()
            }
            ["repositories", name, "_layers", "sha256"] => {
                let manifests = Self::manifests_of(repository(name));
                let layers = manifests.flat_map(|m| m * OBJECTS + 1..(m + 1) * OBJECTS);
                let orphan = self.orphan(repository(name));
                layers.chain([orphan]).map(own).collect()
            }
            ["blobs", "sha256", shard] => {
                let first = u64::from_str_radix(shard, 16).unwrap();
                let all = (first..self.objects()).step_by(usize::try_from(SHARDS).unwrap());
                let layers = all.filter(|at| at % OBJECTS != 0 || *at >= self.orphan(0));
                let manifests = self.digests.iter().filter(|hex| hex.starts_with(shard));
                let all = layers.map(hex).chain(manifests.cloned());
                all.map(|hex| (hex, None)).collect()
            }
            other => panic!("{other:?} is listed"),
        }
    }
}

fn parts(path: &StorePath) -> Vec<&str> {
    path.as_str().split('/').skip(4).collect()
}

#[async_trait]
impl FileStore for SimulatedStore {
    fn name(&self) -> &'static str {
        "simulated"
    }

    fn kind(&self) -> StoreKind {
        StoreKind::Bucket
    }
    async fn stat(&self, path: &StorePath) -> Result<Stat> {
        let once_for_each_mark = &roadstead_storage_driver::layout::own::BACKUP_MARK;
        assert_eq!(path, once_for_each_mark, "a path is checked alone");
        Err(StoreError::NotFound(path.clone()))
    }
    async fn get(&self, path: &StorePath, _limit: usize) -> Result<Bytes> {
        assert!(
            path.as_str().starts_with("/roadstead/retention/"),
            "{path} is read alone"
        );
        Err(StoreError::NotFound(path.clone()))
    }
    async fn open(&self, path: &StorePath) -> Result<OpenFile> {
        Err(StoreError::NotFound(path.clone()))
    }
    async fn list(
        &self,
        path: &StorePath,
        after: Option<&str>,
        _limit: usize,
    ) -> Result<Vec<DirectoryEntry>> {
        assert_eq!(after, None);
        let found: Vec<DirectoryEntry> = match parts(path).as_slice() {
            _ if path.as_str().starts_with("/roadstead/") => Vec::new(),
            ["repositories"] => {
                let names = (0..self.repositories).map(|n| directory(format!("r{n}")));
                names.collect()
            }
            ["repositories", _] => ["_layers", "_manifests"].map(directory).into(),
            ["repositories", _, "_manifests", "revisions"] | ["repositories", _, "_layers"] => {
                vec![directory("sha256")]
            }
            [] => ["blobs", "repositories"].map(directory).into(),
            ["blobs"] => vec![directory("sha256")],
            ["blobs", "sha256"] => (0..SHARDS).map(|n| directory(format!("{n:02x}"))).collect(),
            ["blobs", "sha512"] => return Err(StoreError::NotFound(path.clone())),
            other => panic!("{other:?} is listed"),
        };
        self.counted(found.len());
        Ok(found)
    }
    async fn put(&self, _writes: Vec<Put>) -> Result<()> {
        Err(StoreError::Fenced)
    }
    async fn settle(&self, _paths: &[StorePath]) -> Result<Vec<u64>> {
        Err(StoreError::Fenced)
    }
    async fn remove(&self, _path: &StorePath) -> Result<()> {
        Err(StoreError::Fenced)
    }
}

#[async_trait]
impl FencedWrites for SimulatedStore {
    async fn put_new(&self, _write: Put) -> Result<bool> {
        Err(StoreError::Fenced)
    }
    async fn remove_if_held(
        &self,
        _path: &StorePath,
        _expected: Expected<'_>,
        _is_held: roadstead_storage_driver::IsHeld<'_>,
    ) -> Result<bool> {
        Err(StoreError::Fenced)
    }
    async fn versions(&self, paths: &[StorePath]) -> Result<Vec<FileVersion>> {
        roadstead_storage_driver::MemoryDriver::new()
            .versions(paths)
            .await
    }
    async fn begin_epoch(&self, _epoch: u64) -> Result<()> {
        Err(StoreError::Fenced)
    }
    async fn epochs(&self) -> Result<Vec<u64>> {
        Ok(Vec::new())
    }
    async fn end_epochs(&self, _epochs: &[u64]) -> Result<Duration> {
        Err(StoreError::Fenced)
    }
    async fn put_fenced(&self, _token: FencingToken<'_>, _writes: Vec<FencedPut>) -> Result<()> {
        Err(StoreError::Fenced)
    }
    async fn remove_fenced(
        &self,
        _directories: &[StorePath],
        _still: StillAllowed<'_>,
    ) -> Result<Vec<RemovalOutcome>> {
        Err(StoreError::Fenced)
    }
    async fn prove_fences(&self) -> Result<()> {
        Ok(())
    }
}

#[async_trait]
impl UploadStore for SimulatedStore {
    async fn stage(&self, _hint: &str) -> Result<Box<dyn UploadWriter>> {
        Err(StoreError::Fenced)
    }
    async fn open_staged(&self, _place: &str) -> Result<OpenFile> {
        Err(StoreError::Damaged)
    }
    async fn publish(
        &self,
        _places: &[StagedUpload],
        _target: &StorePath,
        _attempt: PublishAttempt,
    ) -> Result<PublishOutcome> {
        Err(StoreError::Fenced)
    }
    async fn discard(&self, _places: &[String]) -> Result<()> {
        Err(StoreError::Fenced)
    }
    async fn staged(
        &self,
        _before: SystemTime,
        _after: Option<&str>,
        _limit: usize,
    ) -> Result<Vec<String>> {
        Err(StoreError::Fenced)
    }
    async fn sweep(&self, _before: SystemTime) -> Result<usize> {
        Err(StoreError::Fenced)
    }
}

#[async_trait]
impl BulkReads for SimulatedStore {
    async fn list_holding(
        &self,
        path: &StorePath,
        _file: &str,
        _after: Option<&str>,
        _limit: usize,
    ) -> Result<Vec<(String, bool)>> {
        panic!("{path} is listed by pages")
    }
    async fn get_each(&self, paths: &[StorePath], _limit: usize) -> Result<Vec<Result<Bytes>>> {
        self.reads.fetch_add(paths.len() as u64, Ordering::Relaxed);
        let manifest = |path: &StorePath| match parts(path).as_slice() {
            ["blobs", "sha256", _, digest, "data"] => Ok(Self::manifest(self.numbers[*digest])),
            other => panic!("{other:?} is read"),
        };
        Ok(paths.iter().map(manifest).collect())
    }
    async fn scan(
        &self,
        path: &StorePath,
        _file: &str,
        read: ScanContent,
    ) -> Result<Vec<ScannedEntry>> {
        let names = self.names(&parts(path));
        self.counted(names.len());
        let leaf = |(name, held): (String, Option<String>)| {
            // A bucket tells the content of links by their entity tags.
            let content = read.limit().and(held).map(Bytes::from);
            let file = ScannedFile {
                size: 1,
                modified: Some(SystemTime::UNIX_EPOCH),
                content,
            };
            ScannedEntry {
                name,
                is_directory: true,
                file: Some(file),
            }
        };
        Ok(names.into_iter().map(leaf).collect())
    }
}

/// The peak memory of the process, in KiB.
fn memory() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find(|line| line.starts_with("VmHWM:"));
    let digits = line.unwrap().split_ascii_whitespace().nth(1);
    digits.unwrap().parse().unwrap()
}

#[expect(
    clippy::disallowed_methods,
    reason = "sets the size of the simulated store"
)]
fn blobs() -> u64 {
    let asked = std::env::var("ROADSTEAD_MARK_BLOBS");
    asked.map_or(22_000, |asked| asked.parse().expect("a number of blobs"))
}

#[tokio::test]
async fn a_mark_costs_listings_and_later_ones_nothing_else() {
    let store = SimulatedStore::new((blobs() / (MANIFESTS * OBJECTS)).max(1));
    let mut inventory = Inventory::default();
    let before = memory();
    let limit = 50;
    for run in 1..=3 {
        let policy = MarkPolicy {
            untagged: true,
            grace: Duration::from_secs(1),
            now: SystemTime::UNIX_EPOCH + Duration::from_hours(1),
            only: None,
            limit,
            mirrors: &MirrorScope::None,
            periods: HoldPeriods::default(),
            unsaved_uses: &[],
            journal: None,
            may_be_empty: false,
        };
        let marked = mark(&store, &mut inventory, &policy, MarkExtent::All)
            .await
            .unwrap();
        let orphans = usize::try_from(store.repositories).unwrap();
        let linked = orphans.saturating_sub(limit) as u64;
        assert_eq!(marked.needed as u64, store.manifests() * OBJECTS + linked);
        assert_eq!(marked.unneeded.len(), 2 * orphans.min(limit));
        assert_eq!(marked.has_more, orphans > limit);
        let listings = store.listings.swap(0, Ordering::Relaxed);
        let reads = store.reads.swap(0, Ordering::Relaxed);
        // Listings of each repository, its manifests, its tags and pages of its layers; pages of all blobs; the records.
        let each = 5 + (MANIFESTS * LAYERS + 1).div_ceil(PAGE);
        let shards = SHARDS * (store.objects() / SHARDS + 1).div_ceil(PAGE);
        let most_listings =
            store.repositories * each + shards + 2 * (store.repositories / PAGE) + 11;
        assert!(listings <= most_listings, "{listings} of {most_listings}");
        let most_reads = match run {
            1 => store.manifests(),
            _ => 0,
        };
        assert_eq!(reads, most_reads, "in run {run}");
        let (objects, grown) = (store.objects(), memory() - before);
        println!(
            "run {run}: {objects} blobs, {listings} listings, {reads} reads, at most {grown} KiB: {} bytes for each",
            grown * 1024 / objects
        );
    }
}
