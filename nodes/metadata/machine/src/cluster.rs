//! The nodes that hold a lease, the settings that they must share, and the secrets that they sign with.
//!
//! ```text
//! (unknown) ──Join──▶ member, with an epoch ──Leave (by the node, or by the leader after the lease)──▶ (unknown)
//!                        └──Join again: a new epoch──▶
//! ```
//! Epochs are unique. Each command about a lease names its epoch, so a decision about an earlier lease cannot affect a
//! later one.

mod changes;
mod command;

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::hex_id::hex_id;
use crate::time::{TimeJump, Timestamp};
pub(crate) use changes::Changes;
use changes::JoinSettings;
pub use changes::{AUTH_ALLOWED_FOR, NO_AUTH, NodeChange, SecretId, is_weaker_auth};
pub use command::{ClusterCommand, ClusterOutcome};

/// How long signatures of a replaced secret stay valid.
pub const SECRET_OVERLAP: Duration = Duration::from_hours(24);

/// Nodes at most.
pub const MAX_NODES: usize = 1000;

hex_id! {
    /// A node process: a new id at each start.
    NodeId
}

hex_id! {
    /// Identifies a cluster. It is also written into the store, so that no other cluster uses that.
    ClusterId
}

/// The settings that nodes must share to be one registry. None of it is secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigFingerprint {
    /// The storage driver, a space, and the id that the first node put into the storage.
    pub store: String,
    /// HMAC of the cluster's id under `http.secret`; absent if the cluster generates the secret.
    pub secret: Option<[u8; 32]>,
    /// The kind of `auth`.
    pub authentication: String,
    /// As `store`, for Redis; absent without it. A difference makes nodes slower, not wrong.
    pub redis: Option<String>,
}

impl ConfigFingerprint {
    /// The id without the driver: it stays when an operator copies a directory into a bucket.
    pub fn storage_id(&self) -> &str {
        self.store
            .split_once(' ')
            .map_or(&self.store, |(_driver, id)| id)
    }
}

/// A registry node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// Address for gateways: `cluster.advertise`.
    pub address: String,
    /// Release of the program.
    pub version: String,
    /// Epoch of its lease.
    pub epoch: u64,
    pub joined: Timestamp,
    /// The node takes no new work.
    pub draining: bool,
}

/// The nodes that hold a lease.
pub type Nodes = BTreeMap<NodeId, Node>;

/// Whether the lease with this epoch has not ended.
pub(crate) fn holds_lease(epoch: u64, nodes: &Nodes) -> bool {
    nodes.values().any(|node| node.epoch == epoch)
}

/// A former secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct ReplacedSecret {
    secret: Vec<u8>,
    good_until: Timestamp,
}

/// A secret, and when it is valid.
#[derive(Clone, Copy, PartialEq, Eq, derive_more::Debug)]
#[debug("SecretVersion({since:?}, {good_until:?})")]
pub struct SecretVersion<'a> {
    pub bytes: &'a [u8],
    /// When it became the newest.
    pub since: Timestamp,
    /// When its signatures expire; absent for the newest.
    pub good_until: Option<Timestamp>,
}

/// Nodes, shared settings and former secrets.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, derive_more::Debug)]
#[debug("Cluster({nodes:?}, {shared:?}, {epochs:?})")]
pub(crate) struct ClusterState {
    id: Option<ClusterId>,
    nodes: Nodes,
    /// The settings that the nodes share; the first node of an empty cluster sets them.
    shared: Option<ConfigFingerprint>,
    epochs: u64,
    former: Vec<ReplacedSecret>,
    /// Encoded after all other state, if it is not blank: see [`Machine::encode`](crate::Machine::encode).
    #[serde(skip)]
    pub(crate) changes: Changes,
}

