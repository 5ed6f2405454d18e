//! The record of pulls in the format of mirrors.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Algorithm, Digest, Name};
use roadstead_pulls::PullRecorder;
use roadstead_repository::{ManifestKey, PullFormat};
use roadstead_storage_driver::layout::own::MIRROR_USES;
use roadstead_storage_driver::{Driver, MemoryDriver, Put, StorePath};
use tokio::time::{Instant, advance, sleep};
use tokio_util::sync::CancellationToken;

use crate::eviction::scheduler_state::read_scheduler_state;

const GOLDEN: &[u8] = include_bytes!("../../../tests/golden/mirror-uses-1.bin");
const NOW: u64 = 1_790_000_000_000;

struct TestNodes {
    store: Arc<dyn Driver>,
    started: Instant,
}

fn digest(of: &str) -> Digest {
    Digest::of(Algorithm::Sha256, of.as_bytes())
}

fn name() -> Name {
    "docker.io/library/nginx".parse().unwrap()
}

fn last_use(node: &PullRecorder, of: &str) -> Option<u64> {
    let found = node.last_pull(ManifestKey::mirrored(&name(), &digest(of)));
    found.map(|at| Timestamp::from(at).0 - NOW)
}

impl TestNodes {
    fn new() -> Self {
        Self {
            store: Arc::new(MemoryDriver::new()),
            started: Instant::now(),
        }
    }

    fn node(&self) -> PullRecorder {
        let started = self.started;
        let clock = Arc::new(move || SystemTime::from(Timestamp(NOW).plus(started.elapsed())));
        PullRecorder::new(Arc::clone(&self.store), PullFormat::Mirror, clock)
    }

    async fn merge(&self, node: &PullRecorder) {
        node.merge(&*self.store, HashMap::new()).await.unwrap();
    }

    async fn files(&self) -> Vec<StorePath> {
        self.store.list_paths(&MIRROR_USES).await.unwrap()
    }
}

#[tokio::test(start_paused = true)]
async fn the_latest_use_of_any_node_counts_and_survives_all_of_them() {
    let nodes = TestNodes::new();
    let (one, two) = (nodes.node(), nodes.node());
    one.record_mirrored(&name(), &digest("a"));
    one.record_mirrored(&name(), &digest("b"));
    one.save(&[]).await.unwrap();
    advance(Duration::from_millis(5)).await;
    two.record_mirrored(&name(), &digest("a"));
    two.save(&[]).await.unwrap();
    two.save(&[]).await.unwrap();
    assert_eq!(nodes.files().await.len(), 2, "one for each node");
    drop((one, two));
    advance(Duration::from_hours(2)).await;
    let evicting = nodes.node();
    nodes.merge(&evicting).await;
    assert_eq!(
        nodes.files().await.len(),
        1,
        "the files of ended nodes are merged"
    );
    drop(evicting);
    let next = nodes.node();
    nodes.merge(&next).await;
    assert_eq!(
        (last_use(&next, "a"), last_use(&next, "b")),
        (Some(5), Some(0))
    );
    assert_eq!(last_use(&next, "c"), None);
}

#[tokio::test(start_paused = true)]
async fn two_evicting_nodes_lose_nothing() {
    let nodes = TestNodes::new();
    let (one, two) = (nodes.node(), nodes.node());
    one.record_mirrored(&name(), &digest("a"));
    two.record_mirrored(&name(), &digest("b"));
    for _ in 0..3 {
        for node in [&one, &two] {
            nodes.merge(node).await;
            advance(Duration::from_hours(2)).await;
        }
    }
    drop((one, two));
    assert!(nodes.files().await.len() <= 2);
    let next = nodes.node();
    nodes.merge(&next).await;
    assert!(last_use(&next, "a").is_some() && last_use(&next, "b").is_some());
}

