use roadstead_config::Config;
use roadstead_oci::Algorithm;
use roadstead_storage_driver::MemoryDriver;

use super::*;

const START: Timestamp = Timestamp(1_800_000_000_000);

fn at(seconds: u64) -> Timestamp {
    START.plus(Duration::from_secs(seconds))
}

fn settings(peer: &str) -> ReplicationSettings {
    let text = format!(
        "version: 0.1\nstorage: inmemory\n\
         replication: {{site: eu, peers: {{{peer}: {{remoteurl: 'http://a', pull: {{repositories: a}}}}}}}}"
    );
    let loaded = Config::load(&text, []).unwrap();
    loaded.config.replication.unwrap()
}

fn board() -> (StatusBoard, Arc<dyn Driver>) {
    let store: Arc<dyn Driver> = Arc::new(MemoryDriver::new());
    (StatusBoard::new(&settings("us"), Arc::clone(&store)), store)
}

async fn saved(store: &dyn Driver) -> SiteStatus {
    SiteStatus::load(&settings("us"), store).await.unwrap()
}

fn conflict(tag: &str, waits: bool) -> Conflict {
    Conflict {
        repository: "a".parse().unwrap(),
        tag: tag.parse().unwrap(),
        kept: Digest::of(Algorithm::Sha256, b""),
        other: None,
        at: START,
        waits,
        is_reverted: false,
        restorable_until: None,
    }
}

#[tokio::test]
async fn the_status_has_a_frozen_format() {
    let (board, store) = board();
    board.update("us", |us| {
        us.source = SourceKind::Feed;
        us.answered(START);
        us.image_failed("a:v1", "over the quota", START);
        us.add_conflict(conflict("v2", true));
    });
    board.save(START).await.unwrap();
    let stored = store.get(&RECORD.path, LIMIT).await.unwrap();
    let golden = include_str!("../../tests/golden/replication-status-1.json");
    assert_eq!(stored, golden.trim_end());
    assert_eq!(saved(&*store).await.peers, [board.peer("us").unwrap()]);
}

#[tokio::test]
async fn the_lag_grows_without_a_writer_and_survives_a_change_of_the_leader() {
    let (board, store) = board();
    assert_eq!(saved(&*store).await.peers[0].lag(START), None);
    board.save(START).await.unwrap();
    let lag = saved(&*store).await.peers[0].lag(at(60));
    assert_eq!(lag, Some(Duration::from_mins(1)));

    board.update("us", |us| us.complete = Some(at(60)));
    board.save(at(61)).await.unwrap();
    let next = StatusBoard::new(&settings("us"), Arc::clone(&store));
    next.resume().await.unwrap();
    next.save(at(600)).await.unwrap();
    let lag = saved(&*store).await.peers[0].lag(at(660));
    assert_eq!(lag, Some(Duration::from_mins(10)));

    let renamed = SiteStatus::load(&settings("asia"), &*store).await.unwrap();
    assert_eq!(renamed.peers.len(), 1);
    assert_eq!(renamed.peers[0].lag(at(660)), None);
}

#[tokio::test]
async fn an_idle_site_writes_rarely_and_a_failure_at_once() {
    let (board, store) = board();
    for (second, error, expected) in [
        (0, None, 0),
        (11, None, 0),
        (12, None, 12),
        (13, Some("refused"), 13),
    ] {
        board.update("us", |us| {
            us.answered(at(second));
            us.error = error.map(str::to_owned);
        });
        board.save(at(second)).await.unwrap();
        assert_eq!(saved(&*store).await.saved, Some(at(expected)));
    }
}

#[test]
fn the_lists_are_bounded_and_keep_conflicts_that_wait() {
    let mut status = PeerStatus::default();
    status.add_conflict(conflict("immutable", true));
    for number in 0..300 {
        status.add_conflict(conflict(&format!("v{number}"), false));
        status.image_failed(&format!("a:v{number}"), "failed", START);
        status.image_failed("a:v0", "failed again", at(1));
    }
    assert_eq!(status.conflicts.len(), LISTED_CONFLICTS);
    assert!(status.conflicts[0].waits);
    assert_eq!(status.failures.len(), LISTED_FAILURES);
    let first = &status.failures[0];
    assert_eq!((first.attempts, first.since), (301, START));
    status.image_settled("a:v0");
    assert_eq!(status.failures[0].image, "a:v1");
}

impl StatusBoard {
    pub(crate) fn peer(&self, peer: &str) -> Option<PeerStatus> {
        self.update(peer, |status| status.clone())
    }
}
