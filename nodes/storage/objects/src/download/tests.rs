use std::sync::atomic::{AtomicUsize, Ordering};

use super::*;

const STEP: u64 = PIECE as u64;
const SIZE: u64 = 200 << 20;
const TICK: Duration = Duration::from_millis(2);

/// Each piece takes a tick, and begins with its offset.
#[derive(Debug, Default)]
struct SlowObject {
    /// Each open request has a clone.
    open: Arc<()>,
    most_open: AtomicUsize,
    /// A connection that passes this offset breaks there.
    breaks_at: Option<u64>,
    is_replaced: bool,
    is_blob: bool,
}

#[async_trait]
impl ObjectVersion for SlowObject {
    fn what(&self) -> String {
        "a slow object".to_owned()
    }

    async fn request(&self, range: Range<u64>) -> Result<BodyStream, Failure> {
        if self.is_replaced && self.breaks_at == Some(range.start) {
            return Err(Failure::refused("get", 412, "", ""));
        }
        self.most_open
            .fetch_max(Arc::strong_count(&self.open), Ordering::Relaxed);
        let open = Arc::clone(&self.open);
        let breaks_at = self.breaks_at.filter(|at| *at != range.start);
        let offsets = range
            .step_by(PIECE)
            .take_while(move |at| Some(*at) != breaks_at);
        let pieces = stream::iter(offsets).then(move |at| {
            let _until_the_end = &open;
            async move {
                tokio::time::sleep(TICK).await;
                let mut piece = vec![0; PIECE];
                piece[..8].copy_from_slice(&at.to_le_bytes());
                Ok(piece.into())
            }
        });
        Ok(pieces.boxed())
    }

    async fn same_blob(&self) -> Option<Arc<dyn ObjectVersion>> {
        self.is_blob
            .then(|| -> Arc<dyn ObjectVersion> { Arc::<Self>::default() })
    }
}

fn pool(early_parts: usize) -> &'static Semaphore {
    Box::leak(Box::new(Semaphore::new(early_parts)))
}

/// Reads up to this offset, and returns the one that was reached in order, and whether an error followed.
async fn consume(pieces: &mut ByteStream, range: Range<u64>, pause: Duration) -> (u64, bool) {
    let mut at = range.start;
    while at < range.end
        && let Some(piece) = pieces.next().await
    {
        let Ok(piece) = piece else {
            assert!(pieces.next().await.is_none(), "a piece after an error");
            return (at, true);
        };
        assert_eq!(piece[..8], at.to_le_bytes());
        at += piece.len() as u64;
        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
    }
    (at, false)
}

/// Returns the offset that was reached in order, whether an error followed, and the most requests at a time.
async fn read(
    object: SlowObject,
    memory: &'static Semaphore,
    pause: Duration,
) -> (u64, bool, usize) {
    let object = Arc::new(object);
    let mut pieces = PartedDownload::stream(Arc::<SlowObject>::clone(&object), STEP..SIZE, memory);
    let (at, has_failed) = consume(&mut pieces, STEP..u64::MAX, pause).await;
    (at, has_failed, object.most_open.load(Ordering::Relaxed))
}

#[tokio::test(start_paused = true)]
async fn a_waiting_client_gets_as_many_connections_as_memory_allows() {
    // Without early parts, only the end of a paced part overlaps with the next one.
    for (early_parts, connections) in [(40, 32), (10, 8), (0, 2)] {
        let memory = pool(early_parts);
        let result = read(SlowObject::default(), memory, Duration::ZERO).await;
        assert_eq!(result, (SIZE, false, connections));

        tokio::time::sleep(TICK).await;
        assert_eq!(memory.available_permits(), early_parts);
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_client_gets_one_connection() {
    assert_eq!(
        read(SlowObject::default(), pool(40), TICK * 3).await,
        (SIZE, false, 1)
    );
}

#[tokio::test(start_paused = true)]
async fn an_early_part_is_resumed_or_ends_the_download_at_its_offset() {
    let at = PACED_PART + EARLY_PART + 5 * STEP;
    for (is_replaced, is_blob, end) in [(false, false, SIZE), (true, false, at), (true, true, SIZE)]
    {
        let object = SlowObject {
            breaks_at: Some(at),
            is_replaced,
            is_blob,
            ..SlowObject::default()
        };
        let (reached, has_failed, _) = read(object, pool(40), Duration::ZERO).await;
        assert_eq!((reached, has_failed), (end, end < SIZE));
    }
}

/// The clock is simulated.
#[tokio::test(start_paused = true)]
async fn a_later_download_gets_its_share_of_the_connections() {
    let memory = pool(40);
    let mut first = PartedDownload::stream(Arc::<SlowObject>::default(), 0..100 * SIZE, memory);
    consume(&mut first, 0..SIZE, Duration::ZERO).await;

    tokio::select! {
        _ = consume(&mut first, SIZE..u64::MAX, Duration::ZERO) => panic!("the first is much longer"),
        (.., connections) = read(SlowObject::default(), memory, Duration::ZERO) => assert!(connections >= 12, "{connections}"),
    }
}

#[tokio::test(start_paused = true)]
async fn a_stalled_client_gives_its_memory_back_and_continues_later() {
    let memory = pool(40);
    let mut pieces = PartedDownload::stream(Arc::<SlowObject>::default(), 0..SIZE, memory);
    let stalls_at = SIZE / 2 + STEP;
    consume(&mut pieces, 0..stalls_at, Duration::ZERO).await;
    assert!(memory.available_permits() < 30);

    tokio::time::sleep(2 * KEPT_FOR).await;
    assert_eq!(memory.available_permits(), 40);
    let rest = consume(&mut pieces, stalls_at..u64::MAX, Duration::ZERO).await;
    assert_eq!(rest, (SIZE, false));
}
