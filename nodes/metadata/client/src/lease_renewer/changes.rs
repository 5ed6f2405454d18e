//! The part of a lease renewer in a change of `http.secret` or `auth`.

use roadstead_machine::{ClusterCommand, ClusterOutcome, Command, Outcome, is_weaker_auth};
use tokio::time::timeout;

use super::{JoinError, LeaseRenewer, NodeDescription, RENEW_WITHIN, Renewal};
use crate::Unavailable;
use crate::setting_change::steps;

impl LeaseRenewer {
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

    /// If `auth` has changed since this process last held a lease, it must not take the change back, unless it is stricter.
    pub(super) fn check_rejoin(&self, own: &str, in_force: &str) -> Result<(), JoinError> {
        let is_rejoin = self.epoch != 0;
        if own != in_force && is_rejoin && !self.brings_auth && !is_weaker_auth(in_force, own) {
            self.supersede();
            return Err(differs(vec!["auth".to_owned()], own, in_force));
        }
        Ok(())
    }

    /// Only `JoinChanging` lets a node differ from those that run, and only for it does the state machine always demand the
    /// operator's permission for a weaker `auth`.
    pub(super) fn join_command(&self, over: u64, has_other_auth: bool) -> Command {
        let NodeDescription {
            address,
            version,
            fingerprint,
        } = self.description.clone();
        let (node, previous) = (self.node, self.hooks.changes.previous_secret.as_ref());
        Command::Cluster(if has_other_auth || previous.is_some() {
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
/// stopped.
pub(super) fn is_rolling_change(own: &str, in_force: &str) -> bool {
    own != in_force && !is_weaker_auth(own, in_force)
}

pub(super) fn differs(settings: Vec<String>, own_auth: &str, cluster_auth: &str) -> JoinError {
    let steps = steps(&settings, (own_auth, cluster_auth));
    JoinError::Differs { settings, steps }
}
