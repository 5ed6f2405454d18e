//! The cache stays within `maxsize`.

use proptest::prelude::*;

use super::*;

#[derive(Debug, Clone)]
enum Step {
    Pull(usize),
    /// A client stalls with the blob open.
    Hold(usize),
    Release,
    Remove(usize),
    Pin(Vec<usize>),
    /// An upload that never ends.
    Upload(usize),
    Restart(u64),
}

const BLOBS: usize = 24;

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        8 => (0..BLOBS).prop_map(Step::Pull),
        6 => (0..BLOBS).prop_map(Step::Hold),
        1 => Just(Step::Release),
        4 => (0..BLOBS).prop_map(Step::Remove),
        1 => prop::collection::vec(0..BLOBS, 0..12).prop_map(Step::Pin),
        2 => (0..BLOBS).prop_map(Step::Upload),
        1 => (1_000_000..1_300_000_u64).prop_map(Step::Restart),
    ]
}

/// The space of the directory, and of removed files that are still open.
fn taken(site: &Site, held: &[OpenFile]) -> u64 {
    let files = held.iter().filter_map(|it| it.object.file());
    let files = files.map(|file| file.metadata().unwrap());
    let removed = files.filter(|it| it.nlink() == 0);
    let removed: HashMap<_, _> = removed.map(|it| (it.ino(), it.blocks() * 512)).collect();
    allocated(&site.root()) + removed.values().sum::<u64>()
}

async fn run(sizes: Vec<u64>, steps: Vec<Step>) {
    let (mut site, mut max_size, mut held) = (Site::start().await, 1_000_000, Vec::new());
    site.restart(max_size).await;
    let blobs: Vec<_> = (0..)
        .zip(sizes)
        .map(|(seed, size)| site.blob(seed, size))
        .collect();
    for (number, step) in steps.into_iter().enumerate() {
        match step {
            Step::Pull(at) => site.pull(&blobs[at]).await,
            Step::Hold(at) => {
                site.pull(&blobs[at]).await;
                held.extend(site.cache.open(&blobs[at].digest).await);
            }
            Step::Release => held.clear(),
            Step::Remove(at) => site.cache.remove(&blobs[at].digest),
            Step::Pin(all) => site.pin(&all.iter().map(|at| &blobs[*at]).collect::<Vec<_>>()),
            Step::Upload(at) => {
                let copy = site
                    .cache
                    .copy_chunk(&number.to_string(), 0, Algorithm::Sha256);
                copy.whole(std::slice::from_ref(&blobs[at].bytes));
                until(|| site.shared().backlog.available_permits() == 32 * 1024).await;
            }
            Step::Restart(size) => {
                held.clear();
                site.shared().uploads.lock().clear();
                max_size = size;
                site.restart(size).await;
            }
        }
        let taken = taken(&site, &held) + site.cache.last_known_limit();
        assert!(
            taken <= max_size,
            "{taken} of {max_size} after step {number}"
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(12))]

    #[test]
    fn files_never_take_more_than_the_limit(
        sizes in prop::collection::vec(prop_oneof![1 => 0..5000_u64, 5 => 70_000..=100_000_u64], BLOBS),
        steps in prop::collection::vec(step(), 80),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.unwrap().block_on(run(sizes, steps));
    }
}

#[tokio::test]
async fn many_tiny_blobs_stay_within_the_limit() {
    let site = Site::start().await;
    for seed in 0..600 {
        let blob = site.blob(seed, 8);
        site.cache.insert(&blob.digest, blob.bytes).await.unwrap();
    }
    assert!(allocated(&site.root()) <= MAX_SIZE);
    assert!(site.metric("evictions_total") > 0);
}

#[tokio::test]
async fn unfinished_and_removed_open_files_take_room() {
    let site = Site::start().await;
    let mut stalled = Vec::new();
    for seed in 0..5 {
        let blob = site.blob(seed, 190_000);
        site.pull(&blob).await;
        stalled.push(site.begin(&blob).await);
        site.cache.remove(&blob.digest);
    }
    site.bucket.gate.send_replace(1);
    for seed in 5..9 {
        let mut pieces = site.begin(&site.blob(seed, 190_000)).await;
        pieces.try_next().await.unwrap();
    }
    let blob = site.blob(9, 190_000);
    assert!(
        site.cache
            .insert(&blob.digest, blob.bytes.clone())
            .await
            .is_err()
    );
    assert!(rest(stalled.remove(0)).await.is_ok());
    site.settle_blob(&blob).await;
    site.cache.insert(&blob.digest, blob.bytes).await.unwrap();
}

impl Site {
    async fn settle_blob(&self, blob: &TestBlob) {
        until(|| self.shared().follow(&blob.digest, blob.size).is_none()).await;
    }
}

#[tokio::test]
async fn a_lower_limit_applies_at_the_start_and_spares_pinned_blobs() {
    let mut site = Site::start().await;
    let blobs: Vec<_> = (0..9).map(|seed| site.blob(seed, 190_000)).collect();
    site.pin(&[&blobs[0]]);
    for blob in &blobs {
        site.pull(blob).await;
    }
    site.shared().tend().await;
    let list = fs::read_to_string(site.root().join("pinned")).unwrap();
    assert_eq!(list, format!("{} 190000\n", blobs[0].digest));
    site.restart(1_000_000).await;
    assert!(allocated(&site.root()) <= 1_000_000);
    let kept = blobs.iter().filter(|it| site.cache.contains(&it.digest));
    assert_eq!(kept.count(), 4);
    assert!(site.cache.open(&blobs[0].digest).await.is_some());
}
