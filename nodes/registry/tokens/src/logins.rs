//! The access tokens and ended sessions that a running registry knows.

use std::sync::Arc;

use roadstead_auth::AccountSource;
use roadstead_metadata_client::Metadata;
use roadstead_storage_driver::Driver;
use roadstead_util::Supervisor;

use crate::access_tokens::AccessTokenCache;
use crate::ended_sessions::EndedSessions;

#[derive(Debug)]
pub struct Logins {
    pub access_tokens: AccessTokenCache,
    pub ended_sessions: Arc<EndedSessions>,
}

impl Logins {
    /// `writes`: whether this process may change the storage.
    pub fn new(log: Arc<dyn Metadata>, store: &Arc<dyn Driver>, writes: bool) -> Self {
        let sessions = EndedSessions::new(Arc::clone(store), writes, log.clock());
        let clock = log.clock();
        Self {
            access_tokens: AccessTokenCache::new(log, Arc::clone(store), writes, clock),
            ended_sessions: Arc::new(sessions),
        }
    }

    /// Keeps the access tokens up to date, and removes the records of expired sessions, until the drain. Returns after
    /// the first attempt to read and store all tokens, which goes on if this future is dropped.
    pub async fn follow(&self, users: AccountSource, workers: &Supervisor) {
        let (begun, first) = tokio::sync::oneshot::channel();
        let (tokens, stop) = (self.access_tokens.clone(), workers.stop.clone());
        workers.spawn_graceful("access tokens", tokens.follow(users, begun, stop));
        let sessions = Arc::clone(&self.ended_sessions);
        workers.spawn("ended sessions", sessions.sweep_periodically());
        let _dropped = first.await;
    }
}
