use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use roadstead_config::Config;
use roadstead_oci::{Algorithm, Digest, Name};
use roadstead_repository::MirrorScope;
use roadstead_storage_driver::{
    Driver, DriverCall, Intercepted, Interceptor, MemoryDriver, Operation, Put, StoreError,
    StorePath, layout,
};
use serde_json::json;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::files::HashedFile;

fn digest(bytes: &[u8]) -> Digest {
    Digest::of(Algorithm::Sha256, bytes)
}

fn app() -> Name {
    "app".parse().unwrap()
}

async fn put(store: &dyn Driver, path: StorePath, content: impl Into<bytes::Bytes>) {
    let content = content.into();
    store.put(vec![Put { path, content }]).await.unwrap();
}

/// Stores a tagged manifest, without anything that it references.
async fn tag(store: &dyn Driver, tag: &str, manifest: serde_json::Value) -> Digest {
    let text = manifest.to_string();
    let stored = digest(text.as_bytes());
    put(store, layout::blob_data(&stored), text).await;
    for link in [
        layout::revision_link(&app(), &stored),
        layout::tag_current(&app(), &tag.parse().unwrap()),
    ] {
        put(store, link, stored.to_string()).await;
    }
    stored
}

fn descriptor(bytes: &[u8]) -> serde_json::Value {
    json!({"mediaType": "a/b", "digest": digest(bytes), "size": bytes.len()})
}

async fn verify(
    store: &Arc<dyn Driver>,
    config: &Config,
    mirrors: MirrorScope,
) -> Result<VerifyReport, VerifyError> {
    let verifier = StoreVerifier::new(
        Arc::clone(store),
        config,
        mirrors,
        true,
        CancellationToken::new(),
    );
    verifier.run(Some(ContentCheck::Continued), &|_| {}).await
}

fn memory() -> Arc<dyn Driver> {
    Arc::new(MemoryDriver::new())
}

#[tokio::test]
async fn content_that_is_absent_on_purpose_is_no_damage() {
    let store = memory();
    let mut foreign = descriptor(b"foreign");
    foreign["urls"] = json!(["https://example.com/layer"]);
    tag(
        &*store,
        "image",
        json!({"schemaVersion": 2, "config": descriptor(b"config"), "layers": [foreign]}),
    )
    .await;
    tag(
        &*store,
        "index",
        json!({"schemaVersion": 2, "manifests": [descriptor(b"platform")]}),
    )
    .await;

    let mut config = Config::default();
    let strict = verify(&store, &config, MirrorScope::None).await.unwrap();
    let found: Vec<_> = strict
        .findings
        .iter()
        .map(|it| (it.kind, it.images.join(" ")))
        .collect();
    let expected = [
        (DamageKind::MissingManifest, "app:index".to_owned()),
        (DamageKind::MissingBlob, "app:image".to_owned()),
    ];
    assert_eq!(found, expected);

    assert_eq!(
        verify(&store, &config, MirrorScope::All)
            .await
            .unwrap()
            .findings,
        []
    );
    config.validation.disabled = true;
    let lenient = verify(&store, &config, MirrorScope::None).await.unwrap();
    assert_eq!(lenient.findings, strict.findings[1..]);
}

#[tokio::test]
async fn the_loss_of_most_content_stops_the_check() {
    let store = memory();
    let layers: Vec<_> = (0..200_u8).map(|n| descriptor(&[n])).collect();
    tag(
        &*store,
        "v1",
        json!({"schemaVersion": 2, "config": descriptor(b"config"), "layers": layers}),
    )
    .await;
    let never_pushed = verify(&store, &Config::default(), MirrorScope::None).await;
    assert_eq!(never_pushed.unwrap().findings.len(), 201);

    for layer in (0..200_u8).map(|n| digest(&[n])) {
        put(
            &*store,
            layout::layer_link(&app(), &layer),
            layer.to_string(),
        )
        .await;
    }
    let missing = verify(&store, &Config::default(), MirrorScope::None).await;
    assert!(
        matches!(missing, Err(VerifyError::NotMounted(_))),
        "{missing:?}"
    );

    for n in 0..200_u8 {
        put(&*store, layout::blob_data(&digest(&[n])), "other").await;
    }
    let damaged = verify(&store, &Config::default(), MirrorScope::None).await;
    assert!(
        matches!(damaged, Err(VerifyError::MostlyDamaged)),
        "{damaged:?}"
    );
}

