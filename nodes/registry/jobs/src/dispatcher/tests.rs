//! Commands at the dispatcher, and through the store.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use roadstead_admin::{
    AdminClient, AdminCommand, AdminError, AdminReply, Handler as _, Mailbox, Replies,
    RetentionCommand, post_command,
};
use roadstead_commands::MirrorCommand;
use roadstead_config::{Config, GcSettings};
use roadstead_content::Content;
use roadstead_http_server::body::Body;
use roadstead_metadata_client::{
    EpochHook as _, LocalMetadata, LogLocation, Metadata as _, SINGLE_NODE_EPOCH,
};
use roadstead_mirror::{Mirrors, Upstreams};
use roadstead_oci::{Algorithm, Digest, Name};
use roadstead_repository::CollectOptions;
use roadstead_storage_driver::{Driver, FilesystemDriver, MemoryDriver, Put, layout};
use roadstead_telemetry::metrics::Metrics;
use roadstead_util::system_clock;
use tokio_util::sync::CancellationToken;

use super::Dispatcher;
use crate::tasks::Jobs;

const SOON: Duration = Duration::from_mins(1);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A registry with an unreferenced blob that collects on request.
struct TestRegistry {
    store: Arc<dyn Driver>,
    registry: Arc<Content>,
    metadata: Arc<LocalMetadata>,
    dispatcher: Dispatcher,
    cancelled: CancellationToken,
    jobs: roadstead_util::Supervisor,
}

fn collect(dry_run: bool, delete_untagged: bool) -> AdminCommand {
    AdminCommand::Collect(CollectOptions {
        dry_run,
        delete_untagged,
    })
}

fn name() -> Name {
    "a/b".parse().unwrap()
}

fn digest(content: &str) -> Digest {
    Digest::of(Algorithm::Sha256, content.as_bytes())
}

impl TestRegistry {
    async fn new(push_window: Duration) -> Self {
        Box::pin(Self::with(Config::default(), push_window)).await
    }

    async fn with(config: Config, push_window: Duration) -> Self {
        let metadata = Arc::new(LocalMetadata::open(LogLocation::Memory, system_clock()).unwrap());
        let store: Arc<dyn Driver> = Arc::new(MemoryDriver::new());
        let service = Arc::<LocalMetadata>::clone(&metadata);
        let gc = GcSettings {
            interval: None,
            grace: Duration::ZERO,
            window: push_window,
            untagged: false,
            ..GcSettings::default()
        };
        let config = Config { gc, ..config };
        let registry = Content::open(Arc::clone(&store), service, config);
        let registry = Box::pin(registry).await.unwrap();
        let metrics = Metrics::new("1", system_clock()());
        let upstreams = Upstreams::of(&registry.backend.config, &metrics).unwrap();
        let mirrors = Mirrors::open(&registry, &upstreams, system_clock()).await;
        let cancelled = CancellationToken::new();
        let jobs = Jobs::new(&registry, &mirrors, &metrics, &cancelled);
        let dispatcher = jobs.dispatcher.clone();
        let starting = Box::pin(jobs.start_checking(Vec::new(), POLL_INTERVAL));
        let jobs = starting.await.unwrap();
        let this = Self {
            store,
            registry,
            metadata,
            dispatcher,
            cancelled,
            jobs,
        };
        Box::pin(this.push("lost")).await;
        // Makes it a repository to which a manifest was pushed.
        let revision = layout::revision(&name(), &digest("none"));
        let entry = Put {
            path: revision.join("note").unwrap(),
            content: "".into(),
        };
        this.store.put(vec![entry]).await.unwrap();
        this
    }

    fn start(&self, command: AdminCommand) -> Replies {
        self.dispatcher.start(command.into(), None)
    }

    async fn push(&self, content: &'static str) {
        let pieces = futures::stream::iter([Ok(Bytes::from(content))]);
        let body = Body::new(pieces, SOON, false);
        let uploads = &self.registry.uploads;
        let pushed = uploads.push_whole(&name(), &digest(content), body).await;
        pushed.unwrap();
    }

