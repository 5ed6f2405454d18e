//! The days on which access tokens are used. Each node reports a token once a day.

use std::collections::HashSet;
use std::time::SystemTime;

use parking_lot::Mutex;
use roadstead_metadata_client::{AccessTokenCommand, AccessTokenId, Command, Metadata};
use roadstead_util::unix_seconds;

/// Tokens in one report at most.
const AT_ONCE: usize = 1000;

const DAY: u64 = 24 * 60 * 60;

#[derive(Default)]
pub(super) struct TokenUses(Mutex<UsesOfDay>);

#[derive(Default)]
struct UsesOfDay {
    day: u64,
    /// Used on this day.
    used: HashSet<[u8; 16]>,
    /// Of those, not reported yet.
    unreported: Vec<AccessTokenId>,
}

impl TokenUses {
    pub(super) fn record(&self, id: [u8; 16], now: SystemTime) {
        let day = unix_seconds(now) / DAY;
        let mut today = self.0.lock();
        if today.day != day {
            today.day = day;
            today.used.clear();
        }
        if today.used.insert(id) {
            today.unreported.push(AccessTokenId(id));
        }
    }

    /// Reports new uses. After a failure they are reported the next time.
    pub(super) async fn report(&self, metadata: &dyn Metadata) {
        let ids: Vec<AccessTokenId> = {
            let mut today = self.0.lock();
            let count = today.unreported.len().min(AT_ONCE);
            today.unreported.drain(..count).collect()
        };
        if ids.is_empty() {
            return;
        }
        let command = AccessTokenCommand::Use { ids: ids.clone() };
        if let Err(error) = metadata.propose(Command::AccessTokens(command)).await {
            tracing::debug!(%error, "could not record the use of access tokens yet");
            self.0.lock().unreported.extend(ids);
        }
    }
}