/// Before the n-th opening of a file, stores the n-th content; fails for `None`, and after the last. The same content is not
/// written again: with another time, it would be another file.
#[derive(Debug)]
struct ChangingFile(Arc<dyn Driver>, Vec<Option<&'static str>>, AtomicUsize);

impl Interceptor for ChangingFile {
    async fn before(&self, call: &DriverCall<'_>) -> Result<(), StoreError> {
        if call.operation == Operation::Open {
            let opening = self.2.fetch_add(1, Ordering::SeqCst);
            let content = self.1.get(opening).copied().flatten();
            let content = content.ok_or(StoreError::Vanished)?;
            if self.1[..opening].last() != Some(&Some(content)) {
                put(&*self.0, call.paths[0].clone(), content).await;
            }
        }
        Ok(())
    }
}

#[tokio::test]
async fn only_two_equal_wrong_reads_are_damage() {
    for (reads, expected) in [
        ([Some("wrong"), Some("wrong")], Some(ContentState::Damaged)),
        ([Some("wrong"), Some("right")], Some(ContentState::Sound)),
        ([None, Some("right")], Some(ContentState::Sound)),
        ([Some("wrong"), Some("other")], None),
        ([Some("wrong"), None], None),
        ([None, Some("wrong")], None),
        ([None, None], None),
    ] {
        let store = memory();
        let changing = Intercepted::with(
            Arc::clone(&store),
            ChangingFile(store, reads.into(), AtomicUsize::new(0)),
        );
        let records = DamageRecords::new(Arc::new(changing), true, || {});
        assert_eq!(
            records.examine(&digest(b"right")).await.ok(),
            expected,
            "{reads:?}"
        );
        assert_eq!(
            records.count() == 1,
            expected == Some(ContentState::Damaged),
            "{reads:?}"
        );
    }
}

#[tokio::test]
async fn a_record_ends_when_another_program_replaces_the_file() {
    for size in [10, 2 << 20] {
        let (store, right) = (memory(), vec![7; size]);
        let blob = digest(&right);
        put(&*store, layout::blob_data(&blob), right[1..].to_vec()).await;
        let [finder, node] = [0; 2].map(|_| DamageRecords::new(Arc::clone(&store), true, || {}));
        node.refresh().await.unwrap();
        assert_eq!(finder.examine(&blob).await.unwrap(), ContentState::Damaged);
        node.refresh().await.unwrap();
        assert!(node.is_damaged(&blob).await.unwrap());

        put(&*store, layout::blob_data(&blob), right).await;
        assert!(!node.is_damaged(&blob).await.unwrap());
        finder.refresh().await.unwrap();
        assert_eq!(finder.count(), 0);
    }
}

#[tokio::test]
async fn a_tag_gets_only_the_manifest_that_it_provably_had() {
    let (old, new, unknown) = (digest(b"old"), digest(b"new"), digest(b"unknown"));
    let changed = Digest::from_parts(Algorithm::Sha256, &new.hex().replacen('1', "2", 1)).unwrap();
    let v1 = "v1".parse().unwrap();
    for (history, current, expected) in [
        (vec![&old, &new], Some(&changed), Some(&new)),
        (vec![&old, &new], Some(&unknown), None),
        (vec![&old, &new], None, None),
        (vec![&old, &new], Some(&new), None),
        (vec![&new], Some(&unknown), Some(&new)),
        (vec![&new], None, Some(&new)),
        (vec![], Some(&changed), None),
    ] {
        let store = memory();
        for entry in &history {
            put(
                &*store,
                layout::tag_index(&app(), &v1, entry),
                entry.to_string(),
            )
            .await;
        }
        let intended = intended_target(&*store, (&app(), &v1), current, Some(&old)).await;
        assert_eq!(
            intended.unwrap().as_ref(),
            expected,
            "{history:?} {current:?}"
        );
    }
}

#[test]
fn stored_and_sent_formats_are_frozen() {
    fn same<T: serde::Serialize + serde::de::DeserializeOwned>(line: &str) {
        let read: T = serde_json::from_str(line).unwrap();
        assert_eq!(serde_json::to_string(&read).unwrap(), line);
    }
    let lines: Vec<&str> = include_str!("../tests/golden/files-1.txt")
        .lines()
        .collect();
    let record = files::record_of(&digest(b"")).unwrap();
    assert_eq!(record.path.as_str(), lines[0]);
    same::<HashedFile>(lines[1]);
    same::<HashProgress>(lines[2]);
    same::<ScheduledRun>(lines[3]);
    same::<Vec<Repair>>(lines[4]);
}
