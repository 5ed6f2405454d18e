//! Measures the proposals of a metadata service.

use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use roadstead_machine::{Command, Outcome};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::Unavailable;
use crate::deferred::DeferredProposals;

/// One proposal: the labels of its command and outcome, and its duration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProposalSample {
    pub command: &'static str,
    pub outcome: &'static str,
    /// Upload sessions that changed or ended.
    pub sessions: usize,
    pub took: Duration,
}

/// Receives a sample of each proposal.
pub type ProposalMeter = Arc<dyn Fn(ProposalSample) + Send + Sync>;

/// Outcome label of a failed proposal.
const UNAVAILABLE: &str = "unavailable";

/// The steps of a proposal that the local and the remote service share.
#[derive(Default)]
pub(crate) struct Proposals {
    pub(crate) deferred: DeferredProposals,
    pub(crate) meter: OnceLock<ProposalMeter>,
}

impl Proposals {
    /// Calls `send`, unless another proposal takes the command along. Measures the time after the command was due.
    pub(crate) async fn propose<F: Future<Output = Result<Outcome, Unavailable>>>(
        &self,
        command: Command,
        due: Option<&CancellationToken>,
        send: impl FnOnce(Command) -> F,
    ) -> Result<Outcome, Unavailable> {
        let name = command.name();
        let mut proposal = pin!(async {
            let taken_along = match due {
                Some(due) => self.deferred.defer(&command, due.cancelled()).await,
                None => self.deferred.defer_finish(&command).await,
            };
            match taken_along {
                Some(outcome) => outcome,
                None => send(command).await,
            }
        });
        let early = match due {
            Some(due) => due.run_until_cancelled(&mut proposal).await,
            None => None,
        };
        let begun = Instant::now();
        let outcome = match early {
            Some(outcome) => outcome,
            None => proposal.await,
        };
        if let Some(meter) = self.meter.get() {
            meter(ProposalSample {
                command: name,
                outcome: outcome.as_ref().map_or(UNAVAILABLE, Outcome::name),
                sessions: outcome.as_ref().map_or(0, Outcome::sessions),
                took: begun.elapsed(),
            });
        }
        outcome
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;
    use crate::{LocalMetadata, LogLocation, Metadata as _, SessionId, SessionOrigin, Timestamp};
    use roadstead_oci::{Algorithm, Hasher};
    use roadstead_util::system_clock;

    #[tokio::test]
    async fn each_proposal_is_measured_with_its_outcome() {
        let metered = LocalMetadata::open(LogLocation::Memory, system_clock()).unwrap();
        let samples = Arc::new(Mutex::new(Vec::new()));
        let sink = Arc::clone(&samples);
        let meter: ProposalMeter = Arc::new(move |decision| sink.lock().unwrap().push(decision));
        metered.measure(meter);
        let secret = vec![1; 32];
        let adopted = metered.propose(Command::AdoptSecret { secret }).await;
        assert!(adopted.is_ok());
        let session = SessionId([1; 16]);
        metered.propose(Command::Finish { session }).await.unwrap();
        assert_eq!(metered.open_sessions().await.unwrap(), 0);
        let origin = SessionOrigin {
            session,
            repository: "a/b".parse().unwrap(),
            opened: metered.now().await.unwrap(),
        };
        let state = Hasher::new(Algorithm::Sha256).save();
        let open = Command::Open { origin, state };
        let idle_since = Timestamp(u64::MAX);
        for command in [open, Command::Purge { idle_since }] {
            metered.propose(command).await.unwrap();
        }
        let samples = samples.lock().unwrap();
        let labels = |at: usize| {
            (
                samples[at].command,
                samples[at].outcome,
                samples[at].sessions,
            )
        };
        assert_eq!(labels(0), ("adopt_secret", "secret", 0));
        assert_eq!(labels(1), ("finish", "unknown_session", 0));
        assert_eq!(labels(2), ("open", "appended", 1));
        assert_eq!(labels(3), ("purge", "discarded", 1));
        assert_eq!(samples.len(), 4);
    }
}
