//! Renounced staging keys: staged bytes that no session may take any more.
//!
//! A cleanup cannot simply remove staged bytes that no session holds: their writer may be paused for any time between
//! its last byte and its commit. So it asks the machine first, which answers with the staging keys that no session holds, and
//! refuses them for an hour: longer than a proposal waits in the queue of the process that logs it. Proposals of other
//! processes carry a deadline of their own.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::time::Timestamp;

/// How long a renounced staging key is refused.
const REMEMBER_FOR: Duration = Duration::from_hours(1);

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Renounced {
    staging_keys: BTreeMap<String, Timestamp>,
    forget: BTreeSet<(Timestamp, String)>,
}

impl Renounced {
    pub(crate) fn add(&mut self, staging_key: &str, now: Timestamp) {
        let until = now.plus(REMEMBER_FOR);
        if let Some(before) = self.staging_keys.insert(staging_key.to_owned(), until) {
            self.forget.remove(&(before, staging_key.to_owned()));
        }
        self.forget.insert((until, staging_key.to_owned()));
    }

    /// Refuses each key for the whole time from `now` on.
    pub(crate) fn renew(&mut self, now: Timestamp) {
        for staging_key in std::mem::take(self).staging_keys.into_keys() {
            self.add(&staging_key, now);
        }
    }

    pub(crate) fn contains(&self, staging_key: &str) -> bool {
        self.staging_keys.contains_key(staging_key)
    }

    pub(crate) fn forget(&mut self, now: Timestamp) {
        while let Some((until, _)) = self.forget.first()
            && *until <= now
            && let Some((_, staging_key)) = self.forget.pop_first()
        {
            self.staging_keys.remove(&staging_key);
        }
    }
}
