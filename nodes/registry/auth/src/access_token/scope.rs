//! The scope of an access token: one rule, compiled when the token is used.

use std::num::NonZeroUsize;
use std::sync::Arc;

use lru::LruCache;
use parking_lot::Mutex;

use super::AccessToken;
use crate::rules::RuleBook;

/// Compiled scopes that are kept: each takes some ten thousand bytes, and some ten microseconds to compile.
const KEPT: usize = 1000;

#[derive(Debug)]
pub(crate) struct TokenScopes(Mutex<LruCache<[u8; 16], Option<Arc<RuleBook>>>>);

impl TokenScopes {
    pub(crate) fn new() -> Self {
        let size = NonZeroUsize::new(KEPT).unwrap_or(NonZeroUsize::MIN);
        Self(Mutex::new(LruCache::new(size)))
    }

    /// The token's permissions. `None` allows nothing: a later release may have stored a scope unknown to this one.
    pub(crate) fn of(&self, token: &AccessToken) -> Option<Arc<RuleBook>> {
        let mut kept = self.0.lock();
        let compiled = kept.get_or_insert(token.id, || {
            // The rule applies to every user, since a token has only one.
            RuleBook::of_scopes([("*".to_owned(), &*token.repositories, &*token.actions)]).ok()
        });
        compiled.clone()
    }
}
