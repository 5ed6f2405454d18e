use roadstead_oci::Algorithm;
use roadstead_storage_driver::{MemoryDriver, UploadStore as _};

use super::*;

const SIZE: u64 = 300_000;

fn content() -> Bytes {
    (0..=250_u8).cycle().take(300_000).collect()
}

/// The only segment of [`content`], in a store without files, after these bytes have arrived.
async fn arrived(bytes: Bytes) -> ArrivingSegment {
    let digest = Digest::of(Algorithm::Sha256, &content());
    let transfer = Transfer::new(&"a".parse().unwrap(), &digest);
    let mut hasher = Hasher::new(Algorithm::Sha256);
    let segment = ArrivingSegment::new(&transfer, SIZE, 0, hasher.clone());
    let stage = MemoryDriver::new().stage("a").await.unwrap();
    for piece in bytes.chunks(70_000) {
        hasher.update(piece);
        segment.written(vec![Bytes::copy_from_slice(piece)], &*stage, &hasher);
    }
    segment
}

async fn readable(segment: &ArrivingSegment) -> Vec<u8> {
    let (mut read, mut large) = (Vec::new(), LargeBuffers::new(1 << 20));
    while let SegmentRead::Part(mut part) = segment.read(read.len() as u64..SIZE, &mut large) {
        read.extend(part.try_next().await.unwrap().unwrap());
    }
    read
}

#[tokio::test]
async fn bytes_are_readable_before_they_are_recorded_and_the_last_ones_once_they_are_right() {
    assert!(readable(&arrived(content().slice(..100_000)).await).await == content()[..100_000]);
    assert!(readable(&arrived(content()).await).await == content());
    let mut wrong = content().to_vec();
    wrong[7] ^= 1;
    let read = readable(&arrived(wrong.into()).await).await;
    assert_eq!(read.len() as u64, SIZE - HELD_BACK);
}

#[tokio::test]
async fn a_lost_segment_gives_the_hash_of_what_a_client_has_read() {
    let segment = arrived(content()).await;
    segment.end(false);
    assert!(readable(&segment).await.is_empty());
    let hash = segment.hash_until(100_000).await.unwrap().finish();
    assert_eq!(hash, Digest::of(Algorithm::Sha256, &content()[..100_000]));
}
