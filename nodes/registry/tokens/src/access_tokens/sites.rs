//! Access tokens for another site, and from it. Each site adds the other's tokens and revocations to its own. Since
//! nothing is ever replaced or taken back, the order of exchanges does not matter, and an older document does no harm.
//!
//! ```text
//! {"format":1,"tokens":{"<id>":<as in its file>},"revoked":{"<id>":"<by whom>"}}
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use roadstead_auth::UserAccounts;
use roadstead_metadata_client::{
    AccessTokenCommand, AccessTokenId, AccessTokenRecord, MAX_ACCESS_TOKEN_TEXT, MAX_ACCESS_TOKENS,
    Revocation, Timestamp, Unavailable,
};
use roadstead_oci::{Algorithm, Digest};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::admin::AccessTokenError;
use super::files::is_over;
use super::list::TokenList;
use super::owners::{Ownership, local_owner};
use super::{AccessTokenCache, receipt, record};

/// A release that limits tokens in a new way raises it, so that earlier ones take no token without its limit.
const FORMAT: u32 = 1;

/// How often a waiting request of another site looks at the tokens in memory.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);

/// Characters of the name of a revocation's author at most: the log limits texts.
const AUTHOR: usize = 500;

#[derive(Serialize, Deserialize)]
struct SiteTokens {
    format: u32,
    tokens: BTreeMap<String, Value>,
    revoked: BTreeMap<String, String>,
}

/// The result of taking another site's tokens.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TakenTokens {
    /// Owners that the htpasswd file lacks. Their tokens are taken when it has them.
    pub unknown_owners: BTreeSet<String>,
    /// Valid tokens that this release cannot read.
    pub unreadable: usize,
    /// Valid tokens beyond the limit for one registry.
    pub too_many: usize,
}

/// What another site has, and this one lacks.
#[derive(Default)]
struct Additions {
    tokens: Vec<(AccessTokenId, AccessTokenRecord)>,
    revocations: Vec<(AccessTokenId, Revocation)>,
    taken: TakenTokens,
}

impl AccessTokenCache {
    /// The document for another site. It has verifiers, with which no client can log in or sign. `None` if it still has
    /// the digest `known` after `wait`.
    pub async fn for_site(
        &self,
        known: Option<&Digest>,
        wait: Duration,
    ) -> Result<Option<Vec<u8>>, AccessTokenError> {
        let deadline = Instant::now() + wait;
        loop {
            let (list, accounts) = self.current().await?;
            let document = serde_json::to_vec(&self.offer(&list, &accounts)).unwrap_or_default();
            if known != Some(&Digest::of(Algorithm::CANONICAL, &document)) {
                return Ok(Some(document));
            }
            while self.still_has(&list) {
                if Instant::now() >= deadline {
                    return Ok(None);
                }
                sleep(LOOK_INTERVAL).await;
            }
        }
    }

    /// Adds the tokens and revocations in another site's document. Writes nothing if this site has them all.
    pub async fn take_from_site(
        &self,
        site: &str,
        document: &[u8],
    ) -> Result<TakenTokens, AccessTokenError> {
        // The parser's message may quote the document.
        let offered: SiteTokens =
            serde_json::from_slice(document).map_err(|_quoting| AccessTokenError::NoTokenList)?;
        let (list, accounts) = self.current().await?;
        let additions = offered.lacking_in(&list, &accounts, site, self.0.files.now());
        if !additions.tokens.is_empty() || !additions.revocations.is_empty() {
            self.add(additions.tokens, additions.revocations).await?;
        }
        Ok(additions.taken)
    }

    async fn current(&self) -> Result<(Arc<TokenList>, UserAccounts), AccessTokenError> {
        let users = self.0.users.get().ok_or(AccessTokenError::NoUsers)?;
        self.refresh_now().await.map_err(Unavailable::because)?;
        let accounts = users.current().await;
        Ok((Arc::clone(&self.known().list), accounts))
    }

    fn still_has(&self, list: &Arc<TokenList>) -> bool {
        Arc::ptr_eq(list, &self.known().list)
    }

    /// All revocations, and the tokens that work here or are revoked: a revocation is kept until its token has expired.
    fn offer(&self, list: &TokenList, accounts: &UserAccounts) -> SiteTokens {
        let now = self.0.files.now();
        // The storage may have a revocation that this process could not read.
        let works = |id, record: &AccessTokenRecord| {
            list.storage_failure.is_none()
                && record.is_valid(now)
                && self.owners().observe(list, id, accounts) == Ownership::Holds
        };
        let tokens = list
            .iter()
            .filter(|(id, record)| record.revoked.is_some() || works(*id, record))
            .filter_map(|(id, token)| {
                let content = serde_json::from_slice(&record::encode(id, token)).ok()?;
                Some((id.to_string(), content))
            });
        let ids = list.iter().map(|(id, _)| id);
        let revoked = ids
            .chain(list.stored.tokens.keys().copied())
            .filter_map(|id| Some((id.to_string(), list.revocation(id)?.by)));
        SiteTokens {
            format: FORMAT,
            tokens: tokens.collect(),
            revoked: revoked.collect(),
        }
    }

