//! A renewal is a new token with the owner and the rights of another, which works until its own end.
//!
//! So a record never changes, and every release can read it. The log refuses two valid tokens with one name: the
//! successors of `ci` are stored as `ci~2` and `ci~3`. Logs, events and settings know them all as `ci`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

use roadstead_metadata_client::{AccessTokenId, AccessTokenRecord, StoredAccessToken, Timestamp};

use super::admin::NewAccessToken;
use super::list::{TokenList, TokenOwner, is_named};

/// No user can type it in the name of a token.
const SEPARATOR: char = '~';

/// The name without the number of a renewal.
pub(super) fn first_name(name: &str) -> &str {
    name.split_once(SEPARATOR).map_or(name, |(first, _)| first)
}

fn number(name: &str) -> u32 {
    let number = name.split_once(SEPARATOR).map(|(_, number)| number.parse());
    number.and_then(Result::ok).unwrap_or(1)
}

impl NewAccessToken {
    pub fn administers(&self) -> bool {
        self.actions.iter().any(|action| action == "admin")
    }

    /// The successor of a token, for [`renew`](super::AccessTokenAdmin::renew). It has no groups yet.
    pub fn like(old: &StoredAccessToken, expires: Option<SystemTime>, creator: String) -> Self {
        Self {
            name: first_name(&old.name).to_owned(),
            owner: old.owner.clone(),
            groups: Vec::new(),
            repositories: old.repositories.clone(),
            actions: old.actions.clone(),
            is_named_by_rules: old.actions.is_empty(),
            expires,
            creator,
        }
    }
}

/// Equal for a token and its renewals.
fn family(token: &StoredAccessToken) -> (Option<&str>, &str) {
    (token.owner.as_deref(), first_name(&token.name))
}

impl TokenList {
    /// The name for a successor of the valid tokens with this owner and name. `None` if there are none.
    pub(super) fn next_name(&self, token: &StoredAccessToken, now: Timestamp) -> Option<String> {
        let is_related = |it: &AccessTokenRecord| family(&it.token) == family(token);
        self.valid(now).find(|(_, it)| is_related(it))?;
        let related = self.iter().filter(|(_, it)| is_related(it));
        let last = related.map(|(_, it)| number(&it.token.name)).max()?;
        let (first, next) = (first_name(&token.name), last.saturating_add(1));
        Some(format!("{first}{SEPARATOR}{next}"))
    }

    /// The tokens that have a valid successor.
    pub fn renewed(&self, now: Timestamp) -> BTreeSet<AccessTokenId> {
        let mut newest = BTreeMap::new();
        for (_, record) in self.valid(now) {
            let created = newest.entry(family(&record.token)).or_default();
            *created = record.created.max(*created);
        }
        let older = self
            .iter()
            .filter(|(_, it)| newest.get(&family(&it.token)) > Some(&it.created));
        older.map(|(id, _)| id).collect()
    }

    /// The newest token with this name or id that was not revoked, for each owner.
    pub fn renewable(&self, token: &str, owner: Option<TokenOwner<'_>>) -> Vec<&AccessTokenRecord> {
        let named = self.iter().filter(|(id, record)| {
            (is_named(record, token, owner) || id.to_string() == token)
                && owner.is_none_or(|owner| owner.owns(record))
                && record.revoked.is_none()
                && !self.is_orphaned(*id)
        });
        let mut named: Vec<_> = named.map(|(_, record)| record).collect();
        named.sort_by(|a, b| (family(&b.token), b.created).cmp(&(family(&a.token), a.created)));
        named.dedup_by(|a, b| family(&a.token) == family(&b.token));
        named
    }
}
