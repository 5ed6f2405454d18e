use std::future::pending;

use futures::poll;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::*;

const SESSION: SessionId = SessionId([1; 16]);
const FINISH: Command = Command::Finish { session: SESSION };

#[tokio::test(start_paused = true)]
async fn only_a_finish_is_deferred_by_default() {
    let (deferred, begun) = (DeferredProposals::default(), Instant::now());
    let renounce = Command::Renounce {
        staging_keys: Vec::new(),
    };
    assert!(deferred.defer_finish(&renounce).await.is_none());
    assert_eq!(begun.elapsed(), Duration::ZERO);
    assert!(deferred.defer_finish(&FINISH).await.is_none());
    assert_eq!(begun.elapsed(), FINISH_WITHIN);
    assert!(deferred.take().is_empty(), "its proposer has it back");
}

#[tokio::test]
async fn a_command_that_was_taken_along_waits_for_its_outcome_after_it_is_due() {
    let (deferred, finish) = (DeferredProposals::default(), FINISH);
    let due = CancellationToken::new();
    let mut waiting = pin!(deferred.defer(&finish, due.cancelled()));
    assert!(poll!(&mut waiting).is_pending());
    let (_, proposer) = deferred.take().pop().unwrap();
    due.cancel();
    assert!(poll!(&mut waiting).is_pending());
    proposer.send(Ok(Outcome::UnknownSession)).unwrap();
    assert_eq!(waiting.await.unwrap().unwrap(), Outcome::UnknownSession);
}

/// After a failed or dropped call.
#[tokio::test]
async fn a_command_without_an_outcome_returns_to_its_proposer_when_it_is_due() {
    for has_failed in [true, false] {
        let (deferred, finish) = (DeferredProposals::default(), FINISH);
        let due = CancellationToken::new();
        let mut waiting = pin!(deferred.defer(&finish, due.cancelled()));
        assert!(poll!(&mut waiting).is_pending());
        for (_, proposer) in deferred.take().into_iter().filter(|_| has_failed) {
            proposer
                .send(Err(Unavailable::because("no leader")))
                .unwrap();
        }
        assert!(poll!(&mut waiting).is_pending());
        due.cancel();
        assert!(waiting.await.is_none());
    }
}

#[tokio::test]
async fn a_command_whose_proposer_has_left_is_not_taken_along() {
    let (deferred, finish) = (DeferredProposals::default(), FINISH);
    assert!(poll!(Box::pin(deferred.defer(&finish, pending()))).is_pending());
    assert!(deferred.take().is_empty());
}

#[tokio::test]
async fn a_flush_gives_the_outcome_to_the_proposer_of_its_session() {
    let (deferred, finish) = (DeferredProposals::default(), FINISH);
    let mut waiting = pin!(deferred.defer(&finish, pending()));
    assert!(poll!(&mut waiting).is_pending());
    let propose = async |_finish| Ok(Outcome::Renounced);
    deferred.flush(SessionId([2; 16]), propose).await.unwrap();
    assert!(poll!(&mut waiting).is_pending());
    deferred.flush(SESSION, propose).await.unwrap();
    assert_eq!(waiting.await.unwrap().unwrap(), Outcome::Renounced);
}

#[test]
fn the_number_of_deferred_commands_is_bounded() {
    let deferred = DeferredProposals::default();
    let _waiting = [(); 2 * MAX_DEFERRED].map(|()| deferred.add(&FINISH));
    assert_eq!(deferred.take().len(), MAX_DEFERRED);
}
