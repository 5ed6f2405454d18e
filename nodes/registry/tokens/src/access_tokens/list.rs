//! The access tokens of the metadata service and of the storage together. A token counts if either has it, and so does a
//! revocation.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use roadstead_auth::{UserAccounts, is_same_user};
use roadstead_config::OidcSettings;
use roadstead_metadata_client::{
    AccessTokenId, AccessTokenRecord, AccessTokens, Revocation, Timestamp,
};
use roadstead_oci::NamePatterns;

use super::files::{StoredTokens, TokenEntry};
use super::renewal::first_name;
use super::robots::is_robot_within;
use super::{owners, receipt};

/// The user whose tokens a command selects.
#[derive(Debug, Clone, Copy)]
pub struct TokenOwner<'a> {
    pub name: &'a str,
    pub oidc: Option<&'a OidcSettings>,
    /// The repositories that the user administers. Their robots count as the user's tokens.
    pub administered: Option<&'a NamePatterns>,
}

impl TokenOwner<'_> {
    pub fn owns(self, record: &AccessTokenRecord) -> bool {
        let owner = record.token.owner.as_deref();
        let mut administered = self.administered.iter();
        owner.is_some_and(|owner| is_same_user(self.oidc, owner, self.name))
            || administered.any(|patterns| is_robot_within(&record.token, patterns))
    }
}

/// Whether a command means this token by the name: with or without the number of its renewal. The administrator of a
/// namespace may leave that out, as at the robot's creation.
pub(super) fn is_named(
    record: &AccessTokenRecord,
    name: &str,
    owner: Option<TokenOwner<'_>>,
) -> bool {
    let mut stored = record.token.name.as_str();
    if !name.contains('/') && owner.is_some_and(|owner| owner.administered.is_some()) {
        stored = stored.rsplit('/').next().unwrap_or(stored);
    }
    stored == name || first_name(stored) == name
}

/// All access tokens, also those that ended within the last 30 days.
#[derive(Debug, Clone, Default)]
pub struct TokenList {
    records: BTreeMap<AccessTokenId, AccessTokenRecord>,
    /// Tokens whose owner was removed.
    orphaned: BTreeSet<AccessTokenId>,
    pub(super) stored: Arc<StoredTokens>,
    /// Why the list may lack what only the storage has.
    pub storage_failure: Option<String>,
}

impl TokenList {
    pub(super) fn merged(logged: &AccessTokens, stored: Arc<StoredTokens>) -> Self {
        let logged = logged
            .iter()
            .filter(|(_, record)| !receipt::is_receipt(record));
        let mut records: BTreeMap<_, _> = logged.map(|(id, record)| (id, record.clone())).collect();
        for (id, entry) in &stored.tokens {
            if let Some(found) = &entry.record {
                // A token that came back from the storage has a later time in the log.
                let record = records.entry(*id).or_insert_with(|| found.clone());
                record.created = record.created.min(found.created);
            }
            if let Some(record) = records.get_mut(id)
                && record.revoked.is_none()
            {
                record.revoked = entry.revocation(record.created);
            }
        }
        Self {
            records,
            orphaned: BTreeSet::new(),
            storage_failure: stored.failure.clone(),
            stored,
        }
    }

    pub fn get(&self, id: AccessTokenId) -> Option<&AccessTokenRecord> {
        self.records.get(&id)
    }

    pub fn iter(&self) -> impl Iterator<Item = (AccessTokenId, &AccessTokenRecord)> {
        self.records.iter().map(|(id, record)| (*id, record))
    }

    /// The tokens that are neither revoked nor expired. A revocation counts also if its time is after `now`.
    pub(crate) fn valid(
        &self,
        now: Timestamp,
    ) -> impl Iterator<Item = (AccessTokenId, &AccessTokenRecord)> {
        self.iter().filter(move |(_, record)| record.is_valid(now))
    }

    pub(super) fn entry(&self, id: AccessTokenId) -> Option<&TokenEntry> {
        self.stored.tokens.get(&id)
    }

    pub(super) fn has_fact(&self, id: AccessTokenId, fact: &str) -> bool {
        self.entry(id).is_some_and(|entry| entry.has(fact))
    }

    /// Whether the storage has a token with this id, whose file it did not deliver.
    pub(super) fn is_unread(&self, id: AccessTokenId) -> bool {
        self.storage_failure.is_some() && self.entry(id).is_some()
    }

    /// A known token stays as it is.
    pub(super) fn add(&mut self, id: AccessTokenId, record: AccessTokenRecord) {
        self.records.entry(id).or_insert(record);
    }

    /// The revocation of a token. It outlasts the token's record.
    pub(super) fn revocation(&self, id: AccessTokenId) -> Option<Revocation> {
        let recorded = self.get(id).and_then(|record| record.revoked.clone());
        recorded.or_else(|| self.entry(id)?.revocation(Timestamp(0)))
    }

    /// An earlier revocation stays.
    pub(super) fn revoke(&mut self, id: AccessTokenId, revocation: &Revocation) {
        if let Some(record) = self.records.get_mut(&id) {
            record.revoked.get_or_insert_with(|| revocation.clone());
        }
    }

    /// Finds the tokens whose owner was removed from the htpasswd file.
    pub fn check_owners(&mut self, accounts: &UserAccounts) {
        let ids = self.records.keys().copied();
        self.orphaned = ids
            .filter(|id| owners::is_orphaned(self, *id, accounts))
            .collect();
    }

    /// After [`Self::check_owners`].
    pub fn is_orphaned(&self, id: AccessTokenId) -> bool {
        self.orphaned.contains(&id)
    }

    /// The valid tokens that came with a restored copy of the storage: they may have been revoked after it was made.
    pub fn to_review(&self, now: Timestamp) -> BTreeSet<AccessTokenId> {
        let restored = self.stored.restored;
        let older = self
            .valid(now)
            .filter(|(_, record)| Some(record.created) <= restored);
        older.map(|(id, _)| id).collect()
    }
}
