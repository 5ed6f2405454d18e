//! The part of a lease keeper in a change of `http.secret` or `auth`.

use roadstead_machine::{ClusterCommand, ClusterOutcome, Command, Outcome, is_weaker_auth};
use tokio::time::timeout;

use super::{JoinError, LeaseKeeper, NodeDescription, RENEW_WITHIN, Renewal};
use crate::Unavailable;
use crate::setting_change::{OutdatedMembers, outdated_members, steps};

impl LeaseKeeper {
    /// Asks for a renewal, and follows the changes of settings in the answer.
    pub(super) async fn ask_renewal(&mut self, epoch: u64) -> Result<Renewal, Unavailable> {
        let renewal = timeout(RENEW_WITHIN, self.metadata.renew(self.node, epoch)).await;
        let renewal = renewal.map_err(|_elapsed| Unavailable::because("no answer"))??;
        if let Renewal::Held {
            signs_with_previous,
            is_superseded,
            ..
        } = renewal
        {
            self.choose_secret(signs_with_previous);
            if is_superseded {
                self.supersede();
            }
        }
        Ok(renewal)
    }

    fn choose_secret(&mut self, is_previous: bool) {
        let Some(previous) = &self.hooks.changes.previous_secret else {
            return;
        };
        if self.signs_with_previous.replace(is_previous) == Some(is_previous) {
            return;
        }
        (previous.signs)(is_previous);
        if is_previous {
            tracing::info!("signing with http.previoussecret until all nodes have the new secret");
        } else {
            tracing::info!(
                "signing with the new secret; `roadstead cluster status` says when http.previoussecret can be removed"
            );
        }
    }

    fn supersede(&self) {
        if self.hooks.changes.auth.supersede() {
            tracing::error!(
                auth = self.description.fingerprint.authentication,
                "the cluster enforces another kind of auth: this node is out of service; restart it with the section auth of the others"
            );
        }
    }

    pub(super) async fn enforce_auth(&mut self) -> Result<(), Unavailable> {
        let (node, epoch) = (self.node, self.epoch);
        let enforce = Command::Cluster(ClusterCommand::EnforceAuth { node, epoch });
        let outcome = timeout(RENEW_WITHIN, self.metadata.propose(enforce)).await;
        let outcome = outcome.map_err(|_elapsed| Unavailable::because("no answer"))??;
        let auth = &self.description.fingerprint.authentication;
        if matches!(outcome, Outcome::Cluster(ClusterOutcome::Auth { kind }) if kind.as_ref() == Some(auth))
        {
            tracing::info!(
                auth,
                "the cluster enforces the auth of this node; nodes of another kind are out of service until their restart"
            );
        }
        self.brings_auth = false;
        Ok(())
    }

    /// Refuses a change of settings that must not be proposed. Returns the members that are too old for a change of
    /// `auth`, if the older command may be tried: that succeeds when no other node runs.
    pub(super) async fn check_change(
        &self,
        own: &str,
        in_force: &str,
    ) -> Result<Option<OutdatedMembers>, JoinError> {
        // The cluster has changed since this process last held a lease: it must not take the change back, unless it is stricter.
        let is_rejoin = self.epoch != 0;
        if own != in_force && is_rejoin && !self.brings_auth && !is_weaker_auth(in_force, own) {
            self.supersede();
            return Err(differs(vec!["auth".to_owned()], own, in_force));
        }
        let has_previous = self.hooks.changes.previous_secret.is_some();
        if !is_rolling_change(own, in_force) && !has_previous {
            return Ok(None);
        }
        // The members have taken the newer command from this process before.
        if is_rejoin && (has_previous || self.brings_auth) {
            return Ok(None);
        }
        let setting = if has_previous { "http.secret" } else { "auth" };
        match outdated_members(&*self.metadata, setting).await? {
            Some(outdated) if has_previous => Err(outdated.into()),
            outdated => Ok(outdated),
        }
    }

    /// An unchanged configuration uses the command that members of earlier releases know.
    pub(super) fn join_command(&self, over: u64, brings_auth: bool) -> Command {
        let NodeDescription {
            address,
            version,
            fingerprint,
        } = self.description.clone();
        let (node, previous) = (self.node, self.hooks.changes.previous_secret.as_ref());
        Command::Cluster(if brings_auth || previous.is_some() {
            ClusterCommand::JoinChanging {
                node,
                address,
                version,
                fingerprint,
                over,
                previous: previous.map(|previous| previous.id),
            }
        } else {
            ClusterCommand::JoinOver {
                node,
                address,
                version,
                fingerprint,
                over,
            }
        })
    }
}

/// Whether a node's kind of `auth` can replace the one in force while other nodes run. A weaker one needs all nodes
/// stopped, and so no other command than in earlier releases.
pub(super) fn is_rolling_change(own: &str, in_force: &str) -> bool {
    own != in_force && !is_weaker_auth(own, in_force)
}

pub(super) fn differs(settings: Vec<String>, own_auth: &str, cluster_auth: &str) -> JoinError {
    let steps = steps(&settings, (own_auth, cluster_auth));
    JoinError::Differs { settings, steps }
}
