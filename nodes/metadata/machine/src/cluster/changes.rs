//! Changes of `http.secret` and `auth` while nodes run.
//!
//! The shared fingerprint has the secret that all nodes sign with, and the kind of `auth` in force. [`Changes`] has the
//! nodes that differ from it. It is blank until a command of format 9 is applied, and while it is blank the older
//! commands have the same effect as in logs from before 1.0.0.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{ConfigFingerprint, NodeId, Nodes};
use crate::time::{TimeJump, Timestamp};

/// The kind of `auth` of a node that has none.
pub const NO_AUTH: &str = "none";

/// How long an operator's permission for another kind of `auth` lasts: enough for a rollout, and too short to cover a
/// later mistake.
pub const AUTH_ALLOWED_FOR: Duration = Duration::from_hours(1);

/// Identifies a signing secret without revealing it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SecretId {
    /// The secret that the cluster generates.
    Generated,
    /// As [`ConfigFingerprint::secret`].
    Configured([u8; 32]),
}

impl SecretId {
    fn of(fingerprint: &ConfigFingerprint) -> Self {
        fingerprint.secret.map_or(Self::Generated, Self::Configured)
    }

    pub fn digest(self) -> Option<[u8; 32]> {
        match self {
            Self::Generated => None,
            Self::Configured(digest) => Some(digest),
        }
    }
}

/// The part of a node in a change of shared settings.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct NodeChange {
    /// The node has `http.previoussecret`.
    pub has_previous_secret: bool,
    /// It has to sign with that: another node lacks the new secret, or does not have it as `http.secret`.
    pub signs_with_previous: bool,
    /// The cluster enforces another kind of `auth` than the node's.
    pub is_superseded: bool,
}

/// Whether the first kind of `auth` admits clients that the second refuses. `silly` accepts any credentials.
pub fn is_weaker_auth(kind: &str, than: &str) -> bool {
    let strictness = |kind| match kind {
        NO_AUTH => 0,
        "silly" => 1,
        _ => 2,
    };
    strictness(kind) < strictness(than)
}

/// The settings of one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct NodeSettings {
    secret: SecretId,
    previous: Option<SecretId>,
    authentication: String,
    is_superseded: bool,
}

impl NodeSettings {
    fn of(fingerprint: &ConfigFingerprint, previous: Option<SecretId>) -> Self {
        Self {
            secret: SecretId::of(fingerprint),
            previous,
            authentication: fingerprint.authentication.clone(),
            is_superseded: false,
        }
    }

    fn accepts(&self, secret: SecretId) -> bool {
        self.secret == secret || self.previous == Some(secret)
    }
}

/// The settings with which a node joins.
#[derive(Debug)]
pub(super) struct JoinSettings {
    pub(super) fingerprint: ConfigFingerprint,
    previous: Option<SecretId>,
    /// The command is `JoinChanging`.
    is_change: bool,
}

impl JoinSettings {
    pub(super) fn changing(fingerprint: ConfigFingerprint, previous: Option<SecretId>) -> Self {
        Self {
            fingerprint,
            previous,
            is_change: true,
        }
    }
}

impl From<ConfigFingerprint> for JoinSettings {
    fn from(fingerprint: ConfigFingerprint) -> Self {
        Self {
            fingerprint,
            previous: None,
            is_change: false,
        }
    }
}

/// The settings of several nodes.
type SettingsByNode = BTreeMap<NodeId, NodeSettings>;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Changes {
    /// The nodes whose settings are not exactly the shared ones.
    nodes: SettingsByNode,
    /// When the signing secret changed, while a node may have the previous one.
    secret_since: Option<Timestamp>,
    /// No node weakens `auth` without permission, even by an older command.
    guards_auth: bool,
    /// The kind of `auth` that an operator has allowed, and until when.
    allowed_auth: Option<(String, Timestamp)>,
}

impl Changes {
    pub(crate) fn is_blank(&self) -> bool {
        *self == Self::default()
    }

    pub(crate) fn secret_since(&self) -> Option<Timestamp> {
        self.secret_since
    }

    pub(super) fn jump(&mut self, jump: TimeJump) {
        self.secret_since = self.secret_since.map(|since| jump.start(since));
        if let Some((_kind, until)) = &mut self.allowed_auth {
            *until = jump.expiry(*until);
        }
    }

    pub(super) fn of_node(&self, node: NodeId, shared: &ConfigFingerprint) -> NodeChange {
        let change = self.nodes.get(&node).map(|settings| NodeChange {
            has_previous_secret: settings.previous.is_some(),
            signs_with_previous: settings.secret != SecretId::of(shared),
            is_superseded: settings.is_superseded,
        });
        change.unwrap_or_default()
    }

    /// The settings of a joining node that do not fit beside `others`.
    pub(super) fn differences(
        &self,
        joining: &JoinSettings,
        (shared, others): (&ConfigFingerprint, &Nodes),
        now: Timestamp,
    ) -> Vec<String> {
        let (own, is_alone) = (&joining.fingerprint, others.is_empty());
        let mut all: Vec<_> = self.settings(shared, others).into_values().collect();
        all.push(NodeSettings::of(own, joining.previous));
        let (kind, current) = (&own.authentication, &shared.authentication);
        let fits_auth = if is_weaker_auth(kind, current) {
            let needs_permission = joining.is_change || self.guards_auth;
            is_alone && (!needs_permission || self.is_allowed(kind, now))
        } else {
            let may_follow = joining.is_change && self.may_follow(kind, current, now);
            kind == current || is_alone || may_follow
        };
        let compared = [
            ("storage", is_alone || own.store == shared.store),
            ("http.secret", common_secret(&all, shared).is_some()),
            ("auth", fits_auth),
        ];
        let differs = |(setting, fits): (&str, bool)| (!fits).then(|| setting.to_owned());
        compared.into_iter().filter_map(differs).collect()
    }

