//! Runs and restorations over a store in memory.

mod uses;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use roadstead_admin::{RetentionCommand, RetentionReply};
use roadstead_config::{Config, KeepSettings, RetentionRule, RetentionSettings};
use roadstead_content::{Cause, ManifestPush, Origin, PushRules, RegistryError};
use roadstead_gc::{MarkExtent, MarkPolicy, mark};
use roadstead_metadata_client::{LocalMetadata, LogLocation};
use roadstead_oci::{Digest, Name, Reference, Tag};
use roadstead_repository::{HoldPeriods, Inventory, MirrorScope, store_time};
use roadstead_storage_driver::{
    Driver, DriverCall, FileStore as _, Intercepted, Interceptor, MemoryDriver, StoreError, layout,
};
use roadstead_telemetry::metrics::RetentionMetrics;
use roadstead_util::system_clock;

use super::*;

const HOUR: Duration = Duration::from_hours(1);

pub(crate) fn settings(newest: usize) -> RetentionSettings {
    RetentionSettings {
        interval: None,
        undo: HOUR,
        in_use: HOUR,
        ignore_pulls: Vec::new(),
        rules: vec![RetentionRule {
            repositories: vec!["team/**".to_owned()],
            tags: vec!["v*".to_owned()],
            keep: KeepSettings {
                newest: Some(newest),
                ..KeepSettings::default()
            },
            ..RetentionRule::default()
        }],
    }
}

async fn registry(store: Arc<dyn Driver>, newest: usize) -> Arc<Content> {
    let config = Config {
        retention: Some(settings(newest)),
        ..Config::default()
    };
    let metadata = Arc::new(LocalMetadata::open(LogLocation::Memory, system_clock()).unwrap());
    Content::open(store, metadata, config).await.unwrap()
}

pub(crate) fn name() -> Name {
    "team/app".parse().unwrap()
}

async fn push(registry: &Arc<Content>, tag: &str, which: &str) -> Digest {
    let text = format!(
        r#"{{"schemaVersion":2,"mediaType":"application/vnd.oci.image.index.v1+json","manifests":[],"annotations":{{"which":"{which}"}}}}"#
    );
    let push = ManifestPush {
        name: &name(),
        reference: &Reference::Tag(tag.parse().unwrap()),
        tags: Vec::new(),
        content_type: None,
        bytes: Bytes::from(text),
    };
    registry
        .manifests
        .push_from(push, &Origin::of(Cause::Push), PushRules::default())
        .await
        .unwrap()
        .digest
}

/// Images with different push times, the oldest first.
async fn push_all(registry: &Arc<Content>, tags: &[&str]) -> BTreeMap<String, Digest> {
    let mut pushed = BTreeMap::new();
    for tag in tags {
        pushed.insert((*tag).to_owned(), push(registry, tag, tag).await);
    }
    pushed
}

pub(crate) async fn tagged(registry: &Arc<Content>) -> BTreeMap<String, Digest> {
    let listed = registry.tags.list(&name(), None, 1000).await.unwrap();
    let mut tagged = BTreeMap::new();
    for tag in listed.items {
        let digest = registry.backend.tagged(&name(), &tag).await.unwrap();
        tagged.insert(tag.to_string(), digest.unwrap());
    }
    tagged
}

/// The output of a command.
pub(crate) async fn carried_out(
    registry: &Arc<Content>,
    command: &str,
) -> Result<String, RegistryError> {
    let lines = Mutex::new(Vec::new());
    let print = |it: RetentionReply| lines.lock().unwrap().push(it.to_string());
    let retention = Retention::new(registry, RetentionMetrics::default());
    let command = match command.split_once(' ') {
        Some(("mark", image)) => RetentionCommand::Mark(vec![image.parse().unwrap()]),
        Some((_restore, tag)) => RetentionCommand::Restore(vec![tag.parse().unwrap()]),
        None if command == "list" => RetentionCommand::List,
        None => RetentionCommand::Run(retention.fingerprint()),
    };
    retention.carry_out(&command, &print).await?;
    Ok(lines.into_inner().unwrap().join("\n"))
}

