//! Names, formats, and what may happen between the command's check and the registry's work.

use std::path::Path;
use std::sync::{Arc, Mutex};

use roadstead_commands::{ImageReply, ImageStatus, ImportBatch};
use roadstead_config::Config;
use roadstead_metadata_client::{LocalMetadata, LogLocation};
use roadstead_oci::{Algorithm, Name, Tag};
use roadstead_storage_driver::{MemoryDriver, layout};
use roadstead_util::system_clock;
use serde_json::{Value, json};
use tempfile::{TempDir, tempdir};

use super::importer::Importer;
use super::names::EntryName;
use super::*;
use crate::report::{ImageOutcome, Progress};

const REFERENCE: &str = "org.opencontainers.image.ref.name";
const IMAGE: &str = "io.containerd.image.name";

#[test]
fn entries_are_named_by_the_conventions_of_each_tool() {
    let digest = Digest::of(Algorithm::Sha256, b"");
    for (annotations, expected) in [
        (json!({REFERENCE: "v1"}), ":v1"),
        (json!({REFERENCE: "team/app:v1"}), "team/app:v1"),
        (json!({REFERENCE: "app:v1"}), "app:v1"),
        (json!({REFERENCE: "team/app"}), "team/app:latest"),
        (json!({REFERENCE: "localhost/app:1"}), "app:1"),
        (json!({REFERENCE: "host:5000/app"}), "app:latest"),
        (json!({REFERENCE: "[::1]:5000/a/b:c"}), "a/b:c"),
        (json!({REFERENCE: format!("ghcr.io/a/b@{digest}")}), "a/b:"),
        (
            json!({REFERENCE: format!("ghcr.io/a/b:v2@{digest}")}),
            "a/b:v2",
        ),
        (json!({REFERENCE: digest}), ":"),
        (json!({REFERENCE: ""}), ":"),
        (
            json!({IMAGE: "docker.io/library/alpine:3", REFERENCE: "3"}),
            "library/alpine:3",
        ),
        (json!({IMAGE: "alpine"}), "alpine:latest"),
        (
            json!({"roadstead.repository": "docker.io/a", REFERENCE: "docker.io/a:1"}),
            "docker.io/a:1",
        ),
        (json!({"roadstead.repository": "a/b"}), "a/b:"),
    ] {
        let names = serde_json::from_value(annotations.clone()).unwrap();
        let EntryName { repository, tag } = EntryName::of(&names, true).unwrap();
        let (repository, tag) = (
            repository.map(|it| it.to_string()),
            tag.map(|it| it.to_string()),
        );
        let name = format!(
            "{}:{}",
            repository.unwrap_or_default(),
            tag.unwrap_or_default()
        );
        assert_eq!(name, expected, "{annotations}");
    }
    for invalid in ["../../etc:v1", "Team/App:v1", "a/b:", "1.0+build"] {
        let names = serde_json::from_value(json!({REFERENCE: invalid})).unwrap();
        assert!(EntryName::of(&names, true).is_err(), "{invalid}");
    }
}