    /// A node that is alone sets the shared settings anew.
    pub(super) fn begin(
        &mut self,
        (node, joining): (NodeId, &JoinSettings),
        before: Option<&ConfigFingerprint>,
        now: Timestamp,
    ) {
        let own = &joining.fingerprint;
        if before.is_some_and(|before| before.authentication != own.authentication) {
            self.guards_auth =
                (self.guards_auth || joining.is_change) && own.authentication != NO_AUTH;
            self.allowed_auth = None;
        }
        if joining.previous.is_none() {
            self.secret_since = None;
        } else if before.is_some_and(|before| before.secret != own.secret) {
            self.secret_since = Some(now);
        }
        self.keep(
            [(node, NodeSettings::of(own, joining.previous))].into(),
            own,
        );
    }

    /// A node joins beside others. [`Self::follow`] comes next.
    pub(super) fn add(&mut self, node: NodeId, joining: &JoinSettings) {
        let settings = NodeSettings::of(&joining.fingerprint, joining.previous);
        self.nodes.insert(node, settings);
    }

    /// Chooses the signing secret after nodes have joined or left.
    pub(super) fn follow(&mut self, shared: &mut ConfigFingerprint, nodes: &Nodes, now: Timestamp) {
        if self.is_blank() {
            return;
        }
        let settings = self.settings(shared, nodes);
        let all: Vec<_> = settings.values().cloned().collect();
        if let Some(secret) = common_secret(&all, shared) {
            if secret != SecretId::of(shared) {
                shared.secret = secret.digest();
                self.secret_since = Some(now);
            }
            if all.iter().all(|node| node.previous.is_none()) {
                self.secret_since = None;
            }
        }
        self.keep(settings, shared);
    }

    /// Makes the kind of `auth` of a node that of the cluster, and drains the nodes that it supersedes.
    pub(super) fn enforce_auth(
        &mut self,
        node: NodeId,
        (shared, nodes): (&mut ConfigFingerprint, &mut Nodes),
        now: Timestamp,
    ) {
        let mut settings = self.settings(shared, nodes);
        let own = settings.get(&node).filter(|own| !own.is_superseded);
        let Some(kind) = own.map(|own| own.authentication.clone()) else {
            return;
        };
        if kind == shared.authentication {
            return;
        }
        // The node itself is superseded if its permission has ended since it joined.
        let is_enforced = self.may_follow(&kind, &shared.authentication, now);
        if is_enforced {
            shared.authentication = kind;
            (self.guards_auth, self.allowed_auth) = (true, None);
        }
        for (id, other) in &mut settings {
            if (is_enforced || *id == node) && other.authentication != shared.authentication {
                other.is_superseded = true;
                nodes.entry(*id).and_modify(|node| node.draining = true);
            }
        }
        self.keep(settings, shared);
    }

    /// Allowing the kind in force withdraws an earlier permission.
    pub(super) fn allow_auth(&mut self, kind: String, current: &str, now: Timestamp) {
        self.allowed_auth = (kind != current).then(|| (kind, now.plus(AUTH_ALLOWED_FOR)));
    }

    fn is_allowed(&self, kind: &str, now: Timestamp) -> bool {
        let allowed = self.allowed_auth.as_ref();
        allowed.is_some_and(|(allowed, until)| allowed == kind && now < *until)
    }

    /// Whether a kind of `auth` may replace the current one while nodes of that run.
    fn may_follow(&self, kind: &str, current: &str, now: Timestamp) -> bool {
        is_weaker_auth(current, kind)
            || (!is_weaker_auth(kind, current) && self.is_allowed(kind, now))
    }

    fn settings(&self, shared: &ConfigFingerprint, nodes: &Nodes) -> SettingsByNode {
        let of = |id| self.nodes.get(id).cloned();
        let settings = |id| of(id).unwrap_or_else(|| NodeSettings::of(shared, None));
        nodes.keys().map(|id| (*id, settings(id))).collect()
    }

    fn keep(&mut self, mut settings: SettingsByNode, shared: &ConfigFingerprint) {
        let plain = NodeSettings::of(shared, None);
        settings.retain(|_, settings| *settings != plain);
        self.nodes = settings;
    }
}

/// The secret to sign with: the one that all nodes have as `http.secret`, else the current one, else another one that
/// all accept.
fn common_secret(all: &[NodeSettings], shared: &ConfigFingerprint) -> Option<SecretId> {
    let first = all.first()?;
    if all.iter().all(|node| node.secret == first.secret) {
        return Some(first.secret);
    }
    let candidates = [SecretId::of(shared), first.secret];
    let mut candidates = candidates.into_iter().chain(first.previous);
    candidates.find(|secret| all.iter().all(|node| node.accepts(*secret)))
}

#[cfg(test)]
mod tests;
