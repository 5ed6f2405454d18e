//! A layer of 500 GB, in a bucket that has Amazon's limits and keeps only the lengths of objects.

use std::time::Duration;

use roadstead_config::S3Settings;
use roadstead_mock_http::{BucketOptions, MockBucket};
use roadstead_storage_driver::{
    FileStore as _, PublishAttempt, PublishOutcome, StagedUpload, UploadStore as _,
};

use crate::cases::{connect, path};
use crate::server::{ADMIN, credentials};

const LAYER: u64 = 500_000_000_000;

fn settings(bucket: &MockBucket) -> S3Settings {
    S3Settings {
        endpoint: Some(bucket.server.url()),
        force_path_style: true,
        credentials: Some(credentials(ADMIN)),
        ..S3Settings::new("large")
    }
}

/// `None` is the length that one request has.
async fn the_store_joins(segment_length: Option<u64>) {
    let bucket = MockBucket::start(BucketOptions::default());
    let driver = connect(settings(&bucket)).await;

    let longest = segment_length.unwrap_or_else(|| driver.largest_segment());
    let segments = Vec::from_iter((0..LAYER.div_ceil(longest)).map(|number| StagedUpload {
        staging_key: format!("segment.{number}"),
        length: longest.min(LAYER - number * longest),
    }));
    for segment in &segments {
        let key = format!("roadstead/uploads/{}", segment.staging_key);
        bucket.put_zeros(&key, segment.length);
    }

    let target = path("/docker/registry/v2/blobs/large/data");
    let published = driver.publish(&segments, &target, PublishAttempt::First);
    assert_eq!(published.await.expect("published"), PublishOutcome::New);
    assert_eq!(driver.stat(&target).await.expect("there").size, LAYER);

    let read = bucket.traffic().sent_bytes;
    assert_eq!(read, 0, "bytes have passed through the registry");
    let staged = driver.staged_bytes().await.expect("listed");
    assert_eq!(staged, LAYER, "intermediate objects are left");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "ten thousand requests"]
async fn the_segments_of_one_request_are_joined() {
    the_store_joins(None).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "forty thousand requests"]
async fn more_chunks_of_a_gateway_than_an_object_has_parts_are_joined() {
    the_store_joins(Some(32 << 20)).await;
}

/// The first attempt has ended at another node, after the client's timeout.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retry_need_not_read_a_layer_that_is_newer_than_its_upload() {
    let bucket = MockBucket::start(BucketOptions::default());
    let driver = connect(settings(&bucket)).await;
    let staged = [StagedUpload {
        staging_key: "segment".to_owned(),
        length: LAYER,
    }];

    // The times of a store have whole seconds.
    for key in ["older", "roadstead/uploads/segment", "newer"] {
        bucket.put_zeros(key, LAYER);
        tokio::time::sleep(Duration::from_secs(1)).await;
    }

    for (target, attempt, outcome) in [
        ("/newer", PublishAttempt::Again, PublishOutcome::Identical),
        ("/newer", PublishAttempt::First, PublishOutcome::Existed),
        ("/older", PublishAttempt::Again, PublishOutcome::Existed),
    ] {
        let published = driver.publish(&staged, &path(target), attempt).await;
        assert_eq!(published.expect("published"), outcome, "{target}");
    }
}
