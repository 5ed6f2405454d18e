//! Events that outlive their node, through the storage.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use async_trait::async_trait;
use parking_lot::Mutex;
use roadstead_storage_driver::layout::own;
use roadstead_storage_driver::{
    Driver, DriverCall, Intercepted, Interceptor, MemoryDriver, StoreError, StorePath,
};
use roadstead_util::system_clock;
use roadstead_webhooks::{HandoverOptions, LiveNodes, Roster};

use super::*;

/// The surroundings of all nodes: metadata service, state of the storage, and time.
#[derive(Debug, Clone, Default)]
struct Conditions(Arc<ConditionState>);

#[derive(Debug, Default)]
struct ConditionState {
    nodes: Mutex<LiveNodes>,
    requests: AtomicU64,
    fails: AtomicBool,
    hangs: AtomicBool,
    days_ahead: AtomicU64,
}

#[async_trait]
impl Roster for Conditions {
    async fn nodes(&self) -> Option<LiveNodes> {
        Some(self.0.nodes.lock().clone())
    }
}

impl Interceptor for Conditions {
    async fn before(&self, _call: &DriverCall<'_>) -> Result<(), StoreError> {
        self.0.requests.fetch_add(1, Ordering::SeqCst);
        if self.0.hangs.load(Ordering::SeqCst) {
            std::future::pending::<()>().await;
        }
        if self.0.fails.load(Ordering::SeqCst) {
            return Err(StoreError::Vanished);
        }
        Ok(())
    }
}

struct Cluster {
    store: Arc<dyn Driver>,
    conditions: Conditions,
    receiver: Receiver,
}

/// Refuses connections.
const DOWN: &str = "http://127.0.0.1:1/s3cret";

impl Cluster {
    fn new() -> Self {
        Self {
            store: Arc::new(MemoryDriver::new()),
            conditions: Conditions::default(),
            receiver: Receiver::always(reply(200)),
        }
    }

    fn state(&self) -> &ConditionState {
        &self.conditions.0
    }

    async fn start(&self, id: u128, options: NotificationOptions) -> Running {
        let (mut service, events) = options.build().unwrap();
        let (node, conditions) = (Uuid::from_u128(id), self.conditions.clone());
        self.state().nodes.lock().serving.insert(node);
        let ahead =
            move || Duration::from_hours(24 * conditions.0.days_ahead.load(Ordering::SeqCst));
        let store = Intercepted::with(Arc::clone(&self.store), self.conditions.clone());
        let options = HandoverOptions {
            store: Arc::new(store),
            node,
            roster: Some(Arc::new(self.conditions.clone())),
            copies: true,
            clock: Arc::new(move || system_clock()() + ahead()),
        };
        service.hand_over_through(options).await;
        Running::run(service, events)
    }

    /// A node that cannot reach the endpoint `a`.
    async fn failing(&self, id: u128, home: QueueLocation) -> Running {
        let mut down = endpoint("a", DOWN);
        down.backoff = Duration::from_millis(200);
        self.start(id, options(home, [down])).await
    }

    async fn delivering(&self, id: u128, name: &str, home: QueueLocation) -> Running {
        let endpoints = [endpoint(name, self.receiver.url())];
        self.start(id, options(home, endpoints)).await
    }

    fn end_lease(&self, id: u128) {
        self.state()
            .nodes
            .lock()
            .serving
            .remove(&Uuid::from_u128(id));
    }

    async fn files(&self) -> Vec<StorePath> {
        self.store.list_paths(&own::EVENTS).await.unwrap()
    }

