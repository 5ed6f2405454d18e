use std::sync::atomic::{AtomicUsize, Ordering};

use super::*;

const STEP: u64 = PIECE as u64;
const SIZE: u64 = 100 << 20;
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

/// Returns the offset that was reached in order, whether an error followed, and the most requests at a time.
async fn read(object: SlowObject, early_parts: usize, pause: Duration) -> (u64, bool, usize) {
    let memory = &*Box::leak(Box::new(Semaphore::new(early_parts)));
    let object = Arc::new(object);
    let mut pieces = PartedDownload::stream(Arc::<SlowObject>::clone(&object), STEP..SIZE, memory);
    let (mut at, mut has_failed) = (STEP, false);
    while let Some(piece) = pieces.next().await {
        assert!(!has_failed, "a piece after an error");
        has_failed = piece.is_err();
        if let Ok(piece) = piece {
            assert_eq!(piece[..8], at.to_le_bytes());
            at += piece.len() as u64;
        }
        tokio::time::sleep(pause).await;
    }
    assert_eq!(memory.available_permits(), early_parts);
    (at, has_failed, object.most_open.load(Ordering::Relaxed))
}

#[tokio::test(start_paused = true)]
async fn a_waiting_client_gets_as_many_connections_as_memory_allows() {
    for (early_parts, connections) in [(8, PARTS), (1, 2), (0, 1)] {
        let result = read(SlowObject::default(), early_parts, Duration::ZERO).await;
        assert_eq!(result, (SIZE, false, connections));
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_client_gets_one_connection() {
    assert_eq!(
        read(SlowObject::default(), 8, TICK * 3).await,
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
        let (reached, has_failed, _) = read(object, 8, Duration::ZERO).await;
        assert_eq!((reached, has_failed), (end, end < SIZE));
    }
}

/// The clock is simulated.
#[tokio::test(start_paused = true)]
async fn connections_stay_parallel_after_the_first_part() {
    let began = Instant::now();
    read(SlowObject::default(), 8, Duration::ZERO).await;
    let pieces = (PACED_PART + (SIZE - PACED_PART) / PARTS as u64) / STEP;
    assert!(began.elapsed() <= TICK * u32::try_from(pieces).unwrap());
}
