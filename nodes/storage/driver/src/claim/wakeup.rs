//! Wakes the servers of a bucket, so that they need not poll it for rare files.
//!
//! Each beat of a claim lists the [liveness probes](super::liveness_probe) anyway. A process that has left a file for the servers adds
//! a wake-up file among them, and the server that removes it then looks for such files. Between beats, servers read
//! the wake-up files by name.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use super::ClaimLease;
use crate::layout::own;
use crate::{Driver, Put, StorePath};

/// Interval of the checks of a bucket that only find lost files or update reports, while a server is idle.
pub const IDLE_CHECK_INTERVAL: Duration = Duration::from_mins(5);
/// The same for checks that list, which costs as much as twelve reads.
pub const IDLE_LIST_INTERVAL: Duration = Duration::from_mins(15);

/// The server that a wake-up is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Addressee {
    /// The server that takes commands. It may fail after it has removed the file: write it again while waiting.
    Leader,
    AnyServer,
}

impl Addressee {
    pub(super) const ALL: [Self; 2] = [Self::Leader, Self::AnyServer];

    pub(super) fn path(self) -> StorePath {
        StorePath::of(format_args!("{}/{}", own::LIVENESS_PROBES, self.name()))
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Leader => "for-the-leader",
            Self::AnyServer => "for-any-server",
        }
    }
}

/// The wake-up files that the beats of a claim find. Cheap to clone. The default is never connected.
#[derive(Debug, Clone)]
pub struct Wakeup(ClaimLease);

impl Default for Wakeup {
    fn default() -> Self {
        Self::of(ClaimLease::pending())
    }
}

impl Wakeup {
    pub fn of(lease: ClaimLease) -> Self {
        Self(lease)
    }

    /// Wakes the addressee, after the file for it was written. A failure only delays it. A directory needs no wake-up.
    pub async fn send(store: &dyn Driver, addressee: Addressee) {
        if store.kind().is_directory() {
            return;
        }
        if let Err(error) = store.put(vec![Put::flag(addressee.path())]).await {
            tracing::debug!(%error, "could not wake the registry through the storage");
        }
    }

    /// Whether wake-ups arrive: this process keeps a claim on a bucket.
    pub fn is_connected(&self) -> bool {
        self.0.0.answers.load(Ordering::Relaxed)
    }

    /// Changes with each later wake-up.
    pub fn subscribe(&self) -> watch::Receiver<()> {
        self.0.0.wakeups.subscribe()
    }

    /// Wakes this process, as a wake-up file would.
    pub fn wake_here(&self) {
        self.0.0.wakeups.send_replace(());
    }

    /// Records whether this process takes commands; `None` if that is not known.
    pub fn set_leading(&self, leads: Option<bool>) {
        let before = std::mem::replace(&mut *self.0.0.leads.lock(), leads);
        if leads == Some(true) && before != leads {
            self.0.want();
        }
    }

    /// Whether a routine check may be skipped: another node is known to lead, and the last one, `checked`, is recent.
    pub fn may_leave_to_leader(&self, checked: Instant) -> bool {
        *self.0.0.leads.lock() == Some(false) && checked.elapsed() < IDLE_LIST_INTERVAL
    }

    /// The same, or this server leads and has been idle since.
    pub fn may_skip_check(&self, checked: Instant) -> bool {
        let (is_idle, leads) = (self.is_idle_since(checked), *self.0.0.leads.lock());
        leads.is_some_and(|leads| is_idle || !leads) && checked.elapsed() < IDLE_LIST_INTERVAL
    }

    /// Whether no write and no cache has relied on the claim since.
    pub fn is_idle_since(&self, time: Instant) -> bool {
        *self.0.0.last_use.lock() < Some(time)
    }

    /// When the bucket last answered a beat, or a read of a wake-up file.
    pub fn last_answer(&self) -> Option<Instant> {
        let renewed = self.0.renewed().filter(|_| self.is_connected());
        renewed.max(*self.0.0.polled.lock())
    }
}