/// These bytes are those of a release: add cases, and never edit one.
#[test]
fn the_list_and_the_replies_keep_their_format() {
    let digest = Digest::of(Algorithm::Sha256, b"");
    let list = r#"[{"repository":"a/b","root":["v1","@"],"attachments":[[null,"@"]],"parts":[{"kind":"blob","digest":"@","size":1,"staged":null},{"kind":"foreign","digest":"@","size":1,"staged":null},{"kind":"manifest","digest":"@","size":2,"staged":{"start":0,"end":2}}]}]"#;
    let list = list.replace('@', digest.as_str());
    let images: Vec<Image> = serde_json::from_str(&list).unwrap();
    assert_eq!(serde_json::to_string(&images).unwrap(), list);
    let list = r#"[{"repository":"a","root":[null,"@"],"attachments":[],"parts":[{"kind":"blob","digest":"@","size":1,"staged":{"staging_key":"import.0f","length":1}}]}]"#;
    let list = list.replace('@', digest.as_str());
    let images: Vec<Image> = serde_json::from_str(&list).unwrap();
    assert_eq!(serde_json::to_string(&images).unwrap(), list);
    let replaced = format!(r#"{{"replaced":"{digest}"}}"#);
    for status in [
        r#""imported""#,
        r#""unchanged""#,
        r#"{"failed":"why"}"#,
        &replaced,
    ] {
        let line = format!(r#"{{"image":3,"status":{status},"lacks_part":false}}"#);
        let reply: ImageReply = serde_json::from_str(&line).unwrap();
        assert_eq!(serde_json::to_string(&reply).unwrap(), line);
    }
}

fn put(layout: &Path, bytes: &[u8]) -> Value {
    let digest = Digest::of(Algorithm::Sha256, bytes);
    std::fs::create_dir_all(layout.join("blobs/sha256")).unwrap();
    std::fs::write(layout.join("blobs/sha256").join(digest.hex()), bytes).unwrap();
    json!({"digest": digest, "size": bytes.len()})
}

/// An image without layers.
fn layout_of(name: &str, config: &[u8]) -> TempDir {
    let home = tempdir().unwrap();
    let manifest = json!({"schemaVersion": 2, "config": put(home.path(), config)});
    let mut entry = put(home.path(), manifest.to_string().as_bytes());
    entry["annotations"] = json!({REFERENCE: name});
    let index = json!({"manifests": [entry]}).to_string();
    std::fs::write(home.path().join("index.json"), index).unwrap();
    home
}

async fn importer() -> Importer {
    let metadata = Arc::new(LocalMetadata::open(LogLocation::Memory, system_clock()).unwrap());
    let content = Content::open(Arc::new(MemoryDriver::new()), metadata, Config::default());
    Importer {
        content: content.await.unwrap(),
        audits: false,
    }
}

/// Does other work before the first batch arrives.
struct Delayed<'a, F> {
    importer: &'a Importer,
    meanwhile: Option<F>,
}

impl<F: Future<Output = ()>> Receiver for Delayed<'_, F> {
    fn store(&self) -> &dyn Driver {
        &*self.importer.content.backend.store
    }

    async fn deliver(
        &mut self,
        batch: ImportBatch,
        replies: &mut Vec<ImageReply>,
    ) -> Result<(), String> {
        if let Some(meanwhile) = self.meanwhile.take() {
            meanwhile.await;
        }
        let replies = Mutex::new(replies);
        let reply = |line| replies.lock().unwrap().push(line);
        self.importer
            .store(&batch, &reply)
            .await
            .map_err(|error| error.to_string())
    }
}

impl Observer for Vec<ImageStatus> {
    fn image(&mut self, outcome: ImageOutcome) {
        self.push(outcome.status);
    }

    fn progress(&mut self, progress: Progress) {
        assert!(progress.bytes <= progress.all_bytes, "{progress:?}");
    }
}

async fn run(
    importer: &Importer,
    home: &TempDir,
    meanwhile: impl Future<Output = ()>,
) -> Vec<ImageStatus> {
    let options = ImportOptions {
        selection: Selection::new(&[], &[]).unwrap(),
        renaming: Renaming::default(),
        overwrite: false,
        undelivered: UndeliveredFiles::default(),
    };
    let receiver = Delayed {
        importer,
        meanwhile: Some(Box::pin(meanwhile)),
    };
    let (layout, mut statuses) = (Layout::open(home.path()).unwrap(), Vec::new());
    let importing = import(
        &importer.content,
        &layout,
        &options,
        Some(receiver),
        async |_, _| Ok(None),
        &mut statuses,
    );
    Box::pin(importing).await.unwrap();
    statuses
}

#[tokio::test]
async fn a_blob_that_is_collected_after_the_check_is_sent_again() {
    let importer = importer().await;
    run(&importer, &layout_of("first:v1", b"{}"), async {}).await;
    let data = layout::blob_data(&Digest::of(Algorithm::Sha256, b"{}"));
    let store = &*importer.content.backend.store;
    let collect = async { store.remove(&data).await.unwrap() };
    let statuses = run(&importer, &layout_of("second:v1", b"{}"), collect).await;
    assert_eq!(statuses, [ImageStatus::Imported]);
    assert_eq!(store.get(&data, 10).await.unwrap(), "{}");
}

#[tokio::test]
async fn a_tag_that_is_pushed_after_the_check_stays() {
    let importer = importer().await;
    let (name, tag): (Name, Tag) = ("app".parse().unwrap(), "v1".parse().unwrap());
    let (tagged, mut pushed) = (|| importer.content.backend.tagged(&name, &tag), None);
    let push = async {
        run(&importer, &layout_of("app:v1", b"pushed"), async {}).await;
        pushed = tagged().await.unwrap();
    };
    let statuses = run(&importer, &layout_of("app:v1", b"imported"), push).await;
    assert!(matches!(&statuses[..], [ImageStatus::Failed(why)] if why.contains("--overwrite")));
    assert!(pushed.is_some());
    assert_eq!(tagged().await.unwrap(), pushed);
}
