//! A node's side of a change of `http.secret` or `auth`, and the steps that a refused node names.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use roadstead_machine::{SecretId, is_weaker_auth};
use tokio::time::Instant;

/// The connection between a node's lease renewer and the rest of the node, for changes of settings.
#[derive(Debug, Clone, Default)]
pub struct ChangeHooks {
    pub previous_secret: Option<PreviousSecret>,
    pub auth: AuthStatus,
}

/// The state of a node's `auth` in its cluster. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct AuthStatus {
    is_serving: Arc<AtomicBool>,
    superseded: Arc<OnceLock<Instant>>,
}

impl AuthStatus {
    /// To be called when nothing can fail the start any more. Only then does this node's `auth` supersede that of others.
    pub fn begin_serving(&self) {
        self.is_serving.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_serving(&self) -> bool {
        self.is_serving.load(Ordering::Relaxed)
    }

    /// The time since the node learned that the cluster enforces another kind of `auth`. That lasts until its restart.
    pub fn superseded_for(&self) -> Option<Duration> {
        self.superseded.get().map(Instant::elapsed)
    }

    /// Returns whether that is new.
    pub(crate) fn supersede(&self) -> bool {
        self.superseded.set(Instant::now()).is_ok()
    }
}

/// `http.previoussecret` of a node.
#[derive(Clone, derive_more::Debug)]
#[debug("PreviousSecret")]
pub struct PreviousSecret {
    pub id: SecretId,
    /// Receives whether the node has to sign with it, before each renewal of the lease.
    pub signs: Arc<dyn Fn(bool) + Send + Sync>,
}

/// How to change the refused settings. `auth` has the kind of this node, and that of the cluster.
pub(crate) fn steps(settings: &[String], auth: (&str, &str)) -> String {
    let steps = settings.iter().map(|setting| match setting.as_str() {
        "http.secret" => "To change http.secret, first restart each node with the new value, and with the value of the \
            running nodes as http.previoussecret (the word generated, if they have none). Remove http.previoussecret \
            when `roadstead cluster status` says that it is safe"
            .to_owned(),
        "auth" => auth_steps(auth),
        "storage" => "To change the storage, stop all nodes, copy it, and start them on the copy".to_owned(),
        other => format!("To change {other}, stop all nodes"),
    });
    steps.collect::<Vec<_>>().join(". ")
}

fn auth_steps((own, cluster): (&str, &str)) -> String {
    let then = if is_weaker_auth(own, cluster) {
        "stop all nodes, and start them again: the registry then admits clients that it refuses now"
    } else {
        "then restart one node at a time"
    };
    format!(
        "The cluster has auth {cluster}, and this node {own}: give it the section auth of the others. To change the \
         cluster to {own} instead, run `roadstead cluster allow-auth {own}`, {then}"
    )
}
