//! Access tokens: each node has all of them in memory. They last in the storage; the metadata service orders their changes
//! and notifies the nodes. `DESIGN.md` of the crate `roadstead-auth` has the reasons.
//!
//! A node that does not know a token asks the metadata service before it refuses it, so a new token is valid at all
//! nodes at once. A revocation reaches the nodes in a fraction of a second. A node that has lost the metadata service
//! accepts the tokens that it knows for [`TRUSTED_FOR`], so that pulls go on; so does a node that starts without it, with
//! the tokens of the storage.

mod admin;
mod files;
mod list;
mod origin;
mod owners;
mod receipt;
mod reconcile;
mod record;
mod renewal;
mod robots;
mod sites;
mod uses;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::{MutexGuard, RwLock, RwLockReadGuard};
use roadstead_auth::{
    AccessToken, AccessTokenStore, AccountSource, TokensUnavailable, UserAccounts, access_token_id,
};
use roadstead_config::AccessAction;
use roadstead_metadata_client::{
    AccessTokenId, AccessTokenRecord, AccessTokens, Metadata, Timestamp, Unavailable,
};
use roadstead_storage_driver::claim::Wakeup;
use roadstead_storage_driver::{Driver, StoreError};
use roadstead_util::{Clock, Worker};
use tokio::sync::{Mutex, Notify, oneshot};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

pub use admin::{
    AccessTokenAdmin, AccessTokenError, AccessTokenLog, CreatedAccessToken, NewAccessToken,
    RevokedAccessToken,
};
pub use files::TokenFiles;
pub use list::{TokenList, TokenOwner};
use owners::{OwnerWatch, Ownership};
pub use robots::is_robot_within;
pub use sites::TakenTokens;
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
#[derive(Clone, derive_more::Debug)]
#[debug("AccessTokenCache")]
pub struct AccessTokenCache(Arc<TokenCacheState>);

struct TokenCacheState {
    metadata: Arc<dyn Metadata>,
    files: TokenFiles,
    /// Not in a registry that started in read-only mode outside of a cluster.
    is_writable: bool,
    known: RwLock<KnownTokens>,
    /// Locked after `known`, if both are.
    owners: parking_lot::Mutex<OwnerWatch>,
    /// The log or the users have changed.
    changed: Notify,
    /// Locked during a refresh, which all waiting requests share. Contains the beginning and outcome of the last one.
    refreshing: Mutex<Option<(Instant, Result<(), TokensUnavailable>)>>,
    uses: TokenUses,
    wakeup: std::sync::OnceLock<Wakeup>,
    /// Set by [`AccessTokenCache::follow`].
    users: std::sync::OnceLock<AccountSource>,
}

#[derive(Default)]
struct KnownTokens {
    /// Absent before the first answer.
    logged: Option<Arc<AccessTokens>>,
    /// At a node that started without a quorum: the hashes that the log had, by id.
    saved_hashes: Option<HashMap<[u8; 16], [u8; 32]>>,
    /// Revocations that single members reported while there was no quorum. They are not stored: they may never be committed.
    reported_revoked: HashSet<[u8; 16]>,
    /// The tokens are at least as new as this.
    confirmed: Option<Instant>,
    /// Whether both the log and the storage were read. Before that no token is known: either may have its revocation.
    is_complete: bool,
    list: Arc<TokenList>,
    tokens: HashMap<[u8; 16], Arc<AccessToken>>,
}

impl AccessTokenCache {
    pub(crate) fn new(
        metadata: Arc<dyn Metadata>,
        store: Arc<dyn Driver>,
        is_writable: bool,
        clock: Clock,
    ) -> Self {
        Self(Arc::new(TokenCacheState {
            metadata,
            files: TokenFiles::new(store, clock),
            is_writable,
            known: RwLock::default(),
            owners: parking_lot::Mutex::default(),
            changed: Notify::new(),
            refreshing: Mutex::default(),
            uses: TokenUses::default(),
            wakeup: std::sync::OnceLock::new(),
            users: std::sync::OnceLock::new(),
        }))
    }

    /// Creates, lists and revokes access tokens.
    pub fn admin(&self) -> AccessTokenAdmin {
        let files = self.0.is_writable.then(|| self.0.files.clone());
        AccessTokenAdmin::new(Arc::clone(&self.0.metadata), files)
    }

    /// Lets the storage alone count until the metadata service answers. `hashes` are those that the log had: they verify
    /// the bearer tokens of other nodes. To be called before [`Self::follow`].
    pub fn begin_without_log(&self, hashes: &[[u8; 32]]) {
        let by_id = hashes.iter().map(|hash| (access_token_id(hash), *hash));
        let mut known = self.0.known.write();
        known.saved_hashes = Some(by_id.collect());
        known.confirmed = Some(Instant::now());
    }

