//! Keeps a member in its group: forms the first group, asks for admission, and makes a new address known.
//!
//! A blank member asks all listed members. Only if each of them answers that it is blank too, the one with the lowest id
//! forms the group, with the incarnations in those answers: a disk that is lost meanwhile is not counted. If a group
//! exists, a blank member asks for admission, and never votes under the incarnation of the lost disk. A leader may fail
//! during the change, so the member asks until it is a voter at its configured address.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use openraft::Membership;
use openraft::errors::{InitializeError, RaftError};
use openraft::rt::WatchReceiver as _;
use parking_lot::Mutex;
use roadstead_metadata_client::LEADER;
use roadstead_proto::metadata::v1 as wire;
use roadstead_proto::metadata::v1::cluster_client::ClusterClient;
use tokio::time::{sleep, timeout};
use tonic::Status;

use crate::membership::{incarnation, is_half_added};
use crate::peer_network::{Lane, addressee};
use crate::raft_member::RaftMember;
use crate::types::Member;

const ASK_EVERY: Duration = Duration::from_millis(300);

/// Members with new addresses find each other well within a node's lease.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// A readmitted member catches up before it becomes a voter.
const REJOIN_WITHIN: Duration = Duration::from_mins(2);

/// Fails with the reason if a group may exist that no listed member knows of.
pub type FoundingCheck = Arc<dyn Fn() -> BoxFuture<'static, Result<(), String>> + Send + Sync>;

/// The members as the configuration lists them.
#[derive(Clone, derive_more::Debug)]
#[debug("MemberList({own}, {all:?})")]
pub struct MemberList {
    /// The address at which the others reach this member: `host:port`.
    pub own: String,
    pub all: BTreeSet<String>,
    /// Present with `cluster.machines`.
    pub may_found: Option<FoundingCheck>,
}

impl MemberList {
    /// Empty with `metadata.peers`, which each member may spell differently.
    pub(crate) fn machines(&self) -> Vec<String> {
        let machines = self.all.iter().filter(|_| self.may_found.is_some());
        machines.cloned().collect()
    }
}

/// The progress of a member's admission.
#[derive(Default)]
pub(crate) struct Admission {
    /// A leader has begun to replace a lost disk with this member, which is no voter yet.
    pub(crate) is_invited: AtomicBool,
    /// Why the last attempt to become a voter at the configured address has failed; empty if it has not.
    waiting: Mutex<String>,
}

/// The answers of other members.
#[derive(Default)]
struct PeerSurvey {
    blank: BTreeMap<u64, Member>,
    /// Addresses of members that belong to a group.
    group: Vec<String>,
    /// Addresses of members that do not answer or do not fit, with the reason.
    missing: Vec<String>,
}

impl RaftMember {
    pub(crate) async fn keep_in_group(self: Arc<Self>) {
        while self.store.is_blank() {
            let joined = self.join().await;
            self.report("waiting to join a group", joined);
            sleep(ASK_EVERY).await;
        }
        loop {
            self.report("waiting to be admitted to the group", self.stay().await);
            sleep(CHECK_EVERY).await;
        }
    }

    fn report(&self, state: &str, step: Result<(), String>) {
        let (reason, mut waiting) = (step.err(), self.admission.waiting.lock());
        if let Some(reason) = reason.as_ref().filter(|reason| **reason != *waiting) {
            tracing::info!("{state}: {reason}");
        }
        *waiting = reason.unwrap_or_default();
    }

    /// Why the member is not a voter at its configured address; empty if it is.
    pub(crate) fn waiting_reason(&self) -> String {
        let membership = Arc::clone(&self.raft.metrics().borrow_watched().membership_config);

        // An operator may have added the member since its last attempt was refused.
        if self.is_settled_in(membership.membership()) {
            return String::new();
        }
        self.admission.waiting.lock().clone()
    }

    /// Whether this member is a voter at its configured address, and its addition is complete.
    fn is_settled_in(&self, group: &Membership<u64, Member>) -> bool {
        let own_id = self.store.id();
        group.get_node(&own_id) == Some(&self.member())
            && group.voter_ids().any(|id| id == own_id)
            && !is_half_added(group.get_joint_config(), own_id)
    }

    /// Tries to join or form a group. Fails with the reason for waiting.
    async fn join(&self) -> Result<(), String> {
        let question = wire::IdentifyRequest::default();
        let list = &self.settings.list;
        let survey = self.ask_all(list.all.clone(), question).await;
        if !survey.group.is_empty() {
            return self.ask_admission(survey.group).await;
        }
        if !survey.missing.is_empty() {
            return Err(format!("no answer from {}", survey.missing.join(", ")));
        }
        if !list.all.contains(&list.own) {
            return Err("this machine is not among the voting machines".to_owned());
        }
        if let Some(may_found) = &list.may_found {
            may_found().await?;
        }
        if survey.blank.keys().any(|id| *id < self.store.id()) {
            return Err("the member with the lowest id forms the group".to_owned());
        }
        let mut members = survey.blank;
        members.insert(self.store.id(), self.member());
        match self.raft.initialize(members).await {
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {
                tracing::info!("formed the group");
                Ok(())
            }
            Err(error) => Err(error.to_string()),
        }
    }

