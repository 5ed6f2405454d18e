//! Acknowledged commands survive a restart of the process.

use std::sync::atomic::{AtomicU64, Ordering};

use roadstead_machine::{Segment, SessionOrigin};
use roadstead_oci::{Algorithm, Hasher};

use super::*;

fn clock() -> Clock {
    let time = AtomicU64::new(1000);
    Arc::new(move || Timestamp(time.fetch_add(1, Ordering::Relaxed)).into())
}

fn origin(n: u32) -> SessionOrigin {
    let mut session = [0; 16];
    session[..4].copy_from_slice(&n.to_be_bytes());
    SessionOrigin {
        session: SessionId(session),
        repository: "a/b".parse().unwrap(),
        opened: Timestamp(0),
    }
}

fn append(n: u32, from: u64) -> Command {
    let segment = Segment {
        staging_key: format!("{n}-{from}"),
        length: 2,
    };
    Command::Append {
        origin: origin(n),
        from,
        segment,
        state: Hasher::new(Algorithm::Sha256).save(),
    }
}

#[tokio::test]
async fn the_log_survives_the_process() {
    let directory = tempfile::tempdir().unwrap();
    let home = LogLocation::File(directory.path().join("new/log.redb"));
    let first = LocalMetadata::open(home.clone(), clock()).unwrap();
    assert_eq!(
        first.propose(append(1, 0)).await.unwrap(),
        Outcome::Appended { offset: 2 }
    );
    assert_eq!(
        first.propose(append(1, 2)).await.unwrap(),
        Outcome::Appended { offset: 4 }
    );
    let before = first.session(origin(1).session).await.unwrap();
    first.close();
    let second = LocalMetadata::open(home, clock()).unwrap();
    assert_eq!(second.session(origin(1).session).await.unwrap(), before);
    let mut other = append(1, 2);
    if let Command::Append { segment, .. } = &mut other {
        segment.staging_key = "elsewhere".to_owned();
    }
    assert_eq!(
        second.propose(other).await.unwrap(),
        Outcome::Conflict { offset: 4 }
    );
    assert_eq!(
        second.propose(append(1, 2)).await.unwrap(),
        Outcome::Appended { offset: 4 }
    );
}

#[tokio::test]
async fn a_second_process_cannot_open_the_log() {
    let directory = tempfile::tempdir().unwrap();
    let home = LogLocation::File(directory.path().join("log.redb"));
    let _first = LocalMetadata::open(home.clone(), clock()).unwrap();
    assert!(LocalMetadata::open(home, clock()).unwrap_err().is_in_use());
}

#[tokio::test]
async fn a_long_log_is_compacted_without_loss() {
    let directory = tempfile::tempdir().unwrap();
    let home = LogLocation::File(directory.path().join("log.redb"));
    let first = Arc::new(LocalMetadata::open(home.clone(), clock()).unwrap());
    let proposers: Vec<_> = (0..50_u32)
        .map(|n| {
            let local = Arc::clone(&first);
            tokio::spawn(async move {
                for from in 0..50 {
                    local.propose(append(n, from * 2)).await.unwrap();
                }
            })
        })
        .collect();
    for proposer in proposers {
        proposer.await.unwrap();
    }
    Arc::into_inner(first).unwrap().close();
    let second = LocalMetadata::open(home, clock()).unwrap();
    for n in 0..50 {
        let Some(SessionStatus::Receiving { offset, .. }) =
            second.session(origin(n).session).await.unwrap()
        else {
            panic!("session {n} is lost");
        };
        assert_eq!(offset, 100);
    }
}

#[test]
fn only_the_owner_can_read_the_log() {
    use std::os::unix::fs::PermissionsExt as _;
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("log.redb");
    let _local = LocalMetadata::open(LogLocation::File(path.clone()), clock()).unwrap();
    let mode = std::fs::metadata(path).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
}

/// A log with session 1 sealed, and the number of times that it read its clock: once for each commit.
async fn with_a_sealed_session() -> (LocalMetadata, Arc<AtomicU64>) {
    let commits = Arc::new(AtomicU64::new(0));
    let counted = Arc::clone(&commits);
    let clock = Arc::new(move || Timestamp(counted.fetch_add(1, Ordering::Relaxed)).into());
    let metadata = LocalMetadata::open(LogLocation::Memory, clock).expect("a log");
    let seal = Command::Seal {
        origin: origin(1),
        at: 0,
        tail: None,
        digest: Hasher::new(Algorithm::Sha256).finish(),
    };
    metadata.propose(seal).await.expect("a sealed session");
    (metadata, commits)
}

#[tokio::test(start_paused = true)]
async fn a_finish_shares_the_commit_of_the_next_proposal() {
    let (metadata, commits) = with_a_sealed_session().await;
    let session = origin(1).session;
    let mut finish = metadata.propose(Command::Finish { session });
    assert!(futures::poll!(&mut finish).is_pending());
    let appended = metadata.propose(append(2, 0)).await.unwrap();
    assert_eq!(appended, Outcome::Appended { offset: 2 });
    assert_eq!(finish.await.unwrap().sessions(), 1);
    assert_eq!(commits.load(Ordering::Relaxed), 2);
}

#[tokio::test(start_paused = true)]
async fn a_read_of_a_session_sees_its_deferred_finish() {
    let (metadata, _commits) = with_a_sealed_session().await;
    let session = origin(1).session;
    let mut finish = metadata.propose(Command::Finish { session });
    assert!(futures::poll!(&mut finish).is_pending());
    let status = metadata.session(session).await.unwrap();
    assert!(matches!(status, Some(SessionStatus::Completed { .. })));
    assert_eq!(finish.await.unwrap().sessions(), 1);
}

#[tokio::test]
async fn a_command_is_logged_with_another_proposal_or_when_it_is_due() {
    let (metadata, commits) = with_a_sealed_session().await;
    let due = CancellationToken::new();
    let mut early = metadata.propose_by(append(2, 0), &due);
    assert!(futures::poll!(&mut early).is_pending());
    let later = metadata.propose(append(2, 2)).await.unwrap();
    assert_eq!(early.await.unwrap(), Outcome::Appended { offset: 2 });
    assert_eq!(later, Outcome::Appended { offset: 4 });
    assert_eq!(commits.load(Ordering::Relaxed), 2);
    due.cancel();
    let alone = metadata.propose_by(append(2, 4), &due).await.unwrap();
    assert_eq!(alone, Outcome::Appended { offset: 6 });
}
