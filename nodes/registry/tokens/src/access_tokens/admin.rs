//! Creates, lists and revokes access tokens, for the command line and for pages.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use async_trait::async_trait;
use roadstead_auth::{AccessTokenSecret, access_token_id};
use roadstead_config::{AccessAction, is_token_name};
use roadstead_metadata_client::{
    AccessTokenCommand, AccessTokenId, AccessTokenOutcome, AccessTokens, Command, Metadata,
    Outcome, Revocation, StoredAccessToken, Unavailable,
};
use roadstead_oci::{Name, is_name_pattern};
use roadstead_storage_driver::StoreError;
use tokio::time::timeout;

use super::files::TokenFiles;
use super::list::{TokenList, TokenOwner, is_named};
use super::receipt;

/// A list waits this long for the storage. A command reads ten thousand tokens from a distant bucket in less.
const LIST_WITHIN: Duration = Duration::from_secs(20);

/// The log that has the access tokens.
#[async_trait]
pub trait AccessTokenLog: Send + Sync + fmt::Debug {
    async fn propose(&self, command: AccessTokenCommand)
    -> Result<AccessTokenOutcome, Unavailable>;

    async fn read(&self) -> Result<AccessTokens, Unavailable>;
}

#[async_trait]
impl AccessTokenLog for Arc<dyn Metadata> {
    async fn propose(
        &self,
        command: AccessTokenCommand,
    ) -> Result<AccessTokenOutcome, Unavailable> {
        match (**self).propose(Command::AccessTokens(command)).await? {
            Outcome::AccessTokens(outcome) => Ok(outcome),
            other => Err(Unavailable::because(format!("unexpected reply: {other:?}"))),
        }
    }

    async fn read(&self) -> Result<AccessTokens, Unavailable> {
        let tokens = self.access_tokens(None, Duration::ZERO).await?;
        Ok(tokens.unwrap_or_default())
    }
}

/// The properties of a token that is to be created.
#[derive(Debug, Clone, Default)]
pub struct NewAccessToken {
    pub name: String,
    /// The user whose rights limit those of the token; absent for a robot.
    pub owner: Option<String>,
    /// The owner's groups at the OIDC provider.
    pub groups: Vec<String>,
    /// Patterns, as in access rules. None means all repositories of the owner.
    pub repositories: Vec<String>,
    /// Actions, as in access rules. None means all actions of the owner.
    pub actions: Vec<String>,
    /// Access rules name this robot, so it needs no repositories and actions of its own.
    pub is_named_by_rules: bool,
    pub expires: Option<SystemTime>,
    /// The creator, for the audit log.
    pub creator: String,
}

impl NewAccessToken {
    /// Clients read a repository while they push to it.
    pub fn pushes_without_pull(&self) -> bool {
        let has = |action: &str| self.actions.iter().any(|chosen| chosen == action);
        has("push") && !has("pull") && !has("*") && !self.administers()
    }
}

/// A new token. Its secret is shown once, and stored nowhere.
#[derive(Debug)]
pub struct CreatedAccessToken {
    pub id: AccessTokenId,
    /// With the number of a renewal.
    pub name: String,
    pub secret: AccessTokenSecret,
    /// If not, only the log has the token until a registry copies it to the storage.
    pub is_stored: bool,
}

/// A token that was revoked.
#[derive(Debug)]
pub struct RevokedAccessToken {
    pub id: AccessTokenId,
    pub name: String,
    /// If not, only the log has the revocation until a registry copies it to the storage.
    pub is_stored: bool,
}

/// Why a token was not created or revoked.
#[derive(Debug, thiserror::Error)]
pub enum AccessTokenError {
    #[error(
        "the name {0:?} is invalid: write 1 to 64 letters, digits, dots, dashes and underscores; that of a robot may begin with a namespace and a slash"
    )]
    Name(String),
    #[error(
        "a token without an owner needs repositories and actions, or an access rule that names robot:{0}"
    )]
    NoScope(String),
    #[error(
        "no repository name matches {0:?}: names have lower-case letters, digits and . _ - /, with * and ** for any"
    )]
    Repositories(String),
    #[error("no repository name matches {0:?}: write {0}** for all repositories of that namespace")]
    Namespace(String),
    #[error("the action {0:?} is unknown: write pull, push, delete, catalog, *, audit or admin")]
    Action(String),
    #[error(
        "there is a valid token with this name: renew it, revoke it first, or choose another name"
    )]
    NameTaken,
    #[error("there are too many tokens: revoke some that are not used")]
    TooMany,
    #[error("the patterns, the name, the owner and their groups have more than 4096 bytes")]
    TooLarge,
    #[error("there is no valid token {0:?}")]
    Unknown(String),
    #[error("several owners have a token {name:?}, or it was renewed; name one by its id: {ids}")]
    Ambiguous { name: String, ids: String },
    #[error("the system gives no random bytes")]
    NoRandomness,
    #[error("the access tokens in the storage cannot be read or written: {0}")]
    NotStored(String),
    #[error("the revocation may not last, since the storage did not take it: {0}")]
    RevocationNotStored(String),
    #[error("the response is no list of access tokens")]
    NoTokenList,
    #[error("access tokens need auth.htpasswd, which the configuration of this site lacks")]
    NoUsers,
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
}