    /// Refuses these tokens at this node. The storage may lack a revocation that a member has.
    pub fn refuse(&self, ids: impl IntoIterator<Item = [u8; 16]>) {
        self.0.known.write().reported_revoked.extend(ids);
    }

    /// When the next token expires that has no successor: among those of robots, and among those of users.
    pub fn next_expiries(&self) -> (Option<Timestamp>, Option<Timestamp>) {
        let list = Arc::clone(&self.known().list);
        let now = self.0.files.now();
        let renewed = list.renewed(now);

        let next = |of_robots: bool| {
            let open = list.valid(now).filter(|(id, record)| {
                record.token.owner.is_none() == of_robots && !renewed.contains(id)
            });
            open.filter_map(|(_id, record)| record.token.expires).min()
        };
        (next(true), next(false))
    }

    /// The names of the tokens' files, if the storage has been listed.
    pub fn stored_names(&self) -> Option<Vec<String>> {
        self.0.files.names()
    }

    /// Lets the log count until the storage answers, with the [names](Self::stored_names) that an earlier process saw
    /// there: they tell the storage's revocations and what it knows of owners. A token that the log lacks is unavailable.
    pub fn begin_without_storage(&self, names: &[String]) {
        self.0.files.assume(names);
        self.merge(&mut self.0.known.write());
    }

    /// Follows the changes until `ended`, and records the days on which tokens are used. `begun` is dropped after the
    /// first attempt to read and store all tokens.
    pub async fn follow(
        self,
        users: AccountSource,
        begun: oneshot::Sender<()>,
        ended: CancellationToken,
    ) {
        self.0.users.get_or_init(|| users.clone());
        let following = async {
            tokio::join!(
                self.read_changes(&users),
                self.keep(&users, begun).boxed(),
                self.watch_users(&users)
            );
        };
        ended.run_until_cancelled(following).await;
        // Without the metadata service or the storage, the end is more important than these.
        let last = async {
            tokio::join!(
                self.0.uses.report(&*self.0.metadata),
                self.keep_once(&users).boxed()
            )
        };
        let _ended_in_time = timeout(RETRY_PAUSE, last).await;
    }

    /// Revokes the owner's tokens that were created with a group that is not among these any more.
    pub async fn revoke_outside(
        &self,
        is_owner: impl Fn(&str) -> bool,
        groups: &[String],
    ) -> Result<(), AccessTokenError> {
        self.refresh_now().await.map_err(Unavailable::because)?;
        let (list, now) = (Arc::clone(&self.known().list), self.0.files.now());
        let is_outside = |record: &AccessTokenRecord| {
            record.token.owner.as_deref().is_some_and(&is_owner)
                && record.groups.iter().any(|group| !groups.contains(group))
        };
        let outside = list.valid(now).filter(|(_, record)| is_outside(record));
        let ids: Vec<_> = outside.map(|(id, _)| id).collect();
        if !ids.is_empty() {
            let by = "the registry: the owner has left a group";
            self.admin().revoke_ids(&ids, by, now.into()).await?;
        }
        Ok(())
    }

    async fn read_changes(&self, users: &AccountSource) {
        let worker = Worker::new(
            "access tokens",
            "changes of access tokens are unknown; known tokens stay valid for up to 12 h",
        );
        loop {
            let read = worker.attempt(self.read(POLL_TIMEOUT)).await.map(drop);
            if read.is_err() {
                sleep(RETRY_PAUSE).await;
            }
            // The owner of a new token may be removed before the storage answers.
            if !self.owners().is_idle() {
                self.observe_owners(&users.current().await);
            }
            self.0.uses.report(&*self.0.metadata).await;
        }
    }

    async fn read(&self, wait: Duration) -> Result<Arc<AccessTokens>, Unavailable> {
        let version = self.known().logged.as_ref().map(|logged| logged.version());
        let requested = Instant::now();
        let changed = self.0.metadata.access_tokens(version, wait).await?;
        let mut known = self.0.known.write();
        let current = known.logged.as_ref().map(|logged| logged.version());
        // Another read may have brought a later version meanwhile. Otherwise an earlier one is a restored log.
        if let Some(changed) = changed
            && (current == version || current < Some(changed.version()))
        {
            known.logged = Some(Arc::new(changed));
            self.merge(&mut known);
            self.0.changed.notify_one();
        }
        known.confirmed = known.confirmed.max(Some(requested));
        Ok(known.logged.clone().unwrap_or_default())
    }

    /// Whether tokens of a restored storage wait for their review. Reads the storage only to confirm that.
    pub fn need_review(&self) -> bool {
        !self.known().list.to_review(self.0.files.now()).is_empty()
    }

    /// Learns at once of a review, which another process records only in the storage.
    pub async fn look_for_review(&self) {
        if self.need_review() {
            let _or_at_the_next_check = self.load().await;
        }
    }

