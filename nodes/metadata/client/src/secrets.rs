//! The secrets that nodes sign with.
//!
//! A new secret signs only once every node accepts it. Each node reads it before its next lease renewal, so that is so
//! one lease later. Signatures of the former secret stay valid for a day.

use std::time::Duration;

use roadstead_machine::{Machine, Timestamp};

use crate::lease_renewer::{LEASE, LEASE_MARGIN};

/// A signing secret, with times relative to the answer that brought it.
#[derive(Clone, PartialEq, Eq, derive_more::Debug)]
#[debug("SigningSecret({age:?}, {good_for:?})")]
pub struct SigningSecret {
    pub bytes: Vec<u8>,
    /// How long it has been the newest, or was before it was replaced.
    pub age: Duration,
    /// How long its signatures stay valid; absent for the newest.
    pub good_for: Option<Duration>,
}

/// All valid secrets, oldest first.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SigningSecrets {
    pub all: Vec<SigningSecret>,
    /// When the newest was created, which identifies it.
    pub since: Timestamp,
}

impl SigningSecret {
    /// Time until every node accepts the secret.
    pub fn settles_in(&self) -> Duration {
        (LEASE + LEASE_MARGIN).saturating_sub(self.age)
    }
}

impl SigningSecrets {
    /// The secrets of a machine at the time of `clock`.
    pub fn of(machine: &Machine, clock: Timestamp) -> Self {
        let now = machine.present(clock);
        let until = |time: Timestamp| Duration::from_millis(time.0.saturating_sub(now.0));
        let secrets = machine.secrets(clock).into_iter();
        let all = secrets.map(|one| SigningSecret {
            bytes: one.bytes.to_vec(),
            age: Duration::from_millis(now.0.saturating_sub(one.since.0)),
            good_for: one.good_until.map(until),
        });
        Self {
            all: all.collect(),
            since: machine.secret_since(),
        }
    }
}
