//! The leader's steps in orders that a running registry takes only by chance.

mod formats;
mod races;

use bytes::Bytes;
use roadstead_commands::Request;
use roadstead_config::Config;
use roadstead_content::{Cause, Content, ManifestPush, Origin, PushRules, TagMoves};
use roadstead_journal::PendingChange;
use roadstead_metadata_client::{LocalMetadata, LogLocation};
use roadstead_oci::{Algorithm, Manifest, Reference};
use roadstead_storage_driver::layout::own::{REPLICATION_LOG, REPLICATION_PENDING};
use roadstead_storage_driver::{Driver, MemoryDriver};
use roadstead_tokens::Logins;
use roadstead_util::system_clock;

use super::apply::replica_rules;
use super::*;
use crate::copy::CopiedImage;
use crate::feed::{FeedChange, FeedPage};
use crate::inbox::Stage;
use crate::offer::{Offer, Offered};
use crate::peer::Peer;
use crate::records::{Leading, LogFile, Records};

/// No test sends a request to the peer.
const CONFIG: &str = "
version: 0.1
storage: {inmemory: {}, delete: {enabled: true}}
replication:
  site: eu
  peers:
    us: {remoteurl: 'http://127.0.0.1:9', pull: [{repositories: ['**'], deletions: follow}]}
";

async fn site(store: &Arc<dyn Driver>, keys: &str) -> Arc<Replication> {
    let config = Config::load(&format!("{CONFIG}{keys}"), []).unwrap().config;
    let peers = Peer::all(&config).unwrap();
    let metadata = Arc::new(LocalMetadata::open(LogLocation::Memory, system_clock()).unwrap());
    let content = Box::pin(Content::open(Arc::clone(store), metadata, config))
        .await
        .unwrap();
    let logins = Logins::new(Arc::clone(&content.backend.metadata), store, true);
    let records = Records::new(Arc::clone(&content.backend.store));
    Replication::new(&content, records, peers, &logins.access_tokens).unwrap()
}

/// A new process on this store, after its first steps.
async fn leader(store: &Arc<dyn Driver>) -> (ReplicationWriter, Leading) {
    leader_of(store, "").await
}

/// The same with further keys of the section.
async fn leader_of(store: &Arc<dyn Driver>, keys: &str) -> (ReplicationWriter, Leading) {
    let site = site(store, keys).await;
    let leading = site
        .records
        .lead(&site.content.backend, &site.settings)
        .await
        .unwrap();
    let writer = ReplicationWriter::new(&site);
    Box::pin(writer.record_pending()).await.unwrap();
    Box::pin(writer.compare()).await.unwrap();
    (writer, leading)
}

fn store() -> Arc<dyn Driver> {
    Arc::new(MemoryDriver::new())
}

fn latest() -> ImageKey {
    ("app".parse().unwrap(), "latest".parse().unwrap())
}

fn image(text: &str) -> CopiedImage {
    let bytes = Bytes::from(format!(
        r#"{{"schemaVersion":2,"mediaType":"application/vnd.oci.image.index.v1+json","manifests":[],"annotations":{{"a":"{text}"}}}}"#
    ));
    CopiedImage {
        digest: Digest::of(Algorithm::Sha256, &bytes),
        manifest: Manifest::parse(&bytes, None).unwrap(),
        bytes,
        was_here: false,
        downloaded: 0,
    }
}

/// Writes the tag as a client, or as replication does.
async fn write(writer: &ReplicationWriter, text: &str, is_client: bool) {
    let (name, key) = latest();
    let push = ManifestPush {
        name: &name,
        reference: &key.reference(),
        tags: Vec::new(),
        content_type: None,
        bytes: image(text).bytes,
    };
    let manifests = &writer.site.content.manifests;
    if is_client {
        Box::pin(manifests.push_from(push, &Origin::of(Cause::Push), PushRules::default()))
            .await
            .unwrap();
    } else {
        Box::pin(manifests.push_from(
            push,
            &writer.site.copier.origin(Cause::Replica, "peer"),
            replica_rules(true),
        ))
        .await
        .unwrap();
    }
}

fn record(writer: &ReplicationWriter) -> Record {
    writer.site.records.get(&latest().0, &latest().1)
}

