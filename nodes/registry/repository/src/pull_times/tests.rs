//! The files with pull times.

use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use roadstead_machine::Timestamp;
use roadstead_oci::{Algorithm, Digest};
use roadstead_storage_driver::{
    DriverCall, FileStore as _, Intercepted, Interceptor, MemoryDriver, Put, StoreError,
};

use crate::walk::files_in;
use crate::{HoldPeriod, ManifestKey, ManifestUse, PullFiles, PullFormat, PullTimes};

const HOUR: Duration = Duration::from_hours(1);
const NOW: Timestamp = Timestamp(1_800_000_000_000);
const DIRECTORY: &str = "/roadstead/retention/pulls";

fn pulled(key: u64, hours: u32) -> (ManifestKey, ManifestUse) {
    let used = ManifestUse {
        pulled: Some(NOW.plus(hours * HOUR)),
        ..ManifestUse::default()
    };
    (ManifestKey(key), used)
}

#[tokio::test]
async fn the_format_is_frozen_and_a_cut_file_is_refused() {
    let (store, mut times) = (MemoryDriver::new(), PullTimes::default());
    times.save(&store, NOW).await.unwrap();
    let key = ManifestKey::of(
        &"a".parse().unwrap(),
        &Digest::of(Algorithm::Sha256, b"image"),
    );
    let used = ManifestUse {
        pulled: Some(Timestamp(5)),
        pinned_until: Some(Timestamp(6)),
        marked: None,
        marked_until: Some(Timestamp(7)),
    };
    times.add([(key, used)]);
    times.save(&store, Timestamp(NOW.0 + 1)).await.unwrap();
    assert_eq!(
        PullTimes::load(&store, HoldPeriod::Stored).await.unwrap(),
        times
    );
    let path = files_in(&store, &DIRECTORY.parse().unwrap())
        .await
        .unwrap()
        .remove(0);
    let (stored, mut hex) = (store.get(&path, 1000).await.unwrap(), String::new());
    for byte in &stored {
        write!(hex, "{byte:02x}").unwrap();
    }
    assert_eq!(
        hex,
        include_str!("../../tests/golden/pull-times-1.hex").trim_end()
    );

    let content = stored.slice(..stored.len() - 8);
    store.put(vec![Put { path, content }]).await.unwrap();
    let refused = PullTimes::load(&store, HoldPeriod::Stored)
        .await
        .unwrap_err()
        .to_string();
    assert!(refused.contains("not a file with pull times"), "{refused}");
}

async fn append(store: &MemoryDriver, key: u64) {
    PullTimes::append(store, HoldPeriod::Stored, vec![pulled(key, 1)])
        .await
        .unwrap();
}

async fn merge(store: &MemoryDriver) {
    let mut times = PullTimes::load(store, HoldPeriod::Stored).await.unwrap();
    times.save(store, NOW).await.unwrap();
}

#[tokio::test]
async fn appended_pulls_count_at_once_and_prove_no_period_of_recording() {
    let store = MemoryDriver::new();
    let mut times = PullTimes::default();
    let later = NOW.plus(HOUR);

    append(&store, 1).await;
    assert!(times.refresh(&store, HoldPeriod::Stored).await.unwrap());
    assert_eq!((times.manifests(), times.recorded_since(later)), (1, later));

    merge(&store).await;
    for key in [2, 3] {
        append(&store, key).await;
        assert!(times.refresh(&store, HoldPeriod::Stored).await.unwrap());
        assert!(!times.refresh(&store, HoldPeriod::Stored).await.unwrap());
    }
    assert_eq!((times.manifests(), times.recorded_since(later)), (3, NOW));
}

#[tokio::test]
async fn the_leader_merges_long_before_another_node_does() {
    for (appended, hours, at_leader, at_any_node) in [
        (0, 2, false, false),
        (1, 0, false, false),
        (1, 2, true, false),
        (32, 0, true, false),
        (1, 25, true, true),
        (400, 0, true, true),
    ] {
        let store = MemoryDriver::new();
        merge(&store).await;
        for key in 0..appended {
            append(&store, key).await;
        }

        let files = PullFiles::list(&store).await.unwrap();
        let now = NOW.plus(hours * HOUR);
        let found = (
            files.is_merge_due(now),
            files.is_merge_overdue(HoldPeriod::Stored, now),
        );
        assert_eq!(
            found,
            (at_leader, at_any_node),
            "{appended} files, {hours} hours"
        );
        assert!(files.is_merge_overdue(HoldPeriod::Written(HOUR), now));
    }
}

/// Merges all files before one call of a reader.
#[derive(Debug)]
struct MergeMeanwhile {
    store: Arc<MemoryDriver>,
    calls_left: AtomicUsize,
}

impl Interceptor for MergeMeanwhile {
    async fn before(&self, _call: &DriverCall<'_>) -> Result<(), StoreError> {
        if self.calls_left.fetch_sub(1, Ordering::Relaxed) == 0 {
            merge(&self.store).await;
        }
        Ok(())
    }
}

#[tokio::test]
async fn a_reader_misses_no_pull_during_a_merge() {
    for calls in 0..4 {
        let store = Arc::new(MemoryDriver::new());
        append(&store, 0).await;
        merge(&store).await;
        for key in 1..100 {
            append(&store, key).await;
        }

        let leader = MergeMeanwhile {
            store: Arc::clone(&store),
            calls_left: calls.into(),
        };
        let times = PullTimes::load(&Intercepted::with(store, leader), HoldPeriod::Stored).await;
        assert_eq!(times.unwrap().manifests(), 100, "after {calls} calls");
    }
}

