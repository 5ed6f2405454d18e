//! Calls that let processes start without a quorum.

use std::time::Duration;

use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use roadstead_machine::decode_nodes;
use roadstead_proto::metadata::v1 as wire;
use roadstead_util::millis;
use tokio::time::{Instant, timeout, timeout_at};

use super::RemoteMetadata;
use super::calls::joined;
use super::group_client::MemberClient;
use crate::{ClusterView, SealedRecords, Unavailable};

/// Time for a member's answer, with a new connection on a busy machine.
pub(super) const ANSWER_WITHIN: Duration = Duration::from_secs(3);

/// After the first answer, members that hang delay the result by this time at most.
const OTHERS_WITHIN: Duration = Duration::from_millis(250);

/// The state in the log of one member. **Not linearizable**: it may be old, or contain entries that are never committed.
/// No write may depend on it.
#[derive(Debug, Clone, Default)]
pub struct LastKnown {
    pub view: ClusterView,
    /// Addresses of nodes that serve pulls without a lease.
    pub announced: Vec<String>,
    /// Only if they were requested.
    pub certificates: Option<SealedRecords>,
}

impl RemoteMetadata {
    /// The state of each member that answers, with or without a quorum.
    pub async fn last_known(&self, with_certificates: bool) -> Vec<LastKnown> {
        let request = wire::LastKnownRequest {
            with_certificates,
            with_revoked_tokens: false,
        };
        let decode = |answer: wire::LastKnownResponse| {
            Some(LastKnown {
                view: ClusterView {
                    nodes: decode_nodes(&answer.nodes).ok()?,
                    authentication: answer.authentication,
                    storage: answer.storage,
                    ..ClusterView::default()
                },
                announced: answer.announced,
                certificates: SealedRecords::decode(&answer.certificates),
            })
        };
        let answers = self.ask_last_known(request).await;
        answers.into_iter().filter_map(decode).collect()
    }

    /// The ids of the access tokens that are revoked in the log of any member that answers, with or without a quorum.
    pub async fn revoked_tokens(&self) -> Vec<[u8; 16]> {
        let request = wire::LastKnownRequest {
            with_certificates: false,
            with_revoked_tokens: true,
        };
        let answers = self.ask_last_known(request).await;
        let ids = answers
            .iter()
            .flat_map(|it| it.revoked_tokens.as_chunks().0);
        ids.copied().collect()
    }

    async fn ask_last_known(
        &self,
        request: wire::LastKnownRequest,
    ) -> Vec<wire::LastKnownResponse> {
        let ask = |mut member: MemberClient| async move {
            Ok(member.last_known(request).await?.into_inner())
        };
        prompt_answers(self.group.each_member().into_iter().map(ask).collect()).await
    }

    /// Tells each member of a node or gateway. Returns whether one has answered.
    pub async fn announce(&self, request: wire::AnnounceRequest) -> bool {
        let tell = |mut member: MemberClient| {
            let request = request.clone();
            timeout(ANSWER_WITHIN, async move { member.announce(request).await })
        };
        let answers = join_all(self.group.each_member().into_iter().map(tell)).await;
        answers.iter().any(|answer| matches!(answer, Ok(Ok(_))))
    }

    /// The ACME records, as confirmed by a quorum. If their version is still `known`, waits for a change for up to
    /// `wait`, and then returns `None`.
    pub async fn certificates(
        &self,
        known: Option<u64>,
        wait: Duration,
    ) -> Result<Option<SealedRecords>, Unavailable> {
        let ask = |mut member: MemberClient| async move {
            let wait = millis(wait);
            let request = wire::CertificatesRequest { known, wait };
            joined(member.certificates(request).await?, |piece| piece.content).await
        };
        let whole = self.leader()?.call(self.budget, wait, ask).await?;
        if whole.is_empty() {
            return Ok(None);
        }
        let unknown = || Unavailable::because("the ACME records have an unknown format");
        SealedRecords::decode(&whole).map(Some).ok_or_else(unknown)
    }
}

/// The answers of the members that neither fail nor hang.
pub(super) async fn prompt_answers<T>(
    mut asked: FuturesUnordered<impl Future<Output = Result<T, tonic::Status>>>,
) -> Vec<T> {
    let (mut answers, mut deadline) = (Vec::new(), Instant::now() + ANSWER_WITHIN);
    while let Ok(Some(answer)) = timeout_at(deadline, asked.next()).await {
        if let Ok(answer) = answer {
            answers.push(answer);
            deadline = deadline.min(Instant::now() + OTHERS_WITHIN);
        }
    }
    answers
}
