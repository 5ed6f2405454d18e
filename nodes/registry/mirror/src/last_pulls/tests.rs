use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use roadstead_oci::Algorithm;
use roadstead_storage_driver::{FileStore as _, MemoryDriver, Put};

use super::*;

const NOW: u64 = 1_790_000_000_000;

struct TestNodes {
    store: MemoryDriver,
    time: Arc<AtomicU64>,
}

fn digest(of: &str) -> Digest {
    Digest::of(Algorithm::Sha256, of.as_bytes())
}

fn name() -> Name {
    "docker.io/library/nginx".parse().unwrap()
}

fn last_use(node: &MirrorUsage, of: &str) -> Option<u64> {
    let found = node.uses().find(use_key(&name(), &digest(of)));
    found.map(|Timestamp(at)| at - NOW)
}

impl TestNodes {
    fn new() -> Self {
        Self {
            store: MemoryDriver::new(),
            time: Arc::new(AtomicU64::new(NOW)),
        }
    }

    fn node(&self) -> MirrorUsage {
        let time = Arc::clone(&self.time);
        MirrorUsage::new(Arc::new(move || {
            Timestamp(time.load(Ordering::Relaxed)).into()
        }))
    }

    fn pass(&self, time: Duration) {
        let millis = u64::try_from(time.as_millis()).unwrap();
        self.time.fetch_add(millis, Ordering::Relaxed);
    }

    async fn files(&self) -> usize {
        let files = NodeFiles::new(FILES);
        files.others(&self.store).await.unwrap().len()
    }
}

#[tokio::test]
async fn the_latest_use_of_any_node_counts_and_survives_all_of_them() {
    let nodes = TestNodes::new();
    let (one, two) = (nodes.node(), nodes.node());
    one.record(&name(), &digest("a"));
    one.record(&name(), &digest("b"));
    one.save(&nodes.store).await.unwrap();
    nodes.pass(Duration::from_millis(5));
    two.record(&name(), &digest("a"));
    two.save(&nodes.store).await.unwrap();
    two.save(&nodes.store).await.unwrap();
    assert_eq!(nodes.files().await, 2, "one for each node");
    drop((one, two));
    nodes.pass(Duration::from_hours(2));
    let evicting = nodes.node();
    evicting.merge(&nodes.store, None).await.unwrap();
    assert_eq!(
        nodes.files().await,
        1,
        "the files of ended nodes are merged"
    );
    drop(evicting);
    let next = nodes.node();
    next.merge(&nodes.store, None).await.unwrap();
    assert_eq!(
        (last_use(&next, "a"), last_use(&next, "b")),
        (Some(5), Some(0))
    );
    assert_eq!(last_use(&next, "c"), None);
}

#[tokio::test]
async fn two_evicting_nodes_lose_nothing() {
    let nodes = TestNodes::new();
    let (one, two) = (nodes.node(), nodes.node());
    one.record(&name(), &digest("a"));
    two.record(&name(), &digest("b"));
    for _ in 0..3 {
        for node in [&one, &two] {
            node.merge(&nodes.store, None).await.unwrap();
            nodes.pass(Duration::from_hours(2));
        }
    }
    drop((one, two));
    assert!(nodes.files().await <= 2);
    let next = nodes.node();
    next.merge(&nodes.store, None).await.unwrap();
    assert!(last_use(&next, "a").is_some() && last_use(&next, "b").is_some());
}

#[tokio::test(start_paused = true)]
async fn uses_are_saved_now_and_then_and_at_the_end() {
    let nodes = TestNodes::new();
    let (node, cancelled) = (nodes.node(), CancellationToken::new());
    node.record(&name(), &digest("a"));
    let saving = node.save_periodically(&nodes.store, &cancelled);
    let serving = async {
        sleep(SAVE_INTERVAL + Duration::from_secs(1)).await;
        assert_eq!(nodes.files().await, 1);
        node.record(&name(), &digest("b"));
        cancelled.cancel();
    };
    tokio::join!(saving, serving);
    let next = nodes.node();
    next.merge(&nodes.store, None).await.unwrap();
    assert!(last_use(&next, "b").is_some());
}

#[test]
fn the_file_has_a_frozen_format() {
    let uses = [("a", 1), ("b", 2)].map(|(of, at)| {
        let key = use_key(&name(), &digest(of));
        (key, Timestamp(NOW + at))
    });
    let mut uses: LastUses = uses.into_iter().collect();
    let content = uses.unsaved().unwrap();
    assert_eq!(LastUses::parse(&content), Some(uses.clone()));
    let golden = include_bytes!("../../tests/golden/mirror-uses-1.bin");
    assert_eq!(content, golden);
    assert_eq!(uses.unsaved(), None, "nothing has changed");
    assert_eq!(LastUses::parse(b"roadstead mirror uses 2\n"), None);
}

/// In the format of distribution 2.8 and 3.
#[tokio::test]
async fn the_cache_of_the_cncf_registry_tells_the_first_uses() {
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
    node.merge(&nodes.store, Some(ttl)).await.unwrap();
    let expiry = 1_790_602_400_250_u64;
    assert_eq!(
        node.uses().find(use_key(&name(), &hex)),
        Some(Timestamp(expiry).minus(ttl))
    );
    assert_eq!(last_use(&node, "b"), None);
}
