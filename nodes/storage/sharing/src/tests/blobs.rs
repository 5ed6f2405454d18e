use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::join_all;
use futures::{FutureExt as _, TryStreamExt as _};
use proptest::prelude::*;
use roadstead_oci::{Algorithm, Digest};
use roadstead_storage_driver::{ByteStream, MemoryDriver, OpenFile};
use roadstead_util::{BufferBudget, UNRESERVED};
use tokio::time::sleep;

use super::{MIB, Object, Site, budget};
use crate::SharingEvent;
use crate::blob::{SharedBlob, VERSION_LASTS};
use crate::blocks::{BlockMemory, KEPT_FOR, SWEEP_INTERVAL};
use crate::observer::Observer;
use crate::reader::{KEPT_ALONE, SharedContent};

const PIECE: usize = 256 << 10;

/// One blob, and the memory for its blocks.
struct Layer {
    object: Object,
    memory: Arc<BlockMemory>,
    budget: &'static BufferBudget,
    kept: Arc<AtomicUsize>,
}

impl Layer {
    /// Blocks get half of `limit`.
    fn new(size: usize, piece: usize, limit: usize) -> Self {
        let period: Vec<u8> = (0..251).collect();
        let mut bytes = period.repeat(size.div_ceil(period.len()));
        bytes.truncate(size);
        let (observer, kept) = (Observer::default(), Arc::<AtomicUsize>::default());
        let (gauge, budget) = (Arc::clone(&kept), budget(limit));
        observer.set(Box::new(move |event| {
            if let SharingEvent::Memory(bytes) = event {
                assert!(bytes <= limit / 2);
                gauge.store(bytes, Ordering::SeqCst);
            }
        }));
        Self {
            object: Object {
                bytes: bytes.into(),
                piece,
                version: "1",
                traffic: Arc::default(),
            },
            memory: Arc::new(BlockMemory::new(budget, observer)),
            budget,
            kept,
        }
    }

    fn all(&self) -> Range<u64> {
        0..self.object.bytes.len() as u64
    }

    fn open(&self, range: Range<u64>) -> ByteStream {
        let digest = Digest::of(Algorithm::Sha256, b"layer");
        let blob = SharedBlob::new(Arc::new(MemoryDriver::new()), digest, self.object.opened());
        let opened = SharedContent::open(&self.memory, self.memory.register(blob));
        opened.object.read(range)
    }

    /// Reads and compares a range, with a pause of so many milliseconds after each piece.
    async fn read(&self, range: Range<u64>, pause: u64) {
        self.finish(self.open(range.clone()), range, pause).await;
    }

    async fn finish(&self, mut pieces: ByteStream, range: Range<u64>, pause: u64) {
        let mut expected = self.object.part(&range);
        while let Some(piece) = pieces.try_next().await.unwrap() {
            assert!(!piece.is_empty() && expected.split_to(piece.len()) == piece);
            sleep(Duration::from_millis(pause)).await;
        }
        assert!(expected.is_empty());
    }

    /// Downloads, and their bytes.
    fn traffic(&self) -> (usize, usize) {
        let traffic = self.object.traffic.lock();
        (traffic.downloads, traffic.bytes)
    }

    fn kept(&self) -> usize {
        self.kept.load(Ordering::SeqCst)
    }
}

async fn whole(opened: OpenFile) -> Vec<u8> {
    let pieces: Vec<_> = opened
        .object
        .read(0..opened.size)
        .try_collect()
        .await
        .unwrap();
    pieces.concat()
}

