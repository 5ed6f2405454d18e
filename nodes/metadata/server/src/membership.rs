//! Changes of the group: adds members, records new addresses, replaces lost disks, removes members.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::ChangeMembers::{self, AddVoterIds, RemoveNodes, RemoveVoters};
use openraft::rt::WatchReceiver as _;
use roadstead_proto::metadata::v1 as wire;
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::timeout;
use tonic::Status;

use crate::peer_network::PeerNetwork;
use crate::propose::{LeaderError, refusal};
use crate::read_barrier::ReadBarrier;
#[cfg(test)]
use crate::simulation::{Mutant, is};
use crate::types::{GroupMembership, Incarnation, Member, Raft, RaftMetrics};

/// Transfer of many megabytes of state over a slow connection.
const CATCHES_UP_WITHIN: Duration = Duration::from_mins(2);

/// A second request is refused in time, before its caller gives up.
const LOCKED_WITHIN: Duration = Duration::from_secs(2);

type ChangeLock = OwnedMutexGuard<()>;

/// Changes the members of the group, one change after the other.
#[derive(Clone)]
pub(crate) struct MembershipAdmin {
    raft: Raft,
    network: PeerNetwork,
    reads: ReadBarrier,
    lock: Arc<Mutex<()>>,
}

impl MembershipAdmin {
    pub(crate) fn new(raft: Raft, network: PeerNetwork, reads: ReadBarrier) -> Self {
        Self {
            raft,
            network,
            reads,
            lock: Arc::default(),
        }
    }

    /// Adds a blank member, or records the new address of a known one.
    pub(crate) async fn add(&self, id: u64, addr: String) -> Result<(), Status> {
        let lock = self.lock_changes().await?;
        self.network.ask_release(&addr).await;
        let found = self
            .network
            .identify(&addr, wire::IdentifyRequest::default())
            .await;
        let found = found.map_err(|status| {
            let reason = status.message();
            Status::not_found(format!(
                "no member answers at {addr}: {reason}; start roadstead metadata there first, with the same secret"
            ))
        })?;
        if found.id != id {
            let text = format!("the member at {addr} has the id {}, not {id}", found.id);
            return Err(Status::invalid_argument(text));
        }
        let incarnation = incarnation(&found.incarnation)?;
        let member = Member { addr, incarnation };
        if !self.knows(id, &member) {
            self.make_room(&lock, id, &member, found.blank).await?;
        }
        self.add_member(lock, id, member).await
    }

    /// Serves a member that asks for itself. Without an operator, a blank member is admitted only at the address of a
    /// member: its answer there shows that the disk is gone, while silence may be a restart.
    pub(crate) async fn rejoin(&self, id: u64, member: Member) -> Result<(), Status> {
        let lock = self.lock_changes().await?;
        let addr = &member.addr;
        // The request may arrive late, after that disk was lost too. The member then asks again.
        let Some(found) = self
            .network
            .find(&member, addr)
            .await
            .filter(|it| it.id == id)
        else {
            let text = format!("no member {id} with that disk answers at {addr}");
            return Err(Status::unavailable(text));
        };
        if !self.knows(id, &member) {
            let displaced = self.displaced_by(id, &member);
            if let Some(other) = displaced.get(&id).filter(|it| it.addr != *addr) {
                return Err(Status::already_exists(format!(
                    "member {id} is at {}: give this member its own metadata.id; if that disk is lost, run `roadstead cluster apply`",
                    other.addr
                )));
            }
            if displaced.is_empty() && !found.invited {
                return Err(Status::not_found(format!(
                    "{id} is no member: run `roadstead cluster apply` with the new list, or `roadstead cluster add {id} {addr}`"
                )));
            }
            // An invited member was blank, but a leader that failed may have begun to send it the log.
            let is_new = found.blank || found.invited;
            self.make_room(&lock, id, &member, is_new).await?;
        }
        self.add_member(lock, id, member).await
    }