#[tokio::test(start_paused = true)]
async fn uses_are_saved_now_and_then_and_at_the_end() {
    let nodes = TestNodes::new();
    let (node, cancelled) = (nodes.node(), CancellationToken::new());
    node.record_mirrored(&name(), &digest("a"));
    let saving = node.keep_saving(&cancelled);
    let serving = async {
        sleep(Duration::from_mins(5) + Duration::from_secs(1)).await;
        assert_eq!(nodes.files().await.len(), 1);
        node.record_mirrored(&name(), &digest("b"));
        cancelled.cancel();
    };
    tokio::join!(saving, serving);
    let next = nodes.node();
    nodes.merge(&next).await;
    assert!(last_use(&next, "b").is_some());
}

#[tokio::test(start_paused = true)]
async fn the_file_has_a_frozen_name_and_format() {
    let nodes = TestNodes::new();
    let node = nodes.node();
    for of in ["a", "b"] {
        advance(Duration::from_millis(1)).await;
        node.record_mirrored(&name(), &digest(of));
    }
    nodes.merge(&node).await;
    let files = nodes.files().await;
    let file = files[0].name();
    assert!(
        file.starts_with("1790000000002-") && file.ends_with("-2"),
        "{file}"
    );
    assert_eq!(nodes.store.get(&files[0], 100).await.unwrap(), GOLDEN);
    nodes.merge(&node).await;
    assert_eq!(nodes.files().await, files, "nothing has changed");
}

#[tokio::test(start_paused = true)]
async fn recent_files_stay_old_ones_are_merged_and_unknown_ones_are_ignored() {
    let nodes = TestNodes::new();
    let [old, recent, newer] = ["1-a", "1790000000000-b-2", "1790000000000-c-2"]
        .map(|name| MIRROR_USES.join(name).unwrap());
    let unknown: &[u8] = b"roadstead mirror uses 2\n";
    for (file, content) in [(&old, GOLDEN), (&recent, GOLDEN), (&newer, unknown)] {
        nodes.store.put_one(file, content.into()).await.unwrap();
    }
    advance(Duration::from_mins(59)).await;
    let node = nodes.node();
    nodes.merge(&node).await;
    assert_eq!(
        (last_use(&node, "a"), last_use(&node, "b")),
        (Some(1), Some(2))
    );
    let files = nodes.files().await;
    assert!(files.len() == 3 && !files.contains(&old), "{files:?}");
    advance(Duration::from_mins(2)).await;
    node.save(&[]).await.unwrap();
    assert_eq!(nodes.files().await.len(), 1);
}

/// In the format of distribution 2.8 and 3.
#[tokio::test(start_paused = true)]
async fn the_cache_of_the_cncf_registry_provides_the_first_uses() {
    let nodes = TestNodes::new();
    let (hex, other) = (digest("a"), digest("b"));
    let state = format!(
        r#"{{
            "docker.io/library/nginx@{hex}": {{
                "Key": "docker.io/library/nginx@{hex}",
                "ExpiryData": "2026-09-28T15:33:20.250+02:00",
                "EntryType": 1
            }},
            "{other}": {{"Key": "{other}", "ExpiryData": "0001-01-01T00:00:00Z", "EntryType": 0}},
            "docker.io/library/nginx@{other}": {{"Key": "", "ExpiryData": "soon", "EntryType": 0}}
        }}"#
    );
    let write = Put {
        path: "/scheduler-state.json".parse().unwrap(),
        content: state.into(),
    };
    nodes.store.put(vec![write]).await.unwrap();
    let node = nodes.node();
    let ttl = Duration::from_hours(168);
    let imported = read_scheduler_state(&*nodes.store, ttl).await.unwrap();
    node.merge(&*nodes.store, imported).await.unwrap();
    let expiry = 1_790_602_400_250_u64;
    assert_eq!(
        node.last_pull(ManifestKey::mirrored(&name(), &hex)),
        Some(Timestamp(expiry).minus(ttl).into())
    );
    assert_eq!(last_use(&node, "b"), None);
}