/// Creates, lists and revokes access tokens.
#[derive(Debug)]
pub struct AccessTokenAdmin {
    log: Box<dyn AccessTokenLog>,
    files: Option<TokenFiles>,
    /// Whether another process follows the log, and stores what this one cannot.
    pub has_registry: bool,
}

impl AccessTokenAdmin {
    /// Without `files`, this process does not reach the storage.
    pub fn new(log: impl AccessTokenLog + 'static, files: Option<TokenFiles>) -> Self {
        Self {
            log: Box::new(log),
            files,
            has_registry: false,
        }
    }

    pub async fn create(
        &self,
        new: NewAccessToken,
    ) -> Result<CreatedAccessToken, AccessTokenError> {
        self.issue(complete(new)?, false).await
    }

    /// Creates a token also if valid ones have its owner and name. They stay valid.
    pub async fn renew(&self, new: NewAccessToken) -> Result<CreatedAccessToken, AccessTokenError> {
        self.issue(complete(new)?, true).await
    }

    async fn issue(
        &self,
        new: NewAccessToken,
        is_renewal: bool,
    ) -> Result<CreatedAccessToken, AccessTokenError> {
        let secret = AccessTokenSecret::generate();
        let secret = secret.map_err(|_none| AccessTokenError::NoRandomness)?;
        let hash = secret.hash();
        let id = AccessTokenId(access_token_id(&hash));
        let mut token = StoredAccessToken {
            name: new.name,
            owner: new.owner,
            hash,
            repositories: new.repositories,
            actions: new.actions,
            expires: new.expires.map(Into::into),
            creator: new.creator,
        };
        // The log may not have all tokens of the storage yet.
        let known = self.list().await?;
        let now = self.files.as_ref().map(TokenFiles::now);
        let now = now.unwrap_or_else(|| roadstead_util::system_clock()().into());
        match known.next_name(&token, now) {
            Some(next) if is_renewal => token.name = next,
            Some(_) => return Err(AccessTokenError::NameTaken),
            None => {}
        }
        let name = token.name.clone();
        match self.log.propose(creation(id, token, new.groups)).await? {
            AccessTokenOutcome::Created => {}
            AccessTokenOutcome::NameTaken => return Err(AccessTokenError::NameTaken),
            AccessTokenOutcome::TooMany => return Err(AccessTokenError::TooMany),
            AccessTokenOutcome::TooLarge => return Err(AccessTokenError::TooLarge),
            other => return Err(unexpected(other)),
        }
        match self.store().await {
            Ok(is_stored) => Ok(CreatedAccessToken {
                id,
                name,
                secret,
                is_stored,
            }),
            Err(error) => {
                // No client has the secret; this frees the name.
                let by = "the registry: the storage did not take the token".to_owned();
                self.log
                    .propose(AccessTokenCommand::Revoke { id, by })
                    .await?;
                Err(error)
            }
        }
    }

    /// All tokens, also those that ended within the last 30 days. Works without the storage, so that tokens can be
    /// revoked in an outage.
    pub async fn list(&self) -> Result<TokenList, AccessTokenError> {
        let logged = self.log.read().await?;
        let Some(files) = &self.files else {
            return Ok(TokenList::merged(&logged, Arc::default()));
        };
        let failure = match timeout(LIST_WITHIN, files.load()).await {
            Ok(Ok(stored)) => return Ok(TokenList::merged(&logged, stored)),
            Ok(Err(error)) => error.to_string(),
            Err(_elapsed) => "it does not answer".to_owned(),
        };
        let mut list = TokenList::merged(&logged, files.last().unwrap_or_default());
        list.storage_failure = Some(failure);
        Ok(list)
    }

    /// Records that an operator has reviewed the tokens of a restored copy of the storage.
    pub async fn end_review(&self) -> Result<(), AccessTokenError> {
        let files = self.files.as_ref().ok_or_else(no_storage)?;
        Ok(files.end_review().await?)
    }