/// The peer's push over the state that this site has recorded.
fn peers_push(writer: &ReplicationWriter, text: &str) -> State {
    State::new(
        Target::Image(image(text).digest),
        "us",
        1,
        [&record(writer).state],
    )
}

async fn take(writer: &ReplicationWriter, state: State, text: &str) {
    let (inbox, (remote, key)) = (&writer.inboxes[0], latest());
    let change = Offered::Recorded(Box::new(Record::new(state)));
    inbox.offer(Offer {
        remote,
        key,
        change,
    });
    let work = inbox.queue.lock().next(0).unwrap();
    let image = Some(image(text));
    writer.apply(inbox, vec![Prepared { work, image }]).await;
}

async fn link(writer: &ReplicationWriter) -> Option<Digest> {
    writer.read_link(&latest()).await.unwrap()
}

#[tokio::test]
async fn a_push_during_the_copy_is_not_replaced() {
    let (writer, _leading) = leader(&store()).await;
    let state = peers_push(&writer, "peer");
    write(&writer, "client", true).await;
    take(&writer, state, "peer").await;
    assert_eq!(link(&writer).await, Some(image("client").digest));
}

#[tokio::test]
async fn a_replicated_write_keeps_a_tag_that_moved_after_it_was_read() {
    let (writer, _leading) = leader(&store()).await;
    let (name, key) = latest();
    let (seen, _) = writer.read_versions(&[&latest()]).await.unwrap().remove(0);
    write(&writer, "client", true).await;
    let copied = image("peer");
    Box::pin(writer.site.content.manifests.push_digest(
        (&name, &copied.digest, key.tag()),
        copied.bytes,
        &writer.site.copier.origin(Cause::Replica, "peer"),
        replica_rules(seen.exists()),
        Some(TagMoves::from_version(seen)),
    ))
    .await
    .unwrap();
    assert_eq!(link(&writer).await, Some(image("client").digest));
}

/// Saves the intention to take the peer's push, and writes its link; the record does not follow.
async fn crash_after_link(writer: &ReplicationWriter, between: Option<&str>) -> State {
    let state = peers_push(writer, "peer");
    let intended = Record {
        peer: Some("us".to_owned()),
        ..Record::new(state.clone())
    };
    let mut step = writer.step().await;
    step.intend(&latest(), &intended);
    step.save().await.unwrap();
    if let Some(text) = between {
        write(writer, text, true).await;
    }
    write(writer, "peer", false).await;
    state
}

#[tokio::test]
async fn a_copy_that_a_crash_interrupted_is_no_push_of_this_site() {
    let store = store();
    let state = crash_after_link(&leader(&store).await.0, None).await;
    let (writer, _leading) = leader(&store).await;
    assert_eq!(record(&writer).state, state);
}

#[tokio::test]
async fn a_push_that_replication_overwrote_is_restorable_also_after_a_crash() {
    let store = store();
    crash_after_link(&leader(&store).await.0, Some("client")).await;
    let (writer, _leading) = leader(&store).await;
    let lost = image("client").digest;
    assert_eq!(record(&writer).losers[0].digest, lost);
    let notes = writer.backend().journal.notes(&latest().0).await.unwrap();
    assert_eq!(notes[0].digest, lost);

    // The status of a killed leader may lack the conflict.
    let (writer, _leading) = leader(&store).await;
    let status = writer.site.status.peer("us").unwrap();
    assert_eq!(status.conflicts[0].other, Some(lost));
}

#[tokio::test]
async fn a_former_leader_writes_neither_a_record_nor_a_tag() {
    let store = store();
    let (former, _leading) = leader(&store).await;
    let (present, _leading) = leader(&store).await;
    assert_ne!(former.id, present.id);
    take(&former, peers_push(&former, "peer"), "peer").await;
    assert!(former.ended.is_cancelled());
    assert_eq!(link(&former).await, None);
    take(&present, peers_push(&present, "peer"), "peer").await;
    assert_eq!(link(&present).await, Some(image("peer").digest));
}