#[tokio::test]
async fn removed_tags_come_back_with_their_images() {
    let store = Arc::new(MemoryDriver::new());
    let registry = registry(store, 1).await;
    let all = push_all(&registry, &["v0", "v1", "v2", "v3"]).await;
    let printed = carried_out(&registry, "run").await.unwrap();
    assert!(printed.contains("team/app:v1 removed: "), "{printed}");
    assert!(printed.contains("3 tags removed"), "{printed}");
    assert_eq!(
        tagged(&registry).await.into_keys().collect::<Vec<_>>(),
        ["v3"]
    );
    let listed = carried_out(&registry, "list").await.unwrap();
    assert!(listed.contains("team/app:v2 sha256:"), "{listed}");
    carried_out(&registry, "restore team/app:v1").await.unwrap();
    assert_eq!(tagged(&registry).await.len(), 2);
    let restored = carried_out(&registry, "restore team/app").await.unwrap();
    assert!(restored.contains("2 tags restored, 0 failed"), "{restored}");
    assert_eq!(tagged(&registry).await, all);
}

#[tokio::test]
async fn a_restored_tag_does_not_replace_a_newer_one() {
    let registry = registry(Arc::new(MemoryDriver::new()), 1).await;
    push_all(&registry, &["v1", "v2"]).await;
    carried_out(&registry, "run").await.unwrap();
    let newer = push(&registry, "v1", "newer").await;
    let refused = carried_out(&registry, "restore team/app:v1").await;
    assert!(
        matches!(refused, Err(RegistryError::Unsupported(_))),
        "{refused:?}"
    );
    assert_eq!(tagged(&registry).await["v1"], newer);
}

#[tokio::test]
async fn a_tag_that_moved_since_the_decision_stays() {
    let registry = registry(Arc::new(MemoryDriver::new()), 1).await;
    push_all(&registry, &["v1", "v2"]).await;
    let retention = Retention::new(&registry, RetentionMetrics::default());
    let mut walk = retention.planner().unwrap().walk().await.unwrap();
    let decided = walk.next().await.unwrap().unwrap();
    let moved = push(&registry, "v1", "moved").await;
    assert_eq!(retention.remove_tags(&decided, &drop).await.unwrap(), 0);
    assert_eq!(tagged(&registry).await["v1"], moved);
}

#[tokio::test]
async fn a_mark_does_not_wait_for_a_run_and_counts_in_it() {
    let registry = registry(Arc::new(MemoryDriver::new()), 1).await;
    push_all(&registry, &["v1", "v2", "v3"]).await;
    let retention = Retention::new(&registry, RetentionMetrics::default());
    let _run = retention.running.lock().await;
    let mut walk = retention.planner().unwrap().walk().await.unwrap();
    let decided = walk.next().await.unwrap().unwrap();
    let mark = RetentionCommand::Mark(vec!["team/app:v1".parse().unwrap()]);
    retention.carry_out(&mark, &drop).await.unwrap();
    assert_eq!(retention.remove_tags(&decided, &drop).await.unwrap(), 1);
    assert!(tagged(&registry).await.contains_key("v1"));
}

#[tokio::test]
async fn new_rules_remove_nothing_at_first() {
    let store = Arc::new(MemoryDriver::new());
    let first = registry(Arc::<MemoryDriver>::clone(&store), 2).await;
    push_all(&first, &["v1", "v2", "v3"]).await;
    for left in [3, 2] {
        Retention::new(&first, RetentionMetrics::default())
            .run_scheduled()
            .await
            .unwrap();
        assert_eq!(tagged(&first).await.len(), left);
    }
    let changed = registry(store, 1).await;
    for left in [2, 1] {
        Retention::new(&changed, RetentionMetrics::default())
            .run_scheduled()
            .await
            .unwrap();
        assert_eq!(tagged(&changed).await.len(), left);
    }
}

#[tokio::test]
async fn an_unusually_large_run_waits_for_a_request() {
    let registry = registry(Arc::new(MemoryDriver::new()), 1).await;
    let tags: Vec<String> = (0..102).map(|n| format!("v{n}")).collect();
    let tags: Vec<&str> = tags.iter().map(String::as_str).collect();
    push_all(&registry, &tags).await;
    for _ in 0..3 {
        Retention::new(&registry, RetentionMetrics::default())
            .run_scheduled()
            .await
            .unwrap();
        assert_eq!(tagged(&registry).await.len(), 102);
    }
    carried_out(&registry, "run").await.unwrap();
    assert_eq!(tagged(&registry).await.len(), 1);
}

/// Fails all calls for the repository `team/a0`.
#[derive(Debug)]
struct Unreadable;