    /// Waits until the names of the files end like this.
    async fn until_files(&self, endings: &[&str]) {
        let look = async {
            loop {
                let files = self.files().await;
                let has = |end: &&str| files.iter().any(|file| file.name().ends_with(end));
                if files.len() == endings.len() && endings.iter().all(has) {
                    return;
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        soon(&format!("the storage has {endings:?}"), look).await;
    }

    /// The endpoint receives exactly these events, and the storage keeps none.
    async fn receives(&mut self, numbers: impl IntoIterator<Item = u64>, nodes: &[&Running]) {
        let expected: Vec<u64> = numbers.into_iter().collect();
        assert_eq!(self.receiver.numbers(expected.len()).await, expected);
        self.until_files(&[]).await;
        for node in nodes {
            let is_idle = |stats: &EndpointStats| stats.metrics.pending == 0;
            node.until("a", "nothing waits", is_idle).await;
        }
        assert_eq!(self.receiver.server.requests().len(), expected.len());
    }
}

async fn until(sentence: &str, done: impl Fn() -> bool) {
    let look = async {
        while !done() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    soon(sentence, look).await;
}

#[tokio::test]
async fn one_other_node_delivers_the_backlog_of_a_killed_node_in_order() {
    let mut cluster = Cluster::new();
    let killed = cluster.failing(1, QueueLocation::Memory).await;
    let second = cluster.delivering(2, "a", QueueLocation::Memory).await;
    let third = cluster.delivering(3, "a", QueueLocation::Memory).await;
    killed.record(0..2).await;
    cluster.until_files(&[".0-2"]).await;
    // A trickle of events grows the batch; a large event has its own.
    killed.record([2]).await;
    let mut large = event(3);
    large.target.url = "x".repeat(300_000);
    killed.events.record(&large).await.unwrap();
    killed.record(4..9).await;
    cluster.until_files(&[".0-3", ".3-4", ".4-9"]).await;
    assert_eq!(cluster.receiver.server.requests().len(), 0);
    killed.service.abort();
    cluster.end_lease(1);
    cluster.receives(0..9, &[&second, &third]).await;
    let sent = &cluster.receiver.server.requests()[3].body;
    assert!(String::from_utf8_lossy(sent).contains(&large.id.to_string()));
}

#[tokio::test]
async fn events_pass_from_node_to_node_and_a_kept_disk_repeats_none() {
    let (mut cluster, directory) = (Cluster::new(), tempfile::tempdir().unwrap());
    let home = || on_disk(directory.path());
    // Alone, a node keeps its events beside their copies, and knows these after a restart.
    let first = cluster.failing(1, home()).await;
    first.record(0..3).await;
    first.stop().await;
    cluster.end_lease(1);
    let left = cluster.files().await;
    assert_eq!(left.len(), 1);
    let other = cluster.start(9, options(QueueLocation::Memory, [])).await;
    let again = cluster.failing(2, home()).await;
    again.record([3]).await;
    cluster.until_files(&[".0-4"]).await;
    assert_eq!(again.stats("a").metrics.pending, 4);
    // Beside another node it gives them up, and takes them like any node after a restart.
    again.stop().await;
    cluster.end_lease(2);
    let last = cluster.delivering(3, "a", home()).await;
    cluster.receives(0..4, &[&last]).await;
    other.stop().await;
}

#[tokio::test]
async fn a_draining_node_hands_over_only_undelivered_events() {
    let mut cluster = Cluster::new();
    let accepted = Arc::new(AtomicU64::new(0));
    let limit = Arc::clone(&accepted);
    let slow = Receiver::answering(move |request| {
        reply(if number(request) < limit.load(Ordering::SeqCst) {
            200
        } else {
            503
        })
    });
    let mut told = endpoint("a", slow.url());
    told.backoff = Duration::from_millis(200);
    let draining = cluster
        .start(1, options(QueueLocation::Memory, [told]))
        .await;
    let other = cluster.delivering(2, "a", QueueLocation::Memory).await;
    draining.record(0..5).await;
    cluster.until_files(&[".0-5"]).await;
    accepted.store(2, Ordering::SeqCst);
    cluster.until_files(&[".2-5"]).await;
    cluster.end_lease(1);
    cluster
        .state()
        .nodes
        .lock()
        .draining
        .insert(Uuid::from_u128(1));
    draining.record([5]).await;
    cluster.receives(2..6, &[&draining, &other]).await;
}

#[tokio::test]
async fn a_failing_storage_loses_nothing_and_a_hanging_one_lets_the_node_stop() {
    let (mut cluster, directory) = (Cluster::new(), tempfile::tempdir().unwrap());
    cluster.state().fails.store(true, Ordering::SeqCst);
    cluster
        .state()
        .nodes
        .lock()
        .serving
        .insert(Uuid::from_u128(9));
    let first = cluster.failing(1, on_disk(directory.path())).await;
    first.record(0..2).await;
    let requests = || cluster.state().requests.load(Ordering::SeqCst);
    until("copies have failed", || requests() >= 3).await;
    cluster.state().fails.store(false, Ordering::SeqCst);
    cluster.until_files(&[".0-2"]).await;
    cluster.state().hangs.store(true, Ordering::SeqCst);
    first.record([2]).await;
    first.stop().await;
    cluster.state().hangs.store(false, Ordering::SeqCst);
    let again = cluster.delivering(2, "a", on_disk(directory.path())).await;
    cluster.receives(0..3, &[&again]).await;
}

#[tokio::test]
async fn events_of_an_unknown_endpoint_are_counted_and_stay_for_a_week() {
    let mut cluster = Cluster::new();
    let mut endpoints = [endpoint("a", DOWN), endpoint(DOWN, DOWN)];
    endpoints[0].headers = vec![header("X-Token", &["s3cret"])];
    let first = cluster
        .start(1, options(QueueLocation::Memory, endpoints))
        .await;
    first.record(0..3).await;
    first.stop().await;
    cluster.end_lease(1);
    for file in cluster.files().await {
        let content = cluster.store.get(&file, 1 << 20).await.unwrap();
        assert!(!format!("{file} {content:?}").contains("s3cret"));
    }
    cluster.state().days_ahead.store(6, Ordering::SeqCst);
    let renamed = cluster.delivering(2, "b", QueueLocation::Memory).await;
    let without = cluster.start(3, options(QueueLocation::Memory, [])).await;
    for node in [&renamed, &without] {
        until("both queues are counted", || node.events.orphaned() == 6).await;
    }
    let mut disabled = options(QueueLocation::Memory, []);
    disabled.settings.disabled.push("a".to_owned());
    let disabled = cluster.start(5, disabled).await;
    until("one queue is known", || disabled.events.orphaned() == 3).await;
    let named_back = cluster.delivering(4, "a", QueueLocation::Memory).await;
    until("one queue is left", || without.events.orphaned() == 3).await;
    cluster.state().days_ahead.store(8, Ordering::SeqCst);
    cluster.end_lease(2);
    cluster.receives(0..3, &[&named_back]).await;
    until("none is left", || without.events.orphaned() == 0).await;
}

#[tokio::test]
async fn damage_overlaps_and_the_claim_of_a_dead_node_cost_only_the_damaged_event() {
    let mut cluster = Cluster::new();
    let first = cluster.failing(1, QueueLocation::Memory).await;
    first.record(0..4).await;
    first.stop().await;
    cluster.end_lease(1);
    let whole = cluster.files().await.remove(0);
    let content = cluster.store.get(&whole, 1 << 20).await.unwrap();
    let content = std::str::from_utf8(&content).unwrap();
    let records: Vec<String> = content
        .split('\x1e')
        .skip(1)
        .map(|it| format!("\x1e{it}"))
        .collect();
    cluster.store.remove(&whole).await.unwrap();
    for (ending, content) in [
        ("1.0-1", records[..1].concat()),
        ("1.0-2", records[..2].concat()),
        ("1.2-4", format!("\x1e{{\"eve{}", records[3])),
        ("claim", Uuid::from_u128(7).simple().to_string()),
    ] {
        let path: StorePath = whole.as_str().replace("1.0-4", ending).parse().unwrap();
        cluster.store.put_one(&path, content.into()).await.unwrap();
    }
    let next = cluster.delivering(2, "a", QueueLocation::Memory).await;
    cluster.receives([0, 1, 3], &[&next]).await;
}

#[tokio::test(start_paused = true)]
async fn an_idle_node_rarely_asks_the_storage_and_one_without_endpoints_only_at_its_start() {
    for (endpoints, most) in [(Vec::new(), 1), (vec![endpoint("a", DOWN)], 20)] {
        let cluster = Cluster::new();
        let node = cluster
            .start(1, options(QueueLocation::Memory, endpoints))
            .await;
        tokio::time::sleep(Duration::from_hours(1)).await;
        let requests = cluster.state().requests.load(Ordering::SeqCst);
        assert!((1..=most).contains(&requests), "{requests}");
        node.service.abort();
    }
}

#[tokio::test]
async fn changes_are_taken_over_before_pulls_also_from_a_batch_that_has_both() {
    for is_mixed in [false, true] {
        let mut cluster = Cluster::new();
        let first = cluster.failing(1, QueueLocation::Memory).await;
        first.events.record_later(&pull(1));
        first.events.record_later(&pull(2));
        first.record([0]).await;
        first.stop().await;
        cluster.end_lease(1);

        // As a node of 1.2.0 leaves them.
        if is_mixed {
            let mut files = cluster.files().await;
            files.sort_by_key(|file| file.name().ends_with("0-1"));
            let mut content = Vec::new();
            for file in &files {
                content.extend(cluster.store.get(file, 1 << 20).await.unwrap());
                cluster.store.remove(file).await.unwrap();
            }
            let changes = files[1].as_str().strip_suffix("0-1").unwrap();
            let path: StorePath = format!("{changes}0-3").parse().unwrap();
            cluster.store.put_one(&path, content.into()).await.unwrap();
        }

        let next = cluster.delivering(2, "a", QueueLocation::Memory).await;
        cluster.receives(0..3, &[&next]).await;
    }
}