    /// Copies the changes of the log to the storage. Returns false if no process can do that now.
    async fn store(&self) -> Result<bool, AccessTokenError> {
        match self.save(&[], None).await {
            Ok(()) => Ok(true),
            Err(_failed) if self.has_registry => receipt::wait(&*self.log).await,
            Err(_failed) if self.files.is_none() => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Writes the log's changes to the storage, and a revocation of these tokens.
    async fn save(
        &self,
        ids: &[AccessTokenId],
        revocation: Option<&Revocation>,
    ) -> Result<(), AccessTokenError> {
        let files = self.files.as_ref().ok_or_else(no_storage)?;
        let stored = files.load().await?;
        let mut list = TokenList::merged(&self.log.read().await?, stored);
        if let Some(revocation) = revocation {
            for id in ids {
                list.revoke(*id, revocation);
            }
        }
        files.save(&list, &[]).await?;
        if !self.has_registry {
            files.wake_server().await;
        }
        Ok(())
    }

    /// Returns whether the storage has the revocations.
    pub async fn revoke_ids(
        &self,
        ids: &[AccessTokenId],
        by: &str,
        now: SystemTime,
    ) -> Result<bool, AccessTokenError> {
        let mut is_logged = true;
        for id in ids {
            let (id, by) = (*id, by.to_owned());
            match self
                .log
                .propose(AccessTokenCommand::Revoke { id, by })
                .await?
            {
                AccessTokenOutcome::Revoked => {}
                AccessTokenOutcome::Unknown => is_logged = false,
                other => return Err(unexpected(other)),
            }
        }
        let stored = async {
            if is_logged {
                return self.store().await;
            }
            let revocation = Revocation {
                at: now.into(),
                by: by.to_owned(),
            };
            self.save(ids, Some(&revocation)).await?;
            receipt::request(&*self.log).await.map(|_receipt| true)
        };
        stored.await.map_err(|error| match error {
            AccessTokenError::NotStored(reason) => AccessTokenError::RevocationNotStored(reason),
            other => other,
        })
    }

    /// Revokes the token with this id, or the valid one with this name. With an `owner`, only one of theirs.
    pub async fn revoke(
        &self,
        token: &str,
        owner: Option<TokenOwner<'_>>,
        by: &str,
        now: SystemTime,
    ) -> Result<RevokedAccessToken, AccessTokenError> {
        let tokens = self.list().await?;
        let valid = tokens.valid(now.into());
        let mut named: Vec<_> = valid
            .filter(|(_, it)| owner.is_none_or(|owner| owner.owns(it)))
            .collect();
        if let Some(&with_id) = named.iter().find(|(id, _)| id.to_string() == token) {
            named = vec![with_id];
        } else {
            named.retain(|(_, record)| is_named(record, token, owner));
        }
        let (id, name) = match named[..] {
            [] => return Err(AccessTokenError::Unknown(token.to_owned())),
            [(id, record)] => (id, record.token.name.clone()),
            _ => {
                let ids: Vec<String> = named.iter().map(|(id, _)| id.to_string()).collect();
                let (name, ids) = (token.to_owned(), ids.join(", "));
                return Err(AccessTokenError::Ambiguous { name, ids });
            }
        };
        let is_stored = self.revoke_ids(&[id], by, now).await?;
        Ok(RevokedAccessToken {
            id,
            name,
            is_stored,
        })
    }
}

pub(super) fn creation(
    id: AccessTokenId,
    token: StoredAccessToken,
    groups: Vec<String>,
) -> AccessTokenCommand {
    if groups.is_empty() {
        AccessTokenCommand::Create { id, token }
    } else {
        AccessTokenCommand::CreateWithGroups { id, token, groups }
    }
}

fn no_storage() -> AccessTokenError {
    AccessTokenError::NotStored("this process does not reach the storage".to_owned())
}

impl From<StoreError> for AccessTokenError {
    fn from(error: StoreError) -> Self {
        Self::NotStored(error.to_string())
    }
}

fn unexpected(outcome: AccessTokenOutcome) -> AccessTokenError {
    Unavailable::because(format!("unexpected reply: {outcome:?}")).into()
}

/// Checks the properties, and sets the defaults.
fn complete(mut new: NewAccessToken) -> Result<NewAccessToken, AccessTokenError> {
    let is_robot = new.owner.is_none();
    if !is_token_name(&new.name) || (!is_robot && new.name.contains('/')) {
        return Err(AccessTokenError::Name(new.name));
    }

    // The empty scope allows nothing, also in a release that gives robots no rights by rules.
    if is_robot && new.is_named_by_rules && new.repositories.is_empty() && new.actions.is_empty() {
        return Ok(new);
    }
    if is_robot && !new.administers() && (new.repositories.is_empty() || new.actions.is_empty()) {
        return Err(AccessTokenError::NoScope(new.name));
    }

    if new.repositories.is_empty() {
        new.repositories.push("**".to_owned());
    }
    if new.actions.is_empty() {
        new.actions.push("*".to_owned());
    }
    for pattern in &new.repositories {
        check_pattern(pattern)?;
    }
    let unknown = |action: &&String| AccessAction::named(action).is_none();
    match new.actions.iter().find(unknown) {
        Some(action) => Err(AccessTokenError::Action(action.clone())),
        None => Ok(new),
    }
}

/// Refuses a pattern that no repository can match, since its token would allow nothing.
fn check_pattern(pattern: &str) -> Result<(), AccessTokenError> {
    let can_match = |pattern: &str| {
        let example = pattern.replace('*', "a");
        is_name_pattern(pattern) && example.parse::<Name>().is_ok()
    };

    if can_match(pattern) {
        Ok(())
    } else if pattern.strip_suffix('/').is_some_and(can_match) {
        Err(AccessTokenError::Namespace(pattern.to_owned()))
    } else {
        Err(AccessTokenError::Repositories(pattern.to_owned()))
    }
}
