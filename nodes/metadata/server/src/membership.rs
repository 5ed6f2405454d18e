//! Changes of the group: adds members, replaces lost disks, removes members.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use openraft::ChangeMembers;
use roadstead_proto::metadata::v1 as wire;
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::timeout;
use tonic::Status;

use crate::peer_network::{Lane, PeerNetwork};
use crate::propose::{LeaderError, refusal};
use crate::read_barrier::ReadBarrier;
#[cfg(test)]
use crate::simulation::{Mutant, is};
use crate::types::{Incarnation, Member, Raft, RaftMetrics};

/// An added member must be running.
const IDENTIFY_WITHIN: Duration = Duration::from_secs(2);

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
    /// Members that every configuration names. They may rejoin in any case.
    configured: Arc<BTreeSet<u64>>,
    lock: Arc<Mutex<()>>,
}

impl MembershipAdmin {
    pub(crate) fn new(
        raft: Raft,
        network: PeerNetwork,
        reads: ReadBarrier,
        configured: BTreeSet<u64>,
    ) -> Self {
        Self {
            raft,
            network,
            reads,
            configured: Arc::new(configured),
            lock: Arc::default(),
        }
    }

    /// Asks the member at an address for its id and incarnation.
    pub(crate) async fn identify(
        network: &PeerNetwork,
        addr: &str,
    ) -> Result<wire::IdentifyResponse, Status> {
        let mut peer = network.peer(addr, Lane::Raft)?;
        let identifying = peer.identify(wire::IdentifyRequest {});
        match timeout(IDENTIFY_WITHIN, identifying).await {
            Ok(answer) => Ok(answer?.into_inner()),
            Err(_elapsed) => Err(Status::unavailable("no answer")),
        }
    }

    /// Adds a blank member.
    pub(crate) async fn add(&self, id: u64, addr: String) -> Result<(), Status> {
        let lock = self.lock_changes().await?;
        self.network.ask_release(&addr).await;
        let found = Self::identify(&self.network, &addr).await;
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
        let known = self
            .member(id)
            .is_some_and(|known| known.incarnation == incarnation);
        if !found.blank && !known {
            let text = format!(
                "the member at {addr} has belonged to a group: empty its metadata.dir first"
            );
            return Err(Status::already_exists(text));
        }
        self.add_member(lock, id, Member { addr, incarnation })
            .await
    }

    /// Readmits a member that asks for it because its disk is blank.
    pub(crate) async fn rejoin(&self, id: u64, member: Member) -> Result<(), Status> {
        let lock = self.lock_changes().await?;
        if self.member(id).is_none() && !self.configured.contains(&id) {
            let text = format!(
                "{id} is no member: roadstead cluster add {id} {}",
                member.addr
            );
            return Err(Status::not_found(text));
        }
        // The request may arrive late, after that disk was lost too. The member then asks again.
        if !self.is_reachable(id, &member).await {
            let text = format!("no member {id} with that disk answers at {}", member.addr);
            return Err(Status::unavailable(text));
        }
        self.add_member(lock, id, member).await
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

    /// Adds a member. With another disk it is another member: the old one is removed before the new one counts in a
    /// quorum. A repeated request continues an interrupted change. Other changes may run while the member catches up.
    async fn add_member(&self, lock: ChangeLock, id: u64, member: Member) -> Result<(), Status> {
        let known = self.member(id);
        if known
            .as_ref()
            .is_some_and(|known| known.incarnation != member.incarnation)
        {
            tracing::info!(id, "replacing a member that lost its disk");
            self.remove_member(&lock, id).await?;
        }
        if known.as_ref() == Some(&member) && self.voters().contains(&id) {
            return Ok(());
        }
        tracing::info!(id, addr = member.addr, "adding a member");
        let added = self.raft.add_learner(id, member.clone(), false).await;
        let added = added.map_err(|error| refusal(&error))?;
        drop(lock);
        self.wait_for_log(id, added.log_id.index).await?;
        let _lock = self.lock_changes().await?;
        if self.member(id) != Some(member) {
            let text = format!("member {id} was removed, or replaced with another disk");
            return Err(Status::aborted(text));
        }
        let mut voters = self.voters();
        if voters.insert(id) {
            self.check_quorum(&voters).await?;
            let voter = ChangeMembers::AddVoterIds(BTreeSet::from([id]));
            let changed = self.raft.change_membership(voter, false).await;
            changed.map_err(|error| refusal(&error))?;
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
        let waited = timeout(CATCHES_UP_WITHIN, seen.wait_for(is_over)).await;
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
        let me = self.raft.metrics().borrow().id;
        let queries = voters.iter().map(async |id| {
            let is_reachable = match self.member(*id) {
                Some(_) if *id == me => true,
                Some(member) => self.is_reachable(*id, &member).await,
                None => false,
            };
            (*id, is_reachable)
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

    /// Whether the member answers at its address, with that disk.
    async fn is_reachable(&self, id: u64, member: &Member) -> bool {
        let found = Self::identify(&self.network, &member.addr).await;
        found.is_ok_and(|found| found.id == id && found.incarnation == member.incarnation)
    }

    /// Waits for other changes, and confirms that this member leads and knows all earlier changes.
    async fn lock_changes(&self) -> Result<ChangeLock, Status> {
        let lock = timeout(LOCKED_WITHIN, Arc::clone(&self.lock).lock_owned()).await;
        let busy = |_elapsed| Status::unavailable("another change of the group is under way");
        let lock = lock.map_err(busy)?;
        self.reads.confirm().await?;
        // A leader that has removed itself leads until openraft's next tick, but must not change the group again.
        let me = self.raft.metrics().borrow().id;
        if self.member(me).is_none() {
            return Err(LeaderError::NotLeader(None).into());
        }
        Ok(lock)
    }

    async fn remove_member(&self, _lock: &ChangeLock, id: u64) -> Result<(), Status> {
        let ids = BTreeSet::from([id]);
        if self.voters().contains(&id) {
            let change = ChangeMembers::RemoveVoters(ids.clone());
            let changed = self.raft.change_membership(change, false).await;
            changed.map_err(|error| refusal(&error))?;
        }
        if self.member(id).is_some() {
            let change = ChangeMembers::RemoveNodes(ids);
            let changed = self.raft.change_membership(change, false).await;
            changed.map_err(|error| refusal(&error))?;
        }
        tracing::info!(id, "removed a member");
        Ok(())
    }

    fn member(&self, id: u64) -> Option<Member> {
        let metrics = self.raft.metrics().borrow().clone();
        metrics
            .membership_config
            .membership()
            .get_node(&id)
            .cloned()
    }

    fn voters(&self) -> BTreeSet<u64> {
        let metrics = self.raft.metrics().borrow().clone();
        metrics.membership_config.voter_ids().collect()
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