    /// Removes the members whose id or address a blank member has, before it counts in a quorum. Fails while one of them runs.
    async fn make_room(
        &self,
        lock: &ChangeLock,
        id: u64,
        member: &Member,
        is_new: bool,
    ) -> Result<(), Status> {
        let addr = &member.addr;
        if !is_new {
            let text = format!(
                "the member at {addr} has belonged to a group: empty its metadata.dir first"
            );
            return Err(Status::already_exists(text));
        }
        let displaced = self.displaced_by(id, member);
        for (old, known) in &displaced {
            if self.answer_of(*old).await.is_some() {
                return Err(Status::already_exists(format!(
                    "member {old} still runs with its disk at {}: give the member at {addr} its own metadata.id",
                    self.network.locate(known)
                )));
            }
        }
        for old in displaced.into_keys() {
            // If this leader fails after the removal, only the invitation tells the member from a removed one.
            let invitation = wire::IdentifyRequest {
                invites: member.incarnation.to_vec(),
                ..wire::IdentifyRequest::default()
            };
            self.network.identify(addr, invitation).await?;
            tracing::info!(id = old, "replacing a member that lost its disk");
            self.remove_member(lock, old).await?;
        }
        Ok(())
    }

    /// Removes a member.
    pub(crate) async fn remove(&self, id: u64) -> Result<(), Status> {
        let lock = self.lock_changes().await?;
        if self.member(id).is_none() {
            let text = format!(
                "{id} is no member; the members are {}",
                listed(&self.voters())
            );
            return Err(Status::not_found(text));
        }
        let mut voters = self.voters();
        if voters == BTreeSet::from([id]) {
            let text = "it is the last member; to replace it, add another first";
            return Err(Status::invalid_argument(text));
        }
        if voters.remove(&id) {
            self.check_quorum(&voters).await?;
        }
        self.remove_member(&lock, id).await
    }

    /// Makes a member a voter at this address. A repeated request continues an interrupted change. Other changes may run
    /// while the member catches up.
    async fn add_member(&self, lock: ChangeLock, id: u64, member: Member) -> Result<(), Status> {
        if let Some(known) = self.member(id).filter(|known| known.addr != member.addr) {
            // Safe, since each call names the disk of its receiver.
            let moved = ChangeMembers::SetNodes(BTreeMap::from([(id, member.clone())]));
            let changed = self.raft.change_membership(moved, true).await;
            changed.map_err(|error| refusal(&error))?;
            tracing::info!(
                id,
                from = known.addr,
                to = member.addr,
                "recorded a member's new address"
            );
        }
        let group = self.group();
        if is_half_added(group.membership().get_joint_config(), id) {
            self.change(AddVoterIds([id].into())).await?;
        }
        if self.voters().contains(&id) {
            return Ok(());
        }
        tracing::info!(id, addr = member.addr, "adding a member");
        let added = self.raft.add_learner(id, member.clone(), false).await;
        let added = added.map_err(|error| refusal(&error))?;
        drop(lock);
        self.wait_for_log(id, added.log_id.index).await?;
        let _lock = self.lock_changes().await?;
        if !self.knows(id, &member) {
            let text = format!("member {id} was removed, or replaced with another disk");
            return Err(Status::aborted(text));
        }
        let mut voters = self.voters();
        if voters.insert(id) {
            self.check_quorum(&voters).await?;
            self.change(AddVoterIds([id].into())).await?;
            tracing::info!(id, "a member has become a voter");
        }
        Ok(())
    }

    /// Waits until a member has that log entry, as long as this one leads and that one belongs to the group.
    async fn wait_for_log(&self, id: u64, index: u64) -> Result<(), Status> {
        let mut seen = self.raft.metrics();
        let is_over = |metrics: &RaftMetrics| {
            let matched = metrics.replication.as_ref();
            let matched = matched.and_then(|all| all.get(&id).copied().flatten());
            let members = metrics.membership_config.membership();
            matched.is_some_and(|matched| matched.index >= index)
                || metrics.current_leader != Some(metrics.id)
                || members.get_node(&id).is_none()
        };
        let waited = timeout(CATCHES_UP_WITHIN, seen.wait_until(is_over)).await;
        let ended = |_ended| Status::unavailable("this member is stopping");
        match waited {
            Ok(over) => over.map(drop).map_err(ended),
            Err(_elapsed) => {
                let text = format!("member {id} has not caught up yet");
                Err(Status::unavailable(text))
            }
        }
    }