#[tokio::test]
async fn a_paused_node_loses_no_pull_of_another() {
    let store = MemoryDriver::new();
    PullTimes::default().save(&store, NOW).await.unwrap();
    let mut paused = PullTimes::load(&store, HoldPeriod::Stored).await.unwrap();
    let mut other = paused.clone();
    other.add([pulled(1, 9), pulled(2, 2)]);
    other.save(&store, NOW).await.unwrap();
    paused.add([pulled(1, 1), pulled(3, 3)]);
    paused.save(&store, NOW).await.unwrap();
    let mut all = PullTimes::load(&store, HoldPeriod::Stored).await.unwrap();
    for (key, used) in [pulled(1, 9), pulled(2, 2), pulled(3, 3)] {
        assert_eq!(all.find(key), used);
    }
    all.save(&store, NOW).await.unwrap();
    assert_eq!(
        files_in(&store, &DIRECTORY.parse().unwrap())
            .await
            .unwrap()
            .len(),
        1
    );
}

#[tokio::test]
async fn the_record_begins_again_after_forgotten_pulls_and_after_a_gap() {
    let (store, mut times) = (MemoryDriver::new(), PullTimes::default());
    let (tomorrow, next_month) = (NOW.plus(24 * HOUR), NOW.plus(720 * HOUR));
    assert_eq!(times.recorded_since(tomorrow), tomorrow);
    times.save(&store, NOW).await.unwrap();
    assert_eq!(times.recorded_since(tomorrow), NOW);
    times.add([pulled(1, 3), pulled(2, 1), pulled(3, 2)]);
    times.forget_beyond(1);
    assert_eq!(times.find(ManifestKey(1)), pulled(1, 3).1);
    assert_eq!(times.recorded_since(tomorrow), NOW.plus(2 * HOUR));
    times.save(&store, next_month).await.unwrap();
    assert_eq!(times.recorded_since(next_month.plus(HOUR)), next_month);
}

#[tokio::test]
async fn the_pulls_of_mirrors_are_bounded_and_the_oldest_are_forgotten() {
    let (store, mut times) = (MemoryDriver::new(), PullTimes::new(PullFormat::Mirror));
    let last = 1 << 18;
    times.add((0..=last).map(|n| (ManifestKey(n), ManifestUse::pulled_at(Timestamp(n)))));
    times.save(&store, NOW).await.unwrap();
    let mut read = PullTimes::new(PullFormat::Mirror);
    read.merge(&store).await.unwrap();
    let pulled = [0, 1, last].map(|key| read.find(ManifestKey(key)).pulled);
    assert_eq!(pulled, [None, Some(Timestamp(1)), Some(Timestamp(last))]);
}

#[tokio::test]
async fn the_ends_follow_the_present_period() {
    let (store, at) = (MemoryDriver::new(), |hours: u32| NOW.plus(hours * HOUR));
    let used = |pinned, marked| ManifestUse {
        pulled: Some(at(3)),
        pinned_until: Some(at(pinned)),
        marked: None,
        marked_until: Some(at(marked)),
    };
    let load = async |hours: Option<u32>| {
        PullTimes::load(
            &store,
            hours.map_or(HoldPeriod::Stored, |hours| {
                HoldPeriod::Written(hours * HOUR)
            }),
        )
        .await
        .unwrap()
    };
    let (key, mut times) = (ManifestKey(1), load(Some(10)).await);
    times.add([(key, used(11, 12))]);
    times.save(&store, at(4)).await.unwrap();
    let name = include_str!("../../tests/golden/pull-times-name-2.txt").trim_end();
    assert!(
        times.files[0]
            .as_str()
            .ends_with(name.trim_start_matches("<id>"))
    );
    for hours in [1, 0, 100] {
        load(Some(hours)).await.save(&store, at(4)).await.unwrap();
        assert_eq!(load(None).await.find(key), used(1 + hours, 2 + hours));
    }
    // A file without a period in its name.
    load(None).await.save(&store, at(4)).await.unwrap();
    assert_eq!(load(Some(1)).await.find(key), used(4, 5));
}

#[tokio::test]
async fn a_mark_keeps_its_time_until_an_earlier_release_marks_again() {
    let (store, key) = (MemoryDriver::new(), ManifestKey(1));
    let mut times = PullTimes::default();
    let dated = ManifestUse {
        marked: Some(Timestamp(6)),
        marked_until: Some(Timestamp(7)),
        ..ManifestUse::default()
    };
    times.add([(key, dated)]);
    times.save(&store, NOW).await.unwrap();

    let stored = store.get(&times.files[0], 1000).await.unwrap();
    let mut hex = String::new();
    for byte in &stored {
        write!(hex, "{byte:02x}").unwrap();
    }
    let golden = include_str!("../../tests/golden/pull-times-2.hex");
    assert_eq!(hex, golden.trim_end());

    let mut times = PullTimes::load(&store, HoldPeriod::Stored).await.unwrap();
    assert_eq!(times.find(key), dated);

    let undated = ManifestUse {
        marked_until: Some(Timestamp(9)),
        ..ManifestUse::default()
    };
    times.add([(key, undated)]);
    assert_eq!(times.find(key), undated);
    assert_eq!(dated.merged(undated), undated);
}