impl ClusterState {
    pub(crate) fn apply(
        &mut self,
        command: ClusterCommand,
        now: Timestamp,
        secret: &mut Option<Vec<u8>>,
    ) -> ClusterOutcome {
        match command {
            ClusterCommand::Join {
                node,
                address,
                version,
                fingerprint,
            } => self.join(node, joining(address, version, now), fingerprint.into()),
            ClusterCommand::JoinOver {
                node,
                address,
                version,
                fingerprint,
                over,
            } => self.join_over(
                node,
                joining(address, version, now),
                fingerprint.into(),
                over,
            ),
            ClusterCommand::JoinChanging {
                node,
                address,
                version,
                fingerprint,
                over,
                previous,
            } => {
                let settings = JoinSettings::changing(fingerprint, previous);
                self.join_over(node, joining(address, version, now), settings, over)
            }
            ClusterCommand::EnforceAuth { node, epoch } => self.enforce_auth(node, epoch, now),
            ClusterCommand::AllowAuth { kind } => self.allow_auth(kind, now),
            ClusterCommand::Leave { node, epoch } => self.leave(node, epoch, now),
            ClusterCommand::Drain { address, on } => self.drain(&address, on),
            ClusterCommand::RotateSecret { secret: new } => self.rotate(secret, new, now),
            ClusterCommand::ReplaceSecret { since, secret: new } => {
                // Repeated by an operator who missed the answer.
                let is_done = secret.as_ref() == Some(&new);
                if secret.is_some() && since != self.secret_since() && !is_done {
                    return ClusterOutcome::Overtaken;
                }
                self.rotate(secret, new, now)
            }
            ClusterCommand::Identify { id } => ClusterOutcome::Identified {
                id: *self.id.get_or_insert(id),
            },
        }
    }

    /// The time of a join stays: it is part of the names of the node's files.
    pub(crate) fn jump(&mut self, jump: TimeJump) {
        for former in &mut self.former {
            former.good_until = jump.expiry(former.good_until);
        }
        self.changes.jump(jump);
    }

    pub(crate) fn id(&self) -> Option<ClusterId> {
        self.id
    }

    pub(crate) fn nodes(&self) -> &Nodes {
        &self.nodes
    }

    /// The kind of `auth` in force, also while there are no nodes.
    pub(crate) fn authentication(&self) -> Option<&str> {
        let shared = self.shared.as_ref();
        shared.map(|shared| shared.authentication.as_str())
    }

    pub(crate) fn storage_id(&self) -> Option<&str> {
        self.shared.as_ref().map(ConfigFingerprint::storage_id)
    }

    pub(crate) fn node_change(&self, node: NodeId) -> NodeChange {
        let shared = self.shared.as_ref();
        shared.map_or_else(NodeChange::default, |it| self.changes.of_node(node, it))
    }

    /// When the last secret was replaced.
    pub(crate) fn secret_since(&self) -> Timestamp {
        let newest = self.former.last();
        newest.map_or(Timestamp(0), |one| one.good_until.minus(SECRET_OVERLAP))
    }

