//! Creates, lists and revokes access tokens, for the command line and for pages.

use std::fmt;
use std::sync::Arc;
use std::time::SystemTime;

use async_trait::async_trait;
use roadstead_auth::{AccessTokenSecret, access_token_id, is_name_pattern};
use roadstead_config::AccessAction;
use roadstead_metadata::{
    AccessTokenCommand, AccessTokenId, AccessTokenOutcome, AccessTokenRecord, AccessTokens,
    Command, Metadata, Outcome, StoredAccessToken, Unavailable,
};

const LONGEST_NAME: usize = 64;

/// The log that has the access tokens.
#[async_trait]
pub trait AccessTokenLog: Send + Sync + fmt::Debug {
    async fn propose(&self, command: AccessTokenCommand)
    -> Result<AccessTokenOutcome, Unavailable>;

    async fn read(&self) -> Result<AccessTokens, Unavailable>;
}

#[async_trait]
impl AccessTokenLog for Box<dyn AccessTokenLog> {
    async fn propose(
        &self,
        command: AccessTokenCommand,
    ) -> Result<AccessTokenOutcome, Unavailable> {
        (**self).propose(command).await
    }

    async fn read(&self) -> Result<AccessTokens, Unavailable> {
        (**self).read().await
    }
}

#[async_trait]
impl AccessTokenLog for Arc<dyn Metadata> {
    async fn propose(
        &self,
        command: AccessTokenCommand,
    ) -> Result<AccessTokenOutcome, Unavailable> {
        match (**self).propose(Command::AccessTokens(command)).await? {
            Outcome::AccessTokens(outcome) => Ok(outcome),
            other => Err(Unavailable::because(format!("it answered {other:?}"))),
        }
    }

    async fn read(&self) -> Result<AccessTokens, Unavailable> {
        let tokens = self.access_tokens(None, std::time::Duration::ZERO).await?;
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
    pub expires: Option<SystemTime>,
    /// The creator, for the audit log.
    pub creator: String,
}

/// A new token. Its secret is shown once, and stored nowhere.
#[derive(Debug)]
pub struct CreatedAccessToken {
    pub id: AccessTokenId,
    pub secret: AccessTokenSecret,
}

/// Why a token was not created or revoked.
#[derive(Debug, thiserror::Error)]
pub enum AccessTokenError {
    #[error(
        "the name {0:?} is invalid: write 1 to 64 letters, digits, dots, dashes and underscores"
    )]
    Name(String),
    #[error("a token without an owner needs repositories and actions: nothing else limits it")]
    NoScope,
    #[error(
        "no repository name matches {0:?}: names have lower-case letters, digits and . _ - /, with * and ** for any"
    )]
    Repositories(String),
    #[error("the action {0:?} is unknown: write pull, push, delete, catalog or *")]
    Action(String),
    #[error("there is a valid token with this name: revoke it first, or choose another name")]
    NameTaken,
    #[error("there are too many tokens: revoke some that are not used")]
    TooMany,
    #[error("the patterns, the name, the owner and their groups have more than 4096 bytes")]
    TooLarge,
    #[error("there is no valid token {0:?}")]
    Unknown(String),
    #[error("several owners have a token {name:?}; name one by its id: {ids}")]
    Ambiguous { name: String, ids: String },
    #[error("the system gives no random bytes")]
    NoRandomness,
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
}

/// Creates, lists and revokes access tokens.
#[derive(Debug)]
pub struct AccessTokenAdmin<L>(pub L);