    /// Refuses a change after which too few members would answer: it could not even be undone.
    async fn check_quorum(&self, voters: &BTreeSet<u64>) -> Result<(), Status> {
        #[cfg(test)]
        if is(Mutant::RemovesWithoutQuorum) {
            return Ok(());
        }
        let queries = voters.iter().map(async |id| {
            let answer = self.answer_of(*id).await;
            (*id, answer.is_some_and(|it| !it.hangs))
        });
        let answers = futures::future::join_all(queries).await;
        let silent = answers
            .into_iter()
            .filter(|(_, is_reachable)| !is_reachable);
        let silent: BTreeSet<u64> = silent.map(|(id, _)| id).collect();
        let quorum = voters.len() / 2 + 1;
        if voters.len() - silent.len() >= quorum {
            return Ok(());
        }
        Err(Status::invalid_argument(format!(
            "the members would then be {}, and {quorum} of them must answer; no answer from {}: bring those back, or remove \
             them instead",
            listed(voters),
            listed(&silent)
        )))
    }

    /// The answer of a member, if it runs with its disk. This leader does, whether or not it can call itself.
    async fn answer_of(&self, id: u64) -> Option<wire::IdentifyResponse> {
        let member = self.member(id)?;
        if id == self.raft.metrics().borrow_watched().id {
            return Some(wire::IdentifyResponse::default());
        }
        self.network
            .find(&member, &self.network.locate(&member))
            .await
    }

    fn knows(&self, id: u64, member: &Member) -> bool {
        self.member(id)
            .is_some_and(|known| known.incarnation == member.incarnation)
    }

    fn displaced_by(&self, id: u64, member: &Member) -> BTreeMap<u64, Member> {
        let group = self.group();
        let displaced = group
            .nodes()
            .filter(|(other, it)| **other == id || it.addr == member.addr);
        displaced.map(|(id, it)| (*id, it.clone())).collect()
    }

    /// Waits for other changes, and confirms that this member leads and knows all earlier changes.
    async fn lock_changes(&self) -> Result<ChangeLock, Status> {
        let lock = timeout(LOCKED_WITHIN, Arc::clone(&self.lock).lock_owned()).await;
        let busy = |_elapsed| Status::unavailable("another change of the group is under way");
        let lock = lock.map_err(busy)?;
        self.reads.confirm().await?;
        // A leader that has removed itself leads for a moment longer, but must not change the group again.
        let me = self.raft.metrics().borrow_watched().id;
        if self.member(me).is_none() {
            return Err(LeaderError::NotLeader(None).into());
        }
        Ok(lock)
    }

    async fn remove_member(&self, _lock: &ChangeLock, id: u64) -> Result<(), Status> {
        if self.voters().contains(&id) {
            self.change(RemoveVoters([id].into())).await?;
        }
        if self.member(id).is_some() {
            self.change(RemoveNodes([id].into())).await?;
        }
        tracing::info!(id, "removed a member");
        Ok(())
    }

    async fn change(&self, change: ChangeMembers<u64, Member>) -> Result<(), LeaderError> {
        let changed = self.raft.change_membership(change, false).await;
        changed.map(drop).map_err(|error| refusal(&error))
    }

    fn group(&self) -> Arc<GroupMembership> {
        Arc::clone(&self.raft.metrics().borrow_watched().membership_config)
    }

    fn member(&self, id: u64) -> Option<Member> {
        self.group().membership().get_node(&id).cloned()
    }

    fn voters(&self) -> BTreeSet<u64> {
        self.group().voter_ids().collect()
    }
}

pub(crate) fn incarnation(bytes: &[u8]) -> Result<Incarnation, Status> {
    bytes
        .try_into()
        .map_err(|_length| Status::invalid_argument("an incarnation has 16 bytes"))
}

fn listed(ids: &BTreeSet<u64>) -> String {
    let ids: Vec<String> = ids.iter().map(u64::to_string).collect();
    ids.join(", ")
}

/// Whether a leader has failed between the two steps that make this member a voter. Until the second step, each entry also
/// needs a majority of the former voters.
pub(crate) fn is_half_added(voters: &[BTreeSet<u64>], id: u64) -> bool {
    matches!(voters, [old, new] if new.contains(&id) && !old.contains(&id))
}
