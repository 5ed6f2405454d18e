//! The cost of listing very many tags, and of deleting a manifest among them, in calls to the store.
//! `ROADSTEAD_TAGS=100000 cargo nextest run --release -p roadstead-content --no-capture many_tags` prints the times.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use roadstead_config::Config;
use roadstead_journal::{Cause, LinkChange};
use roadstead_metadata_client::{LocalMetadata, LogLocation};
use roadstead_oci::{Algorithm, Digest, Reference};
use roadstead_storage_driver::{FilesystemDriver, MeteredDriver};
use roadstead_util::system_clock;
use tempfile::TempDir;
use tokio::time::Instant;

use super::*;
use crate::changes::{Origin, TagUpdate};
use crate::content::Content;
use crate::manifests::push::ManifestPush;

#[expect(clippy::disallowed_methods, reason = "sets the size of the test")]
fn measured_count() -> Option<usize> {
    let asked = std::env::var("ROADSTEAD_TAGS").ok()?;
    Some(asked.parse().expect("a number of tags"))
}

/// In memory, unless times are measured. A disk that discards each freed block at once takes minutes to delete 20,000
/// files and directories while other tests write gigabytes.
fn root() -> TempDir {
    let in_memory = measured_count()
        .is_none()
        .then(|| TempDir::new_in("/dev/shm").ok());
    in_memory
        .flatten()
        .unwrap_or_else(|| TempDir::new().unwrap())
}

/// A unique manifest.
fn manifest(which: &str) -> String {
    format!(
        r#"{{"schemaVersion":2,"mediaType":"application/vnd.oci.image.index.v1+json","manifests":[],"annotations":{{"which":"{which}"}}}}"#
    )
}

/// Writes the same files as a push, without syncing them.
fn tag(root: &Path, name: &Name, tag: &str, digest: &Digest) {
    let tag = tag.parse().unwrap();
    for path in [
        layout::tag_current(name, &tag),
        layout::tag_index(name, &tag, digest),
    ] {
        let path = root.join(path.relative());
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, digest.to_string()).unwrap();
    }
}

fn deleting() -> Config {
    let mut config = Config::default();
    config.storage.delete_enabled = true;
    config
}

#[tokio::test]
async fn many_tags_need_few_calls_to_the_store() {
    let (root, name): (_, Name) = (root(), "app".parse().unwrap());
    let calls = Arc::<AtomicUsize>::default();
    let counted = Arc::clone(&calls);
    let meter = Arc::new(move |_driver, _action, _took| {
        counted.fetch_add(1, Ordering::Relaxed);
    });
    let store = Arc::new(FilesystemDriver::open(root.path()).unwrap());
    let metadata = Arc::new(LocalMetadata::open(LogLocation::Memory, system_clock()).unwrap());
    let driver = Arc::new(MeteredDriver::new(store, meter));
    let registry = Content::open(driver, metadata, deleting()).await.unwrap();
    let mut digests = Vec::new();
    for which in ["few", "most"] {
        let push = ManifestPush {
            name: &name,
            reference: &Reference::Tag(which.parse().unwrap()),
            tags: Vec::new(),
            content_type: None,
            bytes: manifest(which).into(),
        };
        registry.manifests.push(push).await.unwrap();
        digests.push(Digest::of(Algorithm::Sha256, manifest(which).as_bytes()));
    }
    let count = measured_count().unwrap_or(3000);
    for number in 0..count {
        let digest = &digests[usize::from(number % 100 != 0)];
        tag(root.path(), &name, &format!("v{number:07}"), digest);
    }
    let spent = |began: Instant| (calls.swap(0, Ordering::Relaxed), began.elapsed());

    spent(Instant::now());
    let (began, mut last, mut listed) = (Instant::now(), None::<String>, 0);
    loop {
        let page = registry
            .tags
            .list(&name, last.as_deref(), 1000)
            .await
            .unwrap();
        listed += page.items.len();
        last = page.items.last().map(ToString::to_string);
        if !page.more {
            break;
        }
    }
    assert_eq!(listed, count + 2);
    let (asked, took) = spent(began);
    println!("{count} tags listed by 1000: {asked} calls, {took:?}");
    assert!(asked <= 8 * (count / 1000 + 2), "{asked} calls");

    for (digest, what) in digests.iter().zip(["one tag in 100", "the others"]) {
        let began = Instant::now();
        let origin = Origin::of(Cause::Deletion);
        let removed = registry.manifests.delete(&name, digest, &origin);
        let changes = removed.await.unwrap();
        let (asked, took) = spent(began);
        let tags = changes.len() - 1;
        println!("a manifest deleted with {what} ({tags} tags): {asked} calls, {took:?}");
        assert!(asked <= count / 32 + 40, "{asked} calls");
    }
    assert_eq!(
        registry.tags.list(&name, None, 10).await.unwrap(),
        Page::default()
    );
}

/// The clock is simulated, so only pauses advance it.
#[tokio::test(start_paused = true)]
async fn the_log_gets_time_for_the_audit_lines_of_many_tags() {
    let (root, name): (_, Name) = (root(), "app".parse().unwrap());
    let store = Arc::new(FilesystemDriver::open(root.path()).unwrap());
    let metadata = Arc::new(LocalMetadata::open(LogLocation::Memory, system_clock()).unwrap());
    let registry = Content::open(store, metadata, deleting()).await.unwrap();
    let origin = Origin::of(Cause::Deletion);
    for (count, tenths) in [(500, 0), (2001, 2)] {
        let edit = TagEdit::new(move |editor| {
            for number in 0..count {
                let tag = Reference::Tag(format!("v{number}").parse().unwrap());
                editor.report(LinkChange::new(tag, None, None));
            }
            Box::pin(async { Ok(()) })
        });
        let (began, update) = (Instant::now(), TagUpdate::new(&name, &origin));
        let changes = registry.tags.apply(update, vec![edit]).await.unwrap();
        assert_eq!(
            (changes.len(), began.elapsed().as_millis() / 100),
            (count, tenths)
        );
    }
}