impl Interceptor for Unreadable {
    async fn before(&self, call: &DriverCall<'_>) -> Result<(), StoreError> {
        if format!("{call:?}").contains("team/a0") {
            return Err(StoreError::other("reading".to_owned(), "access denied"));
        }
        Ok(())
    }
}

#[tokio::test]
async fn a_failing_repository_does_not_stall_scheduled_runs() {
    let store: Arc<dyn Driver> = Arc::new(MemoryDriver::new());
    let link = layout::tag_current(&"team/a0".parse().unwrap(), &"v1".parse().unwrap());
    store.put_one(&link, Bytes::new()).await.unwrap();
    let registry = registry(Arc::new(Intercepted::with(store, Unreadable)), 1).await;
    push_all(&registry, &["v1", "v2"]).await;
    let retention = Retention::new(&registry, RetentionMetrics::default());
    for left in [2, 1] {
        retention.run_scheduled().await.unwrap_err();
        assert_eq!(tagged(&registry).await.len(), left);
    }
}

/// Fails all calls after some.
#[derive(Debug)]
struct Crash(AtomicUsize);

impl Interceptor for Crash {
    async fn before(&self, _call: &DriverCall<'_>) -> Result<(), StoreError> {
        let left = |left: usize| left.checked_sub(1);
        let left = self.0.try_update(Ordering::SeqCst, Ordering::SeqCst, left);
        left.map(drop).map_err(|_none| StoreError::Vanished)
    }
}

/// Wherever a run ends, each image has its tag, or can be restored and is spared by the garbage collection.
#[tokio::test]
async fn an_interrupted_run_loses_no_image() {
    for calls in 0.. {
        let store = Arc::new(MemoryDriver::new());
        let whole = registry(Arc::<MemoryDriver>::clone(&store), 1).await;
        let all = push_all(&whole, &["v1", "v2", "v3"]).await;
        let driver: Arc<dyn Driver> = Arc::<MemoryDriver>::clone(&store);
        // Building a registry takes a call.
        let crash = Crash(AtomicUsize::new(calls + 1));
        let crashing = registry(Arc::new(Intercepted::with(driver, crash)), 1).await;
        let is_complete = carried_out(&crashing, "run").await.is_ok();
        let policy = MarkPolicy {
            untagged: true,
            grace: Duration::ZERO,
            now: store_time(&*store).await.unwrap(),
            only: None,
            limit: 1000,
            mirrors: &MirrorScope::None,
            periods: HoldPeriods::default(),
            unsaved_uses: &[],
            journal: None,
            may_be_empty: false,
        };
        let marked = mark(&*store, &mut Inventory::default(), &policy, MarkExtent::All)
            .await
            .unwrap();
        assert_eq!(marked.unneeded, [], "after {calls} calls");
        let removed = all.len() - tagged(&whole).await.len();
        if removed > 0 {
            carried_out(&whole, "restore team/app").await.unwrap();
        }
        assert_eq!(tagged(&whole).await, all, "after {calls} calls");
        carried_out(&whole, "run").await.unwrap();
        let left = tagged(&whole).await.len();
        assert_eq!(left, 1 + removed, "restored tags stay, after {calls} calls");
        if is_complete {
            assert!(calls > 10, "the run needs more calls than {calls}");
            return;
        }
    }
}

/// A signature stays while its image can be restored, and goes after the image.
#[tokio::test]
async fn signatures_go_after_their_image() {
    let store = Arc::new(MemoryDriver::new());
    let mut config = Config {
        retention: Some(settings(1)),
        ..Config::default()
    };
    config.retention.as_mut().unwrap().undo = Duration::ZERO;
    let metadata = Arc::new(LocalMetadata::open(LogLocation::Memory, system_clock()).unwrap());
    let driver: Arc<dyn Driver> = Arc::<MemoryDriver>::clone(&store);
    let registry = Content::open(driver, metadata, config).await.unwrap();
    let old = push(&registry, "v1", "old").await;
    let signature: Tag = format!("sha256-{}.sig", old.hex()).parse().unwrap();
    push(&registry, signature.as_str(), "signature").await;
    push(&registry, "v2", "new").await;
    carried_out(&registry, "run").await.unwrap();
    assert!(tagged(&registry).await.contains_key(signature.as_str()));
    let link = layout::revision_link(&name(), &old);
    store.remove(&link).await.unwrap();
    carried_out(&registry, "run").await.unwrap();
    assert_eq!(
        tagged(&registry).await.into_keys().collect::<Vec<_>>(),
        ["v2"]
    );
}
