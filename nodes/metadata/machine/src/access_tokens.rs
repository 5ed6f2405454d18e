//! Access tokens: credentials that people and machines use instead of a password.
//!
//! The machine has the hash of a token, and what it may be used for. A token ends when it expires or is revoked. Its
//! record stays for a time after that, so that operators can see when it was last used.

mod command;

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::hex_id::hex_id;
use crate::time::Timestamp;
pub use command::{AccessTokenCommand, AccessTokenOutcome};

/// Records at most. Each node has all of them in memory.
pub const MAX_ACCESS_TOKENS: usize = 10_000;

/// Bytes of the texts of a token at most.
pub const MAX_ACCESS_TOKEN_TEXT: usize = 4096;

/// How long the record of an ended token stays.
const KEPT_FOR: Duration = Duration::from_hours(30 * 24);

/// Uses are recorded by the day: more would show when a person works.
const DAY: u64 = 24 * 60 * 60 * 1000;

hex_id! {
    /// Identifies an access token: the beginning of its hash.
    AccessTokenId
}

/// An access token as it was created.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredAccessToken {
    /// Unique among the valid tokens of the owner.
    pub name: String,
    /// The user whose rights limit those of the token; absent for a robot.
    pub owner: Option<String>,
    /// SHA-256 of the token.
    pub hash: [u8; 32],
    /// Patterns, as in access rules.
    pub repositories: Vec<String>,
    /// Names of actions, as in access rules.
    pub actions: Vec<String>,
    pub expires: Option<Timestamp>,
    /// The creator, for the audit log.
    pub creator: String,
}

/// When and by whom a token was revoked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revocation {
    pub at: Timestamp,
    pub by: String,
}

/// An access token with its history.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessTokenRecord {
    pub token: StoredAccessToken,
    pub created: Timestamp,
    /// The beginning of the day of its last use.
    pub last_used: Option<Timestamp>,
    pub revoked: Option<Revocation>,
    /// The owner's groups at an OIDC provider when the token was created. Encoded after all records.
    #[serde(skip)]
    pub groups: Vec<String>,
}

/// The groups of the records that have some.
pub(crate) type OwnerGroups = BTreeMap<AccessTokenId, Vec<String>>;

impl AccessTokenRecord {
    /// When it stopped or will stop to be valid.
    pub fn end(&self) -> Option<Timestamp> {
        let revoked = self.revoked.as_ref().map(|revoked| revoked.at);
        match (revoked, self.token.expires) {
            (Some(revoked), Some(expires)) => Some(revoked.min(expires)),
            (revoked, expires) => revoked.or(expires),
        }
    }

    pub fn is_valid(&self, now: Timestamp) -> bool {
        // The time may have been set back since a revocation.
        self.revoked.is_none() && self.token.expires.is_none_or(|end| now < end)
    }
}

/// All access tokens.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessTokens {
    /// Counts created and revoked tokens.
    version: u64,
    tokens: BTreeMap<AccessTokenId, AccessTokenRecord>,
}

impl AccessTokens {
    /// No token was ever created.
    pub(crate) fn is_blank(&self) -> bool {
        self.version == 0
    }

    /// Changes when a token is created or revoked.
    pub fn version(&self) -> u64 {
        self.version
    }

    pub fn get(&self, id: AccessTokenId) -> Option<&AccessTokenRecord> {
        self.tokens.get(&id)
    }

    /// All records, also those of tokens that have ended.
    pub fn iter(&self) -> impl Iterator<Item = (AccessTokenId, &AccessTokenRecord)> {
        self.tokens.iter().map(|(id, record)| (*id, record))
    }

    pub(crate) fn groups(&self) -> OwnerGroups {
        let having = self.iter().filter(|(_, record)| !record.groups.is_empty());
        having
            .map(|(id, record)| (id, record.groups.clone()))
            .collect()
    }

