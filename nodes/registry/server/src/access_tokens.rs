//! Access tokens: each node has all of them in memory, and follows their changes in the metadata service.
//!
//! A node that does not know a token asks the metadata service before it refuses it, so a new token is valid at all
//! nodes at once. A revocation reaches the nodes in a fraction of a second. A node that has lost the metadata service
//! accepts the tokens that it knows for [`TRUSTED_FOR`], so that pulls go on.

mod admin;
mod uses;

use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use roadstead_auth::{AccessToken, AccessTokenStore, TokensUnavailable};
use roadstead_config::AccessAction;
use roadstead_metadata::{
    AccessTokenCommand, AccessTokenId, AccessTokenRecord, AccessTokens, Metadata, Unavailable,
};
use roadstead_telemetry::Clock;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

pub use admin::{
    AccessTokenAdmin, AccessTokenError, AccessTokenLog, CreatedAccessToken, NewAccessToken,
};
use uses::TokenUses;

/// How long a node accepts the tokens that it knows without the metadata service. An outage over a night stops no pull,
/// and a revoked token is useless after this time also at a node that is cut off.
const TRUSTED_FOR: Duration = Duration::from_hours(12);

/// How long one request to the metadata service waits for a change.
const POLL_TIMEOUT: Duration = Duration::from_secs(5);

/// The pause after a failed request to the metadata service.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// A client with an unknown token waits this long for the metadata service.
const REFRESH_WITHIN: Duration = Duration::from_secs(3);

/// The access tokens in the memory of this process. Cheap to clone.
#[derive(Clone)]
pub struct AccessTokenCache(Arc<TokenCacheState>);

struct TokenCacheState {
    metadata: Arc<dyn Metadata>,
    known: RwLock<KnownTokens>,
    /// Locked during a refresh, which all waiting requests share. Contains the beginning of the last one that failed.
    refreshing: Mutex<Option<Instant>>,
    uses: TokenUses,
}

#[derive(Default)]
struct KnownTokens {
    /// Absent before the first answer.
    version: Option<u64>,
    /// The tokens are at least as new as this.
    confirmed: Option<Instant>,
    tokens: HashMap<[u8; 16], Arc<AccessToken>>,
}

impl AccessTokenCache {
    pub fn new(metadata: Arc<dyn Metadata>, clock: Clock) -> Self {
        Self(Arc::new(TokenCacheState {
            metadata,
            known: RwLock::default(),
            refreshing: Mutex::default(),
            uses: TokenUses::new(clock),
        }))
    }

    /// Follows the changes until `ended`, and records the days on which tokens are used.
    pub async fn follow(self, ended: CancellationToken) {
        ended.run_until_cancelled(self.read_changes()).await;
        // Without the metadata service, the end is more important than the day of a use.
        let _ended_in_time = timeout(RETRY_PAUSE, self.0.uses.report(&*self.0.metadata)).await;
    }

    /// Revokes the owner's tokens that were created with a group that is not among these any more.
    pub(crate) async fn revoke_outside(
        &self,
        owner: &str,
        groups: &[String],
    ) -> Result<(), Unavailable> {
        self.refresh_now().await.map_err(Unavailable::because)?;
        let is_outside = |token: &&Arc<AccessToken>| {
            token.owner.as_deref() == Some(owner)
                && !token.is_revoked
                && token.groups.iter().any(|group| !groups.contains(group))
        };
        let ids: Vec<_> = self
            .known()
            .tokens
            .values()
            .filter(is_outside)
            .map(|token| AccessTokenId(token.id))
            .collect();
        for id in ids {
            let by = "the registry: the owner has left a group".to_owned();
            AccessTokenLog::propose(&self.0.metadata, AccessTokenCommand::Revoke { id, by })
                .await?;
        }
        Ok(())
    }

    async fn read_changes(&self) {
        let mut is_failing = false;
        loop {
            match self.read(POLL_TIMEOUT).await {
                Ok(()) => is_failing = false,
                Err(error) => {
                    if !std::mem::replace(&mut is_failing, true) {
                        tracing::warn!(%error, "changes of access tokens are unknown; known tokens stay valid for up to 12 h");
                    }
                    sleep(RETRY_PAUSE).await;
                }
            }
            self.0.uses.report(&*self.0.metadata).await;
        }
    }

