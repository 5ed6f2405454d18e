//! Commands whose outcome is not needed yet wait for the next proposal of their process, and share its call and its sync.
//! These are nearly all commands of small pushes.

use std::pin::pin;
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_machine::{Command, Outcome, SessionId};
use tokio::sync::oneshot;
use tokio::time::sleep;

use crate::Unavailable;

/// No client waits for a `Finish`. This is longer than the time between two blobs of a push; meanwhile other nodes see
/// the session as sealed.
const FINISH_WITHIN: Duration = Duration::from_millis(10);

/// Commands that one proposal takes along at most.
pub const MAX_DEFERRED: usize = 64;

type ProposalResult = Result<Outcome, Unavailable>;

/// A command and its proposer.
pub(crate) type QueuedProposal = (Command, oneshot::Sender<ProposalResult>);

#[derive(Debug, Default)]
pub(crate) struct DeferredProposals(Mutex<Vec<QueuedProposal>>);

impl DeferredProposals {
    /// The result of a command that another proposal took along before `due`. `None` comes after `due`: the caller
    /// proposes the command itself.
    pub(crate) async fn defer(
        &self,
        command: &Command,
        due: impl Future<Output = ()>,
    ) -> Option<ProposalResult> {
        let (mut outcome, mut due) = (self.add(command), pin!(due));
        tokio::select! {
            biased;
            answered = &mut outcome => {
                if let Ok(Ok(outcome)) = answered {
                    return Some(Ok(outcome));
                }
                // The service may be back when the command is due.
                due.await;
                None
            }
            () = &mut due => {
                self.0.lock().retain(|(other, _)| other != command);
                outcome.await.ok()
            }
        }
    }

    /// As [`Self::defer`] for a `Finish`; `None` at once for other commands.
    pub(crate) async fn defer_finish(&self, command: &Command) -> Option<ProposalResult> {
        let Command::Finish { .. } = command else {
            return None;
        };
        self.defer(command, sleep(FINISH_WITHIN)).await
    }

    fn add(&self, command: &Command) -> oneshot::Receiver<ProposalResult> {
        let (proposer, outcome) = oneshot::channel();
        let mut deferred = self.0.lock();
        if deferred.len() < MAX_DEFERRED {
            deferred.push((command.clone(), proposer));
        }
        outcome
    }

    /// The commands to log before a proposal. A proposer that gets no answer proposes its command itself.
    pub(crate) fn take(&self) -> Vec<QueuedProposal> {
        let mut deferred = std::mem::take(&mut *self.0.lock());
        deferred.retain(|(_, proposer)| !proposer.is_closed());
        deferred
    }

    /// Proposes the deferred `Finish` of a session now, if there is one: this process is about to read the session.
    pub(crate) async fn flush<F>(
        &self,
        session: SessionId,
        propose: impl FnOnce(Command) -> F,
    ) -> Result<(), Unavailable>
    where
        F: Future<Output = ProposalResult>,
    {
        let finish = Command::Finish { session };
        let found = self.0.lock().extract_if(.., |(it, _)| *it == finish).next();
        let Some((finish, proposer)) = found else {
            return Ok(());
        };
        let outcome = propose(finish).await?;
        let _proposer_gone = proposer.send(Ok(outcome));
        Ok(())
    }
}

#[cfg(test)]
mod tests;
