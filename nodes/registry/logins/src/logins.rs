//! The access tokens and ended sessions that a running registry knows.

use std::sync::Arc;

use roadstead_auth::AccountSource;
use roadstead_metadata_client::Metadata;
use roadstead_storage_driver::Driver;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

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
        let clock = log.clock();
        Self {
            access_tokens: AccessTokenCache::new(
                log,
                Arc::clone(store),
                writes,
                Arc::clone(&clock),
            ),
            ended_sessions: Arc::new(EndedSessions::new(Arc::clone(store), writes, clock)),
        }
    }

    /// Keeps the access tokens up to date, and removes the records of expired sessions, until the drain. Returns after
    /// the first attempt to read and store all tokens, which goes on if this future is dropped.
    pub async fn follow(
        &self,
        users: AccountSource,
        tasks: &TaskTracker,
        drain: CancellationToken,
    ) {
        let (begun, first) = tokio::sync::oneshot::channel();
        tasks.spawn(
            self.access_tokens
                .clone()
                .follow(users, begun, drain.clone()),
        );
        let sessions = Arc::clone(&self.ended_sessions);
        tasks.spawn(
            drain.run_until_cancelled_owned(async move { sessions.sweep_periodically().await }),
        );
        let _dropped = first.await;
    }
}