    async fn read(&self, wait: Duration) -> Result<(), Unavailable> {
        let (known, asked) = (self.known().version, Instant::now());
        let changed = self.0.metadata.access_tokens(known, wait).await?;
        let mut state = self.0.known.write().unwrap_or_else(PoisonError::into_inner);
        // Another read may have brought a later version meanwhile.
        if let Some(changed) = changed
            && state
                .version
                .is_none_or(|version| version < changed.version())
        {
            state.replace(&changed);
        }
        state.confirmed = state.confirmed.max(Some(asked));
        Ok(())
    }

    async fn refresh_now(&self) -> Result<(), TokensUnavailable> {
        let asked = Instant::now();
        let mut failed = self.0.refreshing.lock().await;
        if self.known().confirmed >= Some(asked) {
            return Ok(());
        }
        if *failed >= Some(asked) {
            return Err(TokensUnavailable);
        }
        let begun = Instant::now();
        if let Ok(Ok(())) = timeout(REFRESH_WITHIN, self.read(Duration::ZERO)).await {
            Ok(())
        } else {
            *failed = Some(begun);
            Err(TokensUnavailable)
        }
    }

    fn known(&self) -> RwLockReadGuard<'_, KnownTokens> {
        self.0.known.read().unwrap_or_else(PoisonError::into_inner)
    }
}

impl AccessTokenStore for AccessTokenCache {
    fn get(&self, id: [u8; 16]) -> Result<Option<Arc<AccessToken>>, TokensUnavailable> {
        let known = self.known();
        let is_outdated = |confirmed: Instant| confirmed.elapsed() > TRUSTED_FOR;
        if known.confirmed.is_some_and(is_outdated) {
            return Err(TokensUnavailable);
        }
        Ok(known.tokens.get(&id).cloned())
    }

    fn refresh(&self) -> BoxFuture<'_, Result<(), TokensUnavailable>> {
        self.refresh_now().boxed()
    }

    fn record_use(&self, token: &AccessToken) {
        self.0.uses.record(token.id);
    }
}

impl KnownTokens {
    fn replace(&mut self, changed: &AccessTokens) {
        let is_first = self.version.is_none();
        let mut tokens = HashMap::new();
        for (id, record) in changed.iter() {
            if !is_first {
                log_change(id, record, self.tokens.get(&id.0));
            }
            tokens.insert(id.0, Arc::new(token(id, record)));
        }
        self.tokens = tokens;
        self.version = Some(changed.version());
    }
}

/// Each node logs a change when it takes effect there.
fn log_change(id: AccessTokenId, record: &AccessTokenRecord, before: Option<&Arc<AccessToken>>) {
    let (token, owner) = (&record.token, record.token.owner.as_deref());
    if before.is_none() {
        tracing::info!(
            audit = "token-created", token.id = %id, token.name = token.name, token.owner = owner, by = token.creator,
            "access token created"
        );
    }
    if let Some(revoked) = &record.revoked
        && before.is_none_or(|before| !before.is_revoked)
    {
        tracing::info!(
            audit = "token-revoked", token.id = %id, token.name = token.name, token.owner = owner, by = revoked.by,
            "access token revoked"
        );
    }
}

fn token(id: AccessTokenId, record: &AccessTokenRecord) -> AccessToken {
    let stored = &record.token;
    // An action of a later release allows nothing here.
    let actions = stored.actions.iter();
    let actions = actions.filter_map(|action| AccessAction::named(action));
    AccessToken {
        id: id.0,
        name: stored.name.clone(),
        owner: stored.owner.clone(),
        groups: record.groups.clone(),
        hash: stored.hash,
        repositories: stored.repositories.clone(),
        actions: actions.flatten().copied().collect(),
        expires: stored.expires.map(Into::into),
        is_revoked: record.revoked.is_some(),
    }
}

impl fmt::Debug for AccessTokenCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AccessTokenCache").finish_non_exhaustive()
    }
}

#[cfg(test)]
#[path = "access_tokens_tests.rs"]
mod tests;