    /// Tells the others its address unless all is well, and asks the leader for a vote there. A removed member does not ask.
    async fn stay(&self) -> Result<(), String> {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let (group, own) = (metrics.membership_config.membership(), self.member());
        let is_settled = self.is_settled_in(group);
        if is_settled {
            self.admission.is_invited.store(false, Ordering::Relaxed);
        }
        // The log of an invited member may end before the entry that adds it.
        let is_invited = self.admission.is_invited.load(Ordering::Relaxed);
        let recorded = group.get_node(&self.store.id());
        let recorded = recorded.or_else(|| is_invited.then_some(&own));
        if is_settled && self.network.contacts.leader(&metrics).is_some() {
            return Ok(());
        }
        let others = || group.nodes().filter(|(id, _)| **id != self.store.id());
        let mut addresses = self.settings.list.all.clone();
        addresses.extend(others().map(|(_, member)| self.network.locate(member)));
        let announcement = wire::IdentifyRequest {
            from: Some(addressee(self.store.id(), &own)),
            addr: own.addr.clone(),
            invites: Vec::new(),
        };
        let mut survey = self.ask_all(addresses, announcement).await;
        let Some(recorded) = recorded.filter(|_| !is_settled) else {
            return Ok(());
        };
        // A leader reaches itself at any address, also at an address that is useless to the others.
        let asked = if survey.group.is_empty() && others().next().is_some() {
            Err(format!("no answer from {}", survey.missing.join(", ")))
        } else {
            survey.group.push(own.addr.clone());
            self.ask_admission(survey.group).await
        };
        let (old, new) = (&recorded.addr, &own.addr);
        match asked {
            Err(reason) if old != new => Err(format!(
                "the group knows this member at {old}, and its configuration says {new}; the group follows once the others \
                 reach it there: {reason}"
            )),
            asked => asked,
        }
    }

    async fn ask_all(
        &self,
        mut all: BTreeSet<String>,
        question: wire::IdentifyRequest,
    ) -> PeerSurvey {
        all.remove(&self.settings.list.own);
        let queries = all.into_iter().map(async |addr| {
            let answer = self.network.identify(&addr, question.clone()).await;
            (addr, answer)
        });
        let mut survey = PeerSurvey::default();
        for (addr, answer) in join_all(queries).await {
            if let Err(reason) = answer.and_then(|found| self.count(&mut survey, &addr, &found)) {
                survey
                    .missing
                    .push(format!("{addr} ({})", reason.message()));
            }
        }
        survey
    }

    /// Two lists, or two members with one id, could form two groups that share a member.
    fn count(
        &self,
        survey: &mut PeerSurvey,
        addr: &str,
        found: &wire::IdentifyResponse,
    ) -> Result<(), Status> {
        let (id, addr) = (found.id, addr.to_owned());
        let incarnation = incarnation(&found.incarnation)?;
        if incarnation == self.store.incarnation() {
            return Err(Status::aborted(
                "that is this member, or a copy of its directory",
            ));
        }
        if !found.blank {
            survey.group.push(addr);
        } else if !(found.machines.is_empty() || found.machines.iter().eq(&self.settings.list.all))
        {
            let text = "its cluster.machines differs: for the first start, all need the same list";
            return Err(Status::aborted(text));
        } else if id == self.store.id()
            || survey
                .blank
                .insert(id, Member { addr, incarnation })
                .is_some()
        {
            let text = format!("that is a second member {id}: give each its own metadata.id");
            return Err(Status::aborted(text));
        }
        Ok(())
    }

    fn member(&self) -> Member {
        Member {
            addr: self.settings.list.own.clone(),
            incarnation: self.store.incarnation(),
        }
    }

    /// Asks each member, and the leader that it names, until a leader has decided.
    async fn ask_admission(&self, group: Vec<String>) -> Result<(), String> {
        let mut reason = "the group has no leader".to_owned();
        for addr in group {
            let mut answer = self.ask_one(&addr).await;
            let leader = answer
                .as_ref()
                .err()
                .and_then(|it| it.metadata().get(LEADER));
            if let Some(leader) = leader.and_then(|it| it.to_str().ok()).map(str::to_owned) {
                answer = self.ask_one(&leader).await;
            }
            let Err(refusal) = answer else {
                return Ok(());
            };
            // That a member does not lead says less than any answer of the leader.
            if refusal.code() != tonic::Code::FailedPrecondition {
                refusal.message().clone_into(&mut reason);
            }
        }
        Err(reason)
    }

    async fn ask_one(&self, addr: &str) -> Result<(), Status> {
        let mut cluster = ClusterClient::new(self.network.connection(addr, Lane::Raft)?);
        let rejoining = cluster.rejoin(wire::RejoinRequest {
            id: self.store.id(),
            addr: self.settings.list.own.clone(),
            incarnation: self.store.incarnation().to_vec(),
        });
        match timeout(REJOIN_WITHIN, rejoining).await {
            Ok(answer) => answer.map(|_taken_in| ()),
            Err(_elapsed) => Err(Status::deadline_exceeded("no answer")),
        }
    }
}
