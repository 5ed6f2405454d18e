//! Fuzz targets for the parsers of this project: each takes any bytes, and must neither panic nor need much memory.
//!
//! The tests run each on its files in `seeds/`; `tests/fuzz/run` lets a fuzzer drive them.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use roadstead_archive::{
    ImageOutcome, ImportOptions, Layout, Observer, Progress, Receiver, Renaming, Selection, import,
};
use roadstead_commands::{ImageReply, ImageStatus, ImportBatch};
use roadstead_config::Config;
use roadstead_content::Content;
use roadstead_images::{ChangeFilter, HistoryQuery, history_page};
use roadstead_metadata_client::{LocalMetadata, LogLocation};
use roadstead_oci::{Algorithm, ByteRange, ContentRange, Digest, Name};
use roadstead_replication::FeedPage;
use roadstead_storage_driver::layout::own::{JOURNAL, REPLICATION_PENDING};
use roadstead_storage_driver::{Driver, MemoryDriver};
use roadstead_util::system_clock;

/// Returns whether the bytes were accepted, as each seed is.
pub type Target = fn(&[u8]) -> bool;

/// By the name of its directory in `seeds/`.
pub const TARGETS: [(&str, Target); 6] = [
    ("tar", tar),
    ("layout", layout),
    ("ranges", ranges),
    ("feed", feed),
    ("journal", journal),
    ("yaml", yaml),
];

/// Any file that `import` is given, except a compressed one: libraries decompress it, to any size.
fn tar(bytes: &[u8]) -> bool {
    if matches!(
        bytes,
        [0x1f, 0x8b, ..] | [0x28, 0xb5, ..] | [0x50, 0x2a, ..]
    ) {
        return false;
    }
    let home = tempfile::tempdir().expect("a directory");
    fs::write(home.path().join("file"), bytes).expect("a file");
    imports(&home.path().join("file"))
}

/// A directory with a blob for each line. `@N` stands for the digest of an earlier line, which no fuzzer could guess. The
/// last line is the list of images; `#N` stands for a digest's digits.
fn layout(bytes: &[u8]) -> bool {
    const LINES: usize = 10;
    let (home, mut digests) = (
        tempfile::tempdir().expect("a directory"),
        Vec::<Digest>::new(),
    );
    let blobs = home.path().join("blobs/sha256");
    fs::create_dir_all(&blobs).expect("a directory");
    let mut content = String::new();
    for line in String::from_utf8_lossy(bytes).lines().take(LINES) {
        line.clone_into(&mut content);
        for (number, digest) in digests.iter().enumerate() {
            content = content.replace(&format!("@{number}"), digest.as_str());
            content = content.replace(&format!("#{number}"), digest.hex());
        }
        let digest = Digest::of(Algorithm::Sha256, content.as_bytes());
        fs::write(blobs.join(digest.hex()), &content).expect("a file");
        digests.push(digest);
    }
    let list = if content.starts_with('[') {
        "manifest.json"
    } else {
        "index.json"
    };
    fs::write(home.path().join(list), content).expect("a file");
    imports(home.path())
}

/// Whether a dry run finds an image.
fn imports(path: &Path) -> bool {
    let Ok(layout) = Layout::open(path) else {
        return false;
    };
    let options = ImportOptions {
        selection: Selection::new(&[], &[]).expect("no patterns"),
        renaming: Renaming::default(),
        overwrite: false,
        undelivered: roadstead_archive::UndeliveredFiles::default(),
    };
    with_content(async |content| {
        let (mut found, no_peer) = (AnyImage(false), async |_: &_, _: &_| Ok(None));
        let importing = import(
            &content,
            &layout,
            &options,
            None::<NoRegistry>,
            no_peer,
            &mut found,
        );
        Box::pin(importing).await.is_ok() && found.0
    })
}

struct AnyImage(bool);

impl Observer for AnyImage {
    fn image(&mut self, outcome: ImageOutcome) {
        self.0 |= outcome.status == ImageStatus::Imported;
    }

    fn progress(&mut self, _progress: Progress) {}
}

struct NoRegistry(MemoryDriver);

impl Receiver for NoRegistry {
    fn store(&self) -> &dyn Driver {
        &self.0
    }

