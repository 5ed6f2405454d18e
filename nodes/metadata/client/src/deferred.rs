//! The `Finish` of an upload waits for the next proposal of its process, and shares that call and its sync. No client
//! waits for a `Finish`, and it is half of all proposals of small pushes.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use roadstead_machine::{Command, Outcome, SessionId};
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::Unavailable;

/// Longer than the time between two blobs of a push. Meanwhile other nodes see the session as sealed.
const DEFERRED_FOR: Duration = Duration::from_millis(10);

/// Commands that one proposal takes along at most.
pub const MAX_DEFERRED: usize = 64;

/// A command and its proposer.
pub(crate) type QueuedProposal = (Command, oneshot::Sender<Result<Outcome, Unavailable>>);

#[derive(Debug, Default)]
pub(crate) struct DeferredFinishes(Mutex<Vec<QueuedProposal>>);

impl DeferredFinishes {
    /// The result of a `Finish` that another proposal took along. `None`: the caller proposes the command itself.
    pub(crate) async fn defer(&self, command: &Command) -> Option<Result<Outcome, Unavailable>> {
        let Command::Finish { .. } = command else {
            return None;
        };
        let (answer, mut outcome) = oneshot::channel();
        {
            let mut deferred = self.lock();
            if deferred.len() >= MAX_DEFERRED {
                return None;
            }
            deferred.push((command.clone(), answer));
        }
        if let Ok(answered) = timeout(DEFERRED_FOR, &mut outcome).await {
            return answered.ok();
        }
        self.lock().retain(|(other, _)| other != command);
        outcome.await.ok()
    }

    /// The commands to log before a proposal. A proposer that gets no answer proposes its command itself.
    pub(crate) fn take(&self) -> Vec<QueuedProposal> {
        std::mem::take(&mut *self.lock())
    }

    /// Proposes the deferred `Finish` of a session now, if there is one: this process is about to read the session.
    pub(crate) async fn flush<F>(
        &self,
        session: SessionId,
        propose: impl FnOnce(Command) -> F,
    ) -> Result<(), Unavailable>
    where
        F: Future<Output = Result<Outcome, Unavailable>>,
    {
        let finish = Command::Finish { session };
        let found = self.lock().extract_if(.., |(it, _)| *it == finish).next();
        let Some((finish, proposer)) = found else {
            return Ok(());
        };
        let outcome = propose(finish).await?;
        let _proposer_gone = proposer.send(Ok(outcome));
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, Vec<QueuedProposal>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::poll;
    use tokio::time::{Instant, sleep};

    use super::*;

    const SESSION: SessionId = SessionId([1; 16]);
    const FINISH: Command = Command::Finish { session: SESSION };

    #[tokio::test(start_paused = true)]
    async fn other_commands_are_not_deferred() {
        let (deferred, begun) = (DeferredFinishes::default(), Instant::now());
        let places = Vec::new();
        let renounce = Command::Renounce { places };
        assert!(deferred.defer(&renounce).await.is_none());
        assert_eq!(begun.elapsed(), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn a_finish_without_another_proposal_returns_to_its_proposer() {
        let deferred = DeferredFinishes::default();
        assert!(deferred.defer(&FINISH).await.is_none());
        assert!(deferred.take().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_finish_that_was_taken_along_waits_for_its_outcome() {
        let (deferred, finish) = (DeferredFinishes::default(), FINISH);
        let mut waiting = pin!(deferred.defer(&finish));
        assert!(poll!(&mut waiting).is_pending());
        let (_, answer) = deferred.take().pop().unwrap();
        sleep(10 * DEFERRED_FOR).await;
        assert!(poll!(&mut waiting).is_pending());
        answer.send(Ok(Outcome::UnknownSession)).unwrap();
        assert_eq!(waiting.await.unwrap().unwrap(), Outcome::UnknownSession);
    }

    #[tokio::test(start_paused = true)]
    async fn a_finish_returns_to_its_proposer_if_the_other_proposal_is_dropped() {
        let (deferred, finish) = (DeferredFinishes::default(), FINISH);
        let mut waiting = pin!(deferred.defer(&finish));
        assert!(poll!(&mut waiting).is_pending());
        drop(deferred.take());
        assert!(waiting.await.is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn a_flush_gives_the_outcome_to_the_proposer_of_its_session() {
        let (deferred, finish) = (DeferredFinishes::default(), FINISH);
        let mut waiting = pin!(deferred.defer(&finish));
        assert!(poll!(&mut waiting).is_pending());
        let propose = async |_finish| Ok(Outcome::Renounced);
        deferred.flush(SessionId([2; 16]), propose).await.unwrap();
        assert!(poll!(&mut waiting).is_pending());
        deferred.flush(SESSION, propose).await.unwrap();
        assert_eq!(waiting.await.unwrap().unwrap(), Outcome::Renounced);
    }

    #[tokio::test(start_paused = true)]
    async fn the_number_of_deferred_commands_is_bounded() {
        let (deferred, finish) = (DeferredFinishes::default(), FINISH);
        for _ in 0..MAX_DEFERRED {
            assert!(poll!(pin!(deferred.defer(&finish))).is_pending());
        }
        assert!(poll!(pin!(deferred.defer(&finish))).is_ready());
        assert_eq!(deferred.take().len(), MAX_DEFERRED);
    }
}
