//! The nodes that hold a lease, the settings that they must share, and the secrets that they sign with.
//!
//! ```text
//! (unknown) ──Join──▶ member, with an epoch ──Leave (by the node, or by the leader after the lease)──▶ (unknown)
//!                        └──Join again: a new epoch──▶
//! ```
//! Epochs are unique. Each command about a lease names its epoch, so a decision about an earlier lease cannot affect a
//! later one.

mod command;

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::hex_id::hex_id;
use crate::time::Timestamp;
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
    /// Read from an object that the first node put into the store: equal if the store is the same.
    pub store: String,
    /// HMAC of the cluster's id under `http.secret`; absent if the cluster generates the secret.
    pub secret: Option<[u8; 32]>,
    /// The kind of `auth`.
    pub authentication: String,
    /// As `store`, for Redis; absent without it. A difference makes nodes slower, not wrong.
    pub redis: Option<String>,
}

impl ConfigFingerprint {
    /// The settings that differ and must not.
    fn differences(&self, other: &Self) -> Vec<String> {
        let compared = [
            ("storage", self.store == other.store),
            ("http.secret", self.secret == other.secret),
            ("auth", self.authentication == other.authentication),
        ];
        let differs = |(setting, same): (&str, bool)| (!same).then(|| setting.to_owned());
        compared.into_iter().filter_map(differs).collect()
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
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct SecretVersion<'a> {
    pub bytes: &'a [u8],
    /// When it became the newest.
    pub since: Timestamp,
    /// When its signatures expire; absent for the newest.
    pub good_until: Option<Timestamp>,
}

impl fmt::Debug for SecretVersion<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SecretVersion")
            .field("since", &self.since)
            .field("good_until", &self.good_until)
            .finish_non_exhaustive()
    }
}

/// Nodes, shared settings and former secrets.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClusterState {
    id: Option<ClusterId>,
    nodes: Nodes,
    /// The settings that the nodes share; the first node of an empty cluster sets them.
    shared: Option<ConfigFingerprint>,
    epochs: u64,
    former: Vec<ReplacedSecret>,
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
            } => self.join(node, joining(address, version, now), fingerprint),
            ClusterCommand::JoinOver {
                node,
                address,
                version,
                fingerprint,
                over,
            } => match self.later(&address, over) {
                None => self.join(node, joining(address, version, now), fingerprint),
                // Repeated by a process that missed the answer.
                Some((id, epoch)) if id == node => ClusterOutcome::Joined {
                    epoch,
                    remarks: Vec::new(),
                },
                Some(_successor) => ClusterOutcome::Overtaken,
            },
            ClusterCommand::Leave { node, epoch } => {
                let was_member = self.nodes.get(&node).is_some_and(|at| at.epoch == epoch);
                if was_member {
                    self.nodes.remove(&node);
                }
                ClusterOutcome::Left { was_member }
            }
            ClusterCommand::Drain { address, on } => {
                let there = self.nodes.values_mut().filter(|at| at.address == address);
                let nodes = there.map(|at| at.draining = on).count();
                ClusterOutcome::DrainSet { nodes }
            }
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

    pub(crate) fn id(&self) -> Option<ClusterId> {
        self.id
    }

    pub(crate) fn nodes(&self) -> &Nodes {
        &self.nodes
    }

    /// The kind of `auth` that the nodes share, or shared when there were some.
    pub(crate) fn authentication(&self) -> Option<&str> {
        let shared = self.shared.as_ref();
        shared.map(|shared| shared.authentication.as_str())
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

    fn join(
        &mut self,
        id: NodeId,
        mut node: Node,
        fingerprint: ConfigFingerprint,
    ) -> ClusterOutcome {
        let is_gone = |other: &NodeId, at: &Node| *other == id || at.address == node.address;
        let others = self.nodes.iter().filter(|(other, at)| !is_gone(other, at));
        let others = others.count();
        // A node that is alone sets the shared settings anew: stopping all nodes changes a setting.
        let shared = self.shared.as_ref().filter(|_| others > 0);
        let differences = shared.map(|shared| shared.differences(&fingerprint));
        let differences = differences.unwrap_or_default();
        if !differences.is_empty() {
            return ClusterOutcome::Refused {
                settings: differences,
            };
        }
        if others >= MAX_NODES {
            return ClusterOutcome::Full;
        }
        let is_same_redis = shared.is_none_or(|shared| shared.redis == fingerprint.redis);
        let was_draining = self.nodes.get(&id).is_some_and(|before| before.draining);
        self.nodes.retain(|other, at| !is_gone(other, at));
        self.epochs += 1;
        node.epoch = self.epochs;
        node.draining = was_draining;
        self.nodes.insert(id, node);
        if others == 0 {
            self.shared = Some(fingerprint);
        }
        ClusterOutcome::Joined {
            epoch: self.epochs,
            remarks: if is_same_redis {
                Vec::new()
            } else {
                vec!["redis".to_owned()]
            },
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

impl fmt::Debug for ClusterState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cluster")
            .field("nodes", &self.nodes)
            .field("shared", &self.shared)
            .field("epochs", &self.epochs)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