    pub(crate) fn with_groups(mut self, groups: OwnerGroups) -> Self {
        for (id, groups) in groups {
            if let Some(record) = self.tokens.get_mut(&id) {
                record.groups = groups;
            }
        }
        self
    }

    pub(crate) fn apply(
        &mut self,
        command: AccessTokenCommand,
        now: Timestamp,
    ) -> AccessTokenOutcome {
        match command {
            AccessTokenCommand::Create { id, token } => self.create(id, token, Vec::new(), now),
            AccessTokenCommand::CreateWithGroups { id, token, groups } => {
                self.create(id, token, groups, now)
            }
            AccessTokenCommand::Revoke { id, by } => self.revoke(id, by, now),
            AccessTokenCommand::Use { ids } => {
                let today = Timestamp(now.0 - now.0 % DAY);
                for id in ids {
                    if let Some(record) = self.tokens.get_mut(&id) {
                        record.last_used = record.last_used.max(Some(today));
                    }
                }
                AccessTokenOutcome::Used
            }
        }
    }

    fn create(
        &mut self,
        id: AccessTokenId,
        token: StoredAccessToken,
        groups: Vec<String>,
        now: Timestamp,
    ) -> AccessTokenOutcome {
        if let Some(known) = self.tokens.get(&id) {
            let is_repeated = known.token == token && known.groups == groups;
            return if is_repeated {
                AccessTokenOutcome::Created
            } else {
                AccessTokenOutcome::NameTaken
            };
        }
        let of_groups: usize = groups.iter().map(|group| group.len() + 1).sum();
        if token.text_length() + of_groups > MAX_ACCESS_TOKEN_TEXT {
            return AccessTokenOutcome::TooLarge;
        }
        let is_same =
            |other: &StoredAccessToken| other.name == token.name && other.owner == token.owner;
        let mut valid = self.tokens.values().filter(|record| record.is_valid(now));
        if valid.any(|record| is_same(&record.token)) {
            return AccessTokenOutcome::NameTaken;
        }
        if !self.make_room(now) {
            return AccessTokenOutcome::TooMany;
        }
        self.version += 1;
        let record = AccessTokenRecord {
            token,
            created: now,
            last_used: None,
            revoked: None,
            groups,
        };
        self.tokens.insert(id, record);
        AccessTokenOutcome::Created
    }

    fn revoke(&mut self, id: AccessTokenId, by: String, now: Timestamp) -> AccessTokenOutcome {
        let Some(record) = self.tokens.get_mut(&id) else {
            return AccessTokenOutcome::Unknown;
        };
        if by.len() > MAX_ACCESS_TOKEN_TEXT {
            return AccessTokenOutcome::TooLarge;
        }
        if record.revoked.is_none() {
            record.revoked = Some(Revocation { at: now, by });
            self.version += 1;
        }
        AccessTokenOutcome::Revoked
    }

    /// Removes records of tokens that ended long ago, and the oldest of the others at the limit.
    fn make_room(&mut self, now: Timestamp) -> bool {
        let is_kept = |end: Timestamp| now < end.plus(KEPT_FOR);
        self.tokens
            .retain(|_, record| record.end().is_none_or(is_kept));
        if self.tokens.len() < MAX_ACCESS_TOKENS {
            return true;
        }
        let ended = self
            .tokens
            .iter()
            .filter(|(_, record)| !record.is_valid(now));
        let oldest = ended.min_by_key(|(id, record)| (record.end(), **id));
        let oldest = oldest.map(|(id, _)| *id);
        oldest.is_some_and(|oldest| self.tokens.remove(&oldest).is_some())
    }
}

impl StoredAccessToken {
    fn text_length(&self) -> usize {
        let lists = self.repositories.iter().chain(&self.actions);
        let texts = lists.chain(&self.owner).chain([&self.name, &self.creator]);
        texts.map(|text| text.len() + 1).sum()
    }
}

#[cfg(test)]
mod tests;