#[tokio::test(start_paused = true)]
async fn readers_that_come_later_or_read_slowly_share_one_download() {
    let layer = &Layer::new(5 * MIB, PIECE, 64 * MIB);
    let reader = |n: u64| async move {
        sleep(Duration::from_millis(n * n)).await;
        layer.read(layer.all(), n % 7).await;
    };
    join_all((0..100).map(reader)).await;
    layer.read(1_000_000..2_000_001, 0).await;
    assert_eq!(layer.traffic(), (1, 5 * MIB));
    sleep(KEPT_FOR + 2 * SWEEP_INTERVAL).await;
    assert_eq!(layer.kept(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_layer_larger_than_the_memory_costs_one_copy_for_readers_of_similar_speed() {
    let layer = &Layer::new(100 * MIB, PIECE, 16 * MIB);
    let reader = |n: u64| async move {
        sleep(Duration::from_millis(n)).await;
        layer.read(layer.all(), 1).await;
    };
    join_all((0..10).map(reader)).await;
    assert_eq!(layer.traffic(), (1, 100 * MIB));
}

#[tokio::test(start_paused = true)]
async fn a_single_download_is_one_read_with_any_memory_and_keeps_only_its_beginning() {
    for limit in [0, 4 * MIB, 256 * MIB] {
        let layer = Layer::new(40 * MIB, PIECE, limit);
        layer.read(layer.all(), 0).await;
        assert_eq!(layer.traffic(), (1, 40 * MIB));
        assert!(layer.kept() as u64 <= KEPT_ALONE + MIB as u64);
    }
}

#[tokio::test(start_paused = true)]
async fn readers_that_stall_or_leave_hold_back_no_other() {
    let layer = Layer::new(20 * MIB, PIECE, 8 * MIB);
    let (mut stalled, mut leaving) = (layer.open(layer.all()), layer.open(layer.all()));
    let first = stalled.try_next().await.unwrap().unwrap();
    assert_eq!(first.len(), UNRESERVED, "it pins no block");
    // One is never polled again, and the other leaves, both while they wait for the store.
    let mut waiting = layer.open(PIECE as u64..layer.all().end);
    assert!(waiting.try_next().now_or_never().is_none());
    while leaving.try_next().now_or_never().is_some() {}
    drop(leaving);
    layer.read(layer.all(), 0).await;
    assert_eq!(layer.traffic(), (1, 20 * MIB));
    let rest = first.len() as u64..layer.all().end;
    layer.finish(stalled, rest, 0).await;
    assert_eq!(layer.traffic().0, 2);
}

#[tokio::test(start_paused = true)]
async fn blocks_give_way_to_transfers() {
    let layer = Layer::new(4 * MIB, PIECE, 16 * MIB);
    layer.read(layer.all(), 0).await;
    assert!(layer.kept() > 4 * MIB);
    let mut upload = layer.budget.for_content();
    assert!(upload.resize(16 * MIB));
    sleep(2 * SWEEP_INTERVAL).await;
    assert_eq!(layer.kept(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_failed_download_fails_its_readers_and_no_later_one() {
    let layer = Layer::new(MIB, PIECE, 16 * MIB);
    let mut readers: Vec<_> = (0..50).map(|_| layer.open(layer.all())).collect();
    for reader in &mut readers {
        assert!(reader.try_next().now_or_never().is_none());
    }
    layer.object.traffic.lock().is_failing = true;
    let ends = join_all(readers.into_iter().map(ByteStream::try_collect::<Vec<_>>)).await;
    assert!(ends.iter().all(Result::is_err));
    layer.object.traffic.lock().is_failing = false;
    layer.read(layer.all(), 0).await;
}

#[tokio::test(start_paused = true)]
async fn another_version_or_a_repair_ends_the_use_of_blocks() {
    let mut layer = Layer::new(1000, 100, 16 * MIB);
    layer.read(layer.all(), 0).await;
    (layer.object.bytes, layer.object.version) = (vec![2; 1000].into(), "2");
    layer.read(layer.all(), 0).await;
    layer.object.bytes = vec![3; 1000].into();
    layer.memory.forget_blobs();
    layer.read(layer.all(), 0).await;
}

#[tokio::test(start_paused = true)]
async fn only_bytes_that_match_their_digest_are_served_without_asking_the_store() {
    let site = Site::new();
    let digest = site.put_blob(b"right", b"wrong").await;
    let pull = async || whole(site.reads.open_known(&digest, 5).await.unwrap()).await;
    assert_eq!(pull().await, b"wrong");
    let _stalled = site.reads.open(&digest, None).await.unwrap();
    site.put_blob(b"right", b"right").await;
    sleep(VERSION_LASTS).await;
    assert_eq!(pull().await, b"right");
    site.calls();
    for _ in 0..10 {
        sleep(KEPT_FOR / 2).await;
        assert_eq!(pull().await, b"right");
    }
    assert_eq!(site.calls(), 0);

    let digest = site.put_blob(b"sound", b"flawd").await;
    let pull = async || whole(site.reads.open_known(&digest, 5).await.unwrap()).await;
    assert_eq!(pull().await, b"flawd");
    site.put_blob(b"sound", b"sound").await;
    assert_eq!(pull().await, b"sound", "at once");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// A reader has a range, a start and a pause in milliseconds, and may leave early.
    #[test]
    fn each_reader_gets_the_bytes_of_its_range(
        piece in 20_000..300_000_usize,
        limit in prop_oneof![Just(0), 0..4 * MIB, Just(64 * MIB)],
        readers in prop::collection::vec(
            (0..=3_000_000_u64, 0..=3_000_000_u64, 0..100_u64, 0..4_u64, 0..400_u64),
            1..12,
        ),
    ) {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_time().start_paused(true).build().unwrap();
        let layer = &Layer::new(3_000_000, piece, limit);
        let reader = |(one, other, start, pause, patience): (u64, u64, u64, u64, u64)| async move {
            sleep(Duration::from_millis(start)).await;
            let read = layer.read(one.min(other)..one.max(other), pause);
            let _left = tokio::time::timeout(Duration::from_millis(patience), read).await;
        };
        runtime.block_on(join_all(readers.into_iter().map(reader)));
        runtime.block_on(layer.read(layer.all(), 0));
        if limit == 64 * MIB {
            let before = layer.traffic();
            runtime.block_on(layer.read(layer.all(), 0));
            prop_assert_eq!(layer.traffic(), before);
        }
    }
}