impl<L: AccessTokenLog> AccessTokenAdmin<L> {
    pub async fn create(
        &self,
        new: NewAccessToken,
    ) -> Result<CreatedAccessToken, AccessTokenError> {
        let new = complete(new)?;
        let secret = AccessTokenSecret::generate();
        let secret = secret.map_err(|_none| AccessTokenError::NoRandomness)?;
        let hash = secret.hash();
        let id = AccessTokenId(access_token_id(&hash));
        let token = StoredAccessToken {
            name: new.name,
            owner: new.owner,
            hash,
            repositories: new.repositories,
            actions: new.actions,
            expires: new.expires.map(Into::into),
            creator: new.creator,
        };
        let groups = new.groups;
        let create = if groups.is_empty() {
            AccessTokenCommand::Create { id, token }
        } else {
            AccessTokenCommand::CreateWithGroups { id, token, groups }
        };
        match self.0.propose(create).await? {
            AccessTokenOutcome::Created => Ok(CreatedAccessToken { id, secret }),
            AccessTokenOutcome::NameTaken => Err(AccessTokenError::NameTaken),
            AccessTokenOutcome::TooMany => Err(AccessTokenError::TooMany),
            AccessTokenOutcome::TooLarge => Err(AccessTokenError::TooLarge),
            other => Err(unexpected(other)),
        }
    }

    /// All tokens, also those that ended within the last 30 days.
    pub async fn list(&self) -> Result<AccessTokens, AccessTokenError> {
        Ok(self.0.read().await?)
    }

    /// Revokes the token with this id, or the valid one with this name. With an `owner`, only one of theirs.
    pub async fn revoke(
        &self,
        token: &str,
        owner: Option<&str>,
        by: &str,
        now: SystemTime,
    ) -> Result<AccessTokenId, AccessTokenError> {
        let tokens = self.list().await?;
        let is_theirs = |record: &AccessTokenRecord| {
            owner.is_none_or(|owner| record.token.owner.as_deref() == Some(owner))
        };
        // A revocation counts also if the clock of the metadata service is ahead of `now`.
        let valid = tokens
            .iter()
            .filter(|(_, record)| record.revoked.is_none())
            .filter(|(_, record)| record.is_valid(now.into()) && is_theirs(record));
        let valid: Vec<_> = valid.collect();
        let with_id = valid.iter().find(|(id, _)| id.to_string() == token);
        let named: Vec<AccessTokenId> = if let Some((id, _)) = with_id {
            vec![*id]
        } else {
            let named = valid
                .iter()
                .filter(|(_, record)| record.token.name == token);
            named.map(|(id, _)| *id).collect()
        };
        let id = match *named.as_slice() {
            [] => return Err(AccessTokenError::Unknown(token.to_owned())),
            [id] => id,
            _ => {
                let ids: Vec<String> = named.iter().map(ToString::to_string).collect();
                let (name, ids) = (token.to_owned(), ids.join(", "));
                return Err(AccessTokenError::Ambiguous { name, ids });
            }
        };
        let by = by.to_owned();
        match self
            .0
            .propose(AccessTokenCommand::Revoke { id, by })
            .await?
        {
            AccessTokenOutcome::Revoked => Ok(id),
            AccessTokenOutcome::Unknown => Err(AccessTokenError::Unknown(token.to_owned())),
            other => Err(unexpected(other)),
        }
    }
}

fn unexpected(outcome: AccessTokenOutcome) -> AccessTokenError {
    Unavailable::because(format!("it answered {outcome:?}")).into()
}

/// Checks the properties, and sets the defaults.
fn complete(mut new: NewAccessToken) -> Result<NewAccessToken, AccessTokenError> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
    if !(1..=LONGEST_NAME).contains(&new.name.len()) || !new.name.chars().all(is_plain) {
        return Err(AccessTokenError::Name(new.name));
    }
    if new.owner.is_none() && (new.repositories.is_empty() || new.actions.is_empty()) {
        return Err(AccessTokenError::NoScope);
    }
    if new.repositories.is_empty() {
        new.repositories.push("**".to_owned());
    }
    if new.actions.is_empty() {
        new.actions.push("*".to_owned());
    }
    if let Some(pattern) = new.repositories.iter().find(|text| !is_name_pattern(text)) {
        return Err(AccessTokenError::Repositories(pattern.clone()));
    }
    let unknown = |action: &&String| AccessAction::named(action).is_none();
    match new.actions.iter().find(unknown) {
        Some(action) => Err(AccessTokenError::Action(action.clone())),
        None => Ok(new),
    }
}