    async fn deliver(&mut self, _: ImportBatch, _: &mut Vec<ImageReply>) -> Result<(), String> {
        Err("a dry run delivers nothing".to_owned())
    }
}

/// An empty registry, whose tasks end with the work.
fn with_content(work: impl AsyncFnOnce(Arc<Content>) -> bool) -> bool {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    runtime.expect("a runtime").block_on(async {
        let log = LocalMetadata::open(LogLocation::Memory, system_clock()).expect("a log");
        let opening = Content::open(
            Arc::new(MemoryDriver::new()),
            Arc::new(log),
            Config::default(),
        );
        work(Box::pin(opening).await.expect("a registry")).await
    })
}

/// `Range` and `Content-Range`. No response may reach beyond its blob, or be longer.
fn ranges(bytes: &[u8]) -> bool {
    let text = String::from_utf8_lossy(bytes);
    let mut is_accepted = text
        .trim()
        .parse::<ContentRange>()
        .is_ok_and(|it| it.length() > 0);
    for length in [0, 1, 1000, u64::MAX] {
        let parts = match ByteRange::parse(&text, length) {
            ByteRange::Whole | ByteRange::Unsatisfiable => continue,
            ByteRange::Part(part) => vec![part],
            ByteRange::Parts(parts) => parts,
        };
        assert!(parts.iter().all(|it| it.start < it.end && it.end <= length));
        let sent = parts.iter().map(|it| it.end - it.start);
        assert!(sent.fold(0, u64::saturating_add) <= length);
        is_accepted = true;
    }
    is_accepted
}

/// A page of a peer's changes. A site passes them on, so it must read again what it writes.
fn feed(bytes: &[u8]) -> bool {
    let Ok(page) = serde_json::from_slice::<FeedPage>(bytes) else {
        return false;
    };
    let written = serde_json::to_vec(&page).expect("JSON");
    assert_eq!(
        serde_json::from_slice::<FeedPage>(&written).ok(),
        Some(page)
    );
    true
}

/// The same bytes as a batch and as a segment of the repository `app`, up to the rows of its history.
fn journal(bytes: &[u8]) -> bool {
    with_content(async |content| {
        let name: Name = "app".parse().expect("a name");
        let segment = format!(
            "{}/0000000000000001-a-1",
            Digest::of(Algorithm::Sha256, b"app").hex()
        );
        for path in [
            JOURNAL.join(&segment),
            REPLICATION_PENDING.join("0000000000000001-a"),
        ] {
            let (path, store) = (path.expect("a path"), &content.backend.store);
            store
                .put_one(&path, bytes.to_vec().into())
                .await
                .expect("written");
        }
        let mut has_rows = false;
        for is_grouped in [false, true] {
            let query = HistoryQuery {
                name: &name,
                only: None,
                filter: ChangeFilter::default(),
                from: 0,
                rows: 100,
                is_grouped,
            };
            let page = Box::pin(history_page(
                &content.backend.store,
                &content.backend.journal,
                &query,
            ))
            .await;
            has_rows |= page.is_ok_and(|it| !it.rows.is_empty());
        }
        has_rows
    })
}

/// A configuration, whose comments `# REGISTRY_…=…` are variables.
fn yaml(bytes: &[u8]) -> bool {
    let text = String::from_utf8_lossy(bytes);
    let variables = text
        .lines()
        .filter_map(|it| it.strip_prefix("# ")?.split_once('='));
    let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));
    Config::load_to_check(&text, variables)
        .map_err(|it| it.to_string())
        .is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Damaged copies of each seed.
    const COPIES: usize = 25;

    #[test]
    fn each_target_accepts_its_seeds_and_outlasts_their_damage() {
        for (name, target) in TARGETS {
            let seeds = Path::new(env!("CARGO_MANIFEST_DIR"))
                .join("seeds")
                .join(name);
            for seed in fs::read_dir(seeds).unwrap().map(|it| it.unwrap().path()) {
                let bytes = fs::read(&seed).unwrap();
                assert!(target(&bytes), "{}", seed.display());
                for at in (0..bytes.len()).step_by(bytes.len().div_ceil(COPIES)) {
                    target(&bytes[..at]);
                    target(&[&bytes[..at], b"9", &bytes[at + 1..]].concat());
                }
            }
        }
    }
}
