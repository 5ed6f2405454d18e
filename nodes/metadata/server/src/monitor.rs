//! Metrics and health of a member.

use std::sync::Arc;

use openraft::ServerState;
use openraft::rt::WatchReceiver as _;
use roadstead_telemetry::metrics::{RaftRole, RaftStatus};

use crate::raft_member::RaftMember;
use crate::store::DiskTrouble;

/// Reads the state of a running member. Cheap to clone.
#[derive(Clone, derive_more::Debug)]
#[debug("MemberMonitor")]
pub struct MemberMonitor(pub(crate) Arc<RaftMember>);

impl MemberMonitor {
    /// Metrics in Prometheus' text format.
    pub fn metrics(&self) -> String {
        self.0.metrics.render(&self.status())
    }

    /// Why this member is unhealthy; `None` while it votes in a group with a leader.
    pub fn problem(&self) -> Option<String> {
        if let Some(reason) = self.0.store.failure().borrow().clone() {
            return Some(format!("the disk has failed: {reason}"));
        }
        if self.0.store.hangs() {
            return Some(DiskTrouble::Hangs.to_string());
        }
        let metrics = self.0.raft.metrics().borrow_watched().clone();
        if let Err(stopped) = &metrics.running_state {
            return Some(stopped.to_string());
        }
        if self.0.store.is_blank() {
            return Some("not a member of a group yet".to_owned());
        }
        // An orchestrator stops the next member when this one is ready. During a change, the former voters need a quorum, too.
        let group = metrics.membership_config.membership();
        let is_known = group
            .get_node(&metrics.id)
            .is_some_and(|known| known.incarnation == self.0.store.incarnation());
        let mut voters = group.get_joint_config().iter();
        if !(is_known && voters.all(|ids| ids.contains(&metrics.id))) {
            return Some("does not count for the quorum".to_owned());
        }
        let leader = self.0.network.contacts.leader(&metrics);
        leader.is_none().then(|| "no known leader".to_owned())
    }

    fn status(&self) -> RaftStatus {
        let metrics = self.0.raft.metrics().borrow_watched().clone();
        let failed = self.0.store.failure().borrow().is_some() || self.0.store.hangs();
        let leader = self.0.network.contacts.leader(&metrics).filter(|_| !failed);
        let last_log = metrics.last_log_index.unwrap_or(0);
        let replication = metrics.replication.unwrap_or_default();
        let others = replication.iter().filter(|(id, _)| **id != metrics.id);
        let behind = others.map(|(id, matched)| {
            let has = matched.map_or(0, |log_id| log_id.index);
            (*id, last_log.saturating_sub(has))
        });
        let (open_sessions, nodes) = self
            .0
            .store
            .read(|machine| (machine.open_sessions() as u64, machine.nodes().len() as u64));
        RaftStatus {
            role: if failed || metrics.running_state.is_err() {
                RaftRole::Stopped
            } else {
                role(metrics.state)
            },
            term: metrics.current_term,
            leader,
            last_log,
            applied: metrics.last_applied.map_or(0, |log_id| log_id.index),
            snapshot: metrics.snapshot.map_or(0, |log_id| log_id.index),
            behind: behind.collect(),
            open_sessions,
            nodes,
        }
    }
}

fn role(state: ServerState) -> RaftRole {
    match state {
        ServerState::Leader => RaftRole::Leader,
        ServerState::Follower => RaftRole::Follower,
        ServerState::Candidate => RaftRole::Candidate,
        ServerState::Learner => RaftRole::Learner,
        ServerState::Shutdown => RaftRole::Stopped,
    }
}