    /// The former secrets that are still valid, and the current one, oldest first.
    pub(crate) fn secrets<'a>(
        &'a self,
        current: Option<&'a [u8]>,
        now: Timestamp,
    ) -> Vec<SecretVersion<'a>> {
        let mut since = Timestamp(0);
        let mut all = Vec::new();
        for one in &self.former {
            if now < one.good_until {
                all.push(SecretVersion {
                    bytes: &one.secret,
                    since,
                    good_until: Some(one.good_until),
                });
            }
            since = one.good_until.minus(SECRET_OVERLAP);
        }
        all.extend(current.map(|bytes| SecretVersion {
            bytes,
            since,
            good_until: None,
        }));
        all
    }

    /// The lease at an address that began after the epoch `over`.
    fn later(&self, address: &str, over: u64) -> Option<(NodeId, u64)> {
        let is_later = |node: &Node| node.address == address && node.epoch > over;
        let mut nodes = self.nodes.iter();
        let (id, node) = nodes.find(|(_, node)| is_later(node))?;
        Some((*id, node.epoch))
    }

    /// Joins, unless a later lease at the address has overtaken the command.
    fn join_over(
        &mut self,
        id: NodeId,
        node: Node,
        settings: JoinSettings,
        over: u64,
    ) -> ClusterOutcome {
        match self.later(&node.address, over) {
            None => self.join(id, node, settings),
            // Repeated by a process that missed the answer.
            Some((later, epoch)) if later == id => ClusterOutcome::Joined {
                epoch,
                remarks: Vec::new(),
            },
            Some(_successor) => ClusterOutcome::Overtaken,
        }
    }

    fn join(&mut self, id: NodeId, mut node: Node, settings: JoinSettings) -> ClusterOutcome {
        let (mut others, now) = (self.nodes.clone(), node.joined);
        others.retain(|other, at| *other != id && at.address != node.address);
        let shared = self.shared.as_ref();
        let differences = |shared| self.changes.differences(&settings, (shared, &others), now);
        let differences = shared.map_or_default(differences);
        if !differences.is_empty() {
            return ClusterOutcome::Refused {
                settings: differences,
            };
        }
        if others.len() >= MAX_NODES {
            return ClusterOutcome::Full;
        }
        let mut remarks = Vec::new();
        // A node that is alone sets the shared settings anew: stopping all nodes changes a setting.
        if others.is_empty() {
            self.changes.begin((id, &settings), shared, now);
            self.shared = Some(settings.fingerprint);
        } else {
            if shared.is_some_and(|shared| shared.redis != settings.fingerprint.redis) {
                remarks.push("redis".to_owned());
            }
            self.changes.add(id, &settings);
        }
        self.epochs += 1;
        node.epoch = self.epochs;
        node.draining = self.nodes.get(&id).is_some_and(|before| before.draining);
        others.insert(id, node);
        self.nodes = others;
        self.follow_nodes(now);
        ClusterOutcome::Joined {
            epoch: self.epochs,
            remarks,
        }
    }

    fn leave(&mut self, node: NodeId, epoch: u64, now: Timestamp) -> ClusterOutcome {
        let was_member = self.has_lease(node, epoch);
        if was_member {
            self.nodes.remove(&node);
            self.follow_nodes(now);
        }
        ClusterOutcome::Left { was_member }
    }

    fn has_lease(&self, node: NodeId, epoch: u64) -> bool {
        self.nodes.get(&node).is_some_and(|at| at.epoch == epoch)
    }

    fn follow_nodes(&mut self, now: Timestamp) {
        if let Some(shared) = &mut self.shared {
            self.changes.follow(shared, &self.nodes, now);
        }
    }

    /// A superseded node stays drained.
    fn drain(&mut self, address: &str, on: bool) -> ClusterOutcome {
        let there = self.nodes.iter().filter(|(_, at)| at.address == address);
        let there = there.map(|(id, _)| (*id, on || self.node_change(*id).is_superseded));
        let there: Vec<_> = there.collect();
        for (id, on) in &there {
            self.nodes.entry(*id).and_modify(|at| at.draining = *on);
        }
        ClusterOutcome::DrainSet { nodes: there.len() }
    }

    fn enforce_auth(&mut self, node: NodeId, epoch: u64, now: Timestamp) -> ClusterOutcome {
        if self.has_lease(node, epoch)
            && let Some(shared) = &mut self.shared
        {
            self.changes
                .enforce_auth(node, (shared, &mut self.nodes), now);
        }
        self.auth_outcome()
    }

    fn allow_auth(&mut self, kind: String, now: Timestamp) -> ClusterOutcome {
        if let Some(shared) = &self.shared {
            self.changes.allow_auth(kind, &shared.authentication, now);
        }
        self.auth_outcome()
    }

    fn auth_outcome(&self) -> ClusterOutcome {
        ClusterOutcome::Auth {
            kind: self.authentication().map(ToOwned::to_owned),
        }
    }

    fn rotate(
        &mut self,
        secret: &mut Option<Vec<u8>>,
        new: Vec<u8>,
        now: Timestamp,
    ) -> ClusterOutcome {
        let Some(current) = secret else {
            return ClusterOutcome::NoSecret;
        };
        // A repeated rotation has no effect.
        if *current != new {
            // Nodes identify secrets by this time, so it must grow even if the log's time stands still (after a clock
            // was ahead).
            let newest = self.former.last().map(|one| one.good_until);
            let since = newest.map(|good_until| good_until.minus(SECRET_OVERLAP));
            let now = since.map_or(now, |since| now.max(since.plus(Duration::from_millis(1))));
            self.former.retain(|one| now < one.good_until);
            self.former.push(ReplacedSecret {
                secret: std::mem::replace(current, new),
                good_until: now.plus(SECRET_OVERLAP),
            });
        }
        ClusterOutcome::Rotated
    }
}

fn joining(address: String, version: String, now: Timestamp) -> Node {
    Node {
        address,
        version,
        epoch: 0,
        joined: now,
        draining: false,
    }
}

#[cfg(test)]
mod tests;
