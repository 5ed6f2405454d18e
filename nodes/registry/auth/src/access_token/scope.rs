//! The scope of an access token: one rule, compiled when the token is used.

use std::num::NonZeroUsize;
use std::sync::Arc;

use lru::LruCache;
use parking_lot::Mutex;
use roadstead_config::{AccessAction, AccessRule, AccessSettings};

use super::AccessToken;
use crate::rules::{RuleBook, RuleMistake};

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
            let rules = compile(&token.repositories, &token.actions);
            rules.ok().map(Arc::new)
        });
        compiled.clone()
    }
}

/// The rule applies to every user, since a token has only one.
fn compile(
    repositories: &[String],
    actions: &[AccessAction],
) -> Result<RuleBook, Vec<RuleMistake>> {
    let rule = AccessRule {
        repositories: repositories.to_vec(),
        users: vec!["*".to_owned()],
        actions: actions.to_vec(),
        ..AccessRule::default()
    };
    RuleBook::build(&AccessSettings {
        rules: vec![rule],
        ..AccessSettings::default()
    })
}
