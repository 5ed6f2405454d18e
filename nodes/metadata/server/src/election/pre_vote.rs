//! Both sides of a pre-vote: the question whether a member would vote for the caller.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use roadstead_proto::metadata::v1 as wire;
use tokio::time::timeout;
use tonic::Status;

use super::VoterState;
use crate::membership::incarnation;
use crate::peer_network::{Lane, PeerNetwork, addressee};
#[cfg(test)]
use crate::simulation::{Mutant, is};
use crate::types::{LogId, Member, Raft, log_id};

/// A member grants pre-votes this long after the lease of its leader: later than a single lost heartbeat would cause, and
/// a little before the first member asks.
const GRANTS_AFTER: Duration = Duration::from_millis(200);

/// A connection and a round trip on a busy machine.
const CALL_BACK_WITHIN: Duration = Duration::from_millis(400);

/// The same in both directions.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);

/// The result of one round of pre-votes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PreVoteResult {
    Granted,
    /// Granted by a majority only together with members that cannot call the candidate.
    GrantedOneWay,
    OthersHaveLeader,
    NoMajority,
}

/// Asks all other voters whether they would vote for this member.
pub(super) async fn ask_all(
    network: &PeerNetwork,
    state: &VoterState,
    id: u64,
    candidate: &Member,
) -> PreVoteResult {
    #[cfg(test)]
    if is(Mutant::SkipsPreVote) {
        return PreVoteResult::Granted;
    }
    let question = |voter, member: &Member| wire::PreVoteRequest {
        to: Some(addressee(voter, member)),
        from: Some(addressee(id, candidate)),
        addr: candidate.addr.clone(),
        last_log: state.last_log.map(|last| wire::LogPosition {
            term: last.leader_id.term,
            leader: last.leader_id.node_id,
            index: last.index,
        }),
    };
    let mut answers = FuturesUnordered::new();
    for (voter, member) in state.voters().filter(|(voter, _)| *voter != id) {
        let asking = ask(network, member, question(voter, member));
        answers.push(async move { (voter, timeout(ANSWER_WITHIN, asking).await) });
    }
    let (mut granted, mut both_ways) = (BTreeSet::from([id]), BTreeSet::from([id]));
    let mut others_have_leader = false;
    while !is_quorum(state, &both_ways) {
        match answers.next().await {
            Some((voter, Ok(Ok(answer)))) => {
                others_have_leader |= answer.has_leader;
                granted.extend(answer.granted.then_some(voter));
                both_ways.extend((answer.granted && answer.reaches_caller).then_some(voter));
            }
            Some(_unanswered) => {}
            None if is_quorum(state, &granted) => return PreVoteResult::GrantedOneWay,
            None if others_have_leader => return PreVoteResult::OthersHaveLeader,
            None => return PreVoteResult::NoMajority,
        }
    }
    PreVoteResult::Granted
}

/// During a change of the group, a quorum needs a majority of the old voters and one of the new ones.
fn is_quorum(state: &VoterState, members: &BTreeSet<u64>) -> bool {
    let is_majority =
        |voters: &BTreeSet<u64>| voters.intersection(members).count() > voters.len() / 2;
    state.membership.get_joint_config().iter().all(is_majority)
}

async fn ask(
    network: &PeerNetwork,
    member: &Member,
    question: wire::PreVoteRequest,
) -> Result<wire::PreVoteResponse, Status> {
    let mut peer = network.peer(&network.locate(member), Lane::Raft)?;
    Ok(peer.pre_vote(question).await?.into_inner())
}

/// Whether this member would vote for the caller now.
pub(crate) async fn answer_pre_vote(
    raft: &Raft,
    network: &PeerNetwork,
    request: wire::PreVoteRequest,
) -> Result<wire::PreVoteResponse, Status> {
    let from = request.from;
    let from = from.ok_or_else(|| Status::invalid_argument("the candidate is missing"))?;
    network.contacts.record_call_from(from.id);
    let last_log = request
        .last_log
        .map(|last| log_id(last.term, last.leader, last.index));
    let answer = decide(raft, last_log).await?;
    if !answer.granted {
        return Ok(answer);
    }
    let (addr, incarnation) = (request.addr, incarnation(&from.incarnation)?);
    let caller = Member { addr, incarnation };
    let addr = network.locate(&caller);
    let found = timeout(CALL_BACK_WITHIN, network.find(&caller, &addr)).await;
    let reaches_caller = matches!(found, Ok(Some(_)));
    // A leader may have called meanwhile.
    Ok(wire::PreVoteResponse {
        reaches_caller,
        ..decide(raft, last_log).await?
    })
}

/// A leader refuses in any case: without a quorum it resigns by itself.
async fn decide(raft: &Raft, last_log: Option<LogId>) -> Result<wire::PreVoteResponse, Status> {
    let state = VoterState::of(raft).await;
    let state = state.ok_or_else(|| Status::unavailable("this member is stopping"))?;
    let is_bound = state.leads || !state.left_of(GRANTS_AFTER).is_zero();
    Ok(wire::PreVoteResponse {
        granted: !is_bound && last_log >= state.last_log,
        has_leader: is_bound && state.vote.is_committed(),
        reaches_caller: false,
    })
}