#[tokio::test]
async fn only_a_clients_deletion_is_recorded_as_one() {
    let store = store();
    let (writer, _leading) = leader(&store).await;
    let (name, key) = latest();
    write(&writer, "a", true).await;
    Box::pin(writer.record_pending()).await.unwrap();
    store.remove(&key.link(&name)).await.unwrap();
    Box::pin(writer.compare()).await.unwrap();
    assert_eq!(record(&writer).state.target, Target::Lost);

    write(&writer, "a", true).await;
    writer
        .site
        .content
        .tags
        .delete(
            &name,
            key.tag().unwrap(),
            None,
            &Origin::of(Cause::Deletion),
        )
        .await
        .unwrap();
    let (writer, _leading) = leader(&store).await;
    assert_eq!(record(&writer).state.target, Target::Deleted);
}

/// Pushes a tag, and lets the peer's deletion of it wait.
async fn offer_deletion(writer: &ReplicationWriter, tag: &str) {
    let (inbox, remote, key) = (&writer.inboxes[0], latest().0, tag.parse::<Key>().unwrap());
    let push = ManifestPush {
        name: &remote,
        reference: &key.reference(),
        tags: Vec::new(),
        content_type: None,
        bytes: image(tag).bytes,
    };
    let manifests = &writer.site.content.manifests;
    Box::pin(manifests.push_from(push, &Origin::of(Cause::Push), PushRules::default()))
        .await
        .unwrap();
    Box::pin(writer.record_pending()).await.unwrap();
    let pushed = writer.site.records.get(&remote, &key).state;
    let deleted = Record::new(State::new(Target::Deleted, "us", 1, [&pushed]));
    let change = Offered::Recorded(Box::new(deleted));
    inbox.offer(Offer {
        remote,
        key,
        change,
    });
    let work = inbox.queue.lock().next(0).unwrap();
    writer
        .apply(inbox, vec![Prepared { work, image: None }])
        .await;
}

#[tokio::test]
async fn a_confirmation_holds_once_and_not_for_far_more_deletions() {
    let (writer, _leading) = leader(&store()).await;
    let mut step = writer.step().await;
    step.head
        .brakes
        .entry("us".to_owned())
        .or_default()
        .is_engaged = true;
    step.save().await.unwrap();
    drop(step);
    let held = || Box::pin(writer.follow_deletions(&writer.inboxes[0]));
    offer_deletion(&writer, "a").await;
    writer.confirm("us").unwrap();
    offer_deletion(&writer, "b").await;
    offer_deletion(&writer, "c").await;
    assert_eq!(held().await.unwrap(), 3);
    assert_eq!(held().await.unwrap(), 3, "confirmed later");

    writer.confirm("us").unwrap();
    assert_eq!(held().await.unwrap(), 0);
}

#[test]
fn a_change_that_would_swell_the_log_or_has_no_date_is_implausible() {
    let golden = include_str!("../../tests/golden/replication-feed-1.json");
    let changes = serde_json::from_str::<FeedPage>(golden).unwrap().changes;
    assert!(changes.iter().all(FeedChange::is_plausible));
    let damages: [fn(&mut State); 4] = [
        |it| it.time = u64::MAX,
        |it| it.change.site = "x".repeat(1000),
        |it| it.version.0.extend([("x".repeat(1000), 1)]),
        |it| it.version.0.extend((0..1000).map(|n| (n.to_string(), n))),
    ];
    for damage in damages {
        let mut change = changes[0].clone();
        damage(&mut change.state);
        assert!(!change.is_plausible());
    }
}

#[tokio::test]
async fn a_long_log_is_rewritten_and_other_nodes_follow() {
    let store = store();
    let (writer, _leading) = leader(&store).await;
    let follower = Records::new(Arc::clone(&store));
    let (name, key) = latest();
    let old = |tag: &str| (name.clone(), tag.parse::<Key>().unwrap());
    let mut step = writer.step().await;
    for tag in ["forgotten", "offered"] {
        let mut removed = Record::blank().without_link(Target::Removed);
        removed.written = Some(Timestamp(1));
        step.set(&old(tag), removed);
    }
    step.save().await.unwrap();
    drop(step);
    writer
        .site
        .records
        .table_mut()
        .mark_offered(&name, &old("offered").1);
    writer.inboxes[0].reached_end(system_clock()());
    for round in 0..3 * SPARE_FILES {
        let mut step = writer.step().await;
        let state = State::new(Target::Image(image("a").digest), "w", round + 1, []);
        step.set(&latest(), Record::new(state));
        step.save().await.unwrap();
        drop(step);
        if round % 50 == 0 {
            writer.maintain().await.unwrap();
            follower.refresh().await.unwrap();
            assert_eq!(follower.get(&name, &key), record(&writer));
        }
    }
    let files = store.list_paths(&REPLICATION_LOG).await.unwrap().len() as u64;
    assert!(files < 2 * SPARE_FILES + 50, "{files}");
    assert_eq!(follower.table().keys(&name), [key, old("offered").1]);
}

