//! Orders the two deliverers of an endpoint: pulls wait for changes, and changes wait for nothing.

use tokio::sync::watch;

use crate::outbox::Outbox;

/// The events that a deliverer sends. `pulls_may_pass` is true while the endpoint seems to refuse only the first change.
#[derive(Clone)]
pub(crate) enum Lane {
    Changes {
        pulls_may_pass: watch::Sender<bool>,
    },
    Pulls {
        /// The queue of the same endpoint's changes.
        changes: usize,
        pulls_may_pass: watch::Sender<bool>,
    },
}

impl Lane {
    /// The lanes of the endpoint with this queue of changes: that of changes, and that of pulls.
    pub(crate) fn pair(changes: usize) -> [Self; 2] {
        let pulls_may_pass = watch::Sender::new(false);
        [
            Self::Changes {
                pulls_may_pass: pulls_may_pass.clone(),
            },
            Self::Pulls {
                changes,
                pulls_may_pass,
            },
        ]
    }

    pub(super) async fn wait_for_turn(&self, outbox: &Outbox) {
        let Self::Pulls {
            changes,
            pulls_may_pass,
        } = self
        else {
            return;
        };
        let mut may_pass = pulls_may_pass.subscribe();
        tokio::select! {
            () = outbox.until_empty(*changes) => {}
            _passes = may_pass.wait_for(|may_pass| *may_pass) => {}
        }
    }

    /// If a pull fails too, the endpoint is down, and the changes come first when it is back.
    pub(super) fn attempt_failed(&self) {
        if let Self::Pulls { pulls_may_pass, .. } = self {
            pulls_may_pass.send_replace(false);
        }
    }

    /// The first event has failed for a while, and did so just now.
    pub(super) fn first_is_stuck(&self) {
        if let Self::Changes { pulls_may_pass } = self {
            pulls_may_pass.send_replace(true);
        }
    }

    pub(super) fn first_has_left(&self) {
        if let Self::Changes { pulls_may_pass } = self {
            pulls_may_pass.send_replace(false);
        }
    }
}
