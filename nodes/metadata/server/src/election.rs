//! Starts elections, in place of openraft's timer. A member that misses the leader first asks the others whether they
//! would vote for it (pre-vote). Its term rises only if a majority would, so it cannot depose a working leader.
//!
//! Pre-votes change no state, and raft's own votes follow them. A wrong answer costs time or an election, never data.

mod pre_vote;

use std::sync::Arc;
use std::time::Duration;

use openraft::Membership;
use openraft::rt::{Instant as _, WatchReceiver as _};
use openraft_rt_tokio::TokioInstant;
use roadstead_util::jitter;
use tokio::time::{Instant, sleep};

use self::pre_vote::PreVoteResult;
pub(crate) use self::pre_vote::answer_pre_vote;
use crate::raft_config::{ELECTION_TIMEOUT, FOLLOWER_LEASE};
use crate::raft_member::RaftMember;
use crate::types::{LogId, Member, Raft, Vote};

/// Pause between two rounds of pre-votes.
const ASK_AGAIN_AFTER: Duration = Duration::from_millis(200);

/// A result is lasting after this time. Another member would have won an election within it, and a leader would have
/// connected to a member that has just started.
const LASTING: Duration = Duration::from_secs(2);

/// The state of raft that elections depend on.
pub(crate) struct VoterState {
    pub(crate) vote: Vote,
    pub(crate) leads: bool,
    pub(crate) last_log: Option<LogId>,
    /// When the member last heard its leader, voted, or started.
    heard: Option<TokioInstant>,
    membership: Membership<u64, Member>,
}

impl VoterState {
    /// `None` if raft has stopped.
    pub(crate) async fn of(raft: &Raft) -> Option<Self> {
        let data = raft.data_metrics();
        let reading = raft.with_raft_state(move |state| {
            let membership = state.membership_state.effective();
            Self {
                vote: *state.vote_ref(),
                leads: state.server_state.is_leader(),
                last_log: data.borrow_watched().last_log,
                heard: state.vote_last_modified(),
                membership: membership.membership().clone(),
            }
        });
        reading.await.ok()
    }

    /// The time that is left of `timeout`, which begins after the lease of the leader, if there is one.
    fn left_of(&self, timeout: Duration) -> Duration {
        let lease = self.vote.is_committed().then_some(FOLLOWER_LEASE);
        let silence = self.heard.map_or(Duration::MAX, |heard| heard.elapsed());
        (lease.unwrap_or_default() + timeout).saturating_sub(silence)
    }

    fn voters(&self) -> impl Iterator<Item = (u64, &Member)> {
        let voters = self.membership.voter_ids();
        voters.filter_map(|id| Some((id, self.membership.get_node(&id)?)))
    }
}

impl RaftMember {
    /// The election timer. Returns when raft has stopped.
    pub(crate) async fn time_elections(self: Arc<Self>) {
        let random_timeout = || jitter(ELECTION_TIMEOUT, 1.0..2.0);
        let (mut timeout, mut rounds) = (random_timeout(), Rounds::default());
        while let Some(state) = VoterState::of(&self.raft).await {
            let (candidate, left) = (self.candidate(&state), state.left_of(timeout));
            let Some(candidate) = candidate.filter(|_| left.is_zero()) else {
                rounds.end(&state);
                sleep(if left.is_zero() { timeout } else { left }).await;
                continue;
            };
            let result = pre_vote::ask_all(&self.network, &state, self.store.id(), candidate).await;
            let remedy = match self.store.trouble() {
                Some(_) => "check the disk of metadata.dir, which is too slow",
                None => "check metadata.addr, DNS and firewalls",
            };
            if rounds.allow_election(result, &state, &candidate.addr, remedy) {
                self.start_election(&state).await;
                timeout = random_timeout();
            } else {
                sleep(ASK_AGAIN_AFTER).await;
            }
        }
    }

    /// This member as the group knows it, if it may start an election. A leader that hands over must not win again.
    fn candidate<'a>(&self, state: &'a VoterState) -> Option<&'a Member> {
        let (_, member) = state.voters().find(|(id, _)| *id == self.store.id())?;
        let is_free = !state.leads && !self.proposer.is_paused();
        (is_free && member.incarnation == self.store.incarnation()).then_some(member)
    }

    /// Does nothing if a leader or another candidate has called during the pre-vote.
    async fn start_election(&self, before: &VoterState) {
        let now = VoterState::of(&self.raft).await;
        if now.is_some_and(|now| (now.vote, now.heard) == (before.vote, before.heard))
            && let Err(error) = self.raft.trigger().elect(false).await
        {
            tracing::debug!(%error, "could not start an election");
        }
    }
}

/// The rounds of pre-votes since the leader fell silent.
#[derive(Default)]
struct Rounds {
    /// The last result, and since when all rounds have had it.
    last: Option<(PreVoteResult, Instant)>,
    logged: Option<PreVoteResult>,
}

impl Rounds {
    /// Nodes probably cannot reach a member that the others cannot call, so it stands only if no other member wins.
    fn allow_election(
        &mut self,
        result: PreVoteResult,
        state: &VoterState,
        addr: &str,
        remedy: &str,
    ) -> bool {
        let same = self.last.filter(|(last, _)| *last == result);
        let since = same.map_or_else(Instant::now, |(_, since)| since);
        self.last = Some((result, since));
        let is_lasting = since.elapsed() >= LASTING;
        if is_lasting && self.logged.replace(result) != Some(result) {
            log_lasting(result, state.vote.leader_id.term, addr, remedy);
        }
        match result {
            PreVoteResult::Granted => true,
            PreVoteResult::GrantedOneWay => is_lasting,
            PreVoteResult::OthersHaveLeader | PreVoteResult::NoMajority => false,
        }
    }

    fn end(&mut self, state: &VoterState) {
        if std::mem::take(self).logged.is_some() && state.vote.is_committed() && !state.leads {
            let leader = state.vote.leader_id;
            tracing::info!(
                leader = leader.node_id,
                term = leader.term,
                "the leader reaches this member again"
            );
        }
    }
}

fn log_lasting(result: PreVoteResult, term: u64, addr: &str, remedy: &str) {
    match result {
        PreVoteResult::Granted => {}
        PreVoteResult::GrantedOneWay => tracing::warn!(
            addr,
            "the other members cannot call this member, but none of them can be elected: starting an election; {remedy}"
        ),
        PreVoteResult::OthersHaveLeader => tracing::warn!(
            addr,
            "the group has a leader, but its calls do not reach this member: {remedy}"
        ),
        PreVoteResult::NoMajority => {
            tracing::warn!(term, "the group has no leader that this member can reach");
        }
    }
}
