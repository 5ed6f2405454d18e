//! Forms the first group, and readmits a member that lost its disk.
//!
//! A blank member asks all configured members. Only if each of them answers that it is blank too, the one with the
//! lowest id forms the group, with the incarnations in those answers: a disk that is lost meanwhile is not counted. If
//! a group exists, a blank member asks for readmission, and never votes under the incarnation of the lost disk. A
//! leader may fail during the change, so the member asks until it is a voter.

use std::collections::BTreeMap;
use std::time::Duration;

use openraft::error::{InitializeError, RaftError};
use roadstead_metadata_client::LEADER;
use roadstead_proto::metadata::v1 as wire;
use roadstead_proto::metadata::v1::cluster_client::ClusterClient;
use tonic::Status;

use crate::membership::{MembershipAdmin, incarnation};
use crate::peer_network::{Lane, PeerNetwork};
use crate::store::MemberStore;
use crate::types::{Member, Raft};

const ASK_EVERY: Duration = Duration::from_millis(300);

/// While a change is in progress, further requests are refused.
const ASK_AGAIN_EVERY: Duration = Duration::from_secs(3);

/// A readmitted member catches up before it becomes a voter.
const REJOIN_WITHIN: Duration = Duration::from_mins(2);

/// A member that is not a voter of a group yet.
pub(crate) struct Bootstrap {
    pub(crate) id: u64,
    pub(crate) peers: BTreeMap<u64, String>,
    pub(crate) raft: Raft,
    pub(crate) store: MemberStore,
    pub(crate) network: PeerNetwork,
}

/// The answers of the other configured members.
struct PeerSurvey {
    blank: BTreeMap<u64, Member>,
    /// Addresses of members that belong to a group.
    group: Vec<String>,
    silent: Vec<String>,
}

impl Bootstrap {
    /// Returns when this member is a voter.
    pub(crate) async fn run(self) {
        let mut logged = String::new();
        while self.store.is_blank() {
            let reason = self.step().await;
            if !reason.is_empty() && reason != logged {
                tracing::info!("waiting to join a group: {reason}");
                logged = reason;
            }
            tokio::time::sleep(ASK_EVERY).await;
        }
        while !self.votes() {
            tokio::time::sleep(ASK_AGAIN_EVERY).await;
            let others = self.others();
            let reason = self.rejoin(others).await;
            if !reason.is_empty() && reason != logged {
                tracing::info!("waiting to be admitted to the group: {reason}");
                logged = reason;
            }
        }
    }

    fn votes(&self) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow();
        let group = metrics.membership_config.membership();
        let known = group.get_node(&self.id);
        known.is_some_and(|known| known.incarnation == self.store.incarnation())
            && group.voter_ids().any(|id| id == self.id)
    }

    /// Addresses of the other members, if this one belongs to the group in any role. A removed member does not ask.
    fn others(&self) -> Vec<String> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow();
        let group = metrics.membership_config.membership();
        if group.get_node(&self.id).is_none() {
            return Vec::new();
        }
        let others = group.nodes().filter(|(id, _)| **id != self.id);
        others.map(|(_, member)| member.addr.clone()).collect()
    }

    /// Tries to join or form a group. Returns the reason for waiting, if any.
    async fn step(&self) -> String {
        let survey = self.ask_all().await;
        if !survey.group.is_empty() {
            return self.rejoin(survey.group).await;
        }
        if !survey.silent.is_empty() {
            return format!("no answer from {}", survey.silent.join(", "));
        }
        let lowest = survey.blank.first_key_value().map(|(id, _)| *id);
        if lowest != Some(self.id) {
            return "the member with the lowest id forms the group".to_owned();
        }
        match self.raft.initialize(survey.blank).await {
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {
                tracing::info!("formed the group");
                String::new()
            }
            Err(error) => error.to_string(),
        }
    }

    async fn ask_all(&self) -> PeerSurvey {
        let mut survey = PeerSurvey {
            blank: BTreeMap::new(),
            group: Vec::new(),
            silent: Vec::new(),
        };
        let others = self.peers.iter().filter(|(id, _)| **id != self.id);
        let queries = others.map(async |(id, addr)| {
            (
                *id,
                addr.clone(),
                MembershipAdmin::identify(&self.network, addr).await,
            )
        });
        for (id, addr, answer) in futures::future::join_all(queries).await {
            match answer {
                Ok(found) if found.id != id => {
                    let text = "metadata.id and metadata.peers must match on all members";
                    let found = found.id;
                    survey
                        .silent
                        .push(format!("{addr} (that is member {found}, not {id}: {text})"));
                }
                Ok(found) if !found.blank => survey.group.push(addr),
                Ok(found) => match incarnation(&found.incarnation) {
                    Ok(incarnation) => {
                        survey.blank.insert(id, Member { addr, incarnation });
                    }
                    Err(_unfit) => survey.silent.push(addr),
                },
                Err(away) => survey.silent.push(format!("{addr} ({})", away.message())),
            }
        }
        survey.blank.insert(self.id, self.member());
        survey
    }

    fn member(&self) -> Member {
        Member {
            addr: self.peers.get(&self.id).cloned().unwrap_or_default(),
            incarnation: self.store.incarnation(),
        }
    }

    async fn rejoin(&self, group: Vec<String>) -> String {
        let mut reason = String::new();
        for addr in group {
            match self.ask_to_rejoin(&addr).await {
                Ok(()) => return String::new(),
                Err(status) => status.message().clone_into(&mut reason),
            }
        }
        reason
    }

    async fn ask_to_rejoin(&self, addr: &str) -> Result<(), Status> {
        match self.ask_one(addr).await {
            Err(status) => {
                let leader = status
                    .metadata()
                    .get(LEADER)
                    .and_then(|addr| addr.to_str().ok());
                match leader {
                    Some(leader) => self.ask_one(leader).await,
                    None => Err(status),
                }
            }
            result => result,
        }
    }

    async fn ask_one(&self, addr: &str) -> Result<(), Status> {
        let Member {
            addr: mine,
            incarnation,
        } = self.member();
        let mut cluster = ClusterClient::new(self.network.connection(addr, Lane::Raft)?);
        let rejoining = cluster.rejoin(wire::RejoinRequest {
            id: self.id,
            addr: mine,
            incarnation: incarnation.to_vec(),
        });
        match tokio::time::timeout(REJOIN_WITHIN, rejoining).await {
            Ok(answer) => answer.map(|_taken_in| ()),
            Err(_elapsed) => Err(Status::deadline_exceeded("no answer")),
        }
    }
}