    async fn load(&self) -> Result<(), StoreError> {
        let stored = self.0.files.load().await?;
        if !Arc::ptr_eq(&stored, &self.known().list.stored) {
            self.merge(&mut self.0.known.write());
        }
        Ok(())
    }

    fn merge(&self, known: &mut KnownTokens) {
        let empty = || known.lacks_log().then(Arc::default);
        let logged = known.logged.clone().or_else(empty);
        let Some((logged, stored)) = logged.zip(self.0.files.last()) else {
            return;
        };
        let mut list = TokenList::merged(&logged, stored);
        for (id, record) in known.list.iter() {
            if let Some(revocation) = &record.revoked {
                list.revoke(id, revocation);
            }
        }
        if known.list.stored.restored.is_none() {
            reconcile::warn_of_copy(&list, self.0.files.now());
        }
        if !known.is_complete && list.stored.tokens.is_empty() {
            reconcile::report_takeover(&list, self.0.files.now());
        }
        self.owners().follow(&list);
        known.replace(list);
    }

    /// A new token is in the log, unless the log is only this process's copy.
    async fn read_both(&self) -> Result<(), TokensUnavailable> {
        self.read(Duration::ZERO)
            .await
            .map_err(|_logged| TokensUnavailable)?;
        if !self.0.is_writable || !self.known().is_complete {
            self.load().await.map_err(|_logged| TokensUnavailable)?;
        }
        Ok(())
    }

    async fn refresh_now(&self) -> Result<(), TokensUnavailable> {
        let requested = Instant::now();
        let mut last = self.0.refreshing.lock().await;
        if let Some((_, outcome)) = last.filter(|(begun, _)| *begun > requested) {
            return outcome;
        }
        let begun = Instant::now();
        let outcome = timeout(REFRESH_WITHIN, self.read_both()).await;
        let outcome = outcome.unwrap_or(Err(TokensUnavailable));
        *last = Some((begun, outcome));
        outcome
    }

    fn observe_owners(&self, accounts: &UserAccounts) {
        let list = Arc::clone(&self.known().list);
        self.owners().observe_all(&list, accounts);
    }

    fn owners(&self) -> MutexGuard<'_, OwnerWatch> {
        self.0.owners.lock()
    }

    fn known(&self) -> RwLockReadGuard<'_, KnownTokens> {
        self.0.known.read()
    }
}

impl AccessTokenStore for AccessTokenCache {
    fn get(&self, id: [u8; 16]) -> Result<Option<Arc<AccessToken>>, TokensUnavailable> {
        let known = self.known();
        let is_outdated = |confirmed: Instant| confirmed.elapsed() > TRUSTED_FOR;
        if known.confirmed.is_some_and(is_outdated) {
            return Err(TokensUnavailable);
        }
        match known.tokens.get(&id) {
            None if known.list.is_unread(AccessTokenId(id)) => Err(TokensUnavailable),
            Some(token) if known.reported_revoked.contains(&id) => {
                Ok(Some(Arc::new(AccessToken {
                    is_revoked: true,
                    ..AccessToken::clone(token)
                })))
            }
            found => Ok(found.cloned()),
        }
    }

    fn refresh(&self) -> BoxFuture<'_, Result<(), TokensUnavailable>> {
        self.refresh_now().boxed()
    }

    fn is_of_owner(&self, token: &AccessToken, accounts: &UserAccounts) -> bool {
        let list = Arc::clone(&self.known().list);
        self.owners()
            .observe(&list, AccessTokenId(token.id), accounts)
            == Ownership::Holds
    }

    fn record_use(&self, token: &AccessToken) {
        self.0.uses.record(token.id, self.0.files.now().into());
    }
}

impl KnownTokens {
    /// Whether the storage alone counts.
    fn lacks_log(&self) -> bool {
        self.logged.is_none() && self.saved_hashes.is_some()
    }

    fn replace(&mut self, list: TokenList) {
        let mut tokens = HashMap::new();
        for (id, record) in list.iter() {
            if self.is_complete {
                log_change(id, record, self.tokens.get(&id.0));
            }
            let mut token = token(id, record);
            if let Some(hash) = self.saved_hashes.as_ref().and_then(|all| all.get(&id.0)) {
                token.hash = *hash;
            }
            tokens.insert(id.0, Arc::new(token));
        }
        self.tokens = tokens;
        (self.list, self.is_complete) = (Arc::new(list), true);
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
        name: renewal::first_name(&stored.name).to_owned(),
        owner: stored.owner.clone(),
        groups: record.groups.clone(),
        hash: stored.hash,
        repositories: stored.repositories.clone(),
        actions: actions.flatten().copied().collect(),
        expires: stored.expires.map(Into::into),
        is_revoked: record.revoked.is_some(),
    }
}

#[cfg(test)]
mod tests;