    /// New tokens go to the storage, which takes two of one name, too. The nodes then complete the log.
    async fn add(
        &self,
        tokens: Vec<(AccessTokenId, AccessTokenRecord)>,
        mut revocations: Vec<(AccessTokenId, Revocation)>,
    ) -> Result<(), AccessTokenError> {
        // The log comes first, so that a revocation takes effect also while the storage fails.
        let logged = self.read(Duration::ZERO).await?;
        let commands: Vec<AccessTokenCommand> = revocations
            .iter()
            .filter(|(id, _)| logged.get(*id).is_some())
            .map(|(id, revocation)| AccessTokenCommand::Revoke {
                id: *id,
                by: revocation.by.clone(),
            })
            .collect();
        self.propose_all(commands).await?;
        if !self.0.is_writable {
            let reason = "this registry is in read-only mode".to_owned();
            return Err(AccessTokenError::NotStored(reason));
        }
        let mut list = TokenList::merged(&logged, self.0.files.load().await?);
        for (id, record) in tokens {
            list.add(id, record);
        }
        for (id, revocation) in &revocations {
            list.revoke(*id, revocation);
        }
        revocations.retain(|(id, _)| list.get(*id).is_none());
        self.0.files.save(&list, &revocations).await?;
        receipt::request(&self.0.metadata).await?;
        Ok(self.load().await?)
    }
}

impl SiteTokens {
    fn lacking_in(
        &self,
        list: &TokenList,
        accounts: &UserAccounts,
        site: &str,
        now: Timestamp,
    ) -> Additions {
        let mut lacking = Additions::default();
        let is_open = |id: &AccessTokenId| list.revocation(*id).is_none();
        for (text, by) in &self.revoked {
            let Some(id) = parse_id(text).filter(is_open) else {
                continue;
            };
            let token = self.token(text, now).filter(|_| list.get(id).is_none());
            let expires = list
                .get(id)
                .or(token.as_ref())
                .and_then(|it| it.token.expires);
            if !is_over(expires, now) {
                let by = by.chars().filter(|c| !c.is_control()).take(AUTHOR);
                let by = format!("{} at the site {site}", by.collect::<String>());
                lacking.revocations.push((id, Revocation { at: now, by }));
                lacking.tokens.extend(token.map(|token| (id, token)));
            }
        }
        let mut room = MAX_ACCESS_TOKENS.saturating_sub(list.valid(now).count());
        for text in self.tokens.keys() {
            let id = parse_id(text);
            let is_known = id.is_some_and(|id| !is_open(&id) || list.get(id).is_some());
            if is_known || self.revoked.contains_key(text) {
                continue;
            }
            let Some((id, token)) = id.zip(self.token(text, now)) else {
                lacking.taken.unreadable += 1;
                continue;
            };
            // A token whose owner is absent and then appears would end for good, and so at both sites.
            match local_owner(&token).filter(|owner| !accounts.lists(owner)) {
                _ if !token.is_valid(now) => {}
                Some(owner) => lacking.taken.unknown_owners.extend([owner.to_owned()]),
                None if room == 0 => lacking.taken.too_many += 1,
                None => {
                    room -= 1;
                    lacking.tokens.push((id, token));
                }
            }
        }
        lacking
    }

    fn token(&self, id: &str, now: Timestamp) -> Option<AccessTokenRecord> {
        let content = self.tokens.get(id).filter(|_| self.format == FORMAT)?;
        let mut record = record::decode(&serde_json::to_vec(content).ok()?)?;
        // The removal of a user ends the tokens that are older, whatever the other site's clock says.
        record.created = record.created.min(now);
        let token = &record.token;
        let lists = [&token.repositories, &token.actions, &record.groups];
        let texts = lists.into_iter().flatten().chain(&token.owner);
        let texts = texts.chain([&token.name, &token.creator]);
        let length: usize = texts.map(|text| text.len() + 1).sum();
        (length <= MAX_ACCESS_TOKEN_TEXT && !receipt::is_receipt(&record)).then_some(record)
    }
}

/// Only one text stands for an id, so that a token is found beside its revocation.
fn parse_id(text: &str) -> Option<AccessTokenId> {
    let id = AccessTokenId(u128::from_str_radix(text, 16).ok()?.to_be_bytes());
    (id.to_string() == text).then_some(id)
}

#[cfg(test)]
mod tests;