#[tokio::test]
async fn a_damaged_log_begins_anew_and_that_of_a_later_release_stays() {
    let store = store();
    let (writer, _leading) = leader(&store).await;
    write(&writer, "a", true).await;
    Box::pin(writer.record_pending()).await.unwrap();
    let (files, id) = (
        store.list_paths(&REPLICATION_LOG).await.unwrap(),
        writer.site.records.table().head.id.clone(),
    );
    store.remove(&files[1]).await.unwrap();
    writer.maintain().await.unwrap();
    assert!(writer.ended.is_cancelled());

    let (writer, _leading) = leader(&store).await;
    assert_ne!(writer.step().await.head.id, id);
    assert_eq!(record(&writer).digest(), Some(&image("a").digest));

    let files = store.list_paths(&REPLICATION_LOG).await.unwrap();
    let later = Bytes::from_static(b"roadstead replication log 2\n");
    store.put_one(files.last().unwrap(), later).await.unwrap();
    let site = site(&store, "").await;
    let error = site
        .records
        .lead(&site.content.backend, &site.settings)
        .await
        .unwrap_err();
    assert!(format!("{error:?}").contains("later release"), "{error:?}");
}

#[tokio::test]
async fn a_read_at_another_node_knows_a_deletion_before_the_leader_does() {
    let store = store();
    let (writer, _leading) = leader(&store).await;
    let (other, (name, key)) = (site(&store, "").await, latest());
    let deletions = crate::deleted::Deletions {
        records: other.records.clone(),
        journal: Arc::clone(&other.journal),
    };
    let reference: Reference = key.reference();
    write(&writer, "a", true).await;
    assert!(
        !deletions
            .are_deleted(&name, std::slice::from_ref(&reference))
            .await
            .unwrap()[0]
    );
    writer
        .site
        .content
        .tags
        .delete(
            &name,
            key.tag().unwrap(),
            None,
            &Origin::of(Cause::Deletion),
        )
        .await
        .unwrap();
    assert!(
        deletions
            .are_deleted(&name, std::slice::from_ref(&reference))
            .await
            .unwrap()[0]
    );
    Box::pin(writer.record_pending()).await.unwrap();
    assert!(
        deletions
            .are_deleted(&name, std::slice::from_ref(&reference))
            .await
            .unwrap()[0]
    );
}

#[test]
fn the_log_the_pending_changes_and_the_feed_have_frozen_formats() {
    let golden = include_str!("../../tests/golden/replication-log-1.txt");
    let mut file = LogFile::decode(golden.as_bytes()).unwrap();
    for line in &mut file.lines {
        *line = Line::new(line.serial, line.image.clone(), &line.record());
    }
    assert_eq!(file.encode(), golden);
    assert_eq!(LogFile::decode(golden.trim_end().as_bytes()), None);

    let golden = include_str!("../../tests/golden/replication-listed-2.json");
    let listed: crate::record::Listed = serde_json::from_str(golden).unwrap();
    assert_eq!(serde_json::to_string(&listed).unwrap(), golden.trim_end());

    let golden = include_str!("../../tests/golden/replication-notes-1.json");
    let pending: Vec<PendingChange> = serde_json::from_str(golden).unwrap();
    let written = pending.into_iter().map(|it| match it {
        PendingChange::Request(request) => {
            let request: Request = serde_json::from_value(request).unwrap();
            format!(
                r#"{{"request":{}}}"#,
                serde_json::to_string(&request).unwrap()
            )
        }
        PendingChange::Change(_) => serde_json::to_string(&it).unwrap(),
    });
    assert_eq!(
        format!("[{}]", written.collect::<Vec<_>>().join(",")),
        golden.trim_end()
    );

    let golden = include_str!("../../tests/golden/replication-feed-1.json");
    let page: FeedPage = serde_json::from_str(golden).unwrap();
    assert_eq!(serde_json::to_string(&page).unwrap(), golden.trim_end());
}
