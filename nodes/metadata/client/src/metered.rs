//! Measures the proposals of a metadata service.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use roadstead_machine::{
    AccessTokens, CollectionStamp, CollectionState, Command, InvalidationUpdate, NodeId, Outcome,
    Segment, SessionId, SessionStatus, Timestamp,
};
use roadstead_util::Clock;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::{
    ClusterView, DropTagsRequest, MemberAnswer, Metadata, PollTagsRequest, PollTagsResponse,
    Renewal, SigningSecrets, Unavailable,
};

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

pub struct MeteredMetadata {
    metadata: Arc<dyn Metadata>,
    meter: ProposalMeter,
}

impl MeteredMetadata {
    pub fn new(metadata: Arc<dyn Metadata>, meter: ProposalMeter) -> Self {
        Self { metadata, meter }
    }

    fn record(
        &self,
        command: &'static str,
        outcome: &Result<Outcome, Unavailable>,
        took: Duration,
    ) {
        (self.meter)(ProposalSample {
            command,
            outcome: outcome.as_ref().map_or(UNAVAILABLE, Outcome::name),
            sessions: outcome.as_ref().map_or(0, Outcome::sessions),
            took,
        });
    }
}

impl fmt::Debug for MeteredMetadata {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("MeteredMetadata")
            .field(&self.metadata)
            .finish()
    }
}

#[async_trait]
#[deny(clippy::missing_trait_methods)]
impl Metadata for MeteredMetadata {
    async fn propose(&self, command: Command) -> Result<Outcome, Unavailable> {
        let (name, begun) = (command.name(), Instant::now());
        let outcome = self.metadata.propose(command).await;
        self.record(name, &outcome, begun.elapsed());
        outcome
    }

    /// Measures the time after the command was due, which is none if it was logged before.
    async fn propose_by(
        &self,
        command: Command,
        due: &CancellationToken,
    ) -> Result<Outcome, Unavailable> {
        let name = command.name();
        let mut proposal = self.metadata.propose_by(command, due);
        let early = due.run_until_cancelled(&mut proposal).await;
        let begun = Instant::now();
        let outcome = match early {
            Some(outcome) => outcome,
            None => proposal.await,
        };
        self.record(name, &outcome, begun.elapsed());
        outcome
    }

    async fn session(&self, id: SessionId) -> Result<Option<SessionStatus>, Unavailable> {
        self.metadata.session(id).await
    }

    async fn segments(&self, id: SessionId) -> Result<Vec<Segment>, Unavailable> {
        self.metadata.segments(id).await
    }

    async fn open_sessions(&self) -> Result<usize, Unavailable> {
        self.metadata.open_sessions().await
    }

    async fn is_fresh(&self, opened: Timestamp) -> Result<bool, Unavailable> {
        self.metadata.is_fresh(opened).await
    }

    async fn unheld(&self, staging_keys: Vec<String>) -> Result<Vec<String>, Unavailable> {
        self.metadata.unheld(staging_keys).await
    }

    async fn renew(&self, node: NodeId, epoch: u64) -> Result<Renewal, Unavailable> {
        self.metadata.renew(node, epoch).await
    }

    async fn cluster_view(&self) -> Result<ClusterView, Unavailable> {
        self.metadata.cluster_view().await
    }

    async fn members(&self) -> Vec<MemberAnswer> {
        self.metadata.members().await
    }

    async fn secrets(&self) -> Result<SigningSecrets, Unavailable> {
        self.metadata.secrets().await
    }

    async fn collection(
        &self,
        known: Option<CollectionStamp>,
        wait: Duration,
    ) -> Result<Option<CollectionState>, Unavailable> {
        self.metadata.collection(known, wait).await
    }

    async fn invalidations(
        &self,
        known: Option<u64>,
        wait: Duration,
    ) -> Result<Option<InvalidationUpdate>, Unavailable> {
        self.metadata.invalidations(known, wait).await
    }

    async fn access_tokens(
        &self,
        known: Option<u64>,
        wait: Duration,
    ) -> Result<Option<AccessTokens>, Unavailable> {
        self.metadata.access_tokens(known, wait).await
    }

    async fn poll_tags(&self, poll: PollTagsRequest) -> Result<PollTagsResponse, Unavailable> {
        self.metadata.poll_tags(poll).await
    }

    async fn drop_tags(&self, tags: DropTagsRequest) -> Result<(), Unavailable> {
        self.metadata.drop_tags(tags).await
    }

    fn clock(&self) -> Clock {
        self.metadata.clock()
    }

    async fn now(&self) -> Result<Timestamp, Unavailable> {
        self.metadata.now().await
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;
    use crate::{LocalMetadata, LogLocation, SessionOrigin};
    use roadstead_oci::{Algorithm, Hasher};
    use roadstead_util::system_clock;

    #[tokio::test]
    async fn each_proposal_is_measured_with_its_outcome() {
        let local = LocalMetadata::open(LogLocation::Memory, system_clock()).unwrap();
        let samples = Arc::new(Mutex::new(Vec::new()));
        let sink = Arc::clone(&samples);
        let meter: ProposalMeter = Arc::new(move |decision| sink.lock().unwrap().push(decision));
        let metered = MeteredMetadata::new(Arc::new(local), meter);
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
