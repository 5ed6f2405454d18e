use std::sync::Arc;
use std::time::SystemTime;

use bytes::Bytes;
use roadstead_config::Config;
use roadstead_metadata_client::{LocalMetadata, LogLocation, Timestamp};
use roadstead_oci::{Algorithm, Digest};
use roadstead_storage_driver::{FileStore as _, MemoryDriver, UploadStore as _, layout};
use roadstead_util::system_clock;

use super::*;
use crate::{Content, UploadSession};

/// More than a blob that skips staging.
const SEGMENT: usize = 300_000;

struct Fixture {
    store: MemoryDriver,
    content: Arc<Content>,
    name: Name,
}

impl Fixture {
    async fn new() -> Self {
        let store = MemoryDriver::new();
        store.limit_segments(SEGMENT as u64);
        let metadata = LocalMetadata::open(LogLocation::Memory, system_clock()).unwrap();
        let content = Content::open(
            Arc::new(store.clone()),
            Arc::new(metadata),
            Config::default(),
        );
        Self {
            content: content.await.unwrap(),
            store,
            name: "model".parse().unwrap(),
        }
    }

    async fn open(&self) -> UploadSession {
        let uploads = &self.content.uploads;
        uploads.open(&self.name, Algorithm::Sha256).await.unwrap()
    }

    async fn staged(&self) -> usize {
        self.content.backend.quiesce().await;
        let later = SystemTime::from(Timestamp(u64::MAX / 4));
        self.store.staged(later, None, 99).await.unwrap().len()
    }
}

fn body(content: &[u8]) -> Body {
    let pieces = content.chunks(70_001).map(Bytes::copy_from_slice).map(Ok);
    Body::new(
        futures::stream::iter(Vec::from_iter(pieces)),
        Duration::MAX,
        false,
    )
}

fn ranged(content: &[u8], announced: usize) -> Chunk {
    Chunk {
        range: Some(format!("0-{}", announced - 1).parse().unwrap()),
        ..Chunk::of(body(content))
    }
}

#[tokio::test]
async fn a_request_may_be_longer_than_a_segment() {
    for length in [
        SEGMENT - 1,
        SEGMENT,
        SEGMENT + 1,
        2 * SEGMENT,
        3 * SEGMENT + 7,
    ] {
        for form in ["post", "put", "patch", "patch with a range"] {
            let fixture = Fixture::new().await;
            let uploads = &fixture.content.uploads;
            let bytes: Vec<u8> = (0..=250).cycle().take(length).collect();
            let digest = Digest::of(Algorithm::Sha256, &bytes);

            let mut upload = fixture.open().await;
            let mut chunk = match form {
                "patch with a range" => ranged(&bytes, length),
                _ => Chunk::of(body(&bytes)),
            };
            if form.starts_with("patch") {
                upload = uploads.append(upload, chunk).await.unwrap();
                assert_eq!(upload.state.offset, length as u64);
                chunk = Chunk::empty();
            }
            match form {
                "post" => uploads.push_whole(&fixture.name, &digest, chunk.body).await,
                _ => uploads.complete(upload, &digest, chunk).await,
            }
            .unwrap();

            let stored = fixture.store.get(&layout::blob_data(&digest), length).await;
            assert!(stored.unwrap() == bytes, "{form} of {length}");
            assert_eq!(fixture.staged().await, 0, "{form} of {length}");
        }
    }
}

#[tokio::test]
async fn a_wrong_range_is_refused_also_at_the_end_of_a_segment() {
    for (sent, announced) in [(SEGMENT + 1, SEGMENT), (SEGMENT, SEGMENT + 1)] {
        let fixture = Fixture::new().await;
        let chunk = ranged(&vec![7; sent], announced);

        let appended = fixture
            .content
            .uploads
            .append(fixture.open().await, chunk)
            .await;
        assert!(
            matches!(appended, Err(RegistryError::SizeInvalid)),
            "{appended:?}"
        );
        assert_eq!(fixture.staged().await, 0);
    }
}