    /// Waits until objects are condemned, or none is.
    async fn wait_for_run(&self, is_running: bool) {
        let waiting = async {
            loop {
                let collection = self.metadata.collection(None, Duration::ZERO).await;
                if collection.unwrap().unwrap().run().is_some() == is_running {
                    return;
                }
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(SOON, waiting).await.expect("a run");
    }

    async fn has_lost_blob(&self) -> bool {
        let data = layout::blob_data(&digest("lost"));
        self.store.stat(&data).await.is_ok()
    }

    async fn end(self) {
        self.cancelled.cancel();
        self.jobs.end().await;
    }
}

fn text(reply: &AdminReply) -> Option<String> {
    match reply {
        AdminReply::Collect(event) => Some(event.to_string()),
        AdminReply::Retention(reply) => Some(reply.to_string()),
        _ => None,
    }
}

/// The lines of the output, and the result.
async fn read_all(mut replies: Replies) -> (Vec<String>, Result<(), String>) {
    let mut lines = Vec::new();
    loop {
        let reply = tokio::time::timeout(SOON, replies.recv()).await;
        match reply.expect("the output ends").expect("a last reply") {
            AdminReply::End(result) => return (lines, result),
            other => lines.extend(text(&other)),
        }
    }
}

async fn send_through(
    store: Arc<dyn Driver>,
    command: AdminCommand,
) -> Result<Vec<String>, AdminError> {
    let client = AdminClient::Mailbox(Mailbox::in_store(store));
    let mut lines = Vec::new();
    let mut on_reply = |reply| {
        lines.extend(text(&reply));
        Ok(())
    };
    let sent = tokio::time::timeout(2 * SOON, client.send(command.into(), &mut on_reply)).await;
    sent.expect("the response ends").map(|()| lines)
}

async fn has_no_requests(store: &dyn Driver) -> bool {
    let requests = "/roadstead/collect".parse().unwrap();
    let files = store.list(&requests, None, 10).await;
    files.map_or(true, |files| files.iter().all(|it| it.name == "said"))
}

fn contains(lines: &[String], text: &str) -> bool {
    lines.iter().any(|line| line.contains(text))
}

#[tokio::test]
async fn a_waiting_collection_can_be_previewed_and_cancelled() {
    let registry = TestRegistry::new(Duration::from_hours(1)).await;
    let collection = registry.start(collect(false, false));
    registry.wait_for_run(true).await;
    let (preview, result) = read_all(registry.start(collect(true, false))).await;
    let eligible = format!(
        "blob eligible for deletion: {} (no manifest references it)",
        digest("lost")
    );
    assert!(contains(&preview, &eligible), "{preview:?}");
    result.unwrap();
    let cancelled = read_all(registry.start(AdminCommand::CancelCollection)).await;
    assert!(
        cancelled.0.is_empty() && cancelled.1.is_ok(),
        "{cancelled:?}"
    );
    let (lines, result) = read_all(collection).await;
    assert_eq!(
        result.unwrap_err(),
        "the collection was cancelled",
        "{lines:?}"
    );
    registry.wait_for_run(false).await;
    assert!(registry.has_lost_blob().await);
    registry.end().await;
}

#[tokio::test]
async fn a_request_through_the_store_gets_its_response_there() {
    let registry = TestRegistry::new(Duration::ZERO).await;
    let request = async |dry_run| {
        let sent = send_through(Arc::clone(&registry.store), collect(dry_run, false));
        sent.await.unwrap()
    };
    let preview = request(true).await;
    let eligible = format!("blob eligible for deletion: {}", digest("lost"));
    assert!(contains(&preview, &eligible), "{preview:?}");
    assert!(registry.has_lost_blob().await);
    let collected = request(false).await;
    assert!(
        contains(&collected, "2 removed, 4 bytes freed"),
        "{collected:?}"
    );
    assert!(!registry.has_lost_blob().await);
    assert!(has_no_requests(&*registry.store).await);
    registry.end().await;
}

#[tokio::test]
async fn a_requested_collection_can_be_cancelled_through_the_store() {
    let registry = TestRegistry::new(Duration::from_hours(1)).await;
    let send = |command| send_through(Arc::clone(&registry.store), command);
    let collection = tokio::spawn(send(collect(false, false)));
    registry.wait_for_run(true).await;
    let other = post_command(&*registry.store, collect(false, true)).await;
    assert!(matches!(other, Err(AdminError::Conflict)));
    send(AdminCommand::CancelCollection).await.unwrap();
    let error = collection.await.unwrap().unwrap_err();
    assert!(matches!(error, AdminError::Failed(_)), "{error:?}");
    assert_eq!(error.to_string(), "the collection was cancelled");
    registry.wait_for_run(false).await;
    assert!(registry.has_lost_blob().await);
    registry.end().await;
}

#[tokio::test]
async fn commands_through_the_store_run_side_by_side() {
    let registry = TestRegistry::new(Duration::ZERO).await;
    let send = |command| send_through(Arc::clone(&registry.store), command);
    let listed = send(AdminCommand::Retention(RetentionCommand::List));
    let (listed, previewed) = tokio::join!(listed, send(collect(true, false)));
    assert!(!listed.unwrap().is_empty());
    assert!(contains(&previewed.unwrap(), digest("lost").as_str()));
    registry.end().await;
}

#[tokio::test(start_paused = true)]
async fn commands_for_mirrors_come_through_the_store() {
    let text =
        "version: 0.1\nstorage: inmemory\nmirrors: {hub: {remoteurl: 'https://upstream.example'}}";
    let config = Config::load(text, []).unwrap().config;
    let registry = Box::pin(TestRegistry::with(config, Duration::ZERO)).await;
    let client = AdminClient::Mailbox(Mailbox::in_store(Arc::clone(&registry.store)));
    let images = vec!["hub/a/b:v1".parse().unwrap()];
    for command in [
        MirrorCommand::Status,
        MirrorCommand::Pin { images },
        MirrorCommand::List { image: None },
    ] {
        let mut replies = Vec::new();
        let mut on_reply = |reply| {
            replies.push(reply);
            Ok(())
        };
        let command = AdminCommand::Mirror(command);
        client.send(command.into(), &mut on_reply).await.unwrap();
        assert!(
            matches!(replies[..], [AdminReply::Mirror(_)]),
            "{replies:?}"
        );
    }
    let replies = layout::own::COLLECT_RESPONSES;
    let left = registry.store.list_paths(&replies).await;
    assert_eq!(left.unwrap(), []);
    registry.end().await;
}

#[tokio::test(start_paused = true)]
async fn requests_without_a_response_are_removed() {
    let store: Arc<dyn Driver> = Arc::new(MemoryDriver::new());
    for command in [
        collect(false, false),
        AdminCommand::CancelCollection,
        AdminCommand::Mirror(MirrorCommand::Status),
    ] {
        let response = send_through(Arc::clone(&store), command).await;
        assert!(
            matches!(response, Err(AdminError::NoResponse)),
            "{response:?}"
        );
    }
    assert!(has_no_requests(&*store).await);
}

#[tokio::test]
async fn the_web_ui_gets_the_replies_to_a_command_beside_a_collection() {
    let registry = TestRegistry::new(Duration::from_hours(1)).await;
    let _collection = registry.start(collect(false, false));
    registry.wait_for_run(true).await;
    let mut lines = Vec::new();
    let mut on_reply = |reply| {
        lines.extend(text(&reply));
        Ok(())
    };
    let list = AdminCommand::Retention(RetentionCommand::List);
    registry
        .dispatcher
        .send(list.into(), &mut on_reply)
        .await
        .unwrap();
    assert_eq!(lines, ["0 tags can be restored"]);
    registry.end().await;
}

#[tokio::test]
async fn the_mailbox_takes_no_commands_for_tokens() {
    let registry = TestRegistry::new(Duration::ZERO).await;
    let sent = send_through(Arc::clone(&registry.store), AdminCommand::ReadTokens).await;
    assert!(matches!(sent, Err(AdminError::Unsupported)), "{sent:?}");
    registry.end().await;
}

/// A new cluster counts its leases from one again.
#[tokio::test]
async fn epochs_of_an_earlier_cluster_over_the_same_store_are_ended() {
    let root = tempfile::tempdir().unwrap();
    let store: Arc<dyn Driver> = Arc::new(FilesystemDriver::open(root.path()).unwrap());
    let join = async |group: u8| {
        let metadata = Arc::new(LocalMetadata::open(LogLocation::Memory, system_clock()).unwrap());
        let registry = Content::open(Arc::clone(&store), metadata, Config::default());
        let registry = registry.await.unwrap();
        registry.backend.collection.set_cluster_id([group; 16]);
        let begun = registry.backend.collection.begin(1).await;
        assert!(begun.is_err(), "there is no such lease");
        registry
    };
    let (_old, new) = (join(1).await, join(2).await);
    assert_eq!(store.epochs().await.unwrap().len(), 3);
    new.backend.collection.end_epochs().await.unwrap();
    assert_eq!(store.epochs().await.unwrap(), [SINGLE_NODE_EPOCH]);
}
